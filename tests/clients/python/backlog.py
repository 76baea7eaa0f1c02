"""Sends a backlog with librdkafka's default settings, and prints the line numbers of the records that failed.

bootstrap= file= [p.KEY=]. The file's format is described in tests/e2e/src/external/rehearsals/backlog.rs.
"""

import json
import sys
import time
from functools import partial
from pathlib import Path

from confluent_kafka import KafkaError, KafkaException, Message, Producer


def main() -> None:
    options = dict(argument.split("=", 1) for argument in sys.argv[1:])
    settings = {key[2:]: value for key, value in options.items() if key.startswith("p.")}
    producer = Producer({"bootstrap.servers": options["bootstrap"], **settings})
    failed: list[int] = []

    def on_delivery(index: int, error: KafkaError | None, _message: Message) -> None:
        if error is not None:
            failed.append(index)

    for index, line in enumerate(Path(options["file"]).read_text().splitlines()):
        if not line:
            producer.flush()
            continue
        topic, age_ms, prefix, text = line.split(" ")
        timestamp = int(time.time() * 1000) - int(age_ms)
        value = bytes.fromhex(prefix) + text.encode()
        try:
            producer.produce(topic, value, timestamp=timestamp, on_delivery=partial(on_delivery, index))
        except KafkaException:
            failed.append(index)
    producer.flush()
    print(json.dumps({"failed": failed}))


if __name__ == "__main__":
    main()
