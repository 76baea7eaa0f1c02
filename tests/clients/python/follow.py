"""Follows partition 0 of each topic from its beginning, with one default consumer per topic, until it is stopped.

client=librdkafka|kafka-python|aiokafka bootstrap= topics=a,b:read_committed: a topic may name an isolation level. Prints a line
for each record.
"""

import asyncio
import json
import os
import sys
import threading
import traceback

import aiokafka
import confluent_kafka
import kafka

PRINTING = threading.Lock()


def report(topic, offset, value):
    with PRINTING:
        print(json.dumps({"topic": topic, "offset": offset, "bytes": -1 if value is None else len(value)}), flush=True)


def follow_with_librdkafka(bootstrap, topic, isolation):
    settings = {"isolation.level": isolation} if isolation else {}
    consumer = confluent_kafka.Consumer({"bootstrap.servers": bootstrap, "group.id": f"librdkafka-{topic}", **settings})
    consumer.assign([confluent_kafka.TopicPartition(topic, 0, 0)])
    while True:
        message = consumer.poll()
        if message.error():
            raise confluent_kafka.KafkaException(message.error())
        report(topic, message.offset(), message.value())


def follow_with_kafka_python(bootstrap, topic, isolation):
    settings = {"isolation_level": isolation} if isolation else {}
    consumer = kafka.KafkaConsumer(bootstrap_servers=bootstrap, **settings)
    partition = kafka.TopicPartition(topic, 0)
    consumer.assign([partition])
    consumer.seek(partition, 0)
    for record in consumer:
        report(topic, record.offset, record.value)


def follow_with_aiokafka(bootstrap, topic, isolation):
    async def follow():
        settings = {"isolation_level": isolation} if isolation else {}
        async with aiokafka.AIOKafkaConsumer(bootstrap_servers=bootstrap, **settings) as consumer:
            partition = aiokafka.TopicPartition(topic, 0)
            consumer.assign([partition])
            consumer.seek(partition, 0)
            async for record in consumer:
                report(topic, record.offset, record.value)

    asyncio.run(follow())


def fail(failure):
    traceback.print_exception(failure.exc_type, failure.exc_value, failure.exc_traceback)
    os._exit(1)


def main():
    options = dict(arg.split("=", 1) for arg in sys.argv[1:])
    clients = {"librdkafka": follow_with_librdkafka, "kafka-python": follow_with_kafka_python, "aiokafka": follow_with_aiokafka}
    threading.excepthook = fail
    for entry in options["topics"].split(","):
        topic, _, isolation = entry.partition(":")
        threading.Thread(target=clients[options["client"]], args=(options["bootstrap"], topic, isolation)).start()
    # asyncio cannot resolve names after the main thread has ended.
    threading.Event().wait()


if __name__ == "__main__":
    main()
