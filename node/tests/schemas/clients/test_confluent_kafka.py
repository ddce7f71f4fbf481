"""Tests of the registry with the serializers of confluent-kafka. SCHEMA_REGISTRY and BOOTSTRAP are the addresses."""

import json
import os
import uuid
from collections.abc import Callable
from decimal import Decimal
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, timestamp_pb2

Serializer = Callable[[Any, SerializationContext], Any]


def connect() -> SchemaRegistryClient:
    """A new client has an empty cache, so it must ask the registry."""
    return SchemaRegistryClient({"url": os.environ["SCHEMA_REGISTRY"]})


@pytest.fixture
def topic() -> str:
    name = f"py_{uuid.uuid4().hex[:12]}"
    admin = AdminClient({"bootstrap.servers": os.environ["BOOTSTRAP"]})
    admin.create_topics([NewTopic(name, 1)])[name].result(30)
    return name


def through_broker(topic: str, records: list[tuple[Serializer, Any]], deserializer: Serializer) -> list[Any]:
    """Produces each record with its serializer, and returns the records that a consumer deserializes."""
    context = SerializationContext(topic, MessageField.VALUE)
    producer = Producer({"bootstrap.servers": os.environ["BOOTSTRAP"]})
    for serializer, record in records:
        producer.produce(topic, serializer(record, context))
    assert producer.flush(30) == 0

    consumer = Consumer({"bootstrap.servers": os.environ["BOOTSTRAP"], "group.id": topic})
    try:
        consumer.assign([TopicPartition(topic, 0, 0)])
        return [deserializer(message.value(), context) for message in consumer.consume(len(records), 30)]
    finally:
        consumer.close()


def test_avro_records_of_two_versions(topic: str) -> None:
    fare = {"name": "fare", "type": {"type": "bytes", "logicalType": "decimal", "precision": 8, "scale": 2}}
    note = {"name": "note", "type": ["null", "string"], "default": None}
    first, second = (json.dumps({"type": "record", "name": topic, "fields": f}) for f in ([fare], [fare, note]))
    old, new = {"fare": Decimal("12.50")}, {"fare": Decimal("7.05"), "note": "Zürich"}
    records: list[tuple[Serializer, Any]] = [
        (AvroSerializer(connect(), first), old),
        (AvroSerializer(connect(), second), new),
    ]
    assert through_broker(topic, records, AvroDeserializer(connect(), second)) == [{**old, "note": None}, new]
    assert connect().get_versions(f"{topic}-value") == [1, 2]


def test_protobuf_with_a_built_in_import(topic: str) -> None:
    """The second serializer registers nothing: it must find the schema by its descriptor."""
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(timestamp_pb2.DESCRIPTOR.serialized_pb)
    file = descriptor_pb2.FileDescriptorProto(name="ride.proto", package=topic, syntax="proto3")
    file.dependency.append("google/protobuf/timestamp.proto")
    fields = file.message_type.add(name="Ride").field
    fields.add(name="stops", number=1, label="LABEL_REPEATED", type="TYPE_STRING")
    fields.add(name="at", number=2, label="LABEL_OPTIONAL", type="TYPE_MESSAGE", type_name=".google.protobuf.Timestamp")
    pool.Add(file)
    kind: Any = message_factory.GetMessageClass(pool.FindMessageTypeByName(f"{topic}.Ride"))
    ride = kind(stops=["Bern", "Zürich"], at={"seconds": 1_700_000_000})
    records: list[tuple[Serializer, Any]] = [
        (ProtobufSerializer(kind, connect()), ride),
        (ProtobufSerializer(kind, connect(), {"auto.register.schemas": False}), ride),
    ]
    assert through_broker(topic, records, ProtobufDeserializer(kind, {}, connect())) == [ride, ride]


def test_json_with_a_reference(topic: str) -> None:
    place = {"title": f"{topic}_place", "type": "object", "properties": {"city": {"type": "string"}}}
    connect().register_schema(f"{topic}-place", Schema(json.dumps(place), "JSON"))
    rider = {"title": topic, "type": "object", "properties": {"home": {"$ref": "place.json"}}}
    schema = Schema(json.dumps(rider), "JSON", [SchemaReference("place.json", f"{topic}-place", 1)])
    record = {"home": {"city": "Zürich"}}
    reader = JSONDeserializer(None, schema_registry_client=connect())
    assert through_broker(topic, [(JSONSerializer(schema, connect()), record)], reader) == [record]


def test_a_rejected_schema_reports_the_reason(topic: str) -> None:
    context = SerializationContext(topic, MessageField.VALUE)

    def write(*names: str) -> None:
        schema = {"title": topic, "type": "object", "properties": {name: {"type": "integer"} for name in names}}
        JSONSerializer(json.dumps(schema), connect())({"fare": 1}, context)

    write("fare")
    with pytest.raises(SchemaRegistryError, match="tip.*additionalProperties") as refusal:
        write("fare", "tip")
    assert refusal.value.http_status_code == 409
