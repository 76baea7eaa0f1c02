"""Sends a small and a large record to each topic, in rounds, with librdkafka's default settings.

bootstrap= topics=a,b large_bytes= stop=FILE: prints a line after each round, and ends after the first round at whose end the
file exists. A failed record ends the program with an error.
"""

import json
import os
import sys
import time
from pathlib import Path

from confluent_kafka import Producer


def main():
    options = dict(arg.split("=", 1) for arg in sys.argv[1:])
    producer = Producer({"bootstrap.servers": options["bootstrap"]})
    errors = []
    rounds = 0
    while rounds == 0 or not Path(options["stop"]).exists():
        for topic in options["topics"].split(","):
            for size in (100, int(options["large_bytes"])):
                producer.produce(topic, os.urandom(size // 2).hex(), on_delivery=lambda error, _: errors.append(error))
        producer.flush()
        if any(errors):
            sys.exit(f"records failed: {[str(error) for error in errors if error]}")
        rounds += 1
        print(json.dumps({"rounds": rounds}), flush=True)
        time.sleep(0.2)


if __name__ == "__main__":
    main()
