"""Writes a record with each of confluent-kafka's serializers. Every schema refers to another one.

serializers.py BOOTSTRAP REGISTRY    writes to the topics avro, protobuf, json and unknown, which must exist
"""

import datetime
import decimal
import json
import sys
import uuid

from confluent_kafka import Producer
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format, timestamp_pb2

ID = 2**53 + 1
AT = datetime.datetime(2024, 2, 29, 12, 30, tzinfo=datetime.timezone.utc)

# These are compiled files in text format, so that the test needs no protoc.
CUSTOMER_PROTO = """
name: "customer.proto" package: "shop" syntax: "proto3"
message_type { name: "Customer" field { name: "full_name" number: 1 label: LABEL_OPTIONAL type: TYPE_STRING } }
"""
ORDER_PROTO = """
name: "order.proto" package: "shop" syntax: "proto3"
dependency: ["customer.proto", "google/protobuf/timestamp.proto"]
message_type { name: "Cart" }
message_type {
  name: "Events"
  nested_type {
    name: "Order"
    field { name: "order_id" number: 1 label: LABEL_OPTIONAL type: TYPE_INT64 }
    field { name: "customer" number: 2 label: LABEL_OPTIONAL type: TYPE_MESSAGE type_name: ".shop.Customer" }
    field { name: "at" number: 3 label: LABEL_OPTIONAL type: TYPE_MESSAGE type_name: ".google.protobuf.Timestamp" }
  }
}
"""


def referring(registry, kind, schema, name, referred):
    """The schema, with a reference to `referred`, which is registered under its name."""
    registry.register_schema(name, Schema(json.dumps(referred), kind))
    return Schema(json.dumps(schema), kind, [SchemaReference(name, name, 1)])


def avro_record(name, **fields):
    fields = [{"name": field, "type": kind} for field, kind in fields.items()]
    return {"type": "record", "namespace": "shop", "name": name, "fields": fields}


def avro_order(registry):
    order = avro_record(
        "Order",
        order_id="long",
        customer="shop.Customer",
        at={"type": "long", "logicalType": "timestamp-millis"},
        total={"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
        token={"type": "string", "logicalType": "uuid"},
        note=["null", "string"],
    )
    schema = referring(registry, "AVRO", order, "shop.Customer", avro_record("Customer", full_name="string"))
    value = {
        "order_id": ID, "customer": {"full_name": "Zoë"}, "at": AT, "total": decimal.Decimal("12.30"),
        "token": uuid.UUID(int=1), "note": "fragile",
    }
    return AvroSerializer(registry, schema), value


def protobuf_order(registry):
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(timestamp_pb2.DESCRIPTOR.serialized_pb)
    for text in [CUSTOMER_PROTO, ORDER_PROTO]:
        pool.Add(text_format.Parse(text, descriptor_pb2.FileDescriptorProto()))
    order = message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Events.Order"))
    value = order(order_id=ID, customer={"full_name": "Zoë"}, at={"seconds": int(AT.timestamp())})
    return ProtobufSerializer(order, registry), value


def json_order(registry):
    draft = {"$schema": "http://json-schema.org/draft-07/schema#", "type": "object"}
    customer = {**draft, "title": "Customer", "properties": {"full_name": {"type": "string"}}}
    order = {**draft, "title": "Order", "properties": {"customer": {"$ref": "customer.json"}}}
    schema = referring(registry, "JSON", order, "customer.json", customer)
    return JSONSerializer(schema, registry), {"order_id": ID, "customer": {"full_name": "Zoe"}}


def main(bootstrap, url):
    registry = SchemaRegistryClient({"url": url, "timeout": 60})
    producer = Producer({"bootstrap.servers": bootstrap})
    keys = AvroSerializer(registry, '{"type": "string"}')
    errors = []
    for topic, order in [("avro", avro_order), ("protobuf", protobuf_order), ("json", json_order)]:
        serializer, value = order(registry)
        key = keys("first", SerializationContext(topic, MessageField.KEY))
        value = serializer(value, SerializationContext(topic, MessageField.VALUE))
        producer.produce(topic, value, key, on_delivery=lambda error, _: errors.append(error))
    # This value names a schema that the registry does not have.
    producer.produce("unknown", bytes.fromhex("0000abcdef01"), on_delivery=lambda error, _: errors.append(error))
    producer.flush(60)
    assert errors == [None] * 4, errors


main(*sys.argv[1:])
