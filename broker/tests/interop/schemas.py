#!/usr/bin/env python3
"""The schema registry and schema validation on three nodes: real clients, then failover.

  schemas.py DIR BROKER_SCRIPT NAME=COMMAND ...

`COMMAND BOOTSTRAP REGISTRY_URL` starts a client with the methods of python/registry_client.py. It reads one
JSON request per line, and prints {"result": ...} or {"error": text, "code": number} for each.

The clients evolve schemas in all three formats, produce to validated topics and read each other's records.
Under concurrent registration and leader kills, no id may be lost, reused or denied by a node.
"""
import concurrent.futures
import functools
import json
import os
import shlex
import signal
import subprocess
import sys

from confluent_kafka import KafkaError
from confluent_kafka.admin import AdminClient, NewTopic

from kill_nine import QUIET
from nodes import QUICK, Cluster, Loopback, free_port
from python import order_schemas
from python.registry_client import ConfluentClient, Refusal
from python.scenario import Report, assert_equal
from schemas_failover import Failover

FORMATS = ("AVRO", "PROTOBUF", "JSON")
INCOMPATIBLE = 40901
VALIDATION = {"ids": "confluent.value.schema.validation", "payloads": "millstream.value.payload.validation"}
OLD_ORDER = {"id": "first", "lines": [{"sku": "caf\u00e9", "count": 2}], "tags": {"gift": "yes"}}
NEW_ORDER = OLD_ORDER | {"id": "second", "note": "fragile"}


class RegistryCluster(Cluster):
    def __init__(self, directory, script):
        self.registries = {node: f"127.0.0.1:{free_port()}" for node in (1, 2, 3)}
        super().__init__(directory, None, script, ["ours"] * 3, Loopback("not needed"), QUICK + ["cores=1"], dict.fromkeys(self.registries, "ours"))

    def configure(self, node):
        super().configure(node)
        with self.properties(node).open("a") as properties:
            print(f"schema_registry_listen={self.registries[node]}", file=properties)

    def format(self, node, *quorum):
        self.millstream("format", "--cluster-id", self.id, "--config", self.properties(node), *quorum)


class ClientProcess:
    """A client in another language. It exits when its input is closed."""

    def __init__(self, command, *addresses):
        self.process = subprocess.Popen([*shlex.split(command), *addresses], stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8")
        self.register, self.produce, self.consume = (functools.partial(self.call, method) for method in ("register", "produce", "consume"))

    def call(self, method, **arguments):
        print(json.dumps({"method": method, **arguments}), file=self.process.stdin, flush=True)
        response = json.loads(self.process.stdout.readline())
        if "error" in response:
            raise Refusal(response.get("code"), response["error"])
        return response.get("result")


def assert_refused(code, function, **arguments):
    try:
        function(**arguments)
    except Refusal as refusal:
        assert_equal(refusal.args[0], code, refusal.args[1])
    else:
        raise AssertionError(f"accepted: {arguments}")


class Writer:
    """What one client does in one format. It has a topic for each kind of validation."""

    def __init__(self, name, client, schema_type):
        self.name, self.client, self.type = name, client, schema_type
        self.topics = {kind: f"{name}-{schema_type}-{kind}" for kind in VALIDATION}
        self.old = self.new = self.foreign = None

    def run(self, report):
        report.check(f"{self.name}, {self.type}: references and evolution", self.evolve)
        report.check(f"{self.name}, {self.type}: id and payload validation", self.produce)

    def evolve(self):
        reference = f"parts/{self.name}.{self.type.lower()}"
        line, old, new, incompatible = order_schemas.versions(self.type, reference, as_descriptor=self.name == "confluent")
        self.client.register(subject=reference, schema=line)
        self.old, self.new, self.foreign = (self.client.register(subject=f"{reference}-{n}", schema=schema) for n, schema in enumerate((old, new, incompatible)))
        assert self.old < self.new < self.foreign, "ids increase"
        for topic in self.topics.values():
            assert_equal([self.client.register(subject=f"{topic}-value", schema=schema) for schema in (old, new, old)], [self.old, self.new, self.old], "ids")
            assert_refused(INCOMPATIBLE, self.client.register, subject=f"{topic}-value", schema=incompatible)

    def produce(self):
        refused = functools.partial(assert_refused, KafkaError.INVALID_RECORD, self.client.produce)
        for topic in self.topics.values():
            self.client.produce(topic=topic, id=self.old, value=OLD_ORDER)
            for header in (False, True) if has_headers(self.name) else (False,):
                refused(topic=topic, id=self.foreign, value=OLD_ORDER | {"id": 1}, header=header)
                self.client.produce(topic=topic, id=self.new, value=NEW_ORDER, header=header)
        # KafkaJS itself writes no message indexes, so that no other client can read its Protobuf.
        for defect in ["truncated"] + (["unindexed"] if (self.name, self.type) == ("kafkajs", "PROTOBUF") else []):
            self.client.produce(topic=self.topics["ids"], id=self.new, value=NEW_ORDER, defect=defect)
            refused(topic=self.topics["payloads"], id=self.new, value=NEW_ORDER, defect=defect)


def has_headers(name):
    return name != "kafkajs"


def read_all(name, client, writers):
    for writer in writers:
        wanted = [OLD_ORDER, NEW_ORDER] + ([NEW_ORDER] if has_headers(name) and has_headers(writer.name) else [])
        topic = writer.topics["payloads"]
        assert_equal(client.consume(topic=topic, type=writer.type, count=len(wanted)), wanted, topic)


def check_clients(cluster, commands, report):
    starts = {"confluent": ConfluentClient} | {name: functools.partial(ClientProcess, command) for name, command in commands.items()}
    # Each client uses another node.
    nodes = dict(zip(starts, cluster.registries, strict=True))
    clients = {name: starts[name](cluster.addresses[node], f"http://{cluster.registries[node]}") for name, node in nodes.items()}
    writers = [Writer(name, client, schema_type) for name, client in clients.items() for schema_type in FORMATS]
    admin = AdminClient({"bootstrap.servers": cluster.address}, logger=QUIET)
    topics = [NewTopic(topic, 1, 3, config={VALIDATION[kind]: "true"}) for writer in writers for kind, topic in writer.topics.items()]
    for creation in admin.create_topics(topics).values():
        creation.result(60)
    for writer in writers:
        writer.run(report)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        for name, reading in {name: pool.submit(read_all, name, client, writers) for name, client in clients.items()}.items():
            report.check(f"{name} reads every client's records", reading.result)


def main():
    directory, script, *commands = sys.argv[1:]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    cluster, report = RegistryCluster(directory, script), Report("schemas")
    try:
        cluster.start_all()
        check_clients(cluster, dict(command.split("=", 1) for command in commands), report)
        Failover(cluster).run(int(os.environ.get("ROUNDS", 3)), report)
    finally:
        cluster.end()
    sys.exit(report.failed)


if __name__ == "__main__":
    main()
