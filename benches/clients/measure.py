"""Measures real clients through sizegate, through HAProxy and directly, in interleaved rounds.

Each client runs in a driver that reads one command per line, `COMMAND PORT TOPIC CODEC RECORD_BYTES RECORDS RATE`, and answers
with a line of JSON:

* `produce` sends the records at full speed, and returns the records per second.
* `consume` reads them from the start of the topic with a new consumer, and returns the records per second.
* `pace` sends RATE records per second while a consumer follows. It returns two lists of nanoseconds: from the time at which
  each record was due until it was acknowledged, and until it was consumed.
"""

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

COPYING = "HAProxy"
SPLICING = "HAProxy splicing"
DIRECT = "direct"
# sizegate is compared with the fastest of these routes in each case.
CONTROLS = {DIRECT: [DIRECT], "the faster HAProxy": [COPYING, SPLICING]}
DIRECTIONS = ("produce", "consume")
PARTITIONS = 4
# A larger backlog would fill librdkafka's queue of 64 MiB, after which it pauses for a second.
LOAD_BYTES = 60_000_000
# A shorter measurement is dominated by single pauses, so a load is repeated until it has taken this long.
ROUND_SECONDS = 1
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

    def ask(self, *words: object) -> Any:
        print(*words, file=self.process.stdin, flush=True)
        answer = self.process.stdout.readline() if self.process.stdout else ""
        if not answer:
            sys.exit(f"this command failed: {' '.join(map(str, words))}")
        return json.loads(answer)

    def run(self, command: str, port: str, topic: str, case: Case) -> Any:
        size = case.size
        records = size.paced_rate * ROUND_SECONDS if command == "pace" else LOAD_BYTES // size.record_bytes
        return self.ask(command, port, topic, case.codec, size.record_bytes, records, size.paced_rate)

    def megabytes_per_second(self, command: str, port: str, topic: str, case: Case, min_seconds: float) -> float:
        records, loads, seconds = LOAD_BYTES // case.size.record_bytes, 0, 0.0
        while loads == 0 or seconds < min_seconds:
            seconds += records / self.run(command, port, topic, case)
            loads += 1
        return loads * LOAD_BYTES / 1e6 / seconds


# The MB per second or the p99 latency in milliseconds of each round, by case, direction and proxy.
Samples = dict[tuple[Case, str, str], list[float]]


def driver_commands(jars: str) -> dict[str, list[str]]:
    here = Path(__file__).parent
    java = ["java", "-Xms1g", "-Xmx1g", "-XX:+UseSerialGC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", f"{jars}/*"]
    return {"Java": [*java, str(here / "JavaDriver.java")], "librdkafka": [sys.executable, str(here / "librdkafka_driver.py")]}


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


def measure(
    cases: list[Case], drivers: dict[str, Driver], routes: list[list[str]], rounds: int, min_seconds: float
) -> tuple[Samples, Samples]:
    rates: Samples = defaultdict(list)
    latencies: Samples = defaultdict(list)
    for number in range(rounds):
        print(f"round {number + 1} of {rounds}", file=sys.stderr)
        for case in cases:
            driver = drivers[case.client]
            proxies = [(proxy, port) for proxy, transport, port in routes if transport == case.transport]
            first = number % len(proxies)
            proxies = proxies[first:] + proxies[:first]
            for direction, topic in zip(DIRECTIONS, (case.sink(), case.backlog())):
                for proxy, port in proxies:
                    rates[case, direction, proxy].append(driver.megabytes_per_second(direction, port, topic, case, min_seconds))
            for proxy, port in proxies:
                for direction, nanos in zip(DIRECTIONS, driver.run("pace", port, case.paced(port), case)):
                    latencies[case, direction, proxy].append(p99_ms(nanos))
    return rates, latencies


def p99_ms(nanos: list[float]) -> float:
    return sorted(nanos)[int(len(nanos) * 0.99)] / 1e6


def print_table(head: list[str], rows: list[list[str]]) -> None:
    for cells in (head, ["---"] * len(head), *rows):
        print("|", " | ".join(cells), "|")
    print()


def report(cases: list[Case], proxies: list[str], rates: Samples, latencies: Samples) -> None:
    """Prints the median of each case's rounds, and ratios of exactly those printed figures."""
    routes = [DIRECT, COPYING, SPLICING, *proxies]
    speeds = {key: round(median(rounds)) for key, rounds in rates.items()}
    delays = {key: median(rounds) for key, rounds in latencies.items()}

    for unit, figures, form in (("MB/s", speeds, "{:,}"), ("p99 in ms", delays, "{:.1f}")):
        rows = []
        for case in cases:
            # The clients do not use TLS, so only the plaintext cases have a direct connection, or one that splices.
            keys = [(case, direction, route) for direction, route in product(DIRECTIONS, routes)]
            rows.append([*case.words(), *(form.format(figures[key]) if key in figures else "" for key in keys)])
        print(f"{unit}:\n")
        columns = [f"{direction.capitalize()}, {route}" for direction, route in product(DIRECTIONS, routes)]
        print_table(["Client", "Record", "Codec", "To the broker", *columns], rows)

    def summary(group: list[Case], direction: str, proxy: str, control: str) -> str:
        fastest = {case: max(speeds.get((case, direction, route), 0) for route in CONTROLS[control]) for case in group}
        ratios = [speeds[case, direction, proxy] / speed for case, speed in fastest.items() if speed]
        return f"{median(ratios):.2f} ({min(ratios):.2f})" if ratios else ""

    rows = []
    for proxy, (codec, transport) in product(proxies, dict.fromkeys((case.codec, case.transport) for case in cases)):
        group = [case for case in cases if (case.codec, case.transport) == (codec, transport)]
        rows.append([proxy, codec, transport, *(summary(group, direction, proxy, control) for direction, control in product(DIRECTIONS, CONTROLS))])
    print("Relative throughput: the median of the cases, and in brackets the worst case.\n")
    columns = [f"{direction.capitalize()}, to {control}" for direction, control in product(DIRECTIONS, CONTROLS)]
    print_table(["sizegate", "Codec", "To the broker", *columns], rows)


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench.sh clients", description="Compares real clients' speed through both proxies.")
    parser.add_argument("--rounds", type=int, default=7, help="the number of rounds after the warm-up (default: 7)")
    parser.add_argument("--only", nargs="+", default=[], metavar="WORD", help="select cases, such as: Java '500 kB' lz4 TLS")
    for internal in ("--broker", "--jars", "--directory"):
        parser.add_argument(internal, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--routes", nargs="+", required=True, type=lambda route: route.split(","), help=argparse.SUPPRESS)
    args = parser.parse_args()

    commands, values = driver_commands(args.jars), Path(args.directory) / "values"
    cases = [Case(*case) for case in product(commands, SIZES, ("none", "lz4"), ("plaintext", "TLS"))]
    cases = [case for case in cases if set(args.only) <= set(case.words())]
    if not cases or args.rounds < 1:
        parser.error("there is nothing to measure: check --only and --rounds")

    write_values(values)
    create_topics(args.broker, cases, [port for _, _, port in args.routes])
    drivers = {client: Driver([*commands[client], str(values)]) for client in {case.client for case in cases}}
    try:
        for topic, case in {case.backlog(): case for case in cases}.items():
            drivers[case.client].run("produce", args.broker, topic, case)
        print("warm-up: ", end="", file=sys.stderr)
        measure(cases, drivers, args.routes, 1, 0)
        samples = measure(cases, drivers, args.routes, args.rounds, ROUND_SECONDS)
    finally:
        for driver in drivers.values():
            driver.process.kill()
    report(cases, list(dict.fromkeys(proxy for proxy, _, _ in args.routes if proxy not in (DIRECT, COPYING, SPLICING))), *samples)


if __name__ == "__main__":
    main()
