"""Sends up to 200 records a second with librdkafka's default settings, until a file exists.

Arguments: BOOTSTRAP TOPIC STOP_FILE. scripts/release/kubernetes/count.py describes the output.
"""

import sys
import time
from functools import partial
from pathlib import Path

from confluent_kafka import KafkaError, Message, Producer


def report(key: int, start: float, error: KafkaError | None, _: Message) -> None:
    millis = round((time.monotonic() - start) * 1000)
    print(f"acknowledged {key} {millis}" if error is None else f"failed {key} {error}", flush=True)


def main() -> None:
    bootstrap, topic, stop_file = sys.argv[1:]
    producer = Producer({"bootstrap.servers": bootstrap})
    sent = 0
    while not Path(stop_file).exists():
        producer.produce(topic, b"x" * 1000, str(sent).encode(), on_delivery=partial(report, sent, time.monotonic()))
        sent += 1
        producer.poll(0)
        time.sleep(0.005)
    producer.flush()
    print(f"sent {sent}")


if __name__ == "__main__":
    main()
