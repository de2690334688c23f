#!/usr/bin/env python3
"""kafka-python.   kafka_python.py HOST:PORT"""
import sys
import time

from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import ConfigResource, ConfigResourceType, NewPartitions, NewTopic, ScramMechanism, UserScramCredentialDeletion, UserScramCredentialUpsertion
from kafka.errors import MessageSizeTooLargeError
from kafka.net.sasl.oauth import AbstractTokenProvider

import security
from scenario import Record, Scenario, assert_equal, eventually


class Tokens(AbstractTokenProvider):
    def token(self):
        return security.env("TOKEN")


class KafkaPython:
    codecs = ("none", "gzip", "snappy", "lz4", "zstd")

    def __init__(self, address):
        self.connection = {"bootstrap_servers": address, **security.kafka_python(Tokens())}
        self.admin = KafkaAdminClient(**self.connection)

    def fit(self, record):
        record = record._replace(headers=[(name, value or b"") for name, value in record.headers])
        return record._replace(value=b"") if record.key is None and record.value is None else record

    def create(self, topic, partitions, **configs):
        self.admin.create_topics([NewTopic(topic, partitions, 1, topic_configs=configs)])

    def delete(self, topic):
        self.admin.delete_topics([topic])

    def partitions(self, topic):
        if topic not in self.admin.list_topics():
            return 0
        return len(self.admin.describe_topics([topic])[0]["partitions"])

    def nodes(self):
        return len(self.admin.describe_cluster()["brokers"])

    def add_partitions(self, topic, count):
        self.admin.create_partitions({topic: NewPartitions(count)})

    def configs(self, topic):
        resource = ConfigResource(ConfigResourceType.TOPIC, topic, configs=None)
        found = self.admin.describe_configs([resource], config_filter="all")
        return {name: entry["value"] for name, entry in found["topic"][topic].items()}

    def administer(self, topic, user):
        admin, place = self.admin, TopicPartition(topic, 0)
        admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, topic, {"segment.ms": "7000000"})])
        eventually(lambda: self.configs(topic)["segment.ms"], "7000000", "an altered config")
        self.produce(topic, [Record(0, b"key", b"value", [], int(time.time() * 1000))])
        assert_equal([it.last_sequence for it in admin.describe_producers([place])[place].active_producers], [0], "producers")
        assert_equal([it["name"] for broker in admin.describe_log_dirs([topic]) for directory in broker["log_dirs"] for it in directory["topics"]], [topic], "topics in log directories")
        preferred, election_not_needed = 0, 84
        assert_equal(admin.elect_leaders(preferred, {topic: [0]}, raise_errors=False).replica_election_results[0].partition_result[0].error_code, election_not_needed, "election")
        node = admin.describe_metadata_quorum()["topics"][0]["partitions"][0]["leader_id"]
        assert_equal(admin.alter_partition_reassignments({place: [node]}), {place: None}, "reassignment errors")
        assert_equal(admin.list_partition_reassignments(), {}, "reassignments in progress")
        assert_equal("metadata.version" in str(admin.describe_features()), True, "the metadata version is among the features")
        iterations = lambda: [it["iterations"] for it in admin.describe_user_scram_credentials([user])[user]["credential_infos"]]
        admin.alter_user_scram_credentials([UserScramCredentialUpsertion(user, ScramMechanism.SCRAM_SHA_256, "secret", 5000)])
        eventually(iterations, [5000], "password")
        admin.alter_user_scram_credentials([UserScramCredentialDeletion(user, ScramMechanism.SCRAM_SHA_256)])
        eventually(iterations, [], "no password")

    def delete_records(self, topic, partition, offset):
        self.admin.delete_records({TopicPartition(topic, partition): offset})

    def produce(self, topic, records, codec="none", acks="all"):
        producer = KafkaProducer(**self.connection, acks=acks, compression_type=None if codec == "none" else codec, linger_ms=5,
                                 enable_idempotence=acks == "all", max_request_size=2_000_000)
        sent = [producer.send(topic, record.value, record.key, record.headers, record.partition, record.timestamp) for record in records]
        producer.flush(30)
        places = [future.get(30) for future in sent]
        producer.close()
        return [(place.partition, place.offset) for place in places]

    def transact(self, name, topic, parts):
        producer = KafkaProducer(**self.connection, transactional_id=name, linger_ms=5)
        producer.init_transactions()
        for records, is_commit in parts:
            producer.begin_transaction()
            for record in records:
                producer.send(topic, record.value, record.key, record.headers, record.partition, record.timestamp)
            producer.flush(30)
            producer.commit_transaction() if is_commit else producer.abort_transaction()
        producer.close()

    def is_too_large(self, topic, record):
        try:
            self.produce(topic, [record])
        except MessageSizeTooLargeError:
            return True
        return False

    def consumer(self):
        return KafkaConsumer(**self.connection, group_id=None, enable_auto_commit=False, isolation_level="read_committed", max_partition_fetch_bytes=4 << 20)

    def consume(self, topic, starts, count, on_positioned=None):
        consumer, found = self.consumer(), []
        places = [TopicPartition(topic, partition) for partition in starts]
        consumer.assign(places)
        for place in places:
            start = starts[place.partition]
            if start == "start":
                consumer.seek_to_beginning(place)
            elif start == "end":
                consumer.seek_to_end(place)
                consumer.position(place)
            else:
                consumer.seek(place, start)
        if on_positioned:
            on_positioned()
        deadline = time.monotonic() + 20
        while len(found) < count and time.monotonic() < deadline:
            for records in consumer.poll(200).values():
                for record in records:
                    found.append((Record(record.partition, record.key, record.value, list(record.headers), record.timestamp), record.offset))
        consumer.close()
        return found

    def watermarks(self, topic, partition):
        consumer, place = self.consumer(), TopicPartition(topic, partition)
        found = (consumer.beginning_offsets([place])[place], consumer.end_offsets([place])[place])
        consumer.close()
        return found

    def offset_at(self, topic, partition, timestamp):
        consumer, place = self.consumer(), TopicPartition(topic, partition)
        found = consumer.offsets_for_times({place: timestamp})[place]
        consumer.close()
        return found.offset if found else None


Scenario(KafkaPython(sys.argv[1]), "kafka-python").run()
