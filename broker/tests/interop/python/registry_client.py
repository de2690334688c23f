"""confluent-kafka-python's registry client and serializers, for schemas.py."""
import base64
import contextlib

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, SchemaRegistryError, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pool, json_format, message_factory

from . import order_schemas


class Refusal(Exception):
    """Has the error code of the registry or of Kafka, and a message."""


class ConfluentClient:
    def __init__(self, address, url):
        self.address, self.client, self.schemas = address, SchemaRegistryClient({"url": url}), {}
        self.producer = Producer({"bootstrap.servers": address, "log_level": 0})

    def registry(self):
        """The client, with an empty cache."""
        self.client.clear_caches()
        return self.client

    def register(self, subject, schema):
        """Returns the id."""
        try:
            schema_id = self.registry().register_schema(subject, Schema.from_dict(schema))
        except SchemaRegistryError as error:
            raise Refusal(error.error_code, str(error)) from error
        self.schemas[schema_id] = Schema.from_dict(schema)
        return schema_id

    def produce(self, topic, id, value, header=False, defect=None):
        """With `header`, the record names its schema by a GUID in a header."""
        # The serializer registers the schema itself. It does so for another topic, to leave this one's alone.
        context, schema = SerializationContext(f"serializer-{id}", MessageField.VALUE, []), self.schemas[id]
        settings = {"schema.id.serializer": header_schema_id_serializer} if header else {}
        if schema.schema_type == "AVRO":
            encoded = AvroSerializer(self.registry(), schema, conf=settings)(value, context)
        elif schema.schema_type == "JSON":
            encoded = JSONSerializer(schema, self.registry(), conf=settings)(value, context)
        else:
            order = order_class(order_schemas.descriptors(schema.references[0].name)[0], schema.schema_str)
            encoded = ProtobufSerializer(order, self.registry(), settings)(order(**value), context)
        outcomes = []
        self.producer.produce(topic, encoded[:-1] if defect == "truncated" else encoded, headers=context.headers, on_delivery=lambda error, _: outcomes.append(error))
        assert self.producer.flush(60) == 0, "the record was not delivered"
        if error := outcomes[0]:
            raise Refusal(error.code(), error.str())

    def consume(self, topic, type, count):
        """Returns the decoded values of the topic's first records."""
        with contextlib.closing(Consumer({"bootstrap.servers": self.address, "group.id": "unused", "enable.auto.commit": False, "log_level": 0})) as consumer:
            consumer.assign([TopicPartition(topic, 0, 0)])
            records = consumer.consume(count, 30)
        if type == "AVRO":
            decode = AvroDeserializer(self.registry())
        elif type == "JSON":
            decode = JSONDeserializer(None, schema_registry_client=self.registry())
        else:
            decode = ProtobufDeserializer(order_class(*order_schemas.descriptors("line.proto", has_note=True)), schema_registry_client=self.registry())
        values = [decode(record.value(), SerializationContext(topic, MessageField.VALUE, record.headers())) for record in records]
        return list(map(json_format.MessageToDict, values)) if type == "PROTOBUF" else values


def order_class(*descriptors):
    pool = descriptor_pool.DescriptorPool()
    for descriptor in descriptors:
        pool.AddSerializedFile(base64.b64decode(descriptor))
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))
