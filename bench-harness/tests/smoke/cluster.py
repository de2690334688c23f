#!/usr/bin/env python3
"""Runs the commands without a workload file on two nodes, and checks their metrics against /proc.

    cluster.py MILLSTREAM MILLSTREAM-BENCH DIRECTORY
"""

import json
import os
import socket
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

NODES = (1, 2)


def free_addresses():
    with ExitStack() as sockets:
        port = lambda: sockets.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1]
        return [{node: f"127.0.0.1:{port()}" for node in NODES} for _ in range(3)]


def start_node(node):
    Path(f"{node}.properties").write_text(f"""cluster_id=q1Sh-9_ISia_zwGINzRvyQ
node.id={node}
process.roles=broker,controller
listeners=PLAINTEXT://{brokers[node]},CONTROLLER://{controllers[node]}
controller.listener.names=CONTROLLER
controller.quorum.voters={",".join(f"{it}@{controllers[it]}" for it in NODES)}
http_listen={http[node]}
log.dirs=data-{node}
default.replication.factor=2
offsets.topic.replication.factor=2
offsets.topic.num.partitions=2
transaction.state.log.replication.factor=2
transaction.state.log.num.partitions=2
share.coordinator.state.topic.replication.factor=2
share.coordinator.state.topic.num.partitions=2
group.initial.rebalance.delay.ms=0
cores=1
pinning=off
commit_log_bytes=16777216
""")
    with open(f"{node}.log", "w") as log:
        process = subprocess.Popen([millstream, "start", "--config", f"{node}.properties"], env={}, stdout=log, stderr=log)
    processes.callback(processes.enter_context(process).kill)
    return process


def run(arguments, load):
    done = subprocess.run([bench, *arguments.split()], capture_output=True, text=True, timeout=120)
    assert done.returncode == 0 and f"{load}, 2 replicas, 2 brokers, fsync: " in done.stdout, done
    return done


def cpu_seconds():
    fields = [Path(f"/proc/{it.pid}/stat").read_text().rsplit(")", 1)[1].split() for it in nodes]
    return sum(int(it[11]) + int(it[12]) for it in fields) / os.sysconf("SC_CLK_TCK")


def check_all():
    bootstrap = ",".join(brokers.values())
    metrics = "+".join(f"http://{it}/metrics" for it in http.values())
    target = f"--target external,bootstrap={bootstrap},metrics={metrics} --settle 0s"
    run(f"groups commits -b {bootstrap} --groups 1 --members 1 --warm-up 0s --duration 0.2s", "no records")
    load = "--records 10000 --partitions 2 --workers 2 --batch 5 --max-records 5"
    run(f"queue {target} --rounds 1 {load} -o queue", "5.00 records per batch")

    before = cpu_seconds()
    load = "--producers 2 --partitions 2 --consume --aborts 20 --rate 1000000"
    done = run(f"transactions {target} {load} --warm-up 0s --duration 3s -o transactions.json", "no keys, 5.00 records per batch")
    assert "Verified" in done.stdout and "MARKED: missed its rate" in done.stdout, done
    cost = json.loads(Path("transactions.json").read_text())["broker"]
    if cost:
        assert (cost["scraped_brokers"], cost["cores"]) == (2, 2), cost
        # /proc rounds to ticks.
        assert 0 < cost["user_s"] <= cpu_seconds() - before + 0.04, cost
    else:
        # A busy host may delay a scrape, but it must have been understood.
        assert "a scrape took" in done.stderr, done


millstream, bench, directory = (Path(it).resolve() for it in sys.argv[1:])
directory.mkdir()
os.chdir(directory)
brokers, controllers, http = free_addresses()
with ExitStack() as processes:
    nodes = [start_node(it) for it in NODES]
    deadline = time.monotonic() + 60
    for node, process in zip(NODES, nodes):
        while "  listening" not in (log := Path(f"{node}.log").read_text()):
            assert process.poll() is None and time.monotonic() < deadline, log
            time.sleep(0.05)
    check_all()
print("commands on a cluster: ok")
