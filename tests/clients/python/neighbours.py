"""Plays the well-behaved client among neighbours that are slow, throttled or restarted.

mode=once bootstrap= topic=: kafka-python sends 800 kB for four partitions in one request, and prints how long that took.
mode=pipeline bootstrap= topic= client_id= records=: librdkafka pipelines requests of 16 kB without sequence numbers, so a
request that is stored but not answered becomes a duplicate. It prints its progress, and then the number of acknowledged records.
"""

import json
import sys
import time

OPTIONS = dict(arg.split("=", 1) for arg in sys.argv[1:])


def once():
    from kafka import KafkaProducer

    producer = KafkaProducer(bootstrap_servers=OPTIONS["bootstrap"], linger_ms=10_000, batch_size=400_000)
    for value_bytes in (10, 200_000):
        started = time.monotonic()
        sent = [producer.send(OPTIONS["topic"], bytes(value_bytes), partition=partition) for partition in range(4)]
        producer.flush(60)
        millis = round((time.monotonic() - started) * 1000)
    print(json.dumps({"acknowledged": sum(future.succeeded() for future in sent), "millis": millis}))
    producer.close(timeout=5)


def pipeline():
    from confluent_kafka import Producer

    producer = Producer(
        {
            "bootstrap.servers": OPTIONS["bootstrap"],
            "client.id": OPTIONS["client_id"],
            "batch.num.messages": 1,
            "reconnect.backoff.max.ms": 500,
        }
    )
    acknowledged = 0

    def delivered(error, _):
        nonlocal acknowledged
        acknowledged += error is None
        if acknowledged % 100 == 0:
            print(json.dumps({"progress": acknowledged}))

    for _ in range(int(OPTIONS["records"])):
        producer.produce(OPTIONS["topic"], bytes(16_000), partition=0, on_delivery=delivered)
    producer.flush(120)
    print(json.dumps({"acknowledged": acknowledged}))


{"once": once, "pipeline": pipeline}[OPTIONS["mode"]]()
