"""Sends bursts of records with librdkafka, and waits for each burst. Fails if a record is not delivered.

bootstrap= codec= file= bursts=TOPIC:SIZE,SIZE/TOPIC:SIZE

The values are consecutive parts of the file.
"""

import sys

from confluent_kafka import Producer

options = dict(arg.split("=", 1) for arg in sys.argv[1:])
producer = Producer(
    {"bootstrap.servers": options["bootstrap"], "compression.type": options["codec"], "message.max.bytes": 16 << 20}
)
errors = []
with open(options["file"], "rb") as file:
    for burst in options["bursts"].split("/"):
        topic, sizes = burst.split(":")
        # Otherwise, the first record of a topic can wait a second for its metadata.
        producer.list_topics(topic, timeout=60)
        for size in sizes.split(","):
            producer.produce(topic, file.read(int(size)), on_delivery=lambda error, _: errors.append(error))
        if producer.flush(120) or any(errors):
            sys.exit(f"records for {topic} were not delivered: {[error for error in errors if error]}")
