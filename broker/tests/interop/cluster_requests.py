"""The oracle's raw requests, sent to the brokers of a cluster.

A client library would hide a lost member epoch by joining again.
"""
import contextlib
import pathlib
import sys
import time

HERE = pathlib.Path(__file__).resolve().parent
sys.path.append(str(HERE.parent / "oracle"))

import codec
from members import round_trip
from scenario import eventually
from wire import Wire

TIMEOUT_S = 90


class RawClient:
    def __init__(self, cluster):
        self.cluster, self.schemas = cluster, codec.load(HERE.parents[2] / "protocol" / "schemas")

    def move(self, topic, leader):
        self.assign(topic, {at: sorted(nodes, key=lambda node: node != leader) for at, nodes in self.replicas(topic).items()})

    def assign(self, topic, replicas):
        """Reorders the replicas of each partition, and waits until every broker reports the first as leader."""
        def attempt():
            self.call(1, "AlterPartitionReassignments", 0, {"Topics": [{"Name": topic, "Partitions": [{"PartitionIndex": at, "Replicas": nodes} for at, nodes in replicas.items()]}]})
            with self.connect(1) as wire:
                round_trip(wire, "ElectLeaders", 2, {"TopicPartitions": [{"Topic": topic, "Partitions": list(replicas)}]})
            return all(it["LeaderId"] == replicas[it["PartitionIndex"]][0] for node in self.cluster.kinds for it in self.metadata(topic, node)["Partitions"])
        eventually(lambda: retried(attempt), True, f"the leaders of {topic} have moved")

    def replicas(self, topic):
        return {it["PartitionIndex"]: it["ReplicaNodes"] for it in retried(lambda: self.metadata(topic))["Partitions"]}

    def metadata(self, topic, node=1):
        return self.call(node, "Metadata", 12, {"Topics": [{"Name": topic}], "AllowAutoTopicCreation": False})["Topics"][0]

    def call_coordinator(self, group, *request):
        return retried(lambda: self.call(self.coordinator(group), *request))

    def coordinator(self, group):
        return self.call(1, "FindCoordinator", 3, {"Key": group})["NodeId"]

    def call(self, node, *request):
        with self.connect(node) as wire:
            return checked(round_trip(wire, *request))

    def connect(self, node):
        return contextlib.closing(Wire(self.cluster.addresses[node], self.schemas, 40))


def checked(response):
    """Raises if any part of the response has an error code."""
    if response.get("ErrorCode"):
        raise RuntimeError(response)
    for items in response.values():
        for item in items if isinstance(items, list) else ():
            if isinstance(item, dict):
                checked(item)
    return response


def retried(attempt):
    """Retries after an error response or a lost connection, but not after a failed assertion."""
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            return attempt()
        except (RuntimeError, OSError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)
