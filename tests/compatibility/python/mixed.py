"""Prepares the topics of compressed batches that mix ordinary and offloaded values. Arguments: PROXY BROKER FILE.

For each codec, mixed-CODEC is written through sizegate. control-CODEC has the same values and is written directly to
the broker. FILE receives the values, each followed by a newline. Prints the names of the codecs.
"""

import asyncio
import random
import socket
import struct
import sys

from aiokafka import AIOKafkaProducer
from aiokafka.record.memory_records import MemoryRecords
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

PROXY, BROKER, FILE = sys.argv[1:]
# The number of each codec in a batch's attributes.
CODECS = {"gzip": 1, "snappy-xerial": 2, "snappy-raw": 2, "lz4": 3, "zstd": 4}
XERIAL_MAGIC = b"\x82SNAPPY\x00"
BATCH_HEADER_BYTES = 61
OFFLOAD_ABOVE_BYTES = 64 * 1024
MAX_BYTES = 10_000_000
SECONDS = 60
RANDOM = random.Random(0)


def text(size):
    return RANDOM.randbytes(size // 2).hex().encode()


def mix(*large):
    """Returns the large values with three ordinary ones before, between and after them."""
    values = [text(1000) for _ in range(3)]
    for value in large:
        values += [value, *(text(1000) for _ in range(3))]
    return values


BATCHES = [
    mix(text(300_000)),
    # This batch exceeds the usual fetch limit of 1 MiB, so sizegate splits it. One value is incompressible.
    mix(text(400_000), RANDOM.randbytes(400_000), text(400_000), text(400_000)),
    # A single value cannot be split, so every client must decompress more than 1 MiB at once.
    [*mix(text(1_500_000)), b"last"],
]


def produce_with_librdkafka(bootstrap, topic, codec):
    producer = Producer({"bootstrap.servers": bootstrap, "compression.type": codec, "linger.ms": 10_000,
                         "batch.size": MAX_BYTES, "message.max.bytes": MAX_BYTES})
    # Until the partition is known, flush() can send the records of one batch separately.
    producer.list_topics(topic, SECONDS)
    errors = []
    for values in BATCHES:
        for value in values:
            producer.produce(topic, value, partition=0, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(SECONDS) == 0 and not any(errors), errors


async def produce_xerial(bootstrap, topic):
    async with AIOKafkaProducer(bootstrap_servers=bootstrap, compression_type="snappy", max_batch_size=MAX_BYTES,
                                max_request_size=MAX_BYTES) as producer:
        for values in BATCHES:
            batch = producer.create_batch()
            for value in values:
                batch.append(key=None, value=value, timestamp=None)
            await (await producer.send_batch(batch, topic, partition=0))


def fetch_batch(address, topic, offset):
    """Returns the codec and the records of the batch at an offset. Consumers hide both batches and their codecs."""
    name = struct.pack(">h", len(topic)) + topic.encode()
    request = struct.pack(">hhih", 1, 10, 0, -1)  # Fetch 10, the first version with zstd
    request += struct.pack(">iiiibiii", -1, 500, 1, MAX_BYTES, 0, 0, -1, 1) + name
    request += struct.pack(">iiiqqii", 1, 0, -1, offset, -1, MAX_BYTES, 0)
    host, port = address.split(":")
    with socket.create_connection((host, int(port)), SECONDS) as connection, connection.makefile("rb") as stream:
        connection.sendall(struct.pack(">i", len(request)) + request)
        response = stream.read(int.from_bytes(stream.read(4), "big"))
    # The fields before the records have 18 bytes before the topic's name and 42 after it.
    batches = response[18 + len(name) + 42:]
    assert batches, f"{topic} at {address}: no batch at offset {offset}: {response.hex()}"
    size, attributes = struct.unpack_from(">8xi9xh", batches)
    codec = next((codec for codec, number in CODECS.items() if number == attributes & 7), "none")
    if codec.startswith("snappy"):
        codec = "snappy-xerial" if batches.startswith(XERIAL_MAGIC, BATCH_HEADER_BYTES) else "snappy-raw"
    return codec, list(MemoryRecords(batches[:12 + size]).next_batch())


def check(address, topic, codec, has_tickets):
    """Checks that every batch is whole, has the codec, and has either its values or tickets for the large ones."""
    offset = 0
    for values in BATCHES:
        found, records = fetch_batch(address, topic, offset)
        where = f"{topic} at {address}, offset {offset}"
        assert (found, len(records)) == (codec, len(values)), f"{where}: {found}, {len(records)} records"
        for record, value in zip(records, values, strict=True):
            is_ticket = "x-claim-check" in dict(record.headers)
            assert is_ticket == (has_tickets and len(value) > OFFLOAD_ABOVE_BYTES), f"{where}: ticket: {is_ticket}"
            assert len(record.value) < 1000 if is_ticket else record.value == value, f"{where}: wrong value"
        offset += len(values)


def main():
    with open(FILE, "wb") as out:
        out.writelines(value + b"\n" for values in BATCHES for value in values)
    admin = AdminClient({"bootstrap.servers": BROKER})
    topics = [NewTopic(f"mixed-{codec}", 1, 1) for codec in CODECS]
    topics += [NewTopic(f"control-{codec}", 1, 1, config={"max.message.bytes": str(MAX_BYTES)}) for codec in CODECS]
    for created in admin.create_topics(topics).values():
        created.result(SECONDS)
    for codec in CODECS:
        for bootstrap, topic in ((PROXY, f"mixed-{codec}"), (BROKER, f"control-{codec}")):
            if codec == "snappy-xerial":
                asyncio.run(produce_xerial(bootstrap, topic))
            else:
                produce_with_librdkafka(bootstrap, topic, codec.removesuffix("-raw"))
        check(BROKER, f"control-{codec}", codec, has_tickets=False)
        check(BROKER, f"mixed-{codec}", codec, has_tickets=True)
        check(PROXY, f"mixed-{codec}", codec, has_tickets=False)
    print(*CODECS)


main()
