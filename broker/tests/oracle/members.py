"""Connections to the individual brokers of a cluster, and a fake fourth broker that a case controls."""
import base64
import contextlib
import os

from session import fetch_body, produce_body
from wire import Wire

NODES = (1, 2, 3)
FAKE_BROKER = 4
# Generous: on an idle machine, these waits take a moment.
TIMEOUT_S = 60
# Kafka's debugging replica id, which may read from followers too.
DEBUGGER = -2
METADATA_LOG = {"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}]}


class Members:
    """Brokers apply metadata independently, so every method that changes it waits for all of them."""

    def __init__(self, session):
        self.session, self.wires = session, {}
        listed = lambda: {it["NodeId"]: it for it in session.call("Metadata", 12, {"Topics": []})["Brokers"]}
        self.until(lambda: set(NODES) <= set(listed()))
        self.endpoints = listed()
        self.await_listed(NODES)

    def wire(self, node):
        if node not in self.wires:
            self.wires[node] = self.connect(self.endpoints[node])
        return self.wires[node]

    def connect(self, endpoint):
        wire = Wire(f"{endpoint['Host']}:{endpoint['Port']}", self.session.broker.schemas, TIMEOUT_S)
        self.session.open.append(wire)
        return wire

    def check(self, node, name, version, body, note="", **how):
        response = self.session.check(name, version, body, f"at {node}: {note}".rstrip(": "), wire=self.wire(node), **how)
        if isinstance(response, str):
            del self.wires[node]
        return response

    def check_each(self, *request, **how):
        return [self.check(node, *request, **how) for node in NODES]

    def call(self, node, name, version, body):
        return round_trip(self.wire(node), name, version, body)

    def until(self, condition):
        self.session.until(condition, TIMEOUT_S)

    def until_each(self, condition):
        for node in NODES:
            self.until(lambda: condition(node))

    def await_listed(self, up, fenced=()):
        wanted = {node: node in fenced for node in (*up, *fenced)}
        self.until_each(lambda node: {it["BrokerId"]: it["IsFenced"] for it in self.call(node, "DescribeCluster", 2, {"IncludeFencedBrokers": True})["Brokers"]} == wanted)

    def topic(self, replicas, text="t", **configs):
        """Creates a topic with one partition, led by the first replica."""
        name = self.session.name(text)
        configs = [{"Name": key.replace("_", "."), "Value": str(value)} for key, value in {"retention_ms": -1, **configs}.items()]
        self.create(name, [replicas], configs)
        self.await_leader(name, replicas[0], replicas)
        return name

    def create(self, name, partitions, configs=()):
        assignments = [{"PartitionIndex": at, "BrokerIds": replicas} for at, replicas in enumerate(partitions)]
        topic = {"Name": name, "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": assignments, "Configs": list(configs)}
        self.call(1, "CreateTopics", 7, {"Topics": [topic], "timeoutMs": TIMEOUT_S * 1000})
        self.until_each(lambda node: self.partitions(node, name))

    def partitions(self, node, topic):
        return self.call(node, "Metadata", 12, {"Topics": [{"Name": topic}], "AllowAutoTopicCreation": False})["Topics"][0]["Partitions"]

    def await_leader(self, topic, leader, isr):
        self.until_each(lambda node: [(it["LeaderId"], sorted(it["IsrNodes"])) for it in self.partitions(node, topic)] == [(leader, sorted(isr))])
        self.await_metadata_applied()

    def await_metadata_applied(self):
        """Kafka reports a change before its replicas apply it, so wait until a later change is visible."""
        mark = os.urandom(8).hex()
        entry = {"Entity": [{"EntityType": "client-id", "EntityName": mark}], "Ops": [{"Key": "producer_byte_rate", "Value": 1.0}]}
        self.call(1, "AlterClientQuotas", 1, {"Entries": [entry]})
        requested = {"Components": [{"EntityType": "client-id", "MatchType": 0, "Match": mark}]}
        self.until_each(lambda node: self.call(node, "DescribeClientQuotas", 1, requested)["Entries"])

    def fill(self, leader, topic, *raw_batches, acks=-1):
        for raw in raw_batches:
            response = self.call(leader, "Produce", 8, produce_body(topic, raw, acks=acks, TimeoutMs=TIMEOUT_S * 1000))
            if response["Responses"][0]["PartitionResponses"][0]["ErrorCode"]:
                raise RuntimeError(f"{topic}: {response}")

    def await_high_watermark(self, topic, nodes, end):
        """Followers learn the high watermark from their next fetch response."""
        for node in nodes:
            self.until(lambda: self.call(node, "Fetch", 11, fetch_body(topic, end))["Responses"][0]["Partitions"][0]["HighWatermark"] == end)

    @contextlib.contextmanager
    def with_fake_broker(self):
        broker = FakeBroker(self)
        try:
            broker.fence(False)
            yield broker
        finally:
            self.call(1, "UnregisterBroker", 0, {"BrokerId": FAKE_BROKER})
            self.await_listed(NODES)


class FakeBroker:
    """A broker that registers with the real controller. It fetches and is fenced only when the case does so,
    so the ISR never depends on timing.
    """

    def __init__(self, members):
        self.members = members
        endpoint = members.call(1, "DescribeQuorum", 2, METADATA_LOG)["Nodes"][0]["Listeners"][0]
        self.controller = members.connect(endpoint)
        features = round_trip(self.controller, "ApiVersions", 4, {"ClientSoftwareName": "oracle", "ClientSoftwareVersion": "1"})["SupportedFeatures"]
        self.epoch = round_trip(self.controller, "BrokerRegistration", 4, {
            "BrokerId": FAKE_BROKER, "ClusterId": members.call(1, "DescribeCluster", 0, {})["ClusterId"], "IncarnationId": random_id(), "LogDirs": [random_id()], "Rack": f"r{FAKE_BROKER}",
            # No broker connects to this endpoint, because none follows a partition that the fake one leads.
            "Listeners": [{**endpoint, "Name": "PLAINTEXT", "SecurityProtocol": 0}],
            "Features": [{"Name": it["Name"], "MinSupportedVersion": it["MinVersion"], "MaxSupportedVersion": it["MaxVersion"]} for it in features]})["BrokerEpoch"]

    def fence(self, is_fenced=True):
        round_trip(self.controller, "BrokerHeartbeat", 1, {"BrokerId": FAKE_BROKER, "BrokerEpoch": self.epoch, "CurrentMetadataOffset": 1 << 40, "WantFence": is_fenced})
        self.members.await_listed((*NODES, FAKE_BROKER), [FAKE_BROKER] if is_fenced else [])


def round_trip(wire, name, version, body):
    wire.request(name, version, body)
    response = wire.response(name, version)
    if isinstance(response, str):
        raise RuntimeError(f"{name} v{version}: {response}")
    return response


def random_id():
    return base64.urlsafe_b64encode(os.urandom(16)).decode().rstrip("=")
