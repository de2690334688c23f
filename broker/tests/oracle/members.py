"""The brokers of a cluster, each to be asked by itself, and one more that a case plays."""
import base64
import contextlib
import os

from session import fetch_body, produce_body
from wire import Wire

NODES = (1, 2, 3)
PLAYED = 4
# What takes a moment on a quiet machine.
PATIENCE_S = 60
# The replica id of a tool that looks at a copy, whoever leads.
DEBUGGER = -2
METADATA_LOG = {"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}]}


class Members:
    """Brokers hear of a change one by one, so whatever changes something here waits until all of them act on it."""

    def __init__(self, session):
        self.session, self.wires = session, {}
        listed = lambda: {it["NodeId"]: it for it in session.quietly("Metadata", 12, {"Topics": []})["Brokers"]}
        self.until(lambda: set(NODES) <= set(listed()))
        self.endpoints = listed()
        self.until_listed(NODES)

    def wire(self, node):
        if node not in self.wires:
            self.wires[node] = self.connect(self.endpoints[node])
        return self.wires[node]

    def connect(self, endpoint):
        wire = Wire(f"{endpoint['Host']}:{endpoint['Port']}", self.session.broker.schemas, PATIENCE_S)
        self.session.open.append(wire)
        return wire

    def ask(self, node, name, version, body, note="", **how):
        answer = self.session.ask(name, version, body, f"at {node}: {note}".rstrip(": "), wire=self.wire(node), **how)
        if isinstance(answer, str):
            del self.wires[node]
        return answer

    def ask_each(self, *question, **how):
        return [self.ask(node, *question, **how) for node in NODES]

    def quietly(self, node, name, version, body):
        return answered(self.wire(node), name, version, body)

    def until(self, condition):
        self.session.until(condition, PATIENCE_S)

    def until_each(self, condition):
        for node in NODES:
            self.until(lambda: condition(node))

    def until_listed(self, up, fenced=()):
        wanted = {node: node in fenced for node in (*up, *fenced)}
        self.until_each(lambda node: {it["BrokerId"]: it["IsFenced"] for it in self.quietly(node, "DescribeCluster", 2, {"IncludeFencedBrokers": True})["Brokers"]} == wanted)

    def topic(self, replicas, text="t", **configs):
        """Of one partition, which the first replica leads."""
        name = self.session.name(text)
        configs = [{"Name": key.replace("_", "."), "Value": str(value)} for key, value in {"retention_ms": -1, **configs}.items()]
        self.create(name, [replicas], configs)
        self.until_led(name, replicas[0], replicas)
        return name

    def create(self, name, partitions, configs=()):
        assignments = [{"PartitionIndex": at, "BrokerIds": replicas} for at, replicas in enumerate(partitions)]
        topic = {"Name": name, "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": assignments, "Configs": list(configs)}
        self.quietly(1, "CreateTopics", 7, {"Topics": [topic], "timeoutMs": PATIENCE_S * 1000})
        self.until_each(lambda node: self.partitions(node, name))

    def partitions(self, node, topic):
        return self.quietly(node, "Metadata", 12, {"Topics": [{"Name": topic}], "AllowAutoTopicCreation": False})["Topics"][0]["Partitions"]

    def until_led(self, topic, leader, in_sync):
        self.until_each(lambda node: [(it["LeaderId"], sorted(it["IsrNodes"])) for it in self.partitions(node, topic)] == [(leader, sorted(in_sync))])
        self.until_applied()

    def until_applied(self):
        """Kafka tells of a change before its replicas follow it, but of the next one only after that."""
        mark = os.urandom(8).hex()
        entry = {"Entity": [{"EntityType": "client-id", "EntityName": mark}], "Ops": [{"Key": "producer_byte_rate", "Value": 1.0}]}
        self.quietly(1, "AlterClientQuotas", 1, {"Entries": [entry]})
        asked = {"Components": [{"EntityType": "client-id", "MatchType": 0, "Match": mark}]}
        self.until_each(lambda node: self.quietly(node, "DescribeClientQuotas", 1, asked)["Entries"])

    def fill(self, leader, topic, *raw_batches, acks=-1):
        for raw in raw_batches:
            answer = self.quietly(leader, "Produce", 8, produce_body(topic, raw, acks=acks, TimeoutMs=PATIENCE_S * 1000))
            if answer["Responses"][0]["PartitionResponses"][0]["ErrorCode"]:
                raise RuntimeError(f"{topic}: {answer}")

    def until_readable(self, topic, nodes, end):
        """Followers hear of the high watermark with their next answer."""
        for node in nodes:
            self.until(lambda: self.quietly(node, "Fetch", 11, fetch_body(topic, end))["Responses"][0]["Partitions"][0]["HighWatermark"] == end)

    @contextlib.contextmanager
    def played(self):
        broker = Played(self)
        try:
            broker.fence(False)
            yield broker
        finally:
            self.quietly(1, "UnregisterBroker", 0, {"BrokerId": PLAYED})
            self.until_listed(NODES)


class Played:
    """A broker that the controller takes for real. It fetches only when the case does so, and is fenced when the case says: no clock decides who is in sync."""

    def __init__(self, members):
        self.members = members
        endpoint = members.quietly(1, "DescribeQuorum", 2, METADATA_LOG)["Nodes"][0]["Listeners"][0]
        self.controller = members.connect(endpoint)
        features = answered(self.controller, "ApiVersions", 4, {"ClientSoftwareName": "oracle", "ClientSoftwareVersion": "1"})["SupportedFeatures"]
        self.epoch = answered(self.controller, "BrokerRegistration", 4, {
            "BrokerId": PLAYED, "ClusterId": members.quietly(1, "DescribeCluster", 0, {})["ClusterId"], "IncarnationId": random_id(), "LogDirs": [random_id()], "Rack": f"r{PLAYED}",
            # Nobody comes there: it leads nothing that another broker has.
            "Listeners": [{**endpoint, "Name": "PLAINTEXT", "SecurityProtocol": 0}],
            "Features": [{"Name": it["Name"], "MinSupportedVersion": it["MinVersion"], "MaxSupportedVersion": it["MaxVersion"]} for it in features]})["BrokerEpoch"]

    def fence(self, is_fenced=True):
        answered(self.controller, "BrokerHeartbeat", 1, {"BrokerId": PLAYED, "BrokerEpoch": self.epoch, "CurrentMetadataOffset": 1 << 40, "WantFence": is_fenced})
        self.members.until_listed((*NODES, PLAYED), [PLAYED] if is_fenced else [])


def answered(wire, name, version, body):
    wire.request(name, version, body)
    answer = wire.answer(name, version)
    if isinstance(answer, str):
        raise RuntimeError(f"{name} v{version}: {answer}")
    return answer


def random_id():
    return base64.urlsafe_b64encode(os.urandom(16)).decode().rstrip("=")
