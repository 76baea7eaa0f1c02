"""Runs loads with librdkafka and its default settings. measure.py starts it, and describes its commands."""

import json
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from itertools import cycle, islice
from pathlib import Path
from typing import NamedTuple

from confluent_kafka import (
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)

TIMEOUT_SECONDS = 120


class Load(NamedTuple):
    port: str
    topic: str
    codec: str
    record_bytes: int
    records: int
    rate: int


@cache
def values(record_bytes: int) -> list[bytes]:
    text = Path(sys.argv[1]).read_bytes()
    return [text[n * record_bytes : (n + 1) * record_bytes] for n in range(len(text) // record_bytes)]


def address(port: str) -> str:
    """Returns the address of a port, which may include its host."""
    return port if ":" in port else f"127.0.0.1:{port}"


def check_delivery(error: KafkaError | None, _: Message) -> None:
    if error:
        raise KafkaException(error)


@cache
def producer(port: str, codec: str) -> Producer:
    return Producer({"bootstrap.servers": address(port), "compression.type": codec})


def connect_consumer(port: str, topic: str) -> tuple[Consumer, list[int]]:
    """Returns a consumer that is connected, and the end offsets of the topic's partitions."""
    # The library requires a group even for assigned partitions. Like the Java consumer without one, it commits nothing.
    consumer = Consumer({"bootstrap.servers": address(port), "group.id": "bench", "enable.auto.commit": False})
    count = len(consumer.list_topics(topic, TIMEOUT_SECONDS).topics[topic].partitions)
    return consumer, [consumer.get_watermark_offsets(TopicPartition(topic, n), TIMEOUT_SECONDS)[1] for n in range(count)]


@cache
def follower(port: str, topic: str) -> Consumer:
    consumer, ends = connect_consumer(port, topic)
    consumer.assign([TopicPartition(topic, n, end) for n, end in enumerate(ends)])
    return consumer


def read(consumer: Consumer, load: Load, at_once: int) -> Iterator[list[Message]]:
    left = load.records
    while left > 0:
        messages = consumer.consume(min(left, at_once), TIMEOUT_SECONDS)
        if not messages or messages[-1].error():
            raise RuntimeError(f"{load}: {left} records are missing")
        left -= len(messages)
        yield messages


def flush(client: Producer) -> None:
    if client.flush(TIMEOUT_SECONDS):
        raise RuntimeError("some records were not acknowledged")


def produce(load: Load) -> float:
    client, records = producer(load.port, load.codec), values(load.record_bytes)
    start = time.monotonic()
    for value in islice(cycle(records), load.records):
        client.produce(load.topic, value, on_delivery=check_delivery)
    flush(client)
    return load.records / (time.monotonic() - start)


def consume(load: Load) -> float:
    consumer, ends = connect_consumer(load.port, load.topic)
    start = time.monotonic()
    consumer.assign([TopicPartition(load.topic, n, 0) for n in range(len(ends))])
    received = sum(map(len, read(consumer, load, max(1, 1_000_000 // load.record_bytes))))
    rate = received / (time.monotonic() - start)
    consumer.close()
    return rate


def pace(load: Load) -> list[list[int]]:
    client, consumer = producer(load.port, load.codec), follower(load.port, load.topic)
    acknowledged: list[int] = []

    def age(message: Message) -> int:
        return time.monotonic_ns() - int(message.key() or 0)

    def on_delivery(error: KafkaError | None, message: Message) -> None:
        check_delivery(error, message)
        acknowledged.append(age(message))

    with ThreadPoolExecutor(1) as thread:
        consumed = thread.submit(lambda: [age(message) for (message,) in read(consumer, load, 1)])
        records, start = values(load.record_bytes), time.monotonic_ns()
        for n, value in enumerate(islice(cycle(records), load.records)):
            due = start + n * 1_000_000_000 // load.rate
            while (wait := due - time.monotonic_ns()) > 0:
                # The library's timeout counts whole milliseconds.
                client.poll(0)
                time.sleep(min(wait / 1e9, 0.0005))
            client.produce(load.topic, value, b"%d" % due, on_delivery=on_delivery)
        flush(client)
        return [acknowledged, consumed.result()]


def main() -> None:
    commands = {"produce": produce, "consume": consume, "pace": pace}
    for line in sys.stdin:
        command, port, topic, codec, *numbers = line.split()
        print(json.dumps(commands[command](Load(port, topic, codec, *map(int, numbers)))), flush=True)


if __name__ == "__main__":
    main()
