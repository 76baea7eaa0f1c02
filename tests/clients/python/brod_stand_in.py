"""Stands in for brod, the client of Erlang and Elixir, with a raw consumer that has two of its rules:

1. An empty response below the high watermark and the last stable offset means a compacted record, so the next offset is requested.
2. A batch's base offset is an unsigned number.

It takes the arguments of follow.py, and reads uncompressed batches from a cluster with one broker.
"""

import io
import socket
import struct
import sys
import threading
import time

from follow import fail, report

API_VERSIONS, FETCH = 18, 1
TRANSACTIONAL, CONTROL = 0x10, 0x20


def take(stream, layout):
    return struct.unpack(">" + layout, stream.read(struct.calcsize(">" + layout)))


def varint(stream):
    number, shift = 0, 0
    while (byte := stream.read(1)[0]) & 0x80:
        number, shift = number | (byte & 0x7F) << shift, shift + 7
    number |= byte << shift
    return (number >> 1) ^ -(number & 1)


def nullable_bytes(stream):
    length = varint(stream)
    return None if length < 0 else stream.read(length)


def string(text):
    return struct.pack(">h", len(text)) + text.encode()


def ask(connection, key, version, body):
    request = struct.pack(">hhi", key, version, 0) + string("stand-in") + body
    connection.write(struct.pack(">i", len(request)) + request)
    connection.flush()
    length, _ = take(connection, "ii")
    return io.BytesIO(connection.read(length - 4))


def fetch(connection, topic, position, is_read_committed):
    """Sends Fetch 7 without a session. Returns the stable offset, the aborted transactions and the batches."""
    body = struct.pack(">iiiibiii", -1, 10_000, 0, 1 << 20, is_read_committed, 0, -1, 1) + string(topic)
    response = ask(connection, FETCH, 7, body + struct.pack(">iiqqii", 1, 0, position, -1, 1 << 20, 0))
    *_, error, high_watermark, last_stable_offset, _, count = take(response, f"ihiih{len(topic)}siihqqqi")
    assert error == 0, error
    aborted = [take(response, "qq") for _ in range(count)]
    take(response, "i")
    batches = []
    while len(head := response.read(12)) == 12:
        base_offset, length = struct.unpack(">Qi", head)
        if len(batch := response.read(length)) == length:
            batches.append((base_offset, io.BytesIO(batch)))
    return min(high_watermark, last_stable_offset), aborted, batches


def records(batch, count):
    """Yields the offset delta and the value of each record."""
    for _ in range(count):
        record = io.BytesIO(batch.read(varint(batch))[1:])
        _, offset_delta, _, value = varint(record), varint(record), nullable_bytes(record), nullable_bytes(record)
        yield offset_delta, value


def follow(bootstrap, topic, isolation):
    host, port = bootstrap.rsplit(":", 1)
    connection = socket.create_connection((host, int(port))).makefile("rwb")
    ask(connection, API_VERSIONS, 0, b"")
    position = 0
    while True:
        stable_offset, aborted, batches = fetch(connection, topic, position, isolation != "read_uncommitted")
        if not batches and position < stable_offset:
            position += 1
        elif not batches:
            time.sleep(1)
        requested = position
        for base_offset, batch in batches:
            *_, attributes, last_offset_delta, _, _, producer_id, _, _, count = take(batch, "ibIhiqqqhii")
            position = base_offset + last_offset_delta + 1
            begun = [(producer, first) for producer, first in aborted if producer == producer_id and first < position]
            if attributes & CONTROL:
                aborted = [transaction for transaction in aborted if transaction not in begun]
            elif not (begun and attributes & TRANSACTIONAL):
                for offset_delta, value in records(batch, count):
                    if base_offset + offset_delta >= requested:
                        report(topic, base_offset + offset_delta, value)


def main():
    options = dict(arg.split("=", 1) for arg in sys.argv[1:])
    threading.excepthook = fail
    for entry in options["topics"].split(","):
        topic, _, isolation = entry.partition(":")
        threading.Thread(target=follow, args=(options["bootstrap"], topic, isolation)).start()


if __name__ == "__main__":
    main()
