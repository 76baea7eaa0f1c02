#!/usr/bin/env python3
"""Reads a topic directly from the brokers, without sizegate, and replaces each ticket with its verified value.

    pip install -r examples/requirements.txt
    python examples/read_tickets.py --bootstrap-server kafka:9092 --topic scans \\
        --store s3://claims/prod --key k1 /run/secrets/claim-k1

The command reads every partition to its end, commits no offsets and prints one JSON object per record: partition,
offset, key and value (both in base64), and whether the value was erased. S3 credentials and the endpoint come from
the usual AWS settings, such as AWS_ENDPOINT_URL.

The exit code is 1 if a record was invalid, corrupt or missing; such records are reported on stderr and skipped.
It is 2 if an argument is wrong, or if Kafka or the store fails.

To use this in your own consumer, call Reader.redeem. The steps are those of docs/reference/ticket-format.md.
"""

import argparse
import base64
import hashlib
import hmac
import io
import json
import re
import sys
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from compression import zstd
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import boto3
from botocore.exceptions import BotoCoreError, ClientError
from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    TopicPartition,
)

BOM = b"\xef\xbb\xbf"
FIELDS = {"claimUri": str, "sha256": str, "size": int, "contentType": str, "v": int, "at": int, "enc": str, "encSize": int}
UUID = "[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"
DAY = "dt=[0-9]{4}-[0-9]{2}-[0-9]{2}"

# A function that returns at most `max_bytes` of the object `key`, or None if the object does not exist.
Store = Callable[[str, int], "bytes | None"]


class TicketError(Exception):
    """A ticket without a value. `result` is "invalid", "corrupt", "missing" or "erased"."""

    def __init__(self, result: str, reason: str) -> None:
        super().__init__(f"{result}: {reason}")
        self.result = result


class SetupError(Exception):
    """A problem with the arguments or the cluster that prevents any further reading."""


def require(condition: object, reason: str, result: str = "invalid") -> None:
    """Raises a TicketError unless the condition holds."""
    if not condition:
        raise TicketError(result, reason)


def read_at_most(read: Callable[[int], bytes], max_bytes: int) -> bytes:
    """Reads a stream until it ends or has delivered `max_bytes`."""
    data = bytearray()
    while len(data) < max_bytes and (chunk := read(min(max_bytes - len(data), 1 << 20))):
        data += chunk
    return bytes(data)


def open_store(address: str) -> Store:
    """Returns the store at a file:// or s3:// address. The store raises OSError or botocore's errors if it fails."""
    scheme, _, location = address.rstrip("/").partition("://")
    bucket, _, folder = location.partition("/")
    folder = folder.replace("~", "%7E")

    def read_file(key: str, max_bytes: int) -> bytes | None:
        try:
            with Path(location, key).open("rb") as file:
                return read_at_most(file.read, max_bytes)
        except FileNotFoundError:
            return None

    def read_s3(key: str, max_bytes: int) -> bytes | None:
        try:
            with closing(s3.get_object(Bucket=bucket, Key=f"{folder}/{key}" if folder else key)["Body"]) as body:
                return read_at_most(body.read, max_bytes)
        except s3.exceptions.NoSuchKey:
            return None

    if scheme == "file" and location.startswith("/") and Path(location).is_dir():
        return read_file
    if scheme == "s3" and bucket:
        s3 = boto3.client("s3")
        return read_s3
    raise SetupError(f"the store {address} must be s3://BUCKET[/FOLDER], or file:///FOLDER with an existing folder")


def escape(name: str) -> str:
    """Returns a cluster id or topic name as it appears in object keys."""
    escaped = re.sub(rb"^\.|[^A-Za-z0-9._-]", lambda byte: b"=%02X" % ord(byte[0]), name.encode()).decode() or "="
    return escaped if len(escaped) <= 249 else "=h" + hashlib.sha256(name.encode()).hexdigest()


def parse_ticket(value: bytes | None) -> dict[str, Any]:
    """Validates a ticket's JSON and returns its known fields, without those that are null."""
    if value is None or len(value) > 4096:
        raise TicketError("invalid", "the ticket is null or larger than 4,096 bytes")
    try:
        # Objects are parsed as tuples of pairs, because a dict would hide repeated fields.
        document = json.loads(value.decode(), object_pairs_hook=tuple)
    except (ValueError, RecursionError):
        document = None
    require(isinstance(document, tuple), "the ticket is not a JSON object")
    pairs = [(name, field) for name, field in document if name in FIELDS]
    require(len(dict(pairs)) == len(pairs), "the ticket repeats a field")
    ticket = {name: field for name, field in pairs if field is not None}
    for name in ("claimUri", "sha256", "size", "contentType"):
        require(name in ticket, f"the ticket has no {name}")
    for name, field in ticket.items():
        require(type(field) is FIELDS[name], f"{name} has the wrong type")
        require(not isinstance(field, int) or 0 <= field < 2**64, f"{name} is out of range")
    require(not re.search(r"[\ud800-\udfff]", ticket["claimUri"]), "claimUri is not valid Unicode")
    require(re.fullmatch("[0-9a-f]{64}", ticket["sha256"]), "sha256 is not 64 hexadecimal digits")
    require(ticket.get("v", 1) == 1, "the ticket's version is not 1")
    require(ticket.get("enc", "zstd") == "zstd", "the object's encoding is not zstd")
    require(("enc" in ticket) == ("encSize" in ticket), "the ticket has only one of enc and encSize")
    return ticket


def macs(secret: bytes, origin: tuple[str, str], ticket: Mapping[str, Any]) -> Iterator[bytes]:
    """Yields the ticket's MAC, in base64url, for each form of the secret that may have signed it."""
    fields = [text.encode() for text in ("1", *origin, ticket["claimUri"])]
    fields += [bytes.fromhex(ticket["sha256"]), ticket["size"].to_bytes(8, "big")]
    message = b"".join(len(field).to_bytes(8, "big") + field for field in fields)
    text = secret.removeprefix(BOM).rstrip(b"\r\n")
    for key in [secret] + [start + text + end for start in (b"", BOM) for end in (b"", b"\n", b"\r\n")]:
        yield base64.urlsafe_b64encode(hmac.digest(key, message, "sha256")[:16]).rstrip(b"=")


def decode(stored: bytes, ticket: Mapping[str, Any]) -> bytes:
    """Returns the original value in an object, after verifying its size and digest."""
    size, value = ticket["size"], stored
    # Another encoder may have replaced the object, so its size may differ from encSize.
    require(max(len(stored), ticket.get("encSize", 0)) <= size, "the object is larger than its value", "corrupt")
    if "enc" in ticket:
        try:
            value = read_at_most(zstd.ZstdFile(io.BytesIO(stored)).read, size + 1)
        except (zstd.ZstdError, EOFError) as error:
            raise TicketError("corrupt", str(error)) from error
    require(len(value) == size, "the value has the wrong size", "corrupt")
    require(hashlib.sha256(value).hexdigest() == ticket["sha256"], "the value has the wrong SHA-256", "corrupt")
    return value


def is_erased(store: Store, key: str, issued_at: int) -> bool:
    """Returns whether an erasure marker covers a ticket for the object `key`."""
    marker = store(f"{key.partition('/')[0]}/=keys/erased/{hashlib.sha256(key.encode()).hexdigest()}", 1024)
    try:
        return marker is not None and bool(issued_at <= json.loads(marker)["through"])
    except (ValueError, RecursionError, LookupError, TypeError) as error:
        raise TicketError("missing", f"the object {key} does not exist, and its erasure marker is malformed") from error


@dataclass(frozen=True, repr=False)
class Reader:
    """A reader of the tickets in one topic."""

    cluster_id: str
    topic: str
    keys: Mapping[str, bytes]  # Secrets by key id.
    stores: Mapping[str, Store]  # Stores by current or earlier address, without a trailing slash.
    trusted_origins: Collection[tuple[str, str]] = ()  # Other (cluster id, topic) pairs whose tickets are valid here.

    def redeem(self, value: bytes | None, headers: Sequence[tuple[str, bytes | None]]) -> bytes | None:
        """Returns a record's original value, or raises TicketError. An ordinary record's value is returned unchanged."""
        signatures = [content for name, content in headers if name == "x-claim-check"]
        if not signatures:
            return value
        parts = (signatures[0] or b"").split(b";")
        require(len(signatures) == 1, "the record has several x-claim-check headers")
        require(len(parts) == 3 and parts[0] == b"1", "the x-claim-check header is not 1;KEY-ID;MAC")
        ticket = parse_ticket(value)
        # Any producer can write a ticket, so the store is not accessed until this has succeeded.
        store, folder, name = self._verify(ticket, parts[1].decode(errors="replace"), parts[2])
        for key in (f"{folder}/{name}", f"{folder}/trash/{name}"):
            if (stored := store(key, ticket["size"] + 1)) is not None:
                return decode(stored, ticket)
        if is_erased(store, f"{folder}/{name}", ticket.get("at", 0)):
            raise TicketError("erased", "the value was erased")
        raise TicketError("missing", f"the object {folder}/{name} does not exist")

    def _verify(self, ticket: Mapping[str, Any], key_id: str, mac: bytes) -> tuple[Store, str, str]:
        """Checks the URI, origin, MAC and address (steps 3 to 6), and returns the store, CLUSTER/TOPIC and NAME."""
        suffix = r"\.zst" if "enc" in ticket else ""
        # The lazy ADDRESS makes a dt= segment part of NAME.
        uri = re.fullmatch(f"(.+?)/([^/]+/[^/]+)/((?:(?:{DAY}/)?{ticket['sha256']}|{UUID}){suffix})", ticket["claimUri"])
        if uri is None:
            raise TicketError("invalid", "claimUri does not match an object layout")
        address, folder, name = uri.groups()
        origins = {"/".join(map(escape, pair)): pair for pair in [*self.trusted_origins, (self.cluster_id, self.topic)]}
        require(folder in origins, f"the ticket's origin {folder!r} is not trusted in this topic")
        if origins[folder][0] == self.cluster_id:
            require(key_id in self.keys, f"the key {key_id[:32]!r} is not configured")
        expected = [candidate for secret in self.keys.values() for candidate in macs(secret, origins[folder], ticket)]
        require(any(hmac.compare_digest(mac, candidate) for candidate in expected), "the signature does not match")
        require(address in self.stores, f"the store {address!r} is not configured")
        return self.stores[address], folder, name


def messages(consumer: Consumer, topic: str, partitions: set[int], timeout: float) -> Iterator[Message]:
    """Yields the records of these partitions, from the beginning to the current end."""
    consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in partitions])
    while partitions:
        if (message := consumer.poll(timeout)) is None:
            raise SetupError(f"Kafka delivered nothing for {timeout:g} seconds")
        if (error := message.error()) is None:
            if message.partition() in partitions:
                yield message
        elif error.code() == KafkaError._PARTITION_EOF:
            partitions = partitions - {message.partition()}
        else:
            raise KafkaException(error)


def print_topic(args: argparse.Namespace) -> int:
    """Prints the topic's records and returns the exit code."""
    keys = {key_id: Path(file).read_bytes() for key_id, file in args.key}
    stores: dict[str, Store] = {}
    for addresses in args.store:
        stores |= dict.fromkeys([address.rstrip("/") for address in addresses], open_store(addresses[0]))
    config = {"bootstrap.servers": args.bootstrap_server, "group.id": "read-tickets", **dict(args.property)}
    status = 0
    with closing(Consumer({**config, "enable.auto.commit": False, "enable.partition.eof": True})) as consumer:
        metadata = consumer.list_topics(args.topic, timeout=args.timeout)
        topic = metadata.topics[args.topic]
        if topic.error is not None:
            raise SetupError(f"cannot read the topic {args.topic}: {topic.error.str()}")
        reader = Reader(metadata.cluster_id or "", args.topic, keys, stores, args.trust)
        for message in messages(consumer, args.topic, set(topic.partitions), args.timeout):
            headers: Any = message.headers() or []
            try:
                value, erased = reader.redeem(message.value(), headers), False
            except TicketError as error:
                value, erased = None, error.result == "erased"
                if not erased:
                    print(f"partition {message.partition()}, offset {message.offset()}: {error}", file=sys.stderr)
                    status = 1
                    continue
            line = {"partition": message.partition(), "offset": message.offset(), "key": message.key(), "value": value}
            print(json.dumps({**line, "erased": erased}, default=lambda data: base64.b64encode(data).decode()))
    return status


def parse_origin(text: str) -> tuple[str, str]:
    """Parses the argument of --trust."""
    cluster_id, _, topic = text.rpartition("/")
    if not cluster_id or not topic:
        raise argparse.ArgumentTypeError(f"expected CLUSTER_ID/TOPIC, not {text!r}")
    return cluster_id, topic


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--bootstrap-server", required=True, metavar="HOST:PORT", help="a broker, not sizegate")
    add("--topic", required=True, help="the topic to read")
    add("--store", required=True, action="append", nargs="+", metavar=("ADDRESS", "EARLIER"),
        help="a store's current address, followed by any earlier ones; repeat it for the reference store")
    add("--key", required=True, action="append", nargs=2, metavar=("ID", "SECRET_FILE"), help="a signing key; repeatable")
    add("--trust", default=[], action="append", type=parse_origin, metavar="CLUSTER_ID/TOPIC",
        help="also accept tickets that were issued for this cluster and topic; repeatable")
    add("--property", default=[], action="append", nargs=2, metavar=("NAME", "VALUE"),
        help="a librdkafka setting, such as security.protocol; repeatable")
    add("--timeout", default=30, type=float, metavar="SECONDS", help="how long to wait for Kafka (default: 30)")
    args = parser.parse_args()
    if not 0 < args.timeout <= 86400:
        parser.error("--timeout must be above 0 and at most 86400")
    try:
        return print_topic(args)
    except (SetupError, KafkaException, BotoCoreError, ClientError, OSError, ValueError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 2


if __name__ == "__main__":
    sys.exit(main())
