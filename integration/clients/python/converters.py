"""Exchanges records with the converters of connectors, through Confluent's serializers.

    converters.py REGISTRY_URL HOST:PORT

Writes an order to the topics protobuf and json. Then prints the first values of protobuf-days and
json-days, as a JSON array.
"""

import base64
import json
import sys
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.json_schema import JSONDeserializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pool, json_format, message_factory
from registry import serializers

FORMATS = ("protobuf", "json")


def write(url: str, bootstrap: str) -> None:
    producer = Producer({"bootstrap.servers": bootstrap})
    for name, serializer, order in serializers(SchemaRegistryClient({"url": url}), {}):
        if name in FORMATS:
            context = SerializationContext(name, MessageField.VALUE)
            producer.produce(name, serializer(order, context))
    assert producer.flush(60) == 0


def read(url: str, bootstrap: str, topic: str) -> Any:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "python"})
    consumer.assign([TopicPartition(topic, 0, 0)])
    value = consumer.poll(60).value()
    context = SerializationContext(topic, MessageField.VALUE)
    registry = SchemaRegistryClient({"url": url})
    schema = registry.get_latest_version(f"{topic}-value", fmt="serialized").schema
    if schema.schema_type == "JSON":
        return JSONDeserializer(None, schema_registry_client=registry)(value, context)
    file = descriptor_pool.Default().AddSerializedFile(base64.b64decode(schema.schema_str))
    generated = message_factory.GetMessageClass(next(iter(file.message_types_by_name.values())))
    message = ProtobufDeserializer(generated, schema_registry_client=registry)(value, context)
    return json_format.MessageToDict(message, preserving_proto_field_name=True)


if __name__ == "__main__":
    write(sys.argv[1], sys.argv[2])
    print(json.dumps([read(sys.argv[1], sys.argv[2], f"{it}-days") for it in FORMATS]))
