"""Reads partition 0 of a topic as an application would, and exits at the first record that it cannot deserialize.

bootstrap= topic= format=text|avro offset= out= [p.KEY=]

Appends a line to `out` for each offset: the record's text up to its first colon, and its length. An Avro value has a schema
registry's framing. Only the consumer of text skips placeholders, because a deserializer runs before the application.
"""

import json
import sys

from confluent_kafka import Consumer, Message, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext

SCHEMA = {"type": "record", "name": "Order", "fields": [{"name": "text", "type": "string"}]}


def main() -> None:
    options = dict(argument.split("=", 1) for argument in sys.argv[1:])
    topic = options["topic"]
    registry = SchemaRegistryClient.new_client({"url": "mock://"})
    schema_id = registry.register_schema(f"{topic}-value", Schema(json.dumps(SCHEMA), "AVRO"))
    assert schema_id == 1, schema_id
    deserializer = AvroDeserializer(registry)
    context = SerializationContext(topic, MessageField.VALUE)

    def text_of(message: Message) -> str:
        if options["format"] == "avro":
            return str(deserializer(message.value(), context)["text"])
        if "sizegate.diverted_to" in dict(message.headers() or []):
            return "placeholder:"
        return str(message.value().decode())

    settings = {key[2:]: value for key, value in options.items() if key.startswith("p.")}
    consumer = Consumer(
        {"bootstrap.servers": options["bootstrap"], "group.id": topic, "enable.auto.commit": False, **settings}
    )
    consumer.assign([TopicPartition(topic, 0, int(options["offset"]))])
    with open(options["out"], "a", encoding="utf-8") as out:
        while True:
            texts = [text_of(message) for message in consumer.consume(5000, 0.1) if message.error() is None]
            out.write("".join(f"{text.partition(':')[0]} {len(text)}\n" for text in texts))
            out.flush()


if __name__ == "__main__":
    main()
