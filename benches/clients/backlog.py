"""Measures how fast default consumers read a backlog of offloaded values from a slow store.

Each measurement starts a new proxy, so that no value is cached. The consumers are the drivers of measure.py.
"""

import argparse
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import product
from pathlib import Path
from statistics import median
from typing import NamedTuple
from urllib.request import ProxyHandler, build_opener

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from librdkafka_driver import check_delivery, flush
from measure import Driver, driver_commands, print_table, write_values

CONFIG = """\
cluster: {{bootstrap_servers: [127.0.0.1:{broker}]}}
listener: {{bind: 127.0.0.1:{ports[0]}, advertised_host: 127.0.0.1, node_ports: {{first: {ports[1]}, node_ids: "1"}}}}
admin: {{bind: 127.0.0.1:{ports[2]}}}
memory: {{limit: 768MiB}}
telemetry: {{log_level: error}}
claim_check:
  store: s3://claims/all
  store_options: {{endpoint: "http://127.0.0.1:{store}", region: us-east-1, allow_http: "true", access_key_id: bench, secret_access_key: bench}}
  keys: [{{id: bench, secret: "a key of at least thirty-two bytes"}}]
rules:
  - {{name: claims, topics: ["claims-*"], action: offload, offload: {{above: 64KiB}}}}
"""


class Backlog(NamedTuple):
    name: str
    topic: str
    partitions: int
    value_bytes: int
    values: int


BACKLOGS = (
    Backlog("1.2 MB in six partitions", "claims-large", 6, 1_200_000, 1_206),
    Backlog("200 kB in one partition", "claims-small", 1, 200_000, 4_500),
)


@contextmanager
def running(program: str, config: Path, admin_port: int) -> Iterator[None]:
    """Runs a proxy, and waits until it is ready."""
    process = subprocess.Popen([program, "run", "--config", str(config)])
    try:
        while not is_ready(admin_port):
            if process.poll() is not None:
                sys.exit(f"{program} has exited")
            time.sleep(0.1)
        yield
    finally:
        process.kill()
        process.wait()


def is_ready(admin_port: int) -> bool:
    try:
        build_opener(ProxyHandler({})).open(f"http://127.0.0.1:{admin_port}/readyz", timeout=5).close()
    except OSError:
        return False
    return True


def fill(port: int) -> None:
    settings = {"bootstrap.servers": f"127.0.0.1:{port}", "message.max.bytes": 2_000_000}
    admin, producer = AdminClient(settings), Producer(settings)
    for backlog in BACKLOGS:
        admin.create_topics([NewTopic(backlog.topic, backlog.partitions, 1)])[backlog.topic].result()
        for number in range(backlog.values):
            producer.produce(backlog.topic, os.urandom(backlog.value_bytes), partition=number % backlog.partitions, on_delivery=check_delivery)
            # A whole backlog exceeds the producer's queue of 1 GiB.
            if number % 200 == 0:
                flush(producer)
        flush(producer)


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench.sh backlog", description=__doc__)
    parser.add_argument("--rounds", type=int, default=3, help="the number of rounds (default: 3)")
    parser.add_argument("--before", metavar="PATH", help="another sizegate binary, which reads the same backlogs in each round")
    for internal in ("--sizegate", "--jars", "--directory", "--broker", "--store", "--first-port"):
        parser.add_argument(internal, required=True, help=argparse.SUPPRESS)
    args = parser.parse_args()

    ports = [int(args.first_port) + n for n in range(3)]
    config, values = Path(args.directory) / "sizegate.yaml", Path(args.directory) / "values"
    config.write_text(CONFIG.format(broker=args.broker, store=args.store, ports=ports))
    write_values(values)
    with running(args.sizegate, config, ports[2]):
        fill(ports[0])

    def measure(program: str, driver: Driver, backlog: Backlog) -> float:
        with running(program, config, ports[2]):
            rate = driver.ask("consume", ports[0], backlog.topic, "none", backlog.value_bytes, backlog.values, 0)
        return float(rate) * backlog.value_bytes / 1e6

    drivers = {client: Driver([*command, str(values)]) for client, command in driver_commands(args.jars).items()}
    rows = []
    try:
        for backlog, client in product(BACKLOGS, drivers):
            programs = [args.sizegate, *([args.before] if args.before else [])]
            rounds = [[measure(program, drivers[client], backlog) for program in programs] for _ in range(args.rounds)]
            rates = [median(column) for column in zip(*rounds)]
            rows.append([backlog.name, client, *(f"{rate:.0f}" for rate in rates)])
    finally:
        for driver in drivers.values():
            driver.process.kill()
    print_table(["Values", "Consumer", "MB/s", *(["Other binary, MB/s"] if args.before else [])], rows)


if __name__ == "__main__":
    main()
