#!/usr/bin/env python3
"""Tiered storage with real clients, a real S3 server, and Apache Kafka with Aiven's plug-in.

  tiering.py DIR s3 WEED      Millstream on SeaweedFS: outages, `tier verify` and `tier restore`
  tiering.py DIR swap         Kafka and Millstream alternate on one data directory and one directory store
  tiering.py DIR followers    in a mixed cluster, a new replica of each starts from the other's remote segments
"""
import contextlib
import json
import os
import pathlib
import random
import shutil
import signal
import sys
import time

HERE = pathlib.Path(__file__).resolve().parent
sys.path.insert(0, str(HERE / "python"))

from confluent_kafka import ConsumerGroupTopicPartitions, TopicPartition
from confluent_kafka.admin import NewTopic

import seaweedfs
from cluster_requests import RawClient, retried
from nodes import Cluster, Loopback, run
from scenario import Report, assert_equal, eventually
from swap import Client

SETTINGS = ["remote.log.storage.system.enable=true", "remote.log.manager.task.interval.ms=300", "remote.log.manager.task.retry.backoff.max.ms=1000",
            "log.retention.check.interval.ms=300", "log.initial.task.delay.ms=100", "rsm.config.key.prefix=east/", "min.insync.replicas=1",
            "offsets.topic.replication.factor=1", "transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1",
            *(f"rlmm.config.remote.log.metadata.topic.{it}" for it in ("num.partitions=5", "replication.factor=1", "min.isr=1"))]
# The special timestamps of ListOffsets.
LATEST, EARLIEST, EARLIEST_LOCAL, LATEST_TIERED = -1, -2, -4, -5
MIB = 1 << 20


class Topic:
    """A tiered topic of one partition, and the records that it must have."""

    def __init__(self, cluster, name, leader=1, segment_bytes=MIB):
        self.cluster, self.name, self.leader, self.raw = cluster, name, leader, RawClient(cluster)
        self.records, self.aborted, self.times = [], set(), {}
        self.client = Client(cluster.address)
        config = {"remote.storage.enable": "true", "segment.bytes": str(segment_bytes)}
        self.client.admin.create_topics([NewTopic(name, 1, replica_assignment=[[leader]], config=config)])[name].result(60)

    def write(self, records=60):
        """Writes three transactions that span segments, and aborts the second."""
        producer = self.client.producer(transactional_id=self.name, batch_size=100_000)
        producer.init_transactions(60)
        for is_aborted in (False, True, False):
            values, now_ms = [random.randbytes(10_000) for _ in range(records)], int(time.time() * 1000)
            producer.begin_transaction()
            offsets = self.client.write(producer, self.name, [(0, None, value) for value in values])
            (producer.abort_transaction if is_aborted else producer.commit_transaction)(60)
            self.records += [(offset, None, value) for offset, value in zip(offsets, values)]
            self.aborted.update(offsets if is_aborted else ())
            self.times[offsets[0]] = now_ms
            eventually(lambda: self.offset(LATEST), offsets[-1] + 2, "the end after the marker")
            # The next record must be newer than the marker.
            time.sleep(0.002)

    def expire_locally(self):
        self.client.set_config(self.name, "local.retention.ms", "1000")

    def await_remote_only(self):
        self.expire_locally()
        end = self.offset(LATEST)
        eventually(lambda: (self.offset(EARLIEST_LOCAL), self.offset(LATEST_TIERED)), (end, end - 1), "the local start and the last tiered offset")

    def extend(self):
        self.write()
        self.await_remote_only()

    def trim(self, records):
        del self.records[:records]
        for deletion in self.client.admin.delete_records([TopicPartition(self.name, 0, self.records[0][0])]).values():
            deletion.result(60)

    def verify(self):
        start = self.records[0][0]
        assert_equal(self.offset(EARLIEST), start, "the log start offset")
        # Kafka fails lookups until it has loaded the metadata, so they come before the consumers.
        for offset, time_ms in self.times.items():
            assert_equal(self.offset(time_ms), max(offset, start), "the offset by time")
        assert_equal(self.client.read(self.name, 1, "read_uncommitted")[0], self.records, "all records")
        assert_equal(self.client.read(self.name, 1)[0], [it for it in self.records if it[0] not in self.aborted], "the committed records")

    def offset(self, timestamp):
        request = {"ReplicaId": -1, "Topics": [{"Name": self.name, "Partitions": [{"PartitionIndex": 0, "Timestamp": timestamp}]}]}
        return retried(lambda: self.raw.call(self.leader, "ListOffsets", 9, request))["Topics"][0]["Partitions"][0]["Offset"]

    def last_error(self):
        described = json.loads(self.cluster.millstream("topic", "describe", self.name, "--json", "--bootstrap", self.cluster.address))
        return described["topics"][0]["partitions"][0].get("tiering", {}).get("last_error") or ""


class Scenario:
    """Its `steps` build on each other, and their docstrings are the names of the checks."""

    def __init__(self, directory, cleanup):
        self.directory, self.cleanup = directory, cleanup

    def start(self, kinds, settings):
        scripts = str(HERE / "kafka.sh"), str(HERE / "broker.sh")
        self.cluster = Cluster(self.directory, *scripts, kinds, Loopback(None), SETTINGS + settings, controllers={1: kinds[0]})
        self.cleanup.callback(self.cluster.end)
        self.cluster.start_all()

    def start_with_plugin(self, *kinds):
        self.root, package = self.directory / "tier", "io.aiven.kafka.tieredstorage"
        self.root.mkdir(parents=True)
        self.start(kinds, [f"remote.log.storage.manager.class.path={run(HERE / 'kafka.sh', 'aiven').strip()}/*",
                           f"remote.log.storage.manager.class.name={package}.RemoteStorageManager", "remote.log.metadata.manager.listener.name=PLAINTEXT",
                           f"rsm.config.storage.backend.class={package}.storage.filesystem.FileSystemStorage",
                           f"rsm.config.storage.root={self.root}", f"rsm.config.chunk.size={4 * MIB}"])

    def tier(self, *arguments, node=1):
        return self.cluster.millstream("tier", *arguments, "--config", self.cluster.properties(node))

    def verify_tier(self, *arguments, node=1):
        self.tier("verify", "--deep", "--bootstrap", self.cluster.address, *arguments, node=node)


class S3(Scenario):
    def steps(self):
        return self.upload, self.wrong_secret, self.outage, self.untrusted, self.restore, self.missing_object, self.deletion

    def upload(self):
        """a segment is uploaded in parts over TLS, and read back"""
        self.server = seaweedfs.SeaweedFs(sys.argv[3], self.directory / "seaweedfs")
        self.cleanup.callback(self.server.process.kill)
        self.use_secret(seaweedfs.SECRET)
        store = [f"s3.bucket.name={seaweedfs.BUCKET}", f"s3.endpoint.url={self.server.url}", f"s3.ca.file={self.server.certificate}",
                 f"s3.multipart.upload.part.size={5 * MIB}", "s3.api.call.timeout=8000", f"aws.credentials.file={self.directory}/credentials"]
        self.start(["ours"], [*(f"rsm.config.storage.{it}" for it in store), "tier_backup_interval_ms=1000"])
        self.server.create_bucket()
        self.topic = Topic(self.cluster, "orders", segment_bytes=6 * MIB)
        self.topic.write(250)
        commit = ConsumerGroupTopicPartitions("readers", [TopicPartition("orders", 0, 700)])
        self.topic.client.admin.alter_consumer_group_offsets([commit])["readers"].result(60)
        self.topic.await_remote_only()
        assert max(self.objects().values()) > 5 * MIB
        self.topic.verify()

    def wrong_secret(self):
        """a wrong secret is reported, and a rotation needs no restart"""
        self.use_secret("wrong-secret")
        self.write_despite("SignatureDoesNotMatch")
        self.use_secret(seaweedfs.SECRET)
        self.topic.await_remote_only()
        assert "wrong-secret" not in self.cluster.properties(1).with_name("server.log").read_text()

    def outage(self):
        """while the store hangs, the broker starts and serves its local records"""
        self.cluster.nodes[1].kill()
        with self.server.frozen():
            self.cluster.start(1)
            self.write_despite("cannot ")
        self.topic.await_remote_only()
        self.topic.verify()
        self.verify_tier()

    def untrusted(self):
        """a certificate of another authority is rejected"""
        other = seaweedfs.self_signed(self.directory / "other")
        assert_fails(lambda: self.verify_tier("--set", f"rsm.config.storage.s3.ca.file={other}"), "certificate")

    def restore(self):
        """a new cluster is restored from the bucket alone"""
        self.topic.trim(700)
        eventually(lambda: [key for key in self.objects() if f"/{0:020}-" in key], [], "the objects of the first segment")
        self.cluster.nodes[1].kill()
        shutil.rmtree(self.cluster.data(1))
        self.tier("restore", "--yes")
        self.cluster.start(1)
        self.topic.client = Client(self.cluster.address)
        assert_equal(self.topic.client.offsets("readers", "orders", 1), {0: 700}, "the committed offset")
        self.topic.extend()
        self.topic.verify()
        self.verify_tier()

    def missing_object(self):
        """tier verify finds a missing object"""
        key = max(key for key in self.objects() if key.endswith(".log"))
        self.server.delete(key)
        assert_fails(self.verify_tier, key.rsplit("/", 1)[1])

    def deletion(self):
        """a deleted topic leaves no segment"""
        self.topic.client.admin.delete_topics(["orders"])["orders"].result(60)
        eventually(self.objects, {}, "the topic's objects")

    def write_despite(self, error):
        start = self.topic.offset(LATEST)
        self.topic.write()
        eventually(lambda: error in self.topic.last_error(), True, f"the last error has {error!r}")
        assert_equal(self.topic.offset(EARLIEST_LOCAL), start, "the local log start offset")
        assert_equal(self.topic.client.read("orders", 1, "read_uncommitted", start)[0], [it for it in self.topic.records if it[0] >= start], "the local records")

    def use_secret(self, secret):
        (self.directory / "credentials").write_text(f"aws.access.key.id={seaweedfs.KEY_ID}\naws.secret.access.key={secret}\n")

    def objects(self):
        return self.server.sizes("east/orders-")


class Swap(Scenario):
    def steps(self):
        return self.kafka_writes, self.millstream_continues, self.kafka_continues, self.millstream_returns

    def kafka_writes(self):
        """Kafka copies segments"""
        self.start_with_plugin("kafka")
        self.topic = Topic(self.cluster, "orders")
        self.topic.extend()
        self.topic.verify()

    def millstream_continues(self):
        """Millstream reads Kafka's segments, adds its own, and deletes one of Kafka's"""
        self.take_turn(130)
        self.verify_tier()

    def kafka_continues(self):
        """Kafka reads the segments of both, adds its own, and deletes one of Millstream's"""
        self.take_turn(180)

    def millstream_returns(self):
        """Millstream finds what Kafka has changed"""
        self.take_turn(180)
        self.verify_tier()

    def take_turn(self, records_to_delete):
        self.cluster.swap_implementation(1)
        self.topic.client = Client(self.cluster.address)
        self.topic.verify()
        self.topic.extend()
        self.topic.trim(records_to_delete)
        start = self.topic.records[0][0]
        eventually(lambda: sum(int(it.name[:20]) <= start for it in self.root.glob("east/orders-*/0/*.log")), 1, "the segments up to the log start")


class Followers(Scenario):
    def steps(self):
        return self.millstream_follows, self.kafka_follows

    def millstream_follows(self):
        """a Millstream replica starts from Kafka's segments, and then leads"""
        self.start_with_plugin("kafka", "ours")
        self.hand_over(1, 2)

    def kafka_follows(self):
        """a Kafka replica starts from Millstream's segments, and then leads"""
        self.hand_over(2, 1)
        self.verify_tier(node=2)

    def hand_over(self, leader, follower):
        topic = Topic(self.cluster, f"from-{leader}", leader)
        topic.extend()
        tiered_end = topic.offset(LATEST)
        # Without local retention, the follower's first segment shows where it has started.
        topic.client.set_config(topic.name, "local.retention.ms", "-2")
        topic.raw.assign(topic.name, {0: [follower, leader]})
        topic.leader = follower
        assert_equal(topic.offset(EARLIEST_LOCAL), tiered_end, "the new replica's local log start offset")
        topic.extend()
        topic.verify()


def assert_fails(command, reason):
    try:
        command()
    except AssertionError as error:
        assert "exit code 1:" in str(error) and reason in str(error), error
    else:
        raise AssertionError("the command has succeeded")


def main():
    directory, name = pathlib.Path(sys.argv[1]), sys.argv[2]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    report = Report(f"tiering: {name}")
    with contextlib.ExitStack() as cleanup:
        for step in {"s3": S3, "swap": Swap, "followers": Followers}[name](directory, cleanup).steps():
            if not report.failed:
                report.check(step.__doc__, step)
    os._exit(report.failed)


if __name__ == "__main__":
    main()
