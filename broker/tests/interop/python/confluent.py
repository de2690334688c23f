#!/usr/bin/env python3
"""librdkafka, by confluent-kafka.   confluent.py HOST:PORT"""
import sys

from confluent_kafka import OFFSET_BEGINNING, OFFSET_END, Consumer, ElectionType, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import (AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewPartitions, NewTopic, ScramCredentialInfo, ScramMechanism, UserScramCredentialDeletion,
                                   UserScramCredentialUpsertion)

import security
from scenario import Record, Scenario, assert_equal, eventually


class Confluent:
    codecs = ("none", "gzip", "snappy", "lz4", "zstd")

    def __init__(self, address):
        self.address = {"bootstrap.servers": address, **security.librdkafka()}
        self.admin, self.producers = AdminClient(self.address), {}

    def fit(self, record):
        return record

    def create(self, topic, partitions, **configs):
        for future in self.admin.create_topics([NewTopic(topic, partitions, 1, config=configs)]).values():
            future.result(30)

    def delete(self, topic):
        self.admin.delete_topics([topic])[topic].result(30)

    def partitions(self, topic):
        found = self.admin.list_topics(timeout=10).topics.get(topic)
        return len(found.partitions) if found else 0

    def nodes(self):
        return len(self.admin.describe_cluster().result(10).nodes)

    def administer(self, topic, user):
        resource = ConfigResource("topic", topic, incremental_configs=[ConfigEntry("segment.ms", "7000000", incremental_operation=AlterConfigOpType.SET)])
        self.admin.incremental_alter_configs([resource])[resource].result(30)
        eventually(lambda: self.configs(topic)["segment.ms"], "7000000", "an altered config")
        place = TopicPartition(topic, 0)
        elected = self.admin.elect_leaders(ElectionType.PREFERRED, [place]).result(30)[place]
        assert_equal(elected.code(), KafkaError.ELECTION_NOT_NEEDED, "election")
        kind = ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096)
        self.admin.alter_user_scram_credentials([UserScramCredentialUpsertion(user, kind, b"secret")])[user].result(30)
        found = self.admin.describe_user_scram_credentials([user])[user].result(30)
        assert_equal([(info.mechanism, info.iterations) for info in found.scram_credential_infos], [(ScramMechanism.SCRAM_SHA_256, 4096)], "password")
        self.admin.alter_user_scram_credentials([UserScramCredentialDeletion(user, ScramMechanism.SCRAM_SHA_256)])[user].result(30)
        try:
            self.admin.describe_user_scram_credentials([user])[user].result(30)
        except KafkaException as error:
            assert_equal(error.args[0].code(), KafkaError.RESOURCE_NOT_FOUND, "no password")
        else:
            raise RuntimeError("a password that was deleted is described")

    def add_partitions(self, topic, count):
        self.admin.create_partitions([NewPartitions(topic, count)])[topic].result(30)

    def delete_records(self, topic, partition, offset):
        place = TopicPartition(topic, partition, offset)
        next(iter(self.admin.delete_records([place]).values())).result(30)

    def configs(self, topic):
        resource = ConfigResource(ConfigResource.Type.TOPIC, topic)
        return {name: entry.value for name, entry in self.admin.describe_configs([resource])[resource].result(30).items()}

    def produce(self, topic, records, codec="none", acks="all"):
        settings = {"compression.type": codec, "acks": acks, "linger.ms": 5, "message.max.bytes": 2_000_000, "enable.idempotence": acks == "all"}
        if (codec, acks) not in self.producers:
            self.producers[codec, acks] = Producer({**self.address, **settings})
        producer, places, errors = self.producers[codec, acks], [], []
        for record in records:
            producer.produce(topic, record.value, record.key, record.partition, timestamp=record.timestamp, headers=record.headers,
                             on_delivery=lambda error, message: errors.append(error) if error else places.append((message.partition(), message.offset())))
        left = producer.flush(30)
        if errors or left:
            raise RuntimeError(f"{errors[:1]}, {left} left")
        return places

    def transact(self, name, topic, parts):
        producer = Producer({**self.address, "transactional.id": name, "linger.ms": 5})
        producer.init_transactions(30)
        for records, is_commit in parts:
            producer.begin_transaction()
            for record in records:
                producer.produce(topic, record.value, record.key, record.partition, timestamp=record.timestamp, headers=record.headers)
            producer.flush(30)
            producer.commit_transaction(30) if is_commit else producer.abort_transaction(30)

    def is_too_large(self, topic, record):
        try:
            self.produce(topic, [record])
        except RuntimeError as error:
            return "MSG_SIZE_TOO_LARGE" in str(error)
        return False

    def consumer(self):
        return Consumer({**self.address, "group.id": "assigned-by-hand", "enable.auto.commit": False, "enable.partition.eof": True, "auto.offset.reset": "error"})

    def consume(self, topic, starts, count, on_positioned=None):
        consumer, found = self.consumer(), []
        special = {"start": OFFSET_BEGINNING, "end": OFFSET_END}
        consumer.assign([TopicPartition(topic, partition, special.get(start, start)) for partition, start in starts.items()])
        idle = 0
        while len(found) < count and idle < 200:
            message = consumer.poll(0.1)
            idle = idle + 1 if message is None else 0
            if message is None:
                continue
            if message.error():
                if message.error().code() != KafkaError._PARTITION_EOF:
                    raise RuntimeError(message.error())
                if on_positioned:
                    on_positioned()
                    on_positioned = None
                continue
            found.append((Record(message.partition(), message.key(), message.value(), message.headers() or [], message.timestamp()[1]), message.offset()))
        consumer.close()
        return found

    def watermarks(self, topic, partition):
        consumer = self.consumer()
        found = consumer.get_watermark_offsets(TopicPartition(topic, partition), timeout=10)
        consumer.close()
        return found

    def offset_at(self, topic, partition, timestamp):
        consumer = self.consumer()
        found = consumer.offsets_for_times([TopicPartition(topic, partition, timestamp)], timeout=10)[0]
        consumer.close()
        # librdkafka returns a negative offset if there is none.
        return found.offset if found.offset >= 0 else None


Scenario(Confluent(sys.argv[1]), "confluent-kafka").run()
