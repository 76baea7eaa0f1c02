"""Measures a default librdkafka consumer of a distant broker: directly, through HAProxy and through sizegate, in interleaved rounds.

distance.sh provides the link, and start.sh the broker and the proxies.
"""

import argparse
import sys
from collections import defaultdict
from pathlib import Path
from statistics import median

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from librdkafka_driver import check_delivery, flush
from measure import (
    COPYING,
    DIRECT,
    LOAD_BYTES,
    PARTITIONS,
    SPLICING,
    Case,
    Driver,
    Size,
    driver_commands,
    print_table,
)

CASE = Case("librdkafka", Size("100 kB", "large", 100_000, 0), "none", "plaintext")


def fill_backlog(broker: str) -> None:
    """Fills the partitions evenly and with small batches, so that each Fetch response has about 4 MB."""
    admin = AdminClient({"bootstrap.servers": broker})
    admin.create_topics([NewTopic(CASE.backlog(), PARTITIONS, 1)])[CASE.backlog()].result()
    producer = Producer({"bootstrap.servers": broker, "batch.num.messages": 1})
    for number in range(LOAD_BYTES // CASE.size.record_bytes):
        producer.produce(CASE.backlog(), bytes(CASE.size.record_bytes), partition=number % PARTITIONS, on_delivery=check_delivery)
    flush(producer)


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench.sh distance [--before SIZEGATE]")
    parser.add_argument("--rounds", type=int, default=5, help="the number of rounds after the warm-up (default: 5)")
    parser.add_argument("--round-trips", nargs="+", default=["2", "20", "70"], metavar="MS", help="default: 2 20 70")
    for internal in ("--broker", "--jars", "--directory", "--host", "--link"):
        parser.add_argument(internal, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--routes", nargs="+", required=True, type=lambda route: route.split(","), help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    fill_backlog(f"{arguments.host}:{arguments.broker}")
    driver = Driver(driver_commands(arguments.jars)[CASE.client])

    def rate(proxy: str, port: str) -> float:
        address = f"{arguments.host}:{port}" if proxy == DIRECT else port
        return driver.megabytes_per_second("consume", address, CASE.backlog(), CASE, 1)

    for proxy, _, port in arguments.routes:
        rate(proxy, port)
    proxies = list(dict.fromkeys(proxy for proxy, _, _ in arguments.routes))
    rows = []
    for round_trip in arguments.round_trips:
        print(f"{round_trip} ms", file=sys.stderr)
        Path(arguments.link).write_text(f"{round_trip}\n")
        rates: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
        for _ in range(arguments.rounds):
            for proxy, transport, port in arguments.routes:
                rates[transport][proxy].append(rate(proxy, port))
        for transport, samples in rates.items():
            medians = {proxy: median(values) for proxy, values in samples.items()}
            fastest = max(medians.get(proxy, 0) for proxy in (COPYING, SPLICING))
            cells = {proxy: f"{value:.0f} ({value / fastest:.2f})" for proxy, value in medians.items()}
            rows.append([f"{round_trip} ms", transport, *(cells.get(proxy, "") for proxy in proxies)])
    print("MB per second, with the ratio to the faster HAProxy:")
    print_table(["Round trip", "To the broker", *proxies], rows)


if __name__ == "__main__":
    main()
