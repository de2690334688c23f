"""Runs Apache Kafka's tools and `millstream cluster` against three brokers.

cluster.py runs these checks before it creates topics, because no broker can be drained once a partition has
three replicas. They leave no topic behind but __consumer_offsets, which the last one creates.
"""
import contextlib
import http.client
import itertools
import json
import os
import re
import shutil
import signal
import subprocess
import threading
import time

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition as CommittedOffset
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic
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

    def listing(self, *arguments, codes=(0,)):
        return json.loads(self.millstream(*arguments, "--json", codes=codes))

    def plan(self, name, topic, replicas, **more):
        """Writes a reassignment of the topic's first partitions in Kafka's format."""
        path = self.cluster.directory / f"{name}.json"
        path.write_text(json.dumps({"version": 1, "partitions": [{"topic": topic, "partition": index, "replicas": it, **more} for index, it in enumerate(replicas)]}))
        return path

    def get(self, node, path):
        """Returns the status and body of a broker's HTTP page."""
        with contextlib.closing(http.client.HTTPConnection(self.cluster.http[node], timeout=30)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def gauges(self, node, *names):
        """Returns each metric's sum over the broker's cores, or None if it is absent."""
        page = self.get(node, "/metrics")[1]
        found = [re.findall(rf"^millstream_{name}(?:{{.*}})? (\d+)$", page, re.MULTILINE) for name in names]
        return [sum(map(int, values)) if values else None for values in found]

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


def restores_the_feature(operator):
    assert_matches(operator.kafka("FeatureCommand", "upgrade", "--feature", "streams.version=1"), "streams.version was upgraded to 1")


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


def reassigns_from_json(operator):
    before, undo, exported = [[1, 2]] * 3, operator.cluster.directory / "undo.json", operator.cluster.directory / "exported.json"
    with operator.topic("exported", before, records=2) as topic:
        operator.millstream("balance", "--measure", 0, "--export", exported)
        targets = {it["partition"]: it["replicas"] for it in json.loads(exported.read_text())["partitions"]}
        after = [targets.get(index, it) for index, it in enumerate(before)]
        assert_equal((sorted(it[0] for it in after), sorted(sum(after, []))), ([1, 2, 3], [1, 1, 2, 2, 3, 3]), "planned leaders and replicas")
        assert_matches(operator.millstream("reassign", "--file", operator.plan("unknown", topic, [[3, 2], [1, 9]]), "--yes", codes=(1,)), "there is no broker 9")
        assert_equal([it.replicas for it in operator.partitions(topic)], before, "replicas after an export and a refused file")
        operator.millstream("reassign", "--file", exported, "--rollback", undo, "--yes")
        operator.await_replicas(topic, after)
        eventually(lambda: [it.leader for it in operator.partitions(topic)], [it[0] for it in after], "leaders")
        assert_matches(operator.kafka("reassign.ReassignPartitionsCommand", "--verify", "--preserve-throttles", "--reassignment-json-file", exported), *(f"{topic}-{index} is completed" for index in targets))
        operator.millstream("reassign", "--file", undo, "--yes")
        operator.await_replicas(topic, before)
        # Broker 3 learns of its new replica only after the controller has accepted the reassignment.
        data = str((operator.cluster.directory / "node-3" / "data").absolute())
        placed = operator.plan("placed", topic, [[3, 2]], log_dirs=[data, "any"])
        assert_matches(operator.millstream("reassign", "--file", placed, "--yes"), re.escape(f"{topic}:0 is on 3:{data},2"))


def reports_a_stopped_reassignment(operator):
    with operator.topic("stopped", [[1, 2]] * 2) as topic:
        operator.fill(topic, [0], 80)
        plan = operator.plan("stopped", topic, [[1, 3], [2, 1]])
        with operator.running("reassign", "--file", plan, "--throttle", "1kB/s", "--yes") as mover:
            eventually(lambda: [(it["partition"], it["adding"], it["removing"]) for it in operator.listing("reassign", "--list")["reassignments"]], [(0, [3], [2])], "reassignments in progress")
            mover.terminate()
            assert_matches(mover.communicate(timeout=60)[1], "completed: 1 of 2 partitions", f"in progress: {topic}:0$", f"still set on brokers 1,2,3 and topic {topic};")
            assert_equal(mover.returncode, 1, "the exit code")
        eventually(lambda: operator.gauges(1, "reassigning_partitions", "under_replicated_partitions"), [1, 0], "the leader's gauges")
        verified = operator.listing("reassign", "--file", plan, "--verify", codes=(1,))
        assert_equal(([it["state"] for it in verified["partitions"]], operator.throttled(topic)), (["in progress", "complete"], "0:3"), "states and throttled replicas")
        operator.millstream("reassign", "--file", plan, "--cancel", "--yes")
        operator.await_replicas(topic, [[1, 2], [2, 1]])
        eventually(lambda: operator.throttled(topic), "", "throttled replicas")
        # The command stopped before it elected the new first replica.
        waiting = [{"topic": topic, "index": 1}]
        assert_equal(operator.listing("elect-leaders", "--all", "--dry-run")["elected"], waiting, "planned elections")
        assert_equal(operator.partitions(topic)[1].leader, 1, "the leader after a dry run")
        assert_equal(operator.listing("elect-leaders", "--all")["elected"], waiting, "elections")
        eventually(lambda: operator.partitions(topic)[1].leader, 2, "the leader")


def describes_the_cluster(operator):
    described = operator.listing("quorum", "describe")
    assert_equal((described["leader"], {it["id"]: it["role"] for it in described["replicas"]}), (CONTROLLER, {CONTROLLER: "leader", 1: "observer", 2: "observer", 3: "observer"}), "the quorum")
    assert_equal([it["id"] for it in operator.listing("api-versions")["brokers"]], [1, 2, 3], "brokers")
    software = {node: "Kafka" if kind == "kafka" else "Millstream" for node, kind in operator.cluster.kinds.items()}
    eventually(lambda: {it["id"]: it["software"] for it in operator.status()["brokers"]}, software, "the brokers' software")

    def levels():
        return {it["name"]: it["finalized"] for it in operator.listing("features", "list")["features"]}

    # `features` has disabled streams.version with Kafka's tool.
    assert_equal((levels()["transaction.version"], levels().get("streams.version") or 0), (2, 0), "feature levels")
    operator.millstream("features", "upgrade", "--feature", "transaction.version=2", "--dry-run")


def balances(operator):
    def shares():
        return [(it["holds"], it["leads"]) for it in operator.status()["brokers"]]

    with operator.topic("balanced", [[1, 2]] * PARTITIONS, records=5) as topic:
        operator.millstream("balance", "--measure", 0, "--throttle", "50MB/s", "--yes")
        eventually(shares, [(4, 2)] * 3, "what brokers hold and lead")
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
    with operator.topic("bereft", [[3, 1]], records=1) as topic:
        eventually(lambda: operator.status()["wrong"], [], "problems")
        assert_matches(operator.millstream("unregister", 3, "--yes", codes=(1,)), "is running")
        cluster.nodes[3].kill()
        try:
            eventually(lambda: [it.isrs for node in (1, 2) for it in operator.partitions(topic, node)], [[1], [1]], "replicas in sync")
            eventually(lambda: operator.status()["wrong"], ["broker 3 is down", "1 partition under-replicated"], "problems")
            eventually(lambda: operator.gauges(1, "under_replicated_partitions", "at_min_isr_partitions", "under_min_isr_partitions"), [1, 1, 0], "the leader's gauges")
            assert_matches(operator.millstream("status", codes=(1,)), r"^3\s.*fenced", rf"^{topic}:0\sunder-replicated")
            assert_matches(operator.millstream("balance", "--yes", codes=(1,)), "--without 3")
            assert_matches(operator.millstream("unregister", 3, "--yes", codes=(1,)), "still has")
            with operator.running("elect-leaders", f"{topic}:0") as election:
                assert_matches(election.communicate(timeout=60)[1], "PREFERRED_LEADER_NOT_AVAILABLE")
                assert_equal(election.returncode, 1, "the exit code")
            operator.millstream("balance", "--measure", 0, "--without", 3, "--yes")
            assert_matches(operator.kafka("ClusterTool", "--id", "3", action=["unregister"]), "no longer registered")
            eventually(lambda: [(it["id"], it["holds"]) for it in operator.status()["brokers"]], [(1, 1), (2, 1)], "what brokers hold")
            # A controlled shutdown fences the broker at once.
            cluster.start(3)
            cluster.nodes[3].stop()
            eventually(lambda: [it["is_fenced"] for it in operator.status()["brokers"]], [False, False, True], "fenced brokers")
            assert_matches(operator.millstream("unregister", 3, "--yes"), "broker 3 unregistered")
            eventually(lambda: [it["id"] for it in operator.status()["brokers"]], [1, 2], "registered brokers")
        finally:
            cluster.start(3)


def is_ready_once_in_sync(operator):
    cluster, admin = operator.cluster, operator.admin()
    with operator.topic("behind", [[1, 2]]) as topic:
        for kind, name, setting, value in (("broker", "1", "rate", str(CRAWL)), ("topic", topic, "replicas", "*")):
            resource = ConfigResource(kind, name, incremental_configs=[ConfigEntry(f"leader.replication.throttled.{setting}", value, incremental_operation=AlterConfigOpType.SET)])
            admin.incremental_alter_configs([resource])[resource].result(30)
        cluster.nodes[2].stop()
        try:
            operator.fill(topic, [0], 80)
        finally:
            cluster.start(2)
        try:
            eventually(lambda: [it["is_fenced"] for it in operator.status()["brokers"]], [False] * 3, "fenced brokers")
            assert_equal([operator.get(node, path)[0] for node, path in ((1, "/readyz"), (2, "/livez"), (2, "/readyz"))], [200, 200, 503], "statuses while broker 2 catches up")
            assert_equal(operator.gauges(2, "out_of_sync_replicas"), [1], "the follower's gauge")
        finally:
            assert_matches(operator.millstream("reassign", "--clear-throttles"), f"brokers 1,2,3 and topic {topic}")
        eventually(lambda: operator.get(2, "/readyz")[0], 200, "the status of /readyz")
        assert_equal(operator.gauges(2, "out_of_sync_replicas"), [0], "the follower's gauge")


def commit_error(consumer, offsets):
    """librdkafka gives up quickly on a coordinator that has not yet learned of its partition, or is loading it."""
    try:
        consumer.commit(offsets=offsets, asynchronous=False)
    except KafkaException as error:
        return error.args[0].name()
    return None


def exports_lag(operator):
    """Whichever broker coordinates the group, it has no replica of two of the partitions."""
    def lags():
        pages = "".join(operator.get(node, "/metrics")[1] for node in operator.cluster.kinds)
        return sorted(re.findall(r'^millstream_group_lag{group="lagging",.*partition="(\d)"} (\d+)$', pages, re.MULTILINE))

    with operator.topic("lagging", [[1], [2], [3]], records=3) as topic:
        with contextlib.closing(Consumer({"bootstrap.servers": operator.cluster.address, "group.id": "lagging"}, logger=QUIET)) as consumer:
            offsets = [CommittedOffset(topic, index, index) for index in range(3)]
            eventually(lambda: commit_error(consumer, offsets), None, "the commit's error")
        eventually(lags, [("0", "3"), ("1", "2"), ("2", "1")], "the lag of each partition")


def check(cluster, report):
    operator = Operator(cluster)
    checks = [("kafka-broker-api-versions and kafka-cluster", describes_brokers), ("kafka-metadata-quorum", quorum), ("kafka-features", features), ("kafka-reassign-partitions and kafka-leader-election", election)]
    if os.environ.get("MILLSTREAM_BIN"):
        checks += [("cluster move respects its throttle", moves_throttled), ("cluster balance fills a broker and empties another", balances), ("cluster balance considers traffic", balances_traffic),
                   ("cluster move is canceled by Ctrl-C and by --cancel", cancels_moves), ("cluster status shows a lost broker, and balance replaces it", loses_a_broker),
                   ("cluster reassign executes an exported plan and its rollback", reassigns_from_json), ("cluster reassign reports what a signal left undone", reports_a_stopped_reassignment),
                   ("cluster quorum, api-versions and features", describes_the_cluster), ("a broker with a new disk replicates its partitions", replaces_a_disk),
                   ("a restarted broker is ready once it is in sync", is_ready_once_in_sync), ("a group's lag covers partitions on other brokers", exports_lag)]
    checks.append(("kafka-features enables streams groups again", restores_the_feature))
    for what, function in checks:
        report.check(what, lambda: function(operator))
