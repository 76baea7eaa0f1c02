"""Provokes the errors that no producer of a large record shows: BROKER HTTP_SERVER FOLDER.

A consumer's error goes to FOLDER/consumer, and that of a client that reaches an HTTP server to FOLDER/protocol. The
broker logs the HTTP request and the TLS hello that it receives.
"""

import contextlib
import pathlib
import socket
import ssl
import sys
import time

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic


def first_error(settings: dict[str, object], marker: str) -> str:
    """Returns the first error with this marker that a consumer of the topic `unreadable` reports."""
    errors: list[object] = []
    consumer = Consumer({"group.id": "errors", "error_cb": errors.append, **settings})
    consumer.assign([TopicPartition("unreadable", 0, 0)])
    deadline = time.monotonic() + 20
    while not any(marker in str(error) for error in errors) and time.monotonic() < deadline:
        consumer.poll(0.2)
    return next(str(error) for error in errors if marker in str(error)) + "\n"


def main(broker: str, http_server: str, folder: str) -> None:
    admin = AdminClient({"bootstrap.servers": broker})
    admin.create_topics([NewTopic("unreadable", 1, 1)])["unreadable"].result(60)
    producer = Producer({"bootstrap.servers": broker})
    producer.produce("unreadable", b"x" * 300_000)
    producer.flush(60)
    small = {"message.max.bytes": 100_000, "fetch.max.bytes": 100_000, "receive.message.max.bytes": 200_000}
    pathlib.Path(folder, "consumer").write_text(first_error({"bootstrap.servers": broker, **small}, "size"))
    pathlib.Path(folder, "protocol").write_text(first_error({"bootstrap.servers": http_server}, "size"))

    host, port = broker.split(":")
    with socket.create_connection((host, int(port))) as connection, contextlib.suppress(OSError):
        connection.sendall(b"GET / HTTP/1.1\r\n\r\n")
        connection.recv(1)
    with socket.create_connection((host, int(port))) as connection, contextlib.suppress(OSError):
        ssl.create_default_context().wrap_socket(connection, server_hostname="localhost")


main(*sys.argv[1:])
