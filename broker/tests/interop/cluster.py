#!/usr/bin/env python3
"""Replication and failover in a cluster with one controller. quorum.py tests the controllers' own failures.

  cluster.py DIR ROUNDS KAFKA.SH BROKER.SH KINDS CONTROLLER

KINDS gives the initial implementation of each broker, such as kafka,ours,ours, and CONTROLLER that of the
controller.

An idempotent producer (acks=all) writes to partitions with three replicas, copiers copy records in
transactions, and a group member reads everything. Meanwhile brokers are killed, frozen, shut down, swapped
for the other implementation and partitioned from the network. No acknowledged record may be lost, duplicated
or reordered, groups must keep their offsets, a share group its member and delivery state, a streams group
its tasks, and all replicas must end up identical.

SEED repeats the random choices, and FIRST_FAULT is the index at which the shuffled faults start. Network
partitions are skipped where namespaces are not allowed.

A copied record that is read twice prints the stored data around it (cluster_evidence.py). Aborted records
that a Kafka broker's own index hides are ignored, because Kafka 4.4 returns them to read_committed consumers.
"""
import contextlib
import json
import multiprocessing
import os
import pathlib
import random
import signal
import socket
import struct
import subprocess
import sys
import threading
import time

sys.path.insert(0, str(pathlib.Path(__file__).parent / "python"))

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

import cluster_evidence
import cluster_shares
import cluster_streams
import cluster_tools
from cluster_hidden_aborts import HiddenAborts
from kill_nine import PARTITIONS, QUIET, Writer, verify, read
from nodes import CONTROLLER, LAG_S, QUICK, SESSION_S, Cluster, network
from scenario import Report, assert_equal, eventually

INPUT, OUTPUT = "input", "output"
COPIERS = 2
# librdkafka 2.16 can block forever in `send_offsets_to_transaction` after the group coordinator is lost,
# regardless of its timeout. An alarm then kills the process.
STUCK_S = 10


def partitions(address, topic=None):
    """Maps (topic, partition) to its leader, replicas and ISR, as reported by `address`."""
    topics = AdminClient({"bootstrap.servers": address}, logger=QUIET).list_topics(topic, timeout=20).topics
    return {(name, partition): (it.leader, sorted(it.replicas), sorted(it.isrs)) for name, topic in topics.items() for partition, it in topic.partitions.items()}


def await_full_isr(cluster, seconds=60):
    """Waits until every broker reports all replicas in the ISR."""
    deadline, late = time.monotonic() + seconds, None
    while time.monotonic() < deadline:
        try:
            late = {node: {place: it for place, it in partitions(cluster.addresses[node]).items() if it[1] != it[2]} for node in cluster.kinds}
            if not any(late.values()):
                return
        except KafkaException as error:
            late = error
        time.sleep(0.2)
    raise AssertionError(f"not all replicas are in sync after {seconds} s: {late}")


@contextlib.contextmanager
def evidence(cluster, misplaced):
    """Adds to a failure what is stored around the first misplaced copy: (partition, offset, number, expected)."""
    try:
        yield
    except AssertionError as failure:
        try:
            failure.__notes__ = [cluster_evidence.describe(cluster, "copiers", INPUT, OUTPUT, *it) for it in misplaced[:1]]
            failure.__notes__ += [f"leader: {partitions(cluster.address, OUTPUT)[OUTPUT, it[0]][0]}" for it in misplaced[:1]]
        except Exception as error:
            failure.__notes__ = [*getattr(failure, "__notes__", ()), f"the evidence is incomplete: {error!r}"]
        raise


class Reader:
    """A group member that must see every record, in order on first delivery."""

    def __init__(self, cluster, topics):
        self.last = {(topic, partition): (-1, -1) for topic in topics for partition in range(PARTITIONS)}
        self.cluster, self.wrong, self.misplaced = cluster, [], []
        self.hidden = HiddenAborts(cluster, OUTPUT)
        self.consumer = Consumer({"bootstrap.servers": cluster.address, "group.id": "readers", "auto.offset.reset": "earliest", "enable.auto.commit": True, "auto.commit.interval.ms": 500, "session.timeout.ms": 6000}, logger=QUIET)
        self.consumer.subscribe(topics)

    def poll_some(self):
        """Polls single messages, because librdkafka's batch API is unreliable if a rebalance falls into a call."""
        messages = []
        deadline = time.monotonic() + 0.1
        while len(messages) < 1000 and (left := deadline - time.monotonic()) > 0:
            if (message := self.consumer.poll(left)) is not None:
                messages.append(message)
        return messages

    def poll_for(self, seconds):
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            messages = self.poll_some()
            self.hidden.update()
            for message in messages:
                if message.error() or (message.topic() == OUTPUT and (message.partition(), message.offset()) in self.hidden):
                    continue
                place, number = (message.topic(), message.partition()), int(message.value().split(b"/")[1])
                offset, before = self.last[place]
                if message.offset() > offset:
                    if number != before + 1:
                        self.wrong.append(f"{place}: {before} at {offset} is followed by {number} at {message.offset()}")
                        if message.topic() == OUTPUT:
                            self.misplaced.append((message.partition(), message.offset(), number, before + 1))
                    self.last[place] = message.offset(), number

    def check(self):
        """Called between faults, because aborting one halfway would leave brokers down for the rest."""
        wrong, self.wrong = self.wrong, []
        misplaced, self.misplaced = self.misplaced, []
        with evidence(self.cluster, misplaced):
            assert_equal(wrong[:3], [], "what was read out of order")

    def seen(self, topic):
        return [self.last[topic, partition][1] + 1 for partition in range(PARTITIONS)]


class Copier(threading.Thread):
    """Runs a process that copies records and commits their offsets in transactions, and restarts it when it
    exits. Some transactions are aborted and repeated.
    """

    def __init__(self, address, name, rng):
        super().__init__(daemon=True)
        self.id, self.stopping = name, threading.Event()
        # `spawn`, since the clients of this process do not survive a fork.
        self.context = multiprocessing.get_context("spawn")
        self.committed, self.aborted = self.context.Value("q"), self.context.Value("q")
        self.arguments = (address, name, rng, self.committed, self.aborted)

    def run(self):
        while not self.stopping.is_set():
            process = self.context.Process(target=copies, args=self.arguments, daemon=True)
            process.start()
            while process.is_alive() and not self.stopping.is_set():
                process.join(0.1)
            process.kill()
            process.join()


def copies(address, name, rng, committed, aborted):
    """Copies records until an error occurs."""
    rng = random.Random(rng + committed.value)
    producer = Producer({"bootstrap.servers": address, "transactional.id": name, "linger.ms": 2, "reconnect.backoff.max.ms": 500}, logger=QUIET)
    consumer = Consumer({"bootstrap.servers": address, "group.id": "copiers", "group.instance.id": name, "enable.auto.commit": False, "auto.offset.reset": "earliest", "isolation.level": "read_committed",
                         "session.timeout.ms": 6000, "reconnect.backoff.max.ms": 500}, logger=QUIET)
    batch = []

    def copy():
        producer.begin_transaction()
        for message in batch:
            producer.produce(OUTPUT, message.value(), partition=message.partition())
        ends = {message.partition(): message.offset() + 1 for message in batch}
        producer.send_offsets_to_transaction([TopicPartition(INPUT, partition, end) for partition, end in ends.items()], consumer.consumer_group_metadata())

    try:
        signal.alarm(STUCK_S)
        producer.init_transactions()
        # The partition's next owner reads the pending batch again.
        consumer.subscribe([INPUT], on_revoke=lambda *_: batch.clear())
        while True:
            signal.alarm(STUCK_S)
            message = consumer.poll(0.1)
            if message is not None and message.error():
                # librdkafka also stops after errors that it does not call fatal, such as being fenced or
                # failing to fetch offsets, so restart on any error.
                raise KafkaException(message.error())
            if message:
                batch.append(message)
            if batch and (message is None or len(batch) == 200):
                while rng.random() < 0.3:
                    copy()
                    # An abort discards a batch that awaits a retry, and librdkafka reuses its sequence numbers.
                    # If the batch was written, any broker takes the next copy for its duplicate.
                    producer.flush()
                    producer.abort_transaction()
                    aborted.value += 1
                copy()
                producer.commit_transaction()
                committed.value += 1
                batch.clear()
    except KafkaException:
        os._exit(1)


def faults(cluster, topic, reader, rounds, rng):
    """Returns the faults to inject. Each one ends before the next starts."""
    everyone = sorted(cluster.kinds)

    def leader():
        return rng.choice(sorted(leader for leader, _, _ in partitions(cluster.address, topic).values() if leader > 0))

    def killed(nodes):
        for node in nodes:
            cluster.nodes[node].kill()
        reader.poll_for(rng.uniform(0.5, 5))
        cluster.start(*nodes)

    def follower():
        """Returns a broker that leads no partition of the topic. If all do, restarts one to move its leaders.
        """
        leaders = {leader for leader, _, _ in partitions(cluster.address, topic).values()}
        node = rng.choice([it for it in everyone if it not in leaders] or everyone)
        if node in leaders:
            restarted([node])
        return node

    def frozen(node):
        os.kill(cluster.nodes[node].pid, signal.SIGSTOP)
        reader.poll_for(SESSION_S + 2)
        os.kill(cluster.nodes[node].pid, signal.SIGCONT)

    def restarted(nodes):
        for node in nodes:
            cluster.nodes[node].stop()
            cluster.start(node)
            await_full_isr(cluster)

    def swapped():
        """Swaps each broker of a mixed cluster in turn, and only one in the cluster that also runs the tools.
        """
        nodes = everyone if "kafka" in cluster.kinds.values() else [rng.choice(everyone)]
        for node in nodes * 2:
            cluster.swap_implementation(node)
            await_full_isr(cluster)
            reader.poll_for(0.5)

    def others(node):
        return [it for it in [CONTROLLER, *everyone] if it != node]

    def out(node):
        return [(node, it) for it in others(node)]

    def into(node):
        return [(it, node) for it in others(node)]

    def lost(node, *directions):
        """Partitions a node for long enough that its leaderships move."""
        with cluster.network.partitioned([way for kind in directions for way in kind(node)]):
            reader.poll_for(SESSION_S + 2)
            witness = next(it for it in everyone if it != node)
            led = [place for place, (leader, _, _) in partitions(cluster.addresses[witness]).items() if leader == node]
            assert_equal(led, [], f"partitions still led by the isolated broker {node}")

    def disconnect(one, other):
        """Partitions two brokers from each other for longer than replica.lag.time.max.ms."""
        with cluster.network.partitioned([(one, other), (other, one)]):
            reader.poll_for(LAG_S + 2)

    def moments():
        for _ in range(4):
            node = rng.choice(everyone)
            with cluster.network.partitioned(rng.choice([out(node), into(node), out(node) + into(node)])):
                reader.poll_for(rng.uniform(0.1, 1.5))
            reader.poll_for(rng.uniform(0, 1))

    def coordinator_lost():
        """A commit to an isolated coordinator fails in time, and another broker takes over."""
        def committer(address):
            return Consumer({"bootstrap.servers": address, "group.id": "committers"}, logger=QUIET)

        def commit_error(consumer):
            try:
                consumer.commit(offsets=[TopicPartition(topic, 0, 1)], asynchronous=False)
            except KafkaException as error:
                return error

        consumer, admin = committer(cluster.address), AdminClient({"bootstrap.servers": cluster.address}, logger=QUIET)
        assert_equal(commit_error(consumer), None, "commit error")
        node = admin.describe_consumer_groups(["committers"])["committers"].result(30).coordinator.id
        witness = next(it for it in everyone if it != node)
        with cluster.network.partitioned(out(node) + into(node)):
            reader.poll_for(SESSION_S + 1)
            started = time.monotonic()
            commit_error(consumer)
            # The client retries by itself, and gives up after 60 s without a response.
            assert_equal(time.monotonic() - started < 50, True, f"a response to a commit while {node} is isolated")
            deadline = time.monotonic() + 20
            while (error := commit_error(committer(cluster.addresses[witness]))) and time.monotonic() < deadline:
                reader.poll_for(0.2)
            assert_equal(error, None, f"commit error while {node} is isolated")

    kinds = [("a leader is killed", lambda: killed([leader()])), ("a leader is frozen for longer than its session", lambda: frozen(leader())), ("two are killed", lambda: killed(rng.sample(everyone, 2))),
             ("each is restarted in turn", lambda: restarted(everyone)), ("all are killed", lambda: killed(everyone)), ("a follower is killed", lambda: killed([follower()])),
             ("brokers are swapped for the other implementation and back", swapped)]
    network_faults = [("a leader is isolated", lambda: lost(leader(), out, into)), ("a leader can receive but not send", lambda: lost(leader(), out)), ("a leader can send but not receive", lambda: lost(leader(), into)),
            ("the controller and a leader do not reach each other", lambda: lost(leader(), lambda node: [(node, CONTROLLER), (CONTROLLER, node)])), ("two do not reach each other", lambda: disconnect(*rng.sample(everyone, 2))),
            ("brokers are isolated briefly", moments), ("a group's coordinator is isolated", coordinator_lost)]
    if cluster.network.why:
        print(f"skip cluster: no network partitions: {cluster.network.why}", flush=True)
    else:
        kinds += network_faults
    rng.shuffle(kinds)
    first = int(os.environ.get("FIRST_FAULT", "0"))
    return [kinds[at % len(kinds)] for at in range(first, first + rounds)]


def fetches_from_own_rack(cluster, topic):
    """A consumer with client.rack fetches from the replica in its rack, whichever broker leads."""
    places = {}
    def on_statistics(text):
        for index, partition in json.loads(text)["topics"].get(topic, {}).get("partitions", {}).items():
            if int(index) >= 0:
                places[int(index)] = partition["broker"]
    consumer = Consumer({"bootstrap.servers": cluster.address, "group.id": f"{topic}-near", "client.rack": "r2", "statistics.interval.ms": 200, "stats_cb": on_statistics, "auto.offset.reset": "earliest"}, logger=QUIET)
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
    deadline = time.monotonic() + 30
    while set(places.values()) != {2} and time.monotonic() < deadline:
        consumer.consume(100, 0.1)
    consumer.close()
    assert_equal(places, dict.fromkeys(range(PARTITIONS), 2), "where partitions are read")


def moves(cluster):
    """Reassigns replicas to other brokers, with all their records."""
    admin, topic = AdminClient({"bootstrap.servers": cluster.address}, logger=QUIET), "moved"
    admin.create_topics([NewTopic(topic, 2, replica_assignment=[[1, 2], [2, 1]])])[topic].result(30)
    producer = Producer({"bootstrap.servers": cluster.address}, logger=QUIET)
    for number in range(2000):
        producer.produce(topic, b"%d" % number, partition=number % 2)
    assert_equal(producer.flush(30), 0, "unacknowledged records")
    plan = cluster.directory / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": topic, "partition": partition, "replicas": [3, 2]} for partition in range(2)]}))
    tool = [cluster.tool, "tool", "org.apache.kafka.tools.reassign.ReassignPartitionsCommand", "--bootstrap-server", cluster.address, "--reassignment-json-file", plan]
    subprocess.run([*tool, "--execute"], check=True, capture_output=True)
    deadline = time.monotonic() + 30
    while {partition: sorted(it.isrs) for partition, it in admin.list_topics(topic, timeout=20).topics[topic].partitions.items()} != {0: [2, 3], 1: [2, 3]}:
        assert_equal(time.monotonic() < deadline, True, "moved in time")
        time.sleep(0.2)
    consumer = Consumer({"bootstrap.servers": cluster.address, "group.id": "moved", "auto.offset.reset": "earliest"}, logger=QUIET)
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(2)])
    found = []
    while len(found) < 2000 and time.monotonic() < deadline + 10:
        found += [int(message.value()) for message in consumer.consume(500, 0.2) if not message.error()]
    consumer.close()
    assert_equal(sorted(found), list(range(2000)), "records")
    while list((cluster.directory / "node-1" / "data").glob(f"{topic}-?")):
        assert_equal(time.monotonic() < deadline + 70, True, "the old replica is deleted")
        time.sleep(0.2)


def rejects_markers(cluster):
    """A follower rejects a late transaction marker, which would otherwise diverge from the leader's log."""
    NOT_LEADER_OR_FOLLOWER = 6
    leader, _, _ = partitions(cluster.address, OUTPUT)[OUTPUT, 0]
    # WriteTxnMarkers 1: an aborted transaction of producer 1000000, epoch 0, in partition 0, from a coordinator of epoch 0.
    name = OUTPUT.encode()
    body = struct.pack(">hhihBBqhBB", 27, 1, 7, 0, 0, 2, 1_000_000, 0, 0, 2) + bytes([len(name) + 1]) + name + struct.pack(">BiBiBB", 2, 0, 0, 0, 0, 0)
    errors = {}
    for node in set(cluster.kinds) - {leader}:
        with socket.create_connection(cluster.places[node][:2], 20) as connection:
            connection.sendall(struct.pack(">i", len(body)) + body)
            response = connection.makefile("rb")
            size, = struct.unpack(">i", response.read(4))
            # The error code is followed by four empty sets of tagged fields.
            errors[node], = struct.unpack(">h", response.read(size)[-6:-4])
    assert_equal(errors, dict.fromkeys(errors, NOT_LEADER_OR_FOLLOWER), "the followers' errors for a marker")


def repairs(cluster, topic):
    """A replica that lost records on disk gets them back from the others."""
    node = next(node for node, kind in cluster.kinds.items() if kind == "ours")
    observer = Consumer({"bootstrap.servers": cluster.address, "group.id": "observer"}, logger=QUIET)
    _, high_watermark = observer.get_watermark_offsets(TopicPartition(topic, 0), timeout=20)
    observer.close()
    cluster.nodes[node].stop()
    place = cluster.data(node) / f"{topic}-0"
    # Under Kafka's controller, a leader may stop with batches that its successor lacks, and that are rightly replaced.
    committed_bytes = sum(12 + it.length for it in cluster_evidence.batches(place) if it.base_offset < high_watermark)
    assert_equal(committed_bytes > 0, True, "the replica has committed records")
    before = content(place)[:committed_bytes]
    for log in place.glob("*.log"):
        os.truncate(log, min(log.stat().st_size, committed_bytes) // 2)
    cluster.start(node)
    await_full_isr(cluster)
    eventually(lambda: content(place).startswith(before), True, "the replica has its records again")


def content(place):
    """All batches of a replica. Segment boundaries may differ between replicas."""
    return b"".join(file.read_bytes() for file in sorted(place.glob("*.log")))


def committed(address):
    """The copiers' committed offsets, or None if a transaction is open or the request fails."""
    observer = Consumer({"bootstrap.servers": address, "group.id": "copiers"}, logger=QUIET)
    try:
        return [place.offset for place in observer.committed([TopicPartition(INPUT, partition) for partition in range(PARTITIONS)], timeout=5)]
    except KafkaException:
        return None
    finally:
        observer.close()


def unstable_partitions(address: str) -> list[int]:
    """The partitions of the output in which a transaction is open, or whose offsets are unavailable."""
    def ends(isolation_level: str) -> list[int]:
        observer = Consumer({"bootstrap.servers": address, "group.id": "observer", "isolation.level": isolation_level}, logger=QUIET)
        with contextlib.closing(observer):
            return [observer.get_watermark_offsets(TopicPartition(OUTPUT, partition), timeout=5)[1] for partition in range(PARTITIONS)]

    try:
        high_watermarks = ends("read_uncommitted")
        return [partition for partition, stable in enumerate(ends("read_committed")) if stable < high_watermarks[partition]]
    except KafkaException:
        return list(range(PARTITIONS))


def main():
    net = network()
    directory, rounds, kafka, ours, kinds = sys.argv[1], int(sys.argv[2]), sys.argv[3], sys.argv[4], sys.argv[5].split(",")
    seed = int(os.environ.get("SEED", random.randrange(1 << 30)))
    rng, report = random.Random(seed), Report(f"cluster of {'+'.join(kinds)}, controller {sys.argv[6]}")
    cluster = Cluster(directory, kafka, ours, kinds, net, QUICK + cluster_shares.SETTINGS + cluster_streams.SETTINGS, controllers={CONTROLLER: sys.argv[6]})
    topic = f"replicated-{seed}"
    try:
        report.check("starts", cluster.start_all)
        if "kafka" not in kinds:
            cluster_tools.check(cluster, report)

        def replicates():
            admin = AdminClient({"bootstrap.servers": cluster.address}, logger=QUIET)
            for made in admin.create_topics([NewTopic(name, PARTITIONS, len(kinds)) for name in (topic, INPUT, OUTPUT)]).values():
                made.result(30)
            await_full_isr(cluster)
        report.check("replicas join the ISR", replicates)
        share_group, streams_group = cluster_shares.ShareGroup(cluster), cluster_streams.StreamsGroup(cluster)
        report.check("a share group starts", share_group.create)
        report.check("a streams group starts", streams_group.create)
        if "kafka" in kinds:
            share_group.check_handovers(report)
            streams_group.check_handovers(report)
        # After a retriable error, Kafka rejects the following batch as out of order. librdkafka then resends,
        # under a new epoch, records that may already be in the log.
        in_flight = 1 if "kafka" in kinds else 5
        writer, source = Writer(cluster.address, topic, in_flight=in_flight), Writer(cluster.address, INPUT, pause=0.05, in_flight=in_flight)
        reader = Reader(cluster, [topic, OUTPUT])
        copiers = [Copier(cluster.address, f"copier-{at}", rng.random()) for at in range(COPIERS)]
        for thread in (writer, source, *copiers):
            thread.start()
        reader.poll_for(3)

        report.check("consumers read in their own rack", lambda: fetches_from_own_rack(cluster, topic))
        report.check("replicas move to other brokers", lambda: moves(cluster))
        report.check("followers reject transaction markers", lambda: rejects_markers(cluster))
        if "ours" in cluster.kinds.values():
            report.check("a corrupt replica is rebuilt", lambda: repairs(cluster, topic))

        def happens(event):
            event()
            await_full_isr(cluster)
            reader.poll_for(1)
            reader.check()
            share_group.work()
            streams_group.work()
        for what, event in faults(cluster, topic, reader, rounds, rng):
            report.check(what, lambda event=event: happens(event))

        def until_read(name, ends):
            deadline = time.monotonic() + 30
            while reader.seen(name) != ends and time.monotonic() < deadline:
                reader.poll_for(0.3)
            reader.check()
            assert_equal(reader.seen(name), ends, "where the group is")

        def ended(writer):
            assert_equal(writer.finish(), 0, "unacknowledged records")
            assert_equal(writer.failed[:3], [], "records that were refused")

        def kept():
            ended(writer)
            verify(read(cluster.address, topic), writer.acknowledged)
            until_read(topic, writer.sent)
        report.check(f"all that was acknowledged is there once, in order (SEED={seed})", kept)

        def copied():
            ended(source)
            verify(read(cluster.address, INPUT), source.acknowledged)
            deadline = time.monotonic() + 60
            while (stands := committed(cluster.address)) != source.sent and time.monotonic() < deadline:
                time.sleep(0.2)
            assert_equal(stands, source.sent, "where the copiers are")
            # One copier may have finished the work of another that is stuck in a transaction. That transaction hides
            # all later records until the restart aborts it, which is well before the coordinator would time it out.
            eventually(lambda: unstable_partitions(cluster.address), [], "partitions with an open transaction", seconds=3 * STUCK_S)
            output = read(cluster.address, OUTPUT)
            reader.hidden.update()
            for partition, records in enumerate(output):
                records = [(offset, number) for offset, number in records if (partition, offset) not in reader.hidden]
                with evidence(cluster, [(partition, offset, number, at) for at, (offset, number) in enumerate(records) if number != at]):
                    assert_equal([number for _, number in records], list(range(source.sent[partition])), f"copies in partition {partition}")
            until_read(OUTPUT, source.sent)
            assert_equal([copier.id for copier in copiers if not copier.aborted.value], [], "copiers that aborted no transaction")
        report.check("what was copied in transactions is there once, in order, and nothing of those that were aborted", copied)

        def equal():
            await_full_isr(cluster)
            for copier in copiers:
                copier.stopping.set()
                copier.join()
            for node in cluster.kinds:
                cluster.nodes[node].stop()
            for name in [f"{name}-{partition}" for name in (topic, INPUT, OUTPUT) for partition in range(PARTITIONS)]:
                copies = {node: content(cluster.directory / f"node-{node}" / "data" / name) for node in cluster.kinds}
                assert_equal({node: (len(copy), copy == copies[1]) for node, copy in copies.items()}, dict.fromkeys(copies, (len(copies[1]), True)), name)
                assert_equal(len(copies[1]) > 0, True, f"{name} has records")
        report.check("replicas have the same bytes", equal)
    finally:
        cluster.end()
    sys.exit(report.failed != 0)


if __name__ == "__main__":
    main()
