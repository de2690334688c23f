"""What operators work with, against three brokers: Apache Kafka's tools and `millstream cluster`.

cluster.py runs this while its cluster has no topics, since no broker of three can be emptied once a partition has three replicas. None is left behind."""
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
from scenario import same, soon

RECORD_BYTES = 100_000
# Bytes a second at which no move here comes to its end.
CRAWL = 1000


class Operator:
    def __init__(self, cluster):
        self.cluster = cluster

    def admin(self, node=1):
        """A new one: an old one would ask whom it likes, also a broker that was just killed. Broker 1 never is."""
        return AdminClient({"bootstrap.servers": self.cluster.addresses[node]}, logger=QUIET)

    def kafka(self, tool, *arguments, action=()):
        """What a tool says, failures included. Some want their action before the address."""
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
            said, complaint = process.communicate(timeout=120)
        if process.returncode not in codes:
            raise AssertionError(f"{arguments} ends with {process.returncode}: {complaint}")
        return said or complaint

    def status(self):
        return json.loads(self.millstream("status", "--json", codes=(0, 1)))

    def partitions(self, topic, node=1):
        found = self.admin(node).list_topics(timeout=30).topics.get(topic)
        return [it for _, it in sorted(found.partitions.items())] if found else []

    def until_on(self, topic, replicas):
        """They are in sync there, and each broker knows."""
        for node in self.cluster.makes:
            soon(lambda: [(it.replicas, sorted(it.isrs)) for it in self.partitions(topic, node)], [(it, sorted(it)) for it in replicas], f"replicas of {topic}")

    def throttled(self, topic):
        admin, resource = self.admin(), ConfigResource("topic", topic)
        return admin.describe_configs([resource])[resource].result(30)["follower.replication.throttled.replicas"].value or ""

    @contextlib.contextmanager
    def topic(self, name, replicas, records=0):
        admin = self.admin()
        admin.create_topics([NewTopic(name, len(replicas), replica_assignment=replicas, config={"min.insync.replicas": "1"})])[name].result(30)
        try:
            self.until_on(name, replicas)
            self.fill(name, range(len(replicas)), records)
            yield name
        finally:
            admin = self.admin()
            admin.delete_topics([name])[name].result(30)
            self.until_on(name, [])

    def fill(self, topic, partitions, records):
        producer = Producer({"bootstrap.servers": self.cluster.address, "enable.idempotence": True, "batch.num.messages": 1}, logger=QUIET)
        for partition in partitions:
            for number in range(records):
                producer.produce(topic, (b"%d/%d/" % (partition, number)).ljust(RECORD_BYTES), partition=partition)
        same(producer.flush(60), 0, "records without an answer")

    def read(self, topic, count):
        """Not by librdkafka, which would have the topic of groups made."""
        with contextlib.closing(KafkaConsumer(bootstrap_servers=self.cluster.address.split(","), auto_offset_reset="earliest", consumer_timeout_ms=60_000)) as consumer:
            consumer.assign([TopicPartition(topic, partition) for partition in range(PARTITIONS)])
            return sorted((it.partition, it.offset, it.value.rstrip()) for it in itertools.islice(consumer, count))


def holds(said, *patterns):
    for pattern in patterns:
        if not re.search(pattern, said, re.MULTILINE):
            raise AssertionError(f"no {pattern!r} in: {said!r}")


def describes_brokers(operator):
    cluster = operator.cluster
    said = operator.kafka("BrokerApiVersionsCommand")
    holds(said, *(rf"^{cluster.addresses[node]} \(id: {node} rack: r{node}.*\n\s*Produce\(0\): 0 to" for node in cluster.makes))
    holds(operator.kafka("ClusterTool", action=["cluster-id"]), f"Cluster ID: {cluster.id}")
    holds(operator.kafka("ClusterTool", "--include-fenced-brokers", action=["list-endpoints"]), *(rf"^{node} .* r{node} " for node in cluster.makes))


def quorum(operator):
    holds(operator.kafka("MetadataQuorumCommand", "describe", "--replication"), rf"^{CONTROLLER}\s.*Leader", *(rf"^{node}\s.*Observer" for node in operator.cluster.makes))
    # Only the controller can know that.
    holds(operator.kafka("MetadataQuorumCommand", "remove-controller", "--controller-id", "101", "--controller-directory-id", operator.cluster.id), "VoterNotFound")


def features(operator):
    soon(lambda: re.findall(r"kraft.version.*FinalizedVersionLevel: (\d+)", operator.kafka("FeatureCommand", "describe")), ["1"], "the quorum's level")
    holds(operator.kafka("FeatureCommand", "disable", "--feature", "streams.version"), "streams.version was disabled")
    soon(lambda: re.findall(r"streams.version.*FinalizedVersionLevel: (\d+)", operator.kafka("FeatureCommand", "describe")), ["0"], "the level")


def election(operator):
    with operator.topic("elected", [[1, 2]]) as topic:
        # A new order of the same replicas leaves the leader as it is.
        plan = operator.cluster.folder / "elected.json"
        plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": topic, "partition": 0, "replicas": [2, 1]}]}))
        holds(operator.kafka("reassign.ReassignPartitionsCommand", "--execute", "--reassignment-json-file", plan, "--throttle", "50000000"), "throttle limit was set", "Successfully started")
        operator.until_on(topic, [[2, 1]])
        holds(operator.kafka("LeaderElectionCommand", "--election-type", "preferred", "--topic", topic, "--partition", "0"), f"(Successfully completed|already elected).*{topic}-0")
        soon(lambda: operator.partitions(topic)[0].leader, 2, "the leader")
        holds(operator.kafka("reassign.ReassignPartitionsCommand", "--verify", "--reassignment-json-file", plan), "is completed", "Clearing broker-level throttles")


def moves_throttled(operator):
    with operator.topic("throttled", [[1]], records=80) as topic:
        began = time.monotonic()
        operator.millstream("move", topic, "--to", 3, "--throttle", 2_000_000, "--yes")
        # Of 4 s: the first and the last fetch are not waited for.
        same(time.monotonic() - began > 2, True, "8 MB take their time")
        operator.until_on(topic, [[3]])
        soon(lambda: operator.throttled(topic), "", "throttled replicas")


def takes_moves_back(operator):
    with operator.topic("cancelled", [[1]], records=80) as topic:
        for target, is_killed in ((2, False), (3, True)):
            with operator.running("move", topic, "--to", target, "--throttle", CRAWL, "--yes") as mover:
                soon(lambda: [(it["adding"], it["removing"], it["bytes_copied"] < it["bytes"]) for it in operator.status()["moving"]], [([target], [1], True)], "what is on its way")
                if not is_killed:
                    mover.send_signal(signal.SIGINT)
                    holds(mover.stderr.readline(), "Ctrl-C again")
                    mover.send_signal(signal.SIGINT)
                    holds(mover.communicate(timeout=60)[1], "in progress were canceled")
            if is_killed:
                holds(operator.millstream("balance", "--yes", codes=(1,)), "is being reassigned")
                holds(operator.millstream("move", "--cancel", "--yes"), f"{topic}:0")
            operator.until_on(topic, [[1]])
            soon(lambda: operator.throttled(topic), "", "throttled replicas")


def balances(operator):
    def shares():
        return [(it["holds"], it["leads"]) for it in operator.status()["brokers"]]

    with operator.topic("balanced", [[1, 2]] * PARTITIONS, records=5) as topic:
        operator.millstream("balance", "--measure", 0, "--throttle", 50_000_000, "--yes")
        soon(lambda: [held for held, _ in shares()], [4, 4, 4], "what brokers hold")
        soon(lambda: json.loads(operator.millstream("balance", "--measure", 0, "--json"))["moves"], [], "a second plan")
        operator.millstream("balance", "--measure", 0, "--without", 1, "--yes")
        soon(shares, [(0, 0), (6, 3), (6, 3)], "what brokers hold and lead")
        same(operator.read(topic, 5 * PARTITIONS), [(partition, number, b"%d/%d/" % (partition, number)) for partition in range(PARTITIONS) for number in range(5)], "records")


def balances_traffic(operator):
    """Every broker has everything and leads as many, so only what is written can be the reason for a plan."""
    replicas, busy, over = [[1, 2, 3], [2, 3, 1], [3, 1, 2]] * 2, (0, 3), threading.Event()

    def write(topic):
        producer = Producer({"bootstrap.servers": operator.cluster.address, "acks": 1}, logger=QUIET)
        while not over.wait(0.2):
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
            same(leaders_of_busy(0), 1, "brokers that lead busy partitions, by sizes")
            soon(lambda: leaders_of_busy(2), 2, "brokers that lead busy partitions")
        finally:
            over.set()
            writer.join()


def replaces_a_disk(operator):
    cluster, data = operator.cluster, operator.cluster.folder / "node-2" / "data"
    with operator.topic("replaced", [[2, 1], [1, 2]], records=3) as topic:
        operator.until_on(topic, [[2, 1], [1, 2]])
        cluster.nodes[2].kill()
        shutil.rmtree(data)
        subprocess.run([os.environ["MILLSTREAM_BIN"], "format", data, f"--cluster-id={cluster.id}", "--node-id=2"], check=True, capture_output=True)
        cluster.start(2)
        operator.until_on(topic, [[2, 1], [1, 2]])
        soon(lambda: [(it["bytes"] or 0) // RECORD_BYTES for it in operator.status()["brokers"]], [6, 6, 0], "records that brokers hold")


def loses_a_broker(operator):
    cluster = operator.cluster
    with operator.topic("bereft", [[1, 3]], records=1) as topic:
        soon(lambda: operator.status()["wrong"], [], "what is wrong")
        cluster.nodes[3].kill()
        try:
            soon(lambda: [it.isrs for node in (1, 2) for it in operator.partitions(topic, node)], [[1], [1]], "replicas in sync")
            soon(lambda: operator.status()["wrong"], ["broker 3 is down", "1 partition under-replicated"], "what is wrong")
            holds(operator.millstream("status", codes=(1,)), r"^3\s.*fenced", rf"^{topic}:0\sunder-replicated")
            holds(operator.millstream("balance", "--yes", codes=(1,)), "--without 3")
            operator.millstream("balance", "--measure", 0, "--without", 3, "--yes")
            holds(operator.kafka("ClusterTool", "--id", "3", action=["unregister"]), "no longer registered")
            soon(lambda: [(it["id"], it["holds"]) for it in operator.status()["brokers"]], [(1, 1), (2, 1)], "what brokers hold")
        finally:
            cluster.start(3)


def check(cluster, report):
    operator = Operator(cluster)
    checks = [("kafka-broker-api-versions and kafka-cluster", describes_brokers), ("kafka-metadata-quorum", quorum), ("kafka-features", features), ("kafka-reassign-partitions and kafka-leader-election", election)]
    if os.environ.get("MILLSTREAM_BIN"):
        checks += [("cluster move keeps to its throttle", moves_throttled), ("cluster balance fills a broker and empties another", balances), ("cluster balance goes by what is written", balances_traffic),
                   ("cluster move is taken back by Ctrl-C and by --cancel", takes_moves_back), ("cluster status shows a lost broker, and balance replaces it", loses_a_broker),
                   ("a broker with a new disk copies what it had", replaces_a_disk)]
    for what, function in checks:
        report.check(what, lambda: function(operator))
