#!/usr/bin/env python3
"""MirrorMaker 2 copies a topic between two Millstream clusters, and translates a group's offsets.

  mirror.py DIR KAFKA.SH BROKER.SH
"""
import contextlib
import pathlib
import subprocess
import sys

sys.path.insert(0, str(pathlib.Path(__file__).parent / "python"))

from confluent_kafka import OFFSET_BEGINNING, OFFSET_INVALID, Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from kill_nine import QUIET
from nodes import Cluster, Loopback
from scenario import Report, assert_equal, eventually

# The first records are deleted before they are mirrored, so that offsets differ between the clusters.
DELETED, RECORDS = 300, 1000
SETTINGS = """
clusters=east,west
east->west.enabled=true
east->west.topics=orders
east->west.sync.group.offsets.enabled=true
sync.group.offsets.interval.seconds=1
emit.checkpoints.interval.seconds=1
refresh.groups.interval.seconds=1
offset.lag.max=0
west.offset.flush.interval.ms=1000
emit.heartbeats.enabled=false
offset.storage.partitions=1
status.storage.partitions=1
replication.factor=3
"""


def produce(cluster, numbers):
    producer = Producer({"bootstrap.servers": cluster.address, "enable.idempotence": True}, logger=QUIET)
    for number in numbers:
        producer.produce("orders", b"%d" % number)
    assert_equal(producer.flush(60), 0, "unacknowledged records")


def consumer(cluster, group):
    return contextlib.closing(Consumer({"bootstrap.servers": cluster.address, "group.id": group, "enable.auto.commit": False, "topic.metadata.refresh.interval.ms": 500}, logger=QUIET))


def assert_mirrored(west, numbers, offset=OFFSET_BEGINNING):
    admin, found = AdminClient({"bootstrap.servers": west.address}, logger=QUIET), []
    eventually(lambda: "east.orders" in admin.list_topics(timeout=30).topics, True, "the topic exists", 240)
    with consumer(west, "readers") as reader:
        reader.assign([TopicPartition("east.orders", 0, offset)])
        eventually(lambda: found.extend(int(it.value()) for it in reader.consume(1000, 0.2) if not it.error()) or found, list(numbers), "mirrored records", 120)


def committed(cluster, topic):
    """The group's offset, or the error while its coordinator is not ready: the client does not retry those."""
    with consumer(cluster, "billing") as observer:
        try:
            return observer.committed([TopicPartition(topic, 0)], timeout=30)[0].offset
        except KafkaException as error:
            return error


def commit(cluster, offset):
    eventually(lambda: committed(cluster, "orders"), OFFSET_INVALID, "the offset of a new group", 120)
    with consumer(cluster, "billing") as member:
        member.commit(offsets=[TopicPartition("orders", 0, offset)], asynchronous=False)


def survives_failover(east, west):
    for cluster in (east, west):
        cluster.nodes[cluster.quorum()["leader"]].kill()
    produce(east, range(RECORDS, RECORDS + 100))
    assert_mirrored(west, range(RECORDS, RECORDS + 100), RECORDS - DELETED)


def main():
    directory, kafka, ours, report = pathlib.Path(sys.argv[1]), sys.argv[2], sys.argv[3], Report("mirror")
    with contextlib.ExitStack() as stack:
        east, west = (Cluster(directory / name, kafka, ours, ["ours"] * 3, Loopback("not needed"), ["cores=1"], dict.fromkeys((1, 2, 3), "ours")) for name in ("east", "west"))
        for cluster in (east, west):
            stack.callback(cluster.end)
            cluster.start_all()
        admin = AdminClient({"bootstrap.servers": east.address}, logger=QUIET)
        admin.create_topics([NewTopic("orders", 1, 3)])["orders"].result(30)
        produce(east, range(RECORDS))
        for deletion in admin.delete_records([TopicPartition("orders", 0, DELETED)]).values():
            deletion.result(30)
        commit(east, RECORDS)
        properties = directory / "mirror.properties"
        properties.write_text(f"{SETTINGS}east.bootstrap.servers={east.address}\nwest.bootstrap.servers={west.address}\n")
        mirror = stack.enter_context(subprocess.Popen([kafka, "tool", "org.apache.kafka.connect.mirror.MirrorMaker", properties, "--clusters", "west"], stdout=subprocess.DEVNULL))
        stack.callback(mirror.kill)
        report.check("records are copied in order", lambda: assert_mirrored(west, range(DELETED, RECORDS)))
        report.check("a group's offset is translated", lambda: eventually(lambda: committed(west, "east.orders"), RECORDS - DELETED, "the group's offset", 120))
        report.check("copying continues after each cluster loses its active controller", lambda: survives_failover(east, west))
    sys.exit(report.failed != 0)


if __name__ == "__main__":
    main()
