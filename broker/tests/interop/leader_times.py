#!/usr/bin/env python3
"""Measures how long Java's clients wait while leaders change, on three nodes with default settings.

  leader_times.py DIR KAFKA.SH BROKER.SH MEASUREMENT PARTITIONS [KIND]

  election      the preferred leaders are elected after each node's restart
  rolling       each node is restarted, and the preferred leaders are elected
  freeze        each node is frozen in turn
  first-writes  another topic is written while this one is created, and then gets a record in each partition
  coordinators  transactions and offset commits, while each node is frozen in turn

KIND is `ours` (MILLSTREAM_BIN), `released` (RELEASED_BIN) or `kafka`. RATE is the number of records per second, which
go to each partition in turn (default 3000).
"""
import contextlib
import json
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent / "python"))

from confluent_kafka import Producer
from nodes import Cluster, Loopback
from scenario import eventually

RATE = int(os.environ.get("RATE", "3000"))
TIMEOUT_S = 300
NODES = (1, 2, 3)
# A request creates fewer than 10,000.
PARTITIONS_PER_REQUEST = 5000


class Clients:
    """A process of java/Pauses.java."""

    def __init__(self, cluster: Cluster, *clients: str) -> None:
        self.waits: dict[str, list[tuple[float, float]]] = {client: [] for client in clients}
        # With the flags for short-lived tools, a producer of 10,000 partitions needs a whole core.
        class_path = subprocess.check_output([cluster.tool, "classes", "Pauses"], text=True).strip()
        command = ["java", "-Xmx1g", "-cp", class_path, "Pauses", cluster.address, *clients]
        self.process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True, start_new_session=True
        )
        threading.Thread(target=self.read, daemon=True).start()

    def read(self) -> None:
        for client, milliseconds in map(str.split, self.process.stdout or []):
            self.waits[client].append((time.monotonic(), int(milliseconds) / 1000))

    def longest(self, since: float) -> list[float]:
        assert self.process.poll() is None, "a client has failed"
        recent = ([wait for at, wait in list(waits) if at > since] for waits in self.waits.values())
        return [max(waits, default=TIMEOUT_S) for waits in recent]

    def settle(self, seconds: float = 3) -> None:
        """Waits until no operation has been slow for this long."""
        time.sleep(seconds)
        eventually(lambda: max(self.longest(time.monotonic() - seconds)) < 0.2, True, "clients are served", TIMEOUT_S)

    def during(self, event: Callable[[], object]) -> str:
        began = time.monotonic()
        event()
        took = time.monotonic() - began
        self.settle()
        longest = zip(self.waits, self.longest(began), strict=True)
        waits = ", ".join(f"{client.split(':')[0]} {wait:.2f} s" for client, wait in longest)
        return f"longest {waits} (the event took {took:.1f} s)"

    def close(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)


def tool(cluster: Cluster, *arguments: object) -> str:
    return str(cluster.millstream(*arguments, "--bootstrap", cluster.address))


@contextlib.contextmanager
def writing(cluster: Cluster, topic: str, partitions: int, rate: int = RATE) -> Iterator[Clients]:
    tool(cluster, "topic", "create", topic, "--partitions", min(partitions, PARTITIONS_PER_REQUEST))
    for existing in range(PARTITIONS_PER_REQUEST, partitions, PARTITIONS_PER_REQUEST):
        time.sleep(2)
        tool(cluster, "topic", "add-partitions", topic, "--to", min(partitions, existing + PARTITIONS_PER_REQUEST))
        time.sleep(2)
    with contextlib.closing(Clients(cluster, f"write:{topic}:{rate}")) as clients:
        clients.settle(5 + 2 * partitions / rate)
        yield clients


def until_in_sync(cluster: Cluster) -> None:
    def is_ready(node: int) -> bool:
        command = [os.environ["MILLSTREAM_BIN"], "cluster", "restart-check", str(node), "--bootstrap", cluster.address]
        return subprocess.run(command, capture_output=True, check=False).returncode == 0

    while not all(is_ready(node) for node in NODES[:2]):
        time.sleep(1)


def elect(cluster: Cluster) -> None:
    tool(cluster, "cluster", "elect-leaders", "--all")


def start(cluster: Cluster, node: int) -> None:
    cluster.start(node)
    until_in_sync(cluster)


def restart(cluster: Cluster, node: int) -> None:
    cluster.nodes[node].stop()
    start(cluster, node)


def resume(cluster: Cluster, node: int) -> None:
    os.kill(cluster.nodes[node].pid, signal.SIGCONT)
    time.sleep(3)
    until_in_sync(cluster)


def freezes(cluster: Cluster, clients: Clients) -> Iterator[str]:
    for node in NODES:
        active = json.loads(tool(cluster, "cluster", "quorum", "describe", "--json"))["leader"]
        role = "the active controller" if active == node else "a standby"
        pid = cluster.nodes[node].pid
        yield f"freeze of {role}: {clients.during(partial(os.kill, pid, signal.SIGSTOP))}"
        yield f"its return: {clients.during(partial(resume, cluster, node))}"
        elect(cluster)
        clients.settle()


def election(cluster: Cluster, partitions: int) -> Iterator[str]:
    with writing(cluster, "busy", partitions) as clients:
        for node in NODES:
            clients.during(partial(restart, cluster, node))
            yield f"election of node {node}: {clients.during(lambda: elect(cluster))}"


def rolling(cluster: Cluster, partitions: int) -> Iterator[str]:
    with writing(cluster, "busy", partitions) as clients:
        for node in NODES:
            yield f"stop of node {node}: {clients.during(cluster.nodes[node].stop)}"
            yield f"its start: {clients.during(partial(start, cluster, node))}"
            yield f"its election: {clients.during(lambda: elect(cluster))}"


def freeze(cluster: Cluster, partitions: int) -> Iterator[str]:
    with writing(cluster, "busy", partitions) as clients:
        yield from freezes(cluster, clients)


def first_writes(cluster: Cluster, partitions: int) -> Iterator[str]:
    def create() -> None:
        tool(cluster, "topic", "create", "new", "--partitions", partitions)

    def fill() -> None:
        # A second JVM would take most of two CPUs while it warms up.
        producer = Producer({"bootstrap.servers": cluster.address, "enable.metrics.push": False})
        errors = []
        for partition in range(partitions):
            producer.produce("new", bytes(100), partition=partition, on_delivery=lambda error, _: errors.append(error))
        producer.flush(TIMEOUT_S)
        assert errors == [None] * partitions, "every partition has its record"

    with writing(cluster, "other", 3, 150) as clients:
        yield f"creation: {clients.during(create)}"
        yield f"first writes: {clients.during(fill)}"


def coordinators(cluster: Cluster, partitions: int) -> Iterator[str]:
    tool(cluster, "topic", "create", "orders", "--partitions", partitions)
    with contextlib.closing(Clients(cluster, "transact:orders", "commit:orders")) as clients:
        clients.settle(8)
        yield from freezes(cluster, clients)


def main(directory: str, kafka: str, ours: str, name: str, partitions: str, kind: str = "ours") -> None:
    measurements = (election, rolling, freeze, first_writes, coordinators)
    measure = {function.__name__.replace("_", "-"): function for function in measurements}[name]
    cluster = Cluster(directory, kafka, ours, [kind] * 3, Loopback("no link is cut"), [], dict.fromkeys(NODES, kind))
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    try:
        cluster.start_all()
        for result in measure(cluster, int(partitions)):
            print(f"{kind}: {result}", flush=True)
    finally:
        cluster.end()


if __name__ == "__main__":
    main(*sys.argv[1:])
