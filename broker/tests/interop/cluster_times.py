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

import cluster
from kill_nine import QUIET

SLOW = ("broker.session", "broker.heartbeat", "replica.lag")
VALUE = b"x" * (256 << 10)


def create(running, topic, partitions):
    AdminClient({"bootstrap.servers": running.address}, logger=QUIET).create_topics([NewTopic(topic, partitions, 3)])[topic].result(30)
    until_whole(running, topic)


def until_whole(running, topic):
    deadline = time.monotonic() + 900
    while any(isr != [1, 2, 3] for _, isr in running.partitions(topic).values()):
        if time.monotonic() > deadline:
            raise RuntimeError(f"{topic}: not in sync")
        time.sleep(0.2)


def failover(running):
    """From kill -9 of the leader to the next acknowledgement."""
    producer = Producer({"bootstrap.servers": running.address, "linger.ms": 0, "retry.backoff.ms": 20, "retry.backoff.max.ms": 50, "reconnect.backoff.max.ms": 100, "topic.metadata.refresh.interval.ms": 300}, logger=QUIET)
    producer.produce("led", b"before", partition=0)
    producer.flush(30)
    leader = running.partitions("led")[0][0]
    began = time.monotonic()
    running.nodes[leader].kill()
    producer.produce("led", b"after", partition=0)
    if producer.flush(120):
        raise RuntimeError("nobody leads")
    took = time.monotonic() - began
    running.start(leader)
    until_whole(running, "led")
    return took


def catching_up(running, gib):
    """From the start of a broker that missed so much until all its replicas are in sync."""
    create(running, "missed", 12)
    running.nodes[3].stop()
    producer = Producer({"bootstrap.servers": running.address, "linger.ms": 5, "batch.size": 1 << 20, "queue.buffering.max.kbytes": 200_000}, logger=QUIET)
    for number in range((gib << 30) // len(VALUE)):
        while True:
            try:
                producer.produce("missed", VALUE, partition=number % 12)
                break
            except BufferError:
                producer.poll(0.05)
        producer.poll(0)
    if producer.flush(600):
        raise RuntimeError("not written")
    began = time.monotonic()
    running.start(3)
    until_whole(running, "missed")
    return time.monotonic() - began


def main():
    folder, kafka, ours, gib, clusters = pathlib.Path(sys.argv[1]), sys.argv[2], sys.argv[3], int(sys.argv[4]), sys.argv[5:]
    cluster.COMMON[:] = [setting for setting in cluster.COMMON if not setting.startswith(SLOW)]
    for makes in clusters:
        place = folder / makes.replace(",", "-")
        running = cluster.Cluster(str(place), kafka, ours, makes.split(","))
        try:
            for node in running.nodes:
                running.start(node)
            create(running, "led", 1)
            for _ in range(2):
                print(f"{makes}: a leader is killed, and its partition takes records again after {failover(running):.1f} s", flush=True)
            print(f"{makes}: {gib} GiB are missed, and all is in sync after {catching_up(running, gib):.1f} s", flush=True)
        finally:
            running.end()
            time.sleep(1)
            shutil.rmtree(place)


if __name__ == "__main__":
    main()
