#!/usr/bin/env python3
"""Brokers of a cluster whose controllers are Apache Kafka's: replicas, failover, one make in the place of the other.

usage: cluster.py DIR ROUNDS KAFKA.SH BROKER.SH MAKES       MAKES: what brokers 1, 2 ... are at first, such as kafka,ours,ours

An idempotent producer (acks=all) writes to partitions with three replicas, copiers copy in transactions, and a member of a group reads all of it, while brokers are killed, frozen,
stopped in order, exchanged for the other make and cut off. Nothing that was acknowledged may be lost, doubled or out of order, groups go on where they were, and in the end all
replicas have the same bytes. SEED makes the same choices again; where this machine does not allow networks to be made, nothing is cut off."""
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

import cluster_tools
from kill_nine import PARTITIONS, QUIET, Writer, judge, read
from nodes import CONTROLLER, LAG_S, SESSION_S, Cluster, network
from scenario import Report, same

INPUT, OUTPUT = "input", "output"
COPIERS = 2
# librdkafka 2.16 may wait without end in `send_offsets_to_transaction` when the group's coordinator went away, whatever timeout it is given. The alarm ends the process.
STUCK_S = 10


def partitions(address, topic=None):
    """(topic, partition): leader, replicas and those in sync, as `address` knows them."""
    topics = AdminClient({"bootstrap.servers": address}, logger=QUIET).list_topics(topic, timeout=20).topics
    return {(name, partition): (it.leader, sorted(it.replicas), sorted(it.isrs)) for name, topic in topics.items() for partition, it in topic.partitions.items()}


def until_whole(cluster, seconds=60):
    """All replicas are in sync, and every broker knows."""
    deadline, late = time.monotonic() + seconds, None
    while time.monotonic() < deadline:
        try:
            late = {node: {place: it for place, it in partitions(cluster.addresses[node]).items() if it[1] != it[2]} for node in cluster.makes}
            if not any(late.values()):
                return
        except KafkaException as error:
            late = error
        time.sleep(0.2)
    raise AssertionError(f"not all replicas are in sync after {seconds} s: {late}")


class Reader:
    """A member of a group, that must meet each record: the first time they come in order, and none is skipped."""

    def __init__(self, address, topics):
        self.last = {(topic, partition): (-1, -1) for topic in topics for partition in range(PARTITIONS)}
        self.wrong = []
        self.consumer = Consumer({"bootstrap.servers": address, "group.id": "readers", "auto.offset.reset": "earliest", "enable.auto.commit": True, "auto.commit.interval.ms": 500, "session.timeout.ms": 6000}, logger=QUIET)
        self.consumer.subscribe(topics)

    def turn(self, seconds):
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            for message in self.consumer.consume(1000, 0.1):
                if message.error():
                    continue
                place, number = (message.topic(), message.partition()), int(message.value().split(b"/")[1])
                offset, before = self.last[place]
                if message.offset() > offset:
                    if number != before + 1:
                        self.wrong.append(f"{place}: {before} at {offset} is followed by {number} at {message.offset()}")
                    self.last[place] = message.offset(), number

    def check(self):
        """Between events: one that is given up half-way leaves brokers dead for all that follow."""
        wrong, self.wrong = self.wrong, []
        same(wrong[:3], [], "what was read out of order")

    def seen(self, topic):
        return [self.last[topic, partition][1] + 1 for partition in range(PARTITIONS)]


class Copier(threading.Thread):
    """Copies records in transactions, with the offsets of what was read, in a process of its own. Some are aborted, and done again. When that process ends it is started again, until it is over."""

    def __init__(self, address, name, choices):
        super().__init__(daemon=True)
        self.id, self.over = name, threading.Event()
        # `spawn`, since the clients of this process do not survive a fork.
        self.context = multiprocessing.get_context("spawn")
        self.committed, self.aborted = self.context.Value("q"), self.context.Value("q")
        self.arguments = (address, name, choices, self.committed, self.aborted)

    def run(self):
        while not self.over.is_set():
            process = self.context.Process(target=copies, args=self.arguments, daemon=True)
            process.start()
            while process.is_alive() and not self.over.is_set():
                process.join(0.1)
            process.kill()
            process.join()


def copies(address, name, choices, committed, aborted):
    """Until something goes wrong."""
    choices = random.Random(choices + committed.value)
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
        # Who has a partition next reads all of this again.
        consumer.subscribe([INPUT], on_revoke=lambda *_: batch.clear())
        while True:
            signal.alarm(STUCK_S)
            message = consumer.poll(0.1)
            if message is not None and message.error():
                # Not only what calls itself fatal: librdkafka also reads no more when it was fenced, or gave up asking for the group's offsets. Another one has to begin.
                raise KafkaException(message.error())
            if message:
                batch.append(message)
            if batch and (message is None or len(batch) == 200):
                while choices.random() < 0.3:
                    copy()
                    producer.abort_transaction()
                    aborted.value += 1
                copy()
                producer.commit_transaction()
                committed.value += 1
                batch.clear()
    except KafkaException:
        os._exit(1)


def events(cluster, topic, reader, rounds, choices):
    """What happens to brokers. Each event is over before the next begins."""
    everyone = sorted(cluster.makes)

    def leader():
        return choices.choice(sorted(leader for leader, _, _ in partitions(cluster.address, topic).values() if leader > 0))

    def killed(nodes):
        for node in nodes:
            cluster.nodes[node].kill()
        reader.turn(choices.uniform(0.5, 5))
        cluster.start(*nodes)

    def follower():
        """One that leads nothing of the topic: a broker that was stopped has handed it all over."""
        leaders = {leader for leader, _, _ in partitions(cluster.address, topic).values()}
        node = choices.choice([it for it in everyone if it not in leaders] or everyone)
        if node in leaders:
            restarted([node])
        return node

    def frozen(node):
        os.kill(cluster.nodes[node].pid, signal.SIGSTOP)
        reader.turn(SESSION_S + 2)
        os.kill(cluster.nodes[node].pid, signal.SIGCONT)

    def restarted(nodes):
        for node in nodes:
            cluster.nodes[node].stop()
            cluster.start(node)
            until_whole(cluster)

    def exchanged():
        """Where both makes are, each broker in turn; one where the time has gone into tools."""
        nodes = everyone if "kafka" in cluster.makes.values() else [choices.choice(everyone)]
        for node in nodes * 2:
            cluster.exchange(node)
            until_whole(cluster)
            reader.turn(0.5)

    def others(node):
        return [it for it in [CONTROLLER, *everyone] if it != node]

    def out(node):
        return [(node, it) for it in others(node)]

    def into(node):
        return [(it, node) for it in others(node)]

    def lost(node, *ways):
        """Long enough for others to lead what it led."""
        with cluster.network.cut([way for kind in ways for way in kind(node)]):
            reader.turn(SESSION_S + 2)
            witness = next(it for it in everyone if it != node)
            led = [place for place, (leader, _, _) in partitions(cluster.addresses[witness]).items() if leader == node]
            same(led, [], f"what {node} leads though the controller does not hear of it")

    def apart(one, other):
        """For longer than a follower may stay behind."""
        with cluster.network.cut([(one, other), (other, one)]):
            reader.turn(LAG_S + 2)

    def moments():
        for _ in range(4):
            node = choices.choice(everyone)
            with cluster.network.cut(choices.choice([out(node), into(node), out(node) + into(node)])):
                reader.turn(choices.uniform(0.1, 1.5))
            reader.turn(choices.uniform(0, 1))

    def coordinator_lost():
        """Whoever commits there is sent away in time, and another broker has taken over."""
        def committer(address):
            return Consumer({"bootstrap.servers": address, "group.id": "committers"}, logger=QUIET)

        def is_refused(consumer):
            try:
                consumer.commit(offsets=[TopicPartition(topic, 0, 1)], asynchronous=False)
            except KafkaException as error:
                return error

        consumer, admin = committer(cluster.address), AdminClient({"bootstrap.servers": cluster.address}, logger=QUIET)
        same(is_refused(consumer), None, "why a commit is refused")
        node = admin.describe_consumer_groups(["committers"])["committers"].result(30).coordinator.id
        witness = next(it for it in everyone if it != node)
        with cluster.network.cut(out(node) + into(node)):
            reader.turn(SESSION_S + 1)
            started = time.monotonic()
            is_refused(consumer)
            # The client asks some times by itself, and gives up without an answer after 60 s.
            same(time.monotonic() - started < 50, True, f"an answer to a commit while {node} is cut off")
            deadline = time.monotonic() + 20
            while (error := is_refused(committer(cluster.addresses[witness]))) and time.monotonic() < deadline:
                reader.turn(0.2)
            same(error, None, f"why a commit is refused while {node} is cut off")

    kinds = [("a leader is killed", lambda: killed([leader()])), ("a leader is frozen for longer than its session", lambda: frozen(leader())), ("two are killed", lambda: killed(choices.sample(everyone, 2))),
             ("each is restarted in turn", lambda: restarted(everyone)), ("all are killed", lambda: killed(everyone)), ("a follower is killed", lambda: killed([follower()])),
             ("brokers are exchanged for the other make, and back", exchanged)]
    cuts = [("a leader is cut off from all others", lambda: lost(leader(), out, into)), ("a leader hears and is not heard", lambda: lost(leader(), out)), ("a leader is heard and does not hear", lambda: lost(leader(), into)),
            ("the controller and a leader do not reach each other", lambda: lost(leader(), lambda node: [(node, CONTROLLER), (CONTROLLER, node)])), ("two do not reach each other", lambda: apart(*choices.sample(everyone, 2))),
            ("brokers are cut off for moments", moments), ("a group's coordinator is cut off from all others", coordinator_lost)]
    if cluster.network.why:
        print(f"skip cluster: nothing is cut off: {cluster.network.why}", flush=True)
    else:
        kinds += cuts
    choices.shuffle(kinds)
    return [kinds[at % len(kinds)] for at in range(rounds)]


def reads_near(cluster, topic):
    """A consumer that says its rack reads there, whoever leads."""
    places = {}
    def hear(text):
        for index, partition in json.loads(text)["topics"].get(topic, {}).get("partitions", {}).items():
            if int(index) >= 0:
                places[int(index)] = partition["broker"]
    consumer = Consumer({"bootstrap.servers": cluster.address, "group.id": f"{topic}-near", "client.rack": "r2", "statistics.interval.ms": 200, "stats_cb": hear, "auto.offset.reset": "earliest"}, logger=QUIET)
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
    deadline = time.monotonic() + 30
    while set(places.values()) != {2} and time.monotonic() < deadline:
        consumer.consume(100, 0.1)
    consumer.close()
    same(places, dict.fromkeys(range(PARTITIONS), 2), "where partitions are read")


def moves(cluster):
    """Copies go to other brokers, with all that is in them."""
    admin, topic = AdminClient({"bootstrap.servers": cluster.address}, logger=QUIET), "moved"
    admin.create_topics([NewTopic(topic, 2, replica_assignment=[[1, 2], [2, 1]])])[topic].result(30)
    producer = Producer({"bootstrap.servers": cluster.address}, logger=QUIET)
    for number in range(2000):
        producer.produce(topic, b"%d" % number, partition=number % 2)
    same(producer.flush(30), 0, "records without an answer")
    plan = cluster.folder / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": topic, "partition": partition, "replicas": [3, 2]} for partition in range(2)]}))
    tool = [cluster.tool, "tool", "org.apache.kafka.tools.reassign.ReassignPartitionsCommand", "--bootstrap-server", cluster.address, "--reassignment-json-file", plan]
    subprocess.run([*tool, "--execute"], check=True, capture_output=True)
    deadline = time.monotonic() + 30
    while {partition: sorted(it.isrs) for partition, it in admin.list_topics(topic, timeout=20).topics[topic].partitions.items()} != {0: [2, 3], 1: [2, 3]}:
        same(time.monotonic() < deadline, True, "moved in time")
        time.sleep(0.2)
    consumer = Consumer({"bootstrap.servers": cluster.address, "group.id": "moved", "auto.offset.reset": "earliest"}, logger=QUIET)
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(2)])
    found = []
    while len(found) < 2000 and time.monotonic() < deadline + 10:
        found += [int(message.value()) for message in consumer.consume(500, 0.2) if not message.error()]
    consumer.close()
    same(sorted(found), list(range(2000)), "records")
    while list((cluster.folder / "node-1" / "data").glob(f"{topic}-?")):
        same(time.monotonic() < deadline + 70, True, "the old copy is gone")
        time.sleep(0.2)


def refuses_markers(cluster):
    """The end of a transaction that comes late, when another broker leads, is not written: it would take the place of what the leader has there."""
    NOT_LEADER_OR_FOLLOWER = 6
    leader, _, _ = partitions(cluster.address, OUTPUT)[OUTPUT, 0]
    # WriteTxnMarkers 1: an aborted transaction of producer 1000000, epoch 0, in partition 0, from a coordinator of epoch 0.
    name = OUTPUT.encode()
    body = struct.pack(">hhihBBqhBB", 27, 1, 7, 0, 0, 2, 1_000_000, 0, 0, 2) + bytes([len(name) + 1]) + name + struct.pack(">BiBiBB", 2, 0, 0, 0, 0, 0)
    told = {}
    for node in set(cluster.makes) - {leader}:
        with socket.create_connection(cluster.places[node][:2], 20) as connection:
            connection.sendall(struct.pack(">i", len(body)) + body)
            answer = connection.makefile("rb")
            size, = struct.unpack(">i", answer.read(4))
            # Behind the error are the ends of a partition, a topic, a marker and the answer.
            told[node], = struct.unpack(">h", answer.read(size)[-6:-4])
    same(told, dict.fromkeys(told, NOT_LEADER_OR_FOLLOWER), "what followers say to a marker")


def repairs(cluster, topic):
    """A copy that lost records on its disk is made anew from the others'."""
    node = next(node for node, make in cluster.makes.items() if make == "ours")
    cluster.nodes[node].stop()
    for log in (cluster.folder / f"node-{node}" / "data" / f"{topic}-0").glob("*.log"):
        os.truncate(log, log.stat().st_size // 2)
    cluster.start(node)
    until_whole(cluster)
    with open(min((cluster.folder / f"node-{node}" / "data" / f"{topic}-0").glob("*.log")), "rb") as log:
        same(log.read(8), bytes(8), "the offset where the copy begins")


def content(place):
    """All batches of a partition's folder. Segments may end at different places."""
    return b"".join(file.read_bytes() for file in sorted(place.glob("*.log")))


def committed(address):
    """Where the copiers' group stands. None: a transaction is open, or nobody answers."""
    observer = Consumer({"bootstrap.servers": address, "group.id": "copiers"}, logger=QUIET)
    try:
        return [place.offset for place in observer.committed([TopicPartition(INPUT, partition) for partition in range(PARTITIONS)], timeout=5)]
    except KafkaException:
        return None
    finally:
        observer.close()


def main():
    net = network()
    folder, rounds, kafka, ours, makes = sys.argv[1], int(sys.argv[2]), sys.argv[3], sys.argv[4], sys.argv[5].split(",")
    seed = int(os.environ.get("SEED", random.randrange(1 << 30)))
    choices, report = random.Random(seed), Report(f"cluster of {'+'.join(makes)}")
    cluster = Cluster(folder, kafka, ours, makes, net)
    topic = f"replicated-{seed}"
    try:
        def begins():
            cluster.start(CONTROLLER)
            cluster.start(*cluster.makes)
        report.check("starts", begins)
        if "kafka" not in makes:
            cluster_tools.check(cluster, report)

        def replicates():
            admin = AdminClient({"bootstrap.servers": cluster.address}, logger=QUIET)
            for made in admin.create_topics([NewTopic(name, PARTITIONS, len(makes)) for name in (topic, INPUT, OUTPUT)]).values():
                made.result(30)
            until_whole(cluster)
        report.check("replicas come in sync", replicates)
        # Apache Kafka calls a batch out of order that was behind one which it refused for now. librdkafka then sends under a new epoch what may be in a log already.
        under_way = 1 if "kafka" in makes else 5
        writer, source = Writer(cluster.address, topic, under_way=under_way), Writer(cluster.address, INPUT, pause=0.05, under_way=under_way)
        reader = Reader(cluster.address, [topic, OUTPUT])
        copiers = [Copier(cluster.address, f"copier-{at}", choices.random()) for at in range(COPIERS)]
        for thread in (writer, source, *copiers):
            thread.start()
        reader.turn(3)

        report.check("consumers read in their own rack", lambda: reads_near(cluster, topic))
        report.check("copies move to other brokers", lambda: moves(cluster))
        report.check("followers take no end of a transaction", lambda: refuses_markers(cluster))
        if "ours" in cluster.makes.values():
            report.check("a damaged copy is made anew", lambda: repairs(cluster, topic))

        def happens(event):
            event()
            until_whole(cluster)
            reader.turn(1)
            reader.check()
        for what, event in events(cluster, topic, reader, rounds, choices):
            report.check(what, lambda event=event: happens(event))

        def until_read(name, ends):
            deadline = time.monotonic() + 30
            while reader.seen(name) != ends and time.monotonic() < deadline:
                reader.turn(0.3)
            reader.check()
            same(reader.seen(name), ends, "where the group is")

        def ended(writer):
            same(writer.finish(), 0, "records without an answer")
            same(writer.failed[:3], [], "records that were refused")

        def kept():
            ended(writer)
            judge(read(cluster.address, topic), writer.acknowledged)
            until_read(topic, writer.sent)
        report.check(f"all that was acknowledged is there once, in order (SEED={seed})", kept)

        def copied():
            ended(source)
            judge(read(cluster.address, INPUT), source.acknowledged)
            deadline = time.monotonic() + 60
            while (stands := committed(cluster.address)) != source.sent and time.monotonic() < deadline:
                time.sleep(0.2)
            same(stands, source.sent, "where the copiers are")
            for partition, records in enumerate(read(cluster.address, OUTPUT)):
                same([number for _, number in records], list(range(source.sent[partition])), f"copies in partition {partition}")
            until_read(OUTPUT, source.sent)
            same([copier.id for copier in copiers if not copier.aborted.value], [], "who aborted nothing")
        report.check("what was copied in transactions is there once, in order, and nothing of those that were aborted", copied)

        def equal():
            until_whole(cluster)
            for copier in copiers:
                copier.over.set()
                copier.join()
            for node in cluster.makes:
                cluster.nodes[node].stop()
            for name in [f"{name}-{partition}" for name in (topic, INPUT, OUTPUT) for partition in range(PARTITIONS)]:
                copies = {node: content(cluster.folder / f"node-{node}" / "data" / name) for node in cluster.makes}
                same({node: (len(copy), copy == copies[1]) for node, copy in copies.items()}, dict.fromkeys(copies, (len(copies[1]), True)), name)
                same(len(copies[1]) > 0, True, f"{name} has records")
        report.check("replicas have the same bytes", equal)
    finally:
        cluster.end()
    sys.exit(report.failed != 0)


if __name__ == "__main__":
    main()
