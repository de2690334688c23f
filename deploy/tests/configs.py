#!/usr/bin/env python3
"""Checks that each shipped configuration file is valid, and that a broker serves records with it."""
import pathlib

from broker import Broker, run
from checks import check
from three_nodes import Nodes

DEPLOY = pathlib.Path(__file__).parent.parent


def test_for(file):
    def test():
        report = run("config", "check", "--offline", str(file))
        assert report.endswith(f"{file} is fine\n") and "warning" not in report, report
        # A file's reserve fits the disk that it is for, and may exceed the free space here.
        with Broker("--config", str(file), "--set", "reserve_bytes=1M") as broker:
            broker.run("produce", "greetings", stdin="hello\n")
            assert broker.run("consume", "greetings", "-e") == "hello\n"
            assert broker.stop() == 0, broker.output()

    test.__doc__ = f"{file.name} is accepted, and a broker serves records with it"
    return test


def three_nodes():
    """The files in three-nodes form a cluster, which survives the loss of the first node's disk."""
    config, cluster_id = "--config=/etc/millstream/broker.toml", run("format", "--random-id").strip()
    with Nodes([rf"node-{number}\.example\.com" for number in (1, 2, 3)]) as nodes:
        def start(node, flag):
            nodes.spawn(node, ["millstream", "format", config, f"--cluster-id={cluster_id}", flag])
            nodes.finish(node)
            nodes.spawn(node, ["millstream", "start", config])

        for node in range(3):
            file = DEPLOY / f"three-nodes/node-{node + 1}.toml"
            report = run("config", "check", "--offline", str(file))
            assert report.endswith(f"{file} is fine\n") and "warning" not in report, report
            nodes.write(node, "broker.toml", file.read_text())
            start(node, "--no-initial-controllers" if node else "--standalone")
        nodes.survive_a_lost_disk(lambda: start(0, "--no-initial-controllers"))


FILES = [DEPLOY / "broker.toml", *sorted((DEPLOY / "machines").glob("*.toml"))]
check("configs", *map(test_for, FILES), three_nodes)
