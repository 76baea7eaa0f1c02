"""What a client does through the proxy: it sends a record, has one refused, sends another, and reads what is there.

client=confluent|kafka-python|aiokafka bootstrap= topic=. One JSON line: the refusal's text, the values read, whether the
last record took a new producer. With values=FILE, the client only reads, and writes each value and a newline to FILE.
With bytes=N, it sends one record of that size, and fails with the error.
"""

import asyncio
import json
import sys
import time

OPTIONS = dict(arg.split("=", 1) for arg in sys.argv[1:])
BOOTSTRAP, TOPIC = OPTIONS["bootstrap"], OPTIONS["topic"]
VALUES = OPTIONS.get("values")
TOO_LARGE = b"x" * 100_000
SECONDS = 30
PROVOKING = b"x" * int(OPTIONS.get("bytes", 0))


def say(refusal, read, is_dead=False):
    if VALUES:
        with open(VALUES, "wb") as out:
            out.writelines(value + b"\n" for value in read)
        return
    print(json.dumps({"refusal": refusal, "read": " ".join(value[:9].decode() for value in read), "is_dead": is_dead}))


def confluent():
    from confluent_kafka import Consumer, Producer, TopicPartition

    refusal = ""
    if not VALUES:
        producer, errors = Producer({"bootstrap.servers": BOOTSTRAP, "message.timeout.ms": SECONDS * 1000}), []
        if PROVOKING:
            producer.produce(TOPIC, PROVOKING, partition=0, on_delivery=lambda error, _: errors.append(error))
            producer.flush(2 * SECONDS)
            sys.exit(str(errors[0]))
        for value in (b"first", TOO_LARGE, b"last"):
            producer.produce(TOPIC, value, partition=0, on_delivery=lambda error, _: errors.append(error))
            producer.flush(SECONDS)
        assert errors[0] is None and errors[2] is None, errors
        refusal = str(errors[1] or "")
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": "compatibility", "enable.auto.commit": False})
    consumer.assign([TopicPartition(TOPIC, 0, 0)])
    read, end = [], time.monotonic() + SECONDS
    while b"last" not in read and time.monotonic() < end:
        record = consumer.poll(0.5)
        if record is not None and record.error() is None:
            read.append(record.value())
    consumer.close()
    say(refusal, read)


def kafka_python():
    from kafka import KafkaConsumer, KafkaProducer, TopicPartition

    refusal, is_dead = "", False
    if not VALUES:
        producer = KafkaProducer(bootstrap_servers=BOOTSTRAP)
        if PROVOKING:
            producer.send(TOPIC, PROVOKING, partition=0).get(SECONDS)
            return
        producer.send(TOPIC, b"first", partition=0).get(SECONDS)
        try:
            producer.send(TOPIC, TOO_LARGE, partition=0).get(SECONDS)
        except Exception as error:
            refusal = repr(error)
        try:
            producer.send(TOPIC, b"last", partition=0).get(SECONDS)
        except Exception:
            is_dead = True
            producer = KafkaProducer(bootstrap_servers=BOOTSTRAP)
            producer.send(TOPIC, b"last", partition=0).get(SECONDS)
        producer.close()
    consumer = KafkaConsumer(bootstrap_servers=BOOTSTRAP)
    partition = TopicPartition(TOPIC, 0)
    consumer.assign([partition])
    consumer.seek_to_beginning(partition)
    read, end = [], time.monotonic() + SECONDS
    while b"last" not in read and time.monotonic() < end:
        for records in consumer.poll(500).values():
            read += [record.value for record in records]
    consumer.close()
    say(refusal, read, is_dead)


async def aiokafka():
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition

    refusal = ""
    if not VALUES:
        producer = AIOKafkaProducer(bootstrap_servers=BOOTSTRAP)
        await producer.start()
        if PROVOKING:
            try:
                await producer.send_and_wait(TOPIC, PROVOKING, partition=0)
                return
            finally:
                await producer.stop()
        await producer.send_and_wait(TOPIC, b"first", partition=0)
        try:
            await producer.send_and_wait(TOPIC, TOO_LARGE, partition=0)
        except Exception as error:
            refusal = repr(error)
        await producer.send_and_wait(TOPIC, b"last", partition=0)
        await producer.stop()
    consumer = AIOKafkaConsumer(bootstrap_servers=BOOTSTRAP)
    await consumer.start()
    partition = TopicPartition(TOPIC, 0)
    consumer.assign([partition])
    await consumer.seek_to_beginning(partition)
    read = []
    while b"last" not in read:
        read.append((await asyncio.wait_for(consumer.getone(), SECONDS)).value)
    await consumer.stop()
    say(refusal, read)


match OPTIONS["client"]:
    case "confluent":
        confluent()
    case "kafka-python":
        kafka_python()
    case "aiokafka":
        asyncio.run(aiokafka())
