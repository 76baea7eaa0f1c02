"""Measures real clients through sizegate, through HAProxy and directly, in interleaved rounds.

Each client runs in a driver that reads one command per line, `COMMAND PORT TOPIC CODEC RECORD_BYTES RECORDS RATE`, and answers
with a line of JSON:

* `produce` sends the records at full speed, and returns the records per second.
* `consume` reads them from the start of the topic with a new consumer, and returns the records per second.
* `pace` sends RATE records per second while a consumer follows. It returns two lists of nanoseconds: from the time at which
  each record was due until it was acknowledged, and until it was consumed.
"""

from __future__ import annotations

import argparse
import json
import random
import subprocess
import sys
from collections import defaultdict
from itertools import product
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from confluent_kafka.admin import AdminClient, NewTopic

CONTROL = "HAProxy"
DIRECT = "direct"
DIRECTIONS = ("produce", "consume")
PARTITIONS = 4
# A larger backlog would fill librdkafka's queue of 64 MiB, after which it pauses for a second.
LOAD_BYTES = 60_000_000
PACED_SECONDS = 0.3
# The broker deletes whatever is not a backlog soon after it is written.
SHORT_RETENTION = {"retention.bytes": "16000000", "segment.bytes": "16000000"}


class Size(NamedTuple):
    name: str
    # The prefix by which start.sh gives a topic its record limit.
    prefix: str
    record_bytes: int
    paced_rate: int


SIZES = (Size("1 kB", "small", 1000, 5000), Size("500 kB", "large", 500_000, 100))


class Case(NamedTuple):
    client: str
    size: Size
    codec: str
    transport: str

    def words(self) -> list[str]:
        return [self.client, self.size.name, self.codec, self.transport]

    def backlog(self) -> str:
        return f"{self.size.prefix}-backlog-{self.client}-{self.codec}"

    def sink(self) -> str:
        return f"{self.size.prefix}-sink"

    def paced(self, port: str) -> str:
        return f"{self.size.prefix}-paced-{self.client}-{port}"


class Driver:
    def __init__(self, command: list[str]) -> None:
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def run(self, command: str, port: str, topic: str, case: Case) -> Any:
        size = case.size
        records = int(size.paced_rate * PACED_SECONDS) if command == "pace" else LOAD_BYTES // size.record_bytes
        print(command, port, topic, case.codec, size.record_bytes, records, size.paced_rate, file=self.process.stdin, flush=True)
        answer = self.process.stdout.readline() if self.process.stdout else ""
        if not answer:
            sys.exit(f"`{command}` failed for {', '.join(case.words())} on port {port}")
        return json.loads(answer)


# The records per second or the p99 latency in milliseconds of each round, by case, direction and proxy.
Samples = dict[tuple[Case, str, str], list[float]]


def write_values(path: Path) -> None:
    """Writes JSON like that of the loopback benchmarks, which the drivers cut into records."""
    number = random.Random(1).randrange
    line = '{"id":%d,"kind":"order_placed","currency":"EUR","amount_cents":%d,"note":"thank you"}\n'
    path.write_text("".join(line % (number(1_000_000), number(100_000)) for _ in range(45_000)))


def create_topics(broker: str, cases: list[Case], ports: list[str]) -> None:
    configs: dict[str, dict[str, str]] = {case.backlog(): {} for case in cases}
    for case in cases:
        configs.update(dict.fromkeys([case.sink(), *map(case.paced, ports)], SHORT_RETENTION))
    admin = AdminClient({"bootstrap.servers": f"127.0.0.1:{broker}"})
    for created in admin.create_topics([NewTopic(name, PARTITIONS, 1, config=config) for name, config in configs.items()]).values():
        created.result()


def measure(cases: list[Case], drivers: dict[str, Driver], routes: list[list[str]], rounds: int) -> tuple[Samples, Samples]:
    rates: Samples = defaultdict(list)
    latencies: Samples = defaultdict(list)
    for number in range(rounds):
        print(f"round {number + 1} of {rounds}", file=sys.stderr)
        for case in cases:
            run = drivers[case.client].run
            proxies = [(proxy, port) for proxy, transport, port in routes if transport == case.transport]
            first = number % len(proxies)
            proxies = proxies[first:] + proxies[:first]
            for direction, topic in zip(DIRECTIONS, (case.sink(), case.backlog())):
                for proxy, port in proxies:
                    rates[case, direction, proxy].append(run(direction, port, topic, case))
            for proxy, port in proxies:
                for direction, nanos in zip(DIRECTIONS, run("pace", port, case.paced(port), case)):
                    latencies[case, direction, proxy].append(p99_ms(nanos))
    return rates, latencies


def p99_ms(nanos: list[float]) -> float:
    return sorted(nanos)[int(len(nanos) * 0.99)] / 1e6


def print_table(head: list[str], rows: list[list[str]]) -> None:
    for cells in (head, ["---"] * len(head), *rows):
        print("|", " | ".join(cells), "|")
    print()


def report(cases: list[Case], proxies: list[str], rates: Samples, latencies: Samples) -> None:
    def rate_ratio(case: Case, direction: str, proxy: str, control: str = CONTROL) -> float:
        return median(own / other for own, other in zip(rates[case, direction, proxy], rates[case, direction, control]))

    def p99_ratio(case: Case, direction: str, proxy: str, control: str = CONTROL) -> float:
        return median(latencies[case, direction, proxy]) / median(latencies[case, direction, control])

    def summarise(control: str, compared: list[Case]) -> None:
        rows = []
        for proxy, direction, codec in product(proxies, DIRECTIONS, dict.fromkeys(case.codec for case in compared)):
            group = [case for case in compared if case.codec == codec]
            speeds, delays = ([ratio(case, direction, proxy, control) for case in group] for ratio in (rate_ratio, p99_ratio))
            rows.append([proxy, direction, codec, f"{median(speeds):.2f} ({min(speeds):.2f})", f"{median(delays):.2f} ({max(delays):.2f})"])
        print(f"sizegate relative to {control}: the median of the cases, and in brackets the worst case.\n")
        print_table(["sizegate", "Direction", "Codec", "Records per second", "p99 latency"], rows)

    # The clients do not use TLS, so only these cases have a direct connection.
    plain = [case for case in cases if case.transport == "plaintext"]
    summarise(CONTROL, cases)
    summarise(DIRECT, plain)

    routes = [DIRECT, *proxies]
    absolute = [
        [
            direction,
            *case.words()[:3],
            *(f"{median(rates[case, direction, route]) * case.size.record_bytes / 1e6:,.0f}" for route in routes),
            *(f"{median(latencies[case, direction, route]):.1f}" for route in routes),
        ]
        for direction, case in product(DIRECTIONS, plain)
    ]
    print_table(["Direction", "Client", "Record", "Codec", *(f"{route}, {unit}" for unit in ("MB/s", "p99 ms") for route in routes)], absolute)

    head = ["Direction", "Client", "Record", "Codec", "To the broker"]
    head += [f"{CONTROL}, records/s", *proxies, f"{CONTROL}, p99 ms", *proxies]
    rows = [
        [
            direction,
            *case.words(),
            f"{median(rates[case, direction, CONTROL]):,.0f}",
            *(f"{rate_ratio(case, direction, proxy):.2f}" for proxy in proxies),
            f"{median(latencies[case, direction, CONTROL]):.1f}",
            *(f"{p99_ratio(case, direction, proxy):.2f}" for proxy in proxies),
        ]
        for direction, case in product(DIRECTIONS, cases)
    ]
    print_table(head, rows)


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench.sh clients", description="Compares real clients' speed through both proxies.")
    parser.add_argument("--rounds", type=int, default=6, help="the number of rounds after the warm-up (default: 6)")
    parser.add_argument("--only", nargs="+", default=[], metavar="WORD", help="select cases, such as: Java '500 kB' lz4 TLS")
    for internal in ("--broker", "--jars", "--directory"):
        parser.add_argument(internal, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--routes", nargs="+", required=True, type=lambda route: route.split(","), help=argparse.SUPPRESS)
    args = parser.parse_args()

    here, values = Path(__file__).parent, Path(args.directory) / "values"
    java = ["java", "-Xms1g", "-Xmx1g", "-XX:+UseSerialGC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", f"{args.jars}/*"]
    commands = {"Java": [*java, here / "JavaDriver.java"], "librdkafka": [sys.executable, here / "librdkafka_driver.py"]}
    cases = [Case(*case) for case in product(commands, SIZES, ("none", "lz4"), ("plaintext", "TLS"))]
    cases = [case for case in cases if set(args.only) <= set(case.words())]
    if not cases or args.rounds < 1:
        parser.error("there is nothing to measure: check --only and --rounds")

    write_values(values)
    create_topics(args.broker, cases, [port for _, _, port in args.routes])
    drivers = {client: Driver([*map(str, commands[client]), str(values)]) for client in {case.client for case in cases}}
    try:
        for topic, case in {case.backlog(): case for case in cases}.items():
            drivers[case.client].run("produce", args.broker, topic, case)
        print("warm-up: ", end="", file=sys.stderr)
        measure(cases, drivers, args.routes, 1)
        samples = measure(cases, drivers, args.routes, args.rounds)
    finally:
        for driver in drivers.values():
            driver.process.kill()
    report(cases, list(dict.fromkeys(proxy for proxy, _, _ in args.routes if proxy not in (CONTROL, DIRECT))), *samples)


if __name__ == "__main__":
    main()
