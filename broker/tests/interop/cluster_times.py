#!/usr/bin/env python3
"""Measures a cluster of three nodes of each given kind, one after the other, with default timeouts.

  cluster_times.py DIR KAFKA.SH BROKER.SH MEASUREMENT SIZE KIND ...

  failover ROUNDS   the longest pause of acks=all writes when a node is killed, frozen or shut down
  catch-up GIB      the time until a broker that is this far behind is in the ISR
  scale PARTITIONS  the times to create, fail over and restart, and the memory of a separate controller
  steady SECONDS    leader changes while BENCH_BIN, a millstream-bench, produces as fast as it can

KIND is `ours` or `kafka`; for `scale` also BROKERS/CONTROLLER, such as ours/kafka. MILLSTREAM_BIN is the
broker. run.sh installs a Python with the clients in target/interop/python.
"""
import json
import os
import pathlib
import re
import shutil
import signal
import statistics
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).parent / "python"))

from confluent_kafka import KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic

from kill_nine import QUIET
from nodes import CONTROLLER, Cluster, Loopback, run
from scenario import eventually
from write_probe import WriteProbe

VALUE = b"x" * (256 << 10)
PARTITIONS_PER_TOPIC = 1000
# Leadership moves only because of the fault that is measured.
SETTINGS = ["auto.leader.rebalance.enable=false"]
TIMEOUT_S = 900
# The options of kafka-server-start.sh. Those of the tests favor a quick start.
JVM_OPTIONS = "-Xmx1G -Xms1G -server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 -XX:+ExplicitGCInvokesConcurrent -XX:MaxInlineLevel=15"


def create(admin, topic, count):
    admin.create_topics([NewTopic(topic, count, 3)])[topic].result(30)
    until_in_sync(admin, topic)


def partitions(admin, topic):
    """Returns no partitions if the broker that was queried is down."""
    try:
        return admin.list_topics(topic, timeout=10).topics[topic].partitions
    except KafkaException:
        return {}


def until_in_sync(admin, topic, nodes=(1, 2, 3)):
    eventually(lambda: {tuple(sorted(it.isrs)) for it in partitions(admin, topic).values()}, {nodes}, f"replicas of {topic} in sync", TIMEOUT_S)


def probe(cluster, topic, partition):
    return WriteProbe([cluster.places[node][:2] for node in cluster.kinds], topic, partition)


def pause(cluster, admin, fault, is_controller):
    """The longest pause of any partition during `fault`. Each node leads two partitions before it."""
    cluster.millstream("cluster", "elect-leaders", "--all", "--bootstrap", cluster.address)
    leader = cluster.quorum()["leader"]
    node = leader if is_controller else leader % 3 + 1
    probes = [probe(cluster, "led", partition) for partition in range(6)]

    def until_written():
        now = time.monotonic() + 0.5
        eventually(lambda: all(it.acknowledged_at[-1:] > [now] for it in probes), True, "writes are accepted")

    time.sleep(1)
    for it in probes:
        it.start()
    until_written()
    os.kill(cluster.nodes[node].pid, fault)
    if fault != signal.SIGSTOP:
        cluster.nodes[node].await_exit(60)
    until_written()
    for it in probes:
        it.is_stopping = True
    if fault == signal.SIGSTOP:
        os.kill(cluster.nodes[node].pid, signal.SIGCONT)
    else:
        cluster.start(node)
    time.sleep(1)
    until_in_sync(admin, "led")
    return max(it.longest_pause() for it in probes)


def failover(cluster, admin, rounds):
    create(admin, "led", 6)
    for fault in (signal.SIGKILL, signal.SIGSTOP, signal.SIGTERM):
        for is_controller in (False, True):
            pauses = [pause(cluster, admin, fault, is_controller) for _ in range(rounds)]
            yield f"{fault.name} to {'the active controller' if is_controller else 'another node'}: median {statistics.median(pauses):.2f} s, longest {max(pauses):.2f} s"


def catch_up(cluster, admin, gib):
    """From the start of a broker that is `gib` GiB behind until all its replicas are in the ISR."""
    create(admin, "missed", 12)
    cluster.nodes[3].stop()
    until_in_sync(admin, "missed", (1, 2))
    refused = []
    producer = Producer({"bootstrap.servers": cluster.address, "linger.ms": 5, "batch.size": 1 << 20, "queue.buffering.max.kbytes": 200_000,
                         "delivery.report.only.error": True, "on_delivery": lambda error, _: refused.append(error)}, logger=QUIET)
    for number in range(int(gib * 2**30) // len(VALUE)):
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
    cluster.start(3)
    until_in_sync(admin, "missed")
    yield f"{gib} GiB behind, back in the ISR after {time.monotonic() - started_at:.1f} s"


def scale(cluster, admin, count):
    """Each step ends when the metadata shows it for all partitions, and three partitions of each topic accept
    a write.
    """
    per_topic = min(count, PARTITIONS_PER_TOPIC)
    topics = [f"wide-{number}" for number in range(count // per_topic)]

    def timed(step, nodes):
        started_at = time.monotonic()
        step()
        for topic in topics:
            until_in_sync(admin, topic, nodes)
            for partition in range(per_topic - 3, per_topic):
                eventually(probe(cluster, topic, partition).is_writable, True, f"{topic}-{partition} accepts writes", TIMEOUT_S)
        return time.monotonic() - started_at

    def create_all():
        for topic in topics:
            admin.create_topics([NewTopic(topic, per_topic, 3)], request_timeout=TIMEOUT_S, operation_timeout=60)[topic].result()

    def peak_mib(node):
        return int(re.search(r"VmHWM:\s+(\d+)", pathlib.Path(f"/proc/{cluster.nodes[node].pid}/status").read_text())[1]) >> 10

    yield f"{count} partitions: created in {timed(create_all, (1, 2, 3)):.1f} s"
    yield f"{count} partitions: failed over in {timed(cluster.nodes[3].kill, (1, 2)):.1f} s"
    yield f"{count} partitions: restarted and in sync in {timed(cluster.nodes[3].start, (1, 2, 3)):.1f} s"
    yield f"{count} partitions: peak memory of the controller {peak_mib(CONTROLLER)} MiB, of broker 1 {peak_mib(1)} MiB"


def steady(cluster, _, seconds):
    """Kafka's own tool counts the fencings in the metadata log. Each run deletes its topic, which frees the disk."""
    workload = cluster.directory / "full-load.toml"
    workload.write_text(f'name = "full-load"\nabout = "1 KiB records"\nduration_s = {min(seconds, 20)}\nwarm_up_s = 0.0\n[topics]\ncount = 1\npartitions = 48\nreplication_factor = 3\n[records]\nbytes = 1024\n'
                        '[produce]\nproducers = 4\narrivals = "max"\n[consume]\nconsumers = 1\n')
    epoch, deadline, rounds = cluster.quorum()["epoch"], time.monotonic() + seconds, 0
    while time.monotonic() < deadline:
        run(os.environ["BENCH_BIN"], "run", workload, "--bootstrap", cluster.address)
        rounds += 1
    quorum = cluster.quorum()
    elections = quorum["epoch"] - epoch
    # Kafka's tool rejects the preallocated space that a running or killed node leaves in its log.
    cluster.nodes[1].stop()
    segments = ",".join(map(str, (cluster.data(1) / "__cluster_metadata-0").glob("*.log")))
    log = run(cluster.tool, "tool", "org.apache.kafka.tools.DumpLogSegments", "--cluster-metadata-decoder", "--files", segments)
    log = log.split(f"| offset: {quorum['high_watermark']} ")[0]
    fencings, unfencings = (log.count(f'"fenced":{change}') for change in (1, -1))
    moves = len(re.findall(r'"PARTITION_CHANGE_RECORD".*"leader":', log))
    yield f"{rounds} runs at full load: {elections} quorum elections, {fencings} fencings, {unfencings} unfencings (three are the starts)"
    yield f"{moves} changes of a partition's leader"


def main():
    directory, kafka, ours, name, size, kinds = pathlib.Path(sys.argv[1]), sys.argv[2], sys.argv[3], sys.argv[4], json.loads(sys.argv[5]), sys.argv[6:]
    measure = {"failover": failover, "catch-up": catch_up, "scale": scale, "steady": steady}[name]
    os.environ.setdefault("JVM_OPTIONS", JVM_OPTIONS)
    for kind in kinds:
        place, brokers, controller = directory / kind.replace("/", "-"), kind.split("/")[0], kind.split("/")[-1]
        controllers = dict.fromkeys([CONTROLLER] if measure is scale else [1, 2, 3], controller)
        cluster = Cluster(place, kafka, ours, [brokers] * 3, Loopback("no network partitions are needed"), SETTINGS, controllers)
        try:
            cluster.start_all()
            admin = AdminClient({"bootstrap.servers": cluster.address, "reconnect.backoff.max.ms": 100, "allow.auto.create.topics": False}, logger=QUIET)
            for result in measure(cluster, admin, size):
                print(f"{kind}: {result}", flush=True)
        finally:
            cluster.end()
            time.sleep(1)
        shutil.rmtree(place)


if __name__ == "__main__":
    main()
