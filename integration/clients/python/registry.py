"""Confluent's serializers, with a reference in each format.

    registry.py write|read REGISTRY_URL HOST:PORT

`write` produces order 1 to the topics avro, protobuf and json, and again with a GUID in a header to
avro-guid and so on. `read` prints all values of these topics as JSON.
"""

import json
import sys
from collections.abc import Iterator
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    header_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import (
    ProtobufDeserializer,
    ProtobufSerializer,
)
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import (
    descriptor_pb2,
    descriptor_pool,
    json_format,
    message_factory,
    text_format,
)

ORDER = {"id": 1, "at": {"city": "Plzeň"}}
PLACE_PROTO = """name: "geo/place.proto" package: "geo" syntax: "proto3" message_type {
  name: "Place" field { name: "city" number: 1 type: TYPE_STRING label: LABEL_OPTIONAL } }"""
ORDER_PROTO = """name: "order.proto" package: "shop" syntax: "proto3" dependency: "geo/place.proto"
message_type { name: "Order" field { name: "id" number: 1 type: TYPE_INT32 label: LABEL_OPTIONAL }
  field { name: "at" number: 2 type: TYPE_MESSAGE type_name: ".geo.Place" label: LABEL_OPTIONAL }
}"""


def order_class() -> Any:
    """Builds the class that protoc would generate."""
    pool = descriptor_pool.Default()
    for text in (PLACE_PROTO, ORDER_PROTO):
        file = text_format.Parse(text, descriptor_pb2.FileDescriptorProto())
        pool.AddSerializedFile(file.SerializeToString())
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))


def with_reference(registry: Any, kind: str, name: str, place: Any, order: Any) -> Any:
    registry.register_schema(name, Schema(json.dumps(place), kind))
    return Schema(json.dumps(order), kind, [SchemaReference(name, name, 1)])


def serializers(registry: Any, conf: dict[str, Any]) -> Iterator[tuple[str, Any, Any]]:
    def record(name: str, **fields: str) -> Any:
        listed = [{"name": field, "type": kind} for field, kind in fields.items()]
        return {"type": "record", "name": name, "fields": listed}

    place = record("geo.Place", city="string")
    order = record("shop.Order", id="int", at="geo.Place")
    schema = with_reference(registry, "AVRO", "geo.Place", place, order)
    yield "avro", AvroSerializer(registry, schema, conf=conf), ORDER
    yield "protobuf", ProtobufSerializer(order_class(), registry, conf), order_class()(**ORDER)
    place = {"$id": "place.json", "type": "object", "properties": {"city": {"type": "string"}}}
    properties = {"id": {"type": "integer"}, "at": {"$ref": "place.json"}}
    order = {"title": "Order", "type": "object", "properties": properties}
    schema = with_reference(registry, "JSON", "place.json", place, order)
    yield "json", JSONSerializer(schema, registry, conf=conf), ORDER


def write(url: str, bootstrap: str) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, "compression.type": "gzip"})

    def send(topic: str, value: bytes, headers: Any) -> Any:
        errors = []
        producer.produce(topic, value, headers=headers, callback=lambda it, _: errors.append(it))
        producer.flush()
        return errors[0]

    in_header = {"schema.id.serializer": header_schema_id_serializer}
    for suffix, conf in (("", {}), ("-guid", in_header)):
        for name, serializer, order in serializers(SchemaRegistryClient({"url": url}), conf):
            context = SerializationContext(name + suffix, MessageField.VALUE, [])
            value = serializer(order, context)
            assert send(context.topic, value[:-1], context.headers).name() == "INVALID_RECORD"
            assert send(context.topic, value, context.headers) is None
    lookup = {"auto.register.schemas": False}
    for mode in (lookup, {**lookup, "use.latest.version": True}, {"normalize.schemas": True}):
        registry = SchemaRegistryClient({"url": url})
        for name, serializer, order in serializers(registry, mode):
            value = serializer(order, SerializationContext(name, MessageField.VALUE))
            assert value[4] == registry.get_version(f"{name}-value", 1).schema_id


def read(url: str, bootstrap: str) -> None:
    registry = SchemaRegistryClient({"url": url})
    message = ProtobufDeserializer(order_class(), schema_registry_client=registry)
    deserializers = {
        "avro": AvroDeserializer(registry),
        "protobuf": lambda *arguments: json_format.MessageToDict(message(*arguments)),
        "json": JSONDeserializer(None, schema_registry_client=registry),
    }
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "python"})
    partitions = [TopicPartition(it + end, 0, 0) for it in deserializers for end in ("", "-guid")]
    count = sum(consumer.get_watermark_offsets(it)[1] for it in partitions)
    consumer.assign(partitions)
    values: dict[str, list[Any]] = {}
    for record in consumer.consume(count, 60):
        context = SerializationContext(record.topic(), MessageField.VALUE, record.headers())
        deserializer = deserializers[record.topic().removesuffix("-guid")]
        values.setdefault(record.topic(), []).append(deserializer(record.value(), context))
    print(json.dumps(values))


if __name__ == "__main__":
    {"write": write, "read": read}[sys.argv[1]](*sys.argv[2:])
