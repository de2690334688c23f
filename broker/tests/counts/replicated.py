#!/usr/bin/env python3
"""Counts what one batch with acks=all costs the leader and a follower of three replicas, and what it costs that
follower's broker as the only replica.

Each of the three brokers has one core. The counts include its health checks. Needs what run.py does, except Valgrind.
"""

import argparse
import contextlib
import subprocess
import tempfile
import time
from collections import Counter
from pathlib import Path

from client import Producer, create_topic
from run import REQUESTS, WARM_UP_REQUESTS, Broker, free_port

CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
ROWS = ["clock reads", "system calls", "wakeups", "bytes copied"]


def start_member(binary: Path, directory: Path, node: int, controller: str) -> Broker:
    """Node 1 is also the controller."""
    port = free_port()
    directory.mkdir()
    (directory / "broker.toml").write_text(f"""
        reactor = 'ring'
        cores = 1
        pinning = 'off'
        log.dirs = 'data'
        node.id = {node}
        process.roles = 'broker{",controller" if node == 1 else ""}'
        listeners = 'PLAINTEXT://127.0.0.1:{port}{f",CONTROLLER://{controller}" if node == 1 else ""}'
        controller.listener.names = 'CONTROLLER'
        controller.quorum.voters = '1@{controller}'
        metadata.max.idle.interval.ms = 0
    """)
    formatting = [binary, "format", "--config", "broker.toml", "--cluster-id", CLUSTER_ID]
    subprocess.run(formatting, cwd=directory, check=True, stdout=subprocess.DEVNULL)
    return Broker(binary, directory, [port], is_profiled=False)


def exchange(producer: Producer, requests: int) -> None:
    for _ in range(requests):
        producer.produce()
        time.sleep(0.002)


def measure(brokers: list[Broker], value_bytes: int) -> dict[str, Counter[str]]:
    _, leader, follower = brokers
    create_topic(leader.ports[0], "replicated", [2, 3, 1])
    create_topic(leader.ports[0], "alone", [3])
    time.sleep(2)
    replicated = Producer(leader.ports[0], value_bytes, "replicated")
    alone = Producer(follower.ports[0], value_bytes, "alone")
    runs = {"Leader": (leader, replicated), "Follower": (follower, replicated), "Only replica": (follower, alone)}
    columns: dict[str, Counter[str]] = {}
    for name, (broker, producer) in runs.items():
        exchange(producer, 2 * WARM_UP_REQUESTS)
        with broker.counting_natively(columns.setdefault(name, Counter())):
            exchange(producer, REQUESTS)
    return columns


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="an optimized, dynamically linked broker")
    parser.add_argument("--value-bytes", type=int, default=1000, help="the size of each request's one record")
    parser.add_argument("--out", type=Path, default="target/counts", help="for the data")
    arguments = parser.parse_args()
    arguments.out.mkdir(parents=True, exist_ok=True)
    controller = f"127.0.0.1:{free_port()}"
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=arguments.out.resolve())))
        starts = (start_member(arguments.binary.resolve(), directory / str(it), it, controller) for it in (1, 2, 3))
        brokers = [stack.enter_context(contextlib.closing(broker)) for broker in starts]
        for broker in brokers:
            broker.wait_until_listening()
        time.sleep(2)
        columns = measure(brokers, arguments.value_bytes)
    print(f"{'':14}", *(f"{name:>14}" for name in columns))
    for row in ROWS:
        print(f"{row:14}", *(f"{counts[row] / REQUESTS:14,.1f}" for counts in columns.values()))


if __name__ == "__main__":
    main()
