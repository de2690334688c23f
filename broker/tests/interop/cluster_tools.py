"""Runs Apache Kafka's tools and `millstream cluster` against three brokers.

cluster.py runs these checks before it creates topics, because no broker can be drained once a partition has
three replicas. They leave no topic behind.
"""
import contextlib
import itertools
import json
import os
import re
import shutil
import signal
import subprocess
import threading
import time

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic
from kafka import KafkaConsumer, TopicPartition

from kill_nine import PARTITIONS, QUIET
from nodes import CONTROLLER
from scenario import assert_equal, eventually

RECORD_BYTES = 100_000
# A throttle, in bytes a second, at which no reassignment here finishes.
CRAWL = 1000


class Operator:
    def __init__(self, cluster):
        self.cluster = cluster

    def admin(self, node=1):
        """Returns a new client, since an old one might contact a killed broker. Broker 1 is never killed."""
        return AdminClient({"bootstrap.servers": self.cluster.addresses[node]}, logger=QUIET)

    def kafka(self, tool, *arguments, action=()):
        """Returns a tool's stdout and stderr. Some tools need their `action` before the address."""
        command = [self.cluster.tool, "tool", f"org.apache.kafka.tools.{tool}", *action, "--bootstrap-server", self.cluster.address, *arguments]
        return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=120).stdout

    @contextlib.contextmanager
    def running(self, *arguments):
        command = [os.environ["MILLSTREAM_BIN"], "cluster", *map(str, arguments), "--bootstrap", self.cluster.address]
        with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
            try:
                yield process
            finally:
                process.kill()

    def millstream(self, *arguments, codes=(0,)):
        with self.running(*arguments) as process:
            output, errors = process.communicate(timeout=120)
        if process.returncode not in codes:
            raise AssertionError(f"{arguments} exited with {process.returncode}: {errors}")
        return output or errors

    def status(self):
        return json.loads(self.millstream("status", "--json", codes=(0, 1)))

    def partitions(self, topic, node=1):
        found = self.admin(node).list_topics(timeout=30).topics.get(topic)
        return [it for _, it in sorted(found.partitions.items())] if found else []

    def await_replicas(self, topic, replicas):
        """Waits until every broker reports these replicas, all in the ISR."""
        for node in self.cluster.kinds:
            eventually(lambda: [(it.replicas, sorted(it.isrs)) for it in self.partitions(topic, node)], [(it, sorted(it)) for it in replicas], f"replicas of {topic}")

    def throttled(self, topic):
        admin, resource = self.admin(), ConfigResource("topic", topic)
        return admin.describe_configs([resource])[resource].result(30)["follower.replication.throttled.replicas"].value or ""

    @contextlib.contextmanager
    def topic(self, name, replicas, records=0):
        admin = self.admin()
        admin.create_topics([NewTopic(name, len(replicas), replica_assignment=replicas, config={"min.insync.replicas": "1"})])[name].result(30)
        try:
            self.await_replicas(name, replicas)
            self.fill(name, range(len(replicas)), records)
            yield name
        finally:
            admin = self.admin()
            admin.delete_topics([name])[name].result(30)
            self.await_replicas(name, [])

    def fill(self, topic, partitions, records):
        producer = Producer({"bootstrap.servers": self.cluster.address, "enable.idempotence": True, "batch.num.messages": 1}, logger=QUIET)
        for partition in partitions:
            for number in range(records):
                producer.produce(topic, (b"%d/%d/" % (partition, number)).ljust(RECORD_BYTES), partition=partition)
        assert_equal(producer.flush(60), 0, "unacknowledged records")

    def read(self, topic, count):
        """Uses kafka-python, because librdkafka would cause __consumer_offsets to be created."""
        with contextlib.closing(KafkaConsumer(bootstrap_servers=self.cluster.address.split(","), auto_offset_reset="earliest", consumer_timeout_ms=60_000)) as consumer:
            consumer.assign([TopicPartition(topic, partition) for partition in range(PARTITIONS)])
            return sorted((it.partition, it.offset, it.value.rstrip()) for it in itertools.islice(consumer, count))


def assert_matches(output, *patterns):
    for pattern in patterns:
        if not re.search(pattern, output, re.MULTILINE):
            raise AssertionError(f"no {pattern!r} in: {output!r}")


def describes_brokers(operator):
    cluster = operator.cluster
    output = operator.kafka("BrokerApiVersionsCommand")
    assert_matches(output, *(rf"^{cluster.addresses[node]} \(id: {node} rack: r{node}.*\n\s*Produce\(0\): 0 to" for node in cluster.kinds))
    assert_matches(operator.kafka("ClusterTool", action=["cluster-id"]), f"Cluster ID: {cluster.id}")
    assert_matches(operator.kafka("ClusterTool", "--include-fenced-brokers", action=["list-endpoints"]), *(rf"^{node} .* r{node} " for node in cluster.kinds))


def quorum(operator):
    assert_matches(operator.kafka("MetadataQuorumCommand", "describe", "--replication"), rf"^{CONTROLLER}\s.*Leader", *(rf"^{node}\s.*Observer" for node in operator.cluster.kinds))
    # This error can only come from the controller.
    assert_matches(operator.kafka("MetadataQuorumCommand", "remove-controller", "--controller-id", "101", "--controller-directory-id", operator.cluster.id), "VoterNotFound")


def features(operator):
    eventually(lambda: re.findall(r"kraft.version.*FinalizedVersionLevel: (\d+)", operator.kafka("FeatureCommand", "describe")), ["1"], "the quorum's level")
    assert_matches(operator.kafka("FeatureCommand", "disable", "--feature", "streams.version"), "streams.version was disabled")
    eventually(lambda: re.findall(r"streams.version.*FinalizedVersionLevel: (\d+)", operator.kafka("FeatureCommand", "describe")), ["0"], "the level")


def election(operator):
    with operator.topic("elected", [[1, 2]]) as topic:
        # Reordering the replicas does not change the leader.
        plan = operator.cluster.directory / "elected.json"
        plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": topic, "partition": 0, "replicas": [2, 1]}]}))
        assert_matches(operator.kafka("reassign.ReassignPartitionsCommand", "--execute", "--reassignment-json-file", plan, "--throttle", "50000000"), "throttle limit was set", "Successfully started")
        operator.await_replicas(topic, [[2, 1]])
        assert_matches(operator.kafka("LeaderElectionCommand", "--election-type", "preferred", "--topic", topic, "--partition", "0"), f"(Successfully completed|already elected).*{topic}-0")
        eventually(lambda: operator.partitions(topic)[0].leader, 2, "the leader")
        assert_matches(operator.kafka("reassign.ReassignPartitionsCommand", "--verify", "--reassignment-json-file", plan), "is completed", "Clearing broker-level throttles")


def moves_throttled(operator):
    with operator.topic("throttled", [[1]], records=80) as topic:
        started_at = time.monotonic()
        operator.millstream("move", topic, "--to", 3, "--throttle", 2_000_000, "--yes")
        # Nominally 4 s, but the first and the last fetch are not throttled.
        assert_equal(time.monotonic() - started_at > 2, True, "8 MB take their time")
        operator.await_replicas(topic, [[3]])
        eventually(lambda: operator.throttled(topic), "", "throttled replicas")


def cancels_moves(operator):
    with operator.topic("cancelled", [[1]], records=80) as topic:
        for target, is_killed in ((2, False), (3, True)):
            with operator.running("move", topic, "--to", target, "--throttle", CRAWL, "--yes") as mover:
                eventually(lambda: [(it["adding"], it["removing"], it["bytes_copied"] < it["bytes"]) for it in operator.status()["moving"]], [([target], [1], True)], "reassignments in progress")
                if not is_killed:
                    mover.send_signal(signal.SIGINT)
                    assert_matches(mover.stderr.readline(), "Ctrl-C again")
                    mover.send_signal(signal.SIGINT)
                    assert_matches(mover.communicate(timeout=60)[1], "in progress were canceled")
            if is_killed:
                assert_matches(operator.millstream("balance", "--yes", codes=(1,)), "is being reassigned")
                assert_matches(operator.millstream("move", "--cancel", "--yes"), f"{topic}:0")
            operator.await_replicas(topic, [[1]])
            eventually(lambda: operator.throttled(topic), "", "throttled replicas")


def balances(operator):
    def shares():
        return [(it["holds"], it["leads"]) for it in operator.status()["brokers"]]

    with operator.topic("balanced", [[1, 2]] * PARTITIONS, records=5) as topic:
        operator.millstream("balance", "--measure", 0, "--throttle", 50_000_000, "--yes")
        eventually(lambda: [held for held, _ in shares()], [4, 4, 4], "what brokers hold")
        eventually(lambda: json.loads(operator.millstream("balance", "--measure", 0, "--json"))["moves"], [], "a second plan")
        operator.millstream("balance", "--measure", 0, "--without", 1, "--yes")
        eventually(shares, [(0, 0), (6, 3), (6, 3)], "what brokers hold and lead")
        assert_equal(operator.read(topic, 5 * PARTITIONS), [(partition, number, b"%d/%d/" % (partition, number)) for partition in range(PARTITIONS) for number in range(5)], "records")


def balances_traffic(operator):
    """Replicas and leaders are evenly spread, so only the traffic can cause a move."""
    replicas, busy, stopping = [[1, 2, 3], [2, 3, 1], [3, 1, 2]] * 2, (0, 3), threading.Event()

    def write(topic):
        producer = Producer({"bootstrap.servers": operator.cluster.address, "acks": 1}, logger=QUIET)
        while not stopping.wait(0.2):
            for partition in busy:
                producer.produce(topic, bytes(5 * RECORD_BYTES), partition=partition)
            producer.poll(0)
        producer.flush(60)

    def leaders_of_busy(seconds):
        planned = {it["partition"]: it["after"] for it in json.loads(operator.millstream("balance", "--measure", seconds, "--json"))["moves"]}
        return len({planned.get(partition, replicas[partition])[0] for partition in busy})

    with operator.topic("busy", replicas) as topic:
        writer = threading.Thread(target=write, args=[topic])
        writer.start()
        try:
            assert_equal(leaders_of_busy(0), 1, "brokers that lead busy partitions, by sizes")
            eventually(lambda: leaders_of_busy(2), 2, "brokers that lead busy partitions")
        finally:
            stopping.set()
            writer.join()


def replaces_a_disk(operator):
    cluster, data = operator.cluster, operator.cluster.directory / "node-2" / "data"
    with operator.topic("replaced", [[2, 1], [1, 2]], records=3) as topic:
        operator.await_replicas(topic, [[2, 1], [1, 2]])
        cluster.nodes[2].kill()
        shutil.rmtree(data)
        subprocess.run([os.environ["MILLSTREAM_BIN"], "format", data, f"--cluster-id={cluster.id}", "--node-id=2"], check=True, capture_output=True)
        cluster.start(2)
        operator.await_replicas(topic, [[2, 1], [1, 2]])
        eventually(lambda: [(it["bytes"] or 0) // RECORD_BYTES for it in operator.status()["brokers"]], [6, 6, 0], "records that brokers hold")


def loses_a_broker(operator):
    cluster = operator.cluster
    with operator.topic("bereft", [[1, 3]], records=1) as topic:
        eventually(lambda: operator.status()["wrong"], [], "problems")
        cluster.nodes[3].kill()
        try:
            eventually(lambda: [it.isrs for node in (1, 2) for it in operator.partitions(topic, node)], [[1], [1]], "replicas in sync")
            eventually(lambda: operator.status()["wrong"], ["broker 3 is down", "1 partition under-replicated"], "problems")
            assert_matches(operator.millstream("status", codes=(1,)), r"^3\s.*fenced", rf"^{topic}:0\sunder-replicated")
            assert_matches(operator.millstream("balance", "--yes", codes=(1,)), "--without 3")
            operator.millstream("balance", "--measure", 0, "--without", 3, "--yes")
            assert_matches(operator.kafka("ClusterTool", "--id", "3", action=["unregister"]), "no longer registered")
            eventually(lambda: [(it["id"], it["holds"]) for it in operator.status()["brokers"]], [(1, 1), (2, 1)], "what brokers hold")
        finally:
            cluster.start(3)


def check(cluster, report):
    operator = Operator(cluster)
    checks = [("kafka-broker-api-versions and kafka-cluster", describes_brokers), ("kafka-metadata-quorum", quorum), ("kafka-features", features), ("kafka-reassign-partitions and kafka-leader-election", election)]
    if os.environ.get("MILLSTREAM_BIN"):
        checks += [("cluster move respects its throttle", moves_throttled), ("cluster balance fills a broker and empties another", balances), ("cluster balance considers traffic", balances_traffic),
                   ("cluster move is canceled by Ctrl-C and by --cancel", cancels_moves), ("cluster status shows a lost broker, and balance replaces it", loses_a_broker),
                   ("a broker with a new disk replicates its partitions", replaces_a_disk)]
    for what, function in checks:
        report.check(what, lambda: function(operator))
