#!/usr/bin/env python3
"""How long a cluster takes: until a killed leader's partition takes records again, and until a broker has caught up that missed some.

usage: cluster_times.py DIR KAFKA.SH BROKER.SH GIB MAKES ...      MAKES: a cluster to measure, such as ours,ours,ours or kafka,kafka,kafka

Brokers have Kafka's default settings: sessions of 9 s. Python with confluent-kafka is in target/interop/python once run.sh has run."""
import pathlib
import shutil
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).parent / "python"))

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from kill_nine import QUIET
from nodes import CONTROLLER, Cluster, Loopback
from scenario import soon

VALUE = b"x" * (256 << 10)


def create(admin, topic, count):
    admin.create_topics([NewTopic(topic, count, 3)])[topic].result(30)
    until_in_sync(admin, topic)


def partitions(admin, topic):
    found = admin.list_topics(timeout=60).topics.get(topic)
    return found.partitions if found else {}


def until_in_sync(admin, topic, nodes=(1, 2, 3)):
    soon(lambda: {tuple(sorted(it.isrs)) for it in partitions(admin, topic).values()}, {nodes}, f"replicas of {topic} in sync", seconds=900)


def failover(running, admin):
    """From kill -9 of the leader to the next acknowledgement."""
    producer = Producer({"bootstrap.servers": running.address, "linger.ms": 0, "retry.backoff.ms": 20, "retry.backoff.max.ms": 50, "reconnect.backoff.max.ms": 100, "topic.metadata.refresh.interval.ms": 300}, logger=QUIET)
    producer.produce("led", b"before", partition=0)
    producer.flush(30)
    leader = partitions(admin, "led")[0].leader
    began = time.monotonic()
    running.nodes[leader].kill()
    producer.produce("led", b"after", partition=0)
    if producer.flush(120):
        raise RuntimeError("nobody leads")
    took = time.monotonic() - began
    running.start(leader)
    until_in_sync(admin, "led")
    return took


def catching_up(running, admin, gib):
    """From the start of a broker that missed so much until all its replicas are in sync."""
    create(admin, "missed", 12)
    running.nodes[3].stop()
    until_in_sync(admin, "missed", (1, 2))
    refused = []
    producer = Producer({"bootstrap.servers": running.address, "linger.ms": 5, "batch.size": 1 << 20, "queue.buffering.max.kbytes": 200_000,
                         "delivery.report.only.error": True, "on_delivery": lambda error, _: refused.append(error)}, logger=QUIET)
    for number in range((gib << 30) // len(VALUE)):
        while True:
            try:
                producer.produce("missed", VALUE, partition=number % 12)
                break
            except BufferError:
                producer.poll(0.05)
        producer.poll(0)
    if producer.flush(600) or refused:
        raise RuntimeError(f"not written: {refused[:1]}")
    began = time.monotonic()
    running.start(3)
    until_in_sync(admin, "missed")
    return time.monotonic() - began


def main():
    folder, kafka, ours, gib, clusters = pathlib.Path(sys.argv[1]), sys.argv[2], sys.argv[3], int(sys.argv[4]), sys.argv[5:]
    for makes in clusters:
        place = folder / makes.replace(",", "-")
        running = Cluster(place, kafka, ours, makes.split(","), Loopback("nothing is cut here"), settings=[])
        try:
            running.start(CONTROLLER)
            running.start(*running.makes)
            admin = AdminClient({"bootstrap.servers": running.address, "reconnect.backoff.max.ms": 100}, logger=QUIET)
            create(admin, "led", 1)
            for _ in range(2):
                print(f"{makes}: a leader is killed, and its partition takes records again after {failover(running, admin):.1f} s", flush=True)
            print(f"{makes}: {gib} GiB are missed, and all is in sync after {catching_up(running, admin, gib):.1f} s", flush=True)
        finally:
            running.end()
            time.sleep(1)
            shutil.rmtree(place)


if __name__ == "__main__":
    main()
