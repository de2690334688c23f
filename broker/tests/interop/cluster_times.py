#!/usr/bin/env python3
"""Measures the time of a leader failover, and of a restarted broker's catch-up.

  cluster_times.py DIR KAFKA.SH BROKER.SH GIB KINDS ...

KINDS describes a cluster, such as ours,ours,ours or kafka,kafka,kafka. Brokers use Kafka's default session
timeout of 9 s. run.sh installs a Python with confluent-kafka in target/interop/python.
"""
import pathlib
import shutil
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).parent / "python"))

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from kill_nine import QUIET
from nodes import CONTROLLER, Cluster, Loopback
from scenario import eventually

VALUE = b"x" * (256 << 10)


def create(admin, topic, count):
    admin.create_topics([NewTopic(topic, count, 3)])[topic].result(30)
    until_in_sync(admin, topic)


def partitions(admin, topic):
    found = admin.list_topics(timeout=60).topics.get(topic)
    return found.partitions if found else {}


def until_in_sync(admin, topic, nodes=(1, 2, 3)):
    eventually(lambda: {tuple(sorted(it.isrs)) for it in partitions(admin, topic).values()}, {nodes}, f"replicas of {topic} in sync", seconds=900)


def failover(running, admin):
    """From kill -9 of the leader to the next acknowledgement."""
    producer = Producer({"bootstrap.servers": running.address, "linger.ms": 0, "retry.backoff.ms": 20, "retry.backoff.max.ms": 50, "reconnect.backoff.max.ms": 100, "topic.metadata.refresh.interval.ms": 300}, logger=QUIET)
    producer.produce("led", b"before", partition=0)
    producer.flush(30)
    leader = partitions(admin, "led")[0].leader
    started_at = time.monotonic()
    running.nodes[leader].kill()
    producer.produce("led", b"after", partition=0)
    if producer.flush(120):
        raise RuntimeError("no leader was elected")
    took = time.monotonic() - started_at
    running.start(leader)
    until_in_sync(admin, "led")
    return took


def catching_up(running, admin, gib):
    """From the start of a broker that is `gib` GiB behind until all its replicas are in the ISR."""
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
    started_at = time.monotonic()
    running.start(3)
    until_in_sync(admin, "missed")
    return time.monotonic() - started_at


def main():
    directory, kafka, ours, gib, clusters = pathlib.Path(sys.argv[1]), sys.argv[2], sys.argv[3], int(sys.argv[4]), sys.argv[5:]
    for kinds in clusters:
        place = directory / kinds.replace(",", "-")
        running = Cluster(place, kafka, ours, kinds.split(","), Loopback("no network partitions are needed"), settings=[])
        try:
            running.start(CONTROLLER)
            running.start(*running.kinds)
            admin = AdminClient({"bootstrap.servers": running.address, "reconnect.backoff.max.ms": 100}, logger=QUIET)
            create(admin, "led", 1)
            for _ in range(2):
                print(f"{kinds}: leader failover took {failover(running, admin):.1f} s", flush=True)
            print(f"{kinds}: {gib} GiB behind, back in the ISR after {catching_up(running, admin, gib):.1f} s", flush=True)
        finally:
            running.end()
            time.sleep(1)
            shutil.rmtree(place)


if __name__ == "__main__":
    main()
