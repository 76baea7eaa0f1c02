"""Fills the broker and the store for one size of the benchmark, through a proxy that has no delay."""

import os
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple
from urllib.request import ProxyHandler, build_opener

from confluent_kafka import KafkaError, KafkaException, Message, Producer
from confluent_kafka.admin import AdminClient, NewTopic

CONFIG = """\
cluster: {{bootstrap_servers: [127.0.0.1:{broker}]}}
listener: {{bind: 127.0.0.1:{ports.proxy}, advertised_host: 127.0.0.1, node_ports: {{first: {ports.node}, node_ids: "1"}}}}
admin: {{bind: 127.0.0.1:{ports.admin}}}
memory: {{limit: 768MiB}}
telemetry: {{log_level: error}}
"""
POLICY = """\
claim_check:
  store: s3://claims/all
  store_options: {{endpoint: "http://127.0.0.1:{store}", region: us-east-1, allow_http: "true", access_key_id: bench, secret_access_key: benchbench}}
  keys: [{{id: bench, secret: "a key of at least thirty-two bytes"}}]
  grace: 1s
families: {{members: [{{main: "orders-*-main", dead_letter: ["{{main}}-dlt"]}}]}}
rules:
  - {{name: claims, topics: ["claims-*-main"], action: offload, offload: {{above: 4KiB}}}}
  - {{name: logs, topics: ["logs-*-main"], limits: {{record_bytes: 1KiB}}, action: divert}}
  - {{name: orders, topics: ["orders-*"], limits: {{record_bytes: 64KiB}}}}
"""
WITHOUT_CLAIM_CHECK = 'rules: [{name: all, topics: ["*"], limits: {record_bytes: 512KiB}}]\n'
PARTITIONS = 6
LOST_VALUE_BYTES = 70_000
OPENER = build_opener(ProxyHandler({}))


class Ports(NamedTuple):
    broker: int
    controller: int
    distant_listener: int
    distant_broker: int
    store: int
    distant_store: int
    proxy: int
    node: int
    admin: int


class Size(NamedTuple):
    """The usual size times `factor`."""

    factor: int

    @property
    def topics(self) -> int:
        """The number of offloading topics, and also of diverting topics and of families."""
        return 100 * self.factor

    @property
    def wide_partitions(self) -> int:
        return 24 * self.factor

    @property
    def records(self) -> int:
        """The number of records that each redrive sends."""
        return 2_000 * self.factor

    @property
    def waiting_records(self) -> int:
        return 20_000 * self.factor

    @property
    def lost_values(self) -> int:
        return 240 * self.factor

    def topic(self, family: str, use: str) -> str:
        return f"{family}-{use}{self.factor}-main"


def twin(topic: str) -> str:
    """Names a topic with the same contents and rule, for a command that can run only once."""
    return topic.replace("-main", "twin-main")


@contextmanager
def running(program: str, config: Path, ports: Ports) -> Iterator[int]:
    """Runs a proxy, and yields its process id once it is ready."""
    with config.with_suffix(".log").open("w") as log:
        process = subprocess.Popen([program, "run", "--config", str(config)], stdout=log, stderr=log)
    try:
        while True:
            try:
                OPENER.open(f"http://127.0.0.1:{ports.admin}/readyz", timeout=5).close()
                break
            except OSError:
                if process.poll() is not None:
                    sys.exit(f"{program} has exited: {config.with_suffix('.log').read_text()}")
                time.sleep(0.1)
        yield process.pid
    finally:
        process.kill()
        process.wait()


def consume_command(port: int, topic: str) -> list[str]:
    return ["kcat", "-C", "-q", "-e", "-b", f"127.0.0.1:{port}", "-t", topic, "-o", "beginning", "-f", "%S\n"]


@contextmanager
def hidden(directory: Path, topic: str) -> Iterator[None]:
    """Moves a topic's objects out of MinIO's folder for a while. Its marker stays, so that they count as lost."""
    days = [path for path in directory.glob(f"store/claims/all/*/{topic}/*") if not path.name.startswith("=")]
    if not days:
        sys.exit(f"MinIO's folder has no objects of {topic}")
    for day in days:
        day.rename(directory / day.name)
    yield
    for day in days:
        (directory / day.name).rename(day)


def create(port: int, partitions: dict[str, int]) -> None:
    admin = AdminClient({"bootstrap.servers": f"127.0.0.1:{port}"})
    existing = admin.list_topics(timeout=60).topics
    topics = [NewTopic(name, count, 1) for name, count in partitions.items() if name not in existing]
    for first in range(0, len(topics), 200):
        for created in admin.create_topics(topics[first : first + 200], request_timeout=120).values():
            created.result()


def produce(port: int, records: Iterable[tuple[str, int, int]]) -> None:
    """Sends a random value for each topic, partition and size."""

    def check(error: KafkaError | None, _: Message) -> None:
        if error:
            raise KafkaException(error)

    producer = Producer({"bootstrap.servers": f"127.0.0.1:{port}", "batch.size": 200_000})
    for number, (topic, partition, size) in enumerate(records, 1):
        producer.produce(topic, os.urandom(size), partition=partition, on_delivery=check)
        if number % 2_000 == 0:
            producer.flush()
    producer.flush()


def spread(topic: str, count: int, size: int, partitions: int = PARTITIONS) -> Iterator[tuple[str, int, int]]:
    return ((topic, number % partitions, size) for number in range(count))


def fill(program: str, directory: Path, ports: Ports, size: Size, filled_topics: int, has_twins: bool) -> None:
    """Adds what this size needs. The first `filled_topics` topics of each kind already have their records."""
    partitions = {size.topic("orders", "wide"): size.wide_partitions}
    for number in range(size.topics):
        for name in ("claims-{}-main", "logs-{}-main", "logs-{}-main.oversized", "orders-{}-main", "orders-{}-main-dlt"):
            partitions[name.format(number)] = 1
    restored, redriven = ([topic, twin(topic)] if has_twins else [topic] for topic in (size.topic("claims", "restored"), size.topic("logs", "redriven")))
    for topic in (size.topic("claims", "intact"), size.topic("claims", "lost"), *restored):
        partitions.update({topic + suffix: PARTITIONS for suffix in ("", ".claim.missing")})
    for topic in (size.topic("logs", "waiting"), *redriven):
        partitions.update({topic + suffix: PARTITIONS for suffix in ("", ".oversized")})
    create(ports.broker, partitions)

    config = directory / "direct.yaml"
    config.write_text(CONFIG.format(broker=ports.broker, ports=ports) + POLICY.format(store=ports.store))
    with running(program, config, ports):
        for family, value_bytes, count in (("claims", 5_000, 1), ("logs", 1_100, 1), ("orders", 2_000, 50)):
            topics = (f"{family}-{number}-main" for number in range(filled_topics, size.topics))
            produce(ports.proxy, (record for topic in topics for record in spread(topic, count, value_bytes, 1)))
        produce(ports.proxy, spread(size.topic("orders", "wide"), 100 * size.wide_partitions, 2_000, size.wide_partitions))
        for topic in redriven:
            produce(ports.proxy, spread(topic, size.records, 1_100))
        produce(ports.proxy, spread(size.topic("logs", "waiting"), size.waiting_records, 1_100))
        for use in ("intact", "lost"):
            produce(ports.proxy, spread(size.topic("claims", use), size.lost_values, LOST_VALUE_BYTES))
        for topic in restored:
            produce(ports.proxy, spread(topic, size.records, 5_000))
            with hidden(directory, topic):
                subprocess.run(consume_command(ports.proxy, topic), check=True, timeout=1200)
