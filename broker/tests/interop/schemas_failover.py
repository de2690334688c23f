"""Concurrent registration through every node, while the leader of `_schemas-0` is killed repeatedly."""
import collections
import concurrent.futures
import contextlib
import http.client
import json
import threading

from confluent_kafka.admin import AdminClient

from kill_nine import QUIET
from python.scenario import assert_equal, eventually

Registration = collections.namedtuple("Registration", "subject version id schema")
UNREACHABLE = 599


def request(address, path, body=None):
    """Returns the status and the body of the response to a GET, or to a POST of `body`."""
    try:
        with contextlib.closing(http.client.HTTPConnection(address, timeout=60)) as connection:
            connection.request("POST" if body else "GET", path, body and json.dumps(body), {"Content-Type": "application/json"})
            response = connection.getresponse()
            return response.status, json.load(response)
    except (OSError, http.client.HTTPException) as error:
        return UNREACHABLE, str(error)


class Failover:
    def __init__(self, cluster):
        self.cluster, self.stopping = cluster, threading.Event()
        self.acknowledged = {node: [] for node in cluster.registries}
        self.served, self.stale = collections.Counter(), []

    def run(self, rounds, report):
        report.check(f"every node registers schemas after each of {rounds} leader kills", lambda: self.load(rounds))
        report.check("every node serves a new id at once", self.check_reads)
        report.check(f"{sum(map(len, self.acknowledged.values()))} acknowledged schemas are kept, each with an id of its own", self.check_state)

    def load(self, rounds):
        with concurrent.futures.ThreadPoolExecutor(6) as pool:
            writers = [pool.submit(self.register, node, series) for node in self.cluster.registries for series in ("contended", f"node{node}")]
            try:
                for _ in range(rounds):
                    self.kill_leader()
                self.await_progress(self.cluster.registries)
            finally:
                self.stopping.set()
                for writer in writers:
                    writer.result()

    def kill_leader(self):
        self.await_progress(self.cluster.registries)
        admin = AdminClient({"bootstrap.servers": self.cluster.address}, logger=QUIET)

        def partition():
            return admin.list_topics("_schemas", timeout=30).topics["_schemas"].partitions[0]

        eventually(lambda: len(partition().isrs), 3, "in-sync replicas")
        leader = partition().leader
        self.cluster.nodes[leader].kill()
        self.await_progress(self.cluster.registries.keys() - {leader})
        self.cluster.start(leader)

    def await_progress(self, nodes):
        targets = {node: len(self.acknowledged[node]) + 10 for node in nodes}
        eventually(lambda: [node for node in nodes if len(self.acknowledged[node]) < targets[node]], [], "nodes without progress")

    def register(self, node, series):
        """Writers of the same series race to register the same schemas."""
        number = 0
        while not self.stopping.is_set():
            number += 1
            subject = f"failover-{number % 4}"
            schema = f'{{"type":"record","name":"R","doc":"{series} {number}","fields":[]}}'
            status, body = request(self.cluster.registries[node], f"/subjects/{subject}/versions", {"schema": schema})
            if status >= 500:
                self.stopping.wait(0.1)
                continue
            assert_equal(status, 200, body)
            self.acknowledged[node].append(Registration(subject, body["version"], body["id"], schema))
            self.read_everywhere(body["id"], schema)

    def read_everywhere(self, schema_id, schema):
        """A node may be unavailable, but must never deny the id."""
        for node, address in self.cluster.registries.items():
            status, body = request(address, f"/schemas/ids/{schema_id}")
            if status == 200 and body["schema"] == schema:
                self.served[node] += 1
            elif status < 500:
                self.stale.append((node, schema_id, body))

    def check_reads(self):
        assert_equal(self.stale, [], "wrong responses")
        assert_equal(self.served.keys(), self.cluster.registries.keys(), "nodes that served ids")

    def check_state(self):
        acknowledged = set().union(*self.acknowledged.values())
        assert acknowledged, "nothing was registered"
        for node, address in self.cluster.registries.items():
            eventually(lambda address=address: acknowledged - set(stored(address)), set(), f"missing on node {node}", seconds=10)
            found = stored(address)
            assert_equal((len({it.id for it in found}), len({it.schema for it in found})), (len(found), len(found)), "distinct ids and schemas")


def stored(address):
    found = []
    while True:
        status, page = request(address, f"/schemas?subjectPrefix=failover-&offset={len(found)}")
        assert_equal(status, 200, page)
        if not page:
            return found
        found += [Registration(*(entry[key] for key in Registration._fields)) for entry in page]
