"""Measures a default librdkafka consumer of a broker in another zone or region: directly, through HAProxy and through sizegate, in interleaved rounds.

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
# A near consumer needs this much for about a second. It reads as fast as the records arrive, so its queue does not fill.
NEAR_LOAD_BYTES = 480_000_000
# The round trip from which a broker is distant, and its consumer reads the usual backlog.
DISTANT_MS = 5


def backlog(round_trip_ms: float) -> tuple[str, int]:
    """Returns the topic that is read at a round trip, and its number of records."""
    load_bytes = NEAR_LOAD_BYTES if round_trip_ms < DISTANT_MS else LOAD_BYTES
    return f"{CASE.backlog()}-{load_bytes}", load_bytes // CASE.size.record_bytes


def fill_backlog(broker: str, topic: str, records: int) -> None:
    """Fills the partitions evenly and with small batches, so that each Fetch response has about 4 MB."""
    admin = AdminClient({"bootstrap.servers": broker})
    admin.create_topics([NewTopic(topic, PARTITIONS, 1)])[topic].result()
    producer = Producer({"bootstrap.servers": broker, "batch.num.messages": 1})
    for number in range(records):
        producer.produce(topic, bytes(CASE.size.record_bytes), partition=number % PARTITIONS, on_delivery=check_delivery)
    flush(producer)


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench.sh distance [--before SIZEGATE]")
    parser.add_argument("--rounds", type=int, default=5, help="the number of rounds after the warm-up (default: 5)")
    parser.add_argument("--round-trips", nargs="+", type=float, default=[1, 2, 20, 70], metavar="MS", help="default: 1 2 20 70")
    for internal in ("--broker", "--jars", "--directory", "--host", "--link"):
        parser.add_argument(internal, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--routes", nargs="+", required=True, type=lambda route: route.split(","), help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    for topic, records in set(map(backlog, arguments.round_trips)):
        fill_backlog(f"{arguments.host}:{arguments.broker}", topic, records)
    driver = Driver(driver_commands(arguments.jars)[CASE.client])

    def rate(proxy: str, port: str, round_trip_ms: float) -> float:
        address = f"{arguments.host}:{port}" if proxy == DIRECT else port
        topic, records = backlog(round_trip_ms)
        records_per_second = driver.ask("consume", address, topic, CASE.codec, CASE.size.record_bytes, records, 0)
        return float(records_per_second * CASE.size.record_bytes / 1e6)

    # The link has no delay yet.
    for proxy, _, port in arguments.routes:
        rate(proxy, port, min(arguments.round_trips))
    proxies = list(dict.fromkeys(proxy for proxy, _, _ in arguments.routes))
    rows = []
    # Near connections take no wide slot while sizegate remembers the broker as distant.
    for round_trip in sorted(arguments.round_trips):
        print(f"{round_trip:g} ms", file=sys.stderr)
        Path(arguments.link).write_text(f"{round_trip}\n")
        rates: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
        for _ in range(arguments.rounds):
            for proxy, transport, port in arguments.routes:
                rates[transport][proxy].append(rate(proxy, port, round_trip))
        for transport, samples in rates.items():
            medians = {proxy: median(values) for proxy, values in samples.items()}
            fastest = max(medians.get(proxy, 0) for proxy in (COPYING, SPLICING))
            cells = {proxy: f"{value:.0f} ({value / fastest:.2f})" for proxy, value in medians.items()}
            rows.append([f"{round_trip:g} ms", transport, *(cells.get(proxy, "") for proxy in proxies)])
    print("MB per second, with the ratio to the faster HAProxy:")
    print_table(["Round trip", "To the broker", *proxies], rows)


if __name__ == "__main__":
    main()
