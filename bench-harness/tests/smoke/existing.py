#!/usr/bin/env python3
"""Runs the harness on topics that already hold other records, with and without producers.

    existing.py MILLSTREAM MILLSTREAM-BENCH DIRECTORY
"""

import json
import os
import socket
import subprocess
import sys
import time
from pathlib import Path

FOREIGN = {"one": 30, "two": 40}
WORKLOAD = 'name = "existing"\nduration_s = 1\nwarm_up_s = 0\ntopics = { existing = ["one", "two"] }\n'


def call(*command, stdin=""):
    return subprocess.run([*command, "-b", address], input=stdin, capture_output=True, text=True, timeout=120)


def run(settings, *options):
    """Returns the numbers of acknowledged and delivered records."""
    Path("workload.toml").write_text(WORKLOAD + settings)
    Path("result.json").unlink(missing_ok=True)
    done = call(bench, "run", "workload.toml", "--threads", "3", "-o", "result.json", *options)
    assert Path("result.json").exists(), done
    result = json.loads(Path("result.json").read_text())
    # A busy host may make the generator late, or delay all acknowledgements beyond the one second.
    assert done.returncode == 0 or result["generator"]["is_only_late"] or "nothing was acknowledged" in done.stderr, done
    assert result["target"]["fsync"] == "every-ack", done
    records = result["records"]
    assert [records[it] for it in ("lost", "duplicated", "corrupted")] == [0] * 3, done
    return records["acked"], records["delivered"]


def check_all():
    for name, count in FOREIGN.items():
        call(millstream, "topic", "create", name, "--partitions", "2").check_returncode()
        call(millstream, "produce", name, stdin="foreign\n" * count).check_returncode()
    stored = sum(FOREIGN.values())
    produce = "produce = { rate = 50, producers = 2, per_topic = true }\n"
    acked, delivered = run(produce, "--verify", "--set", "consume.from=beginning")
    stored += acked
    assert acked > 0 and delivered == stored, (acked, delivered)
    acked, delivered = run(produce + 'consume = { consumers = 2, group = "classic", groups = 2, per_topic = true }')
    stored += acked
    assert acked == delivered > 0, (acked, delivered)
    # Consumers alone stop once they have read everything.
    counts = run('consume = { consumers = 2, from = "beginning" }', "--duration", "1h")
    assert counts == (0, 2 * stored), counts

    done = call(bench, "run", "workload.toml", "--set", 'topics.existing=["absent"]')
    assert done.returncode == 2 and "there is no topic absent" in done.stderr, done
    rejected = ["--set", "produce.idempotent=true", "--set", "topics.config.max.message.bytes=100"]
    done = call(bench, "run", "catch-up", *rejected)
    assert done.returncode == 1 and "failed to write the backlog" in done.stderr, done
    rows = call(millstream, "topic", "list").stdout.splitlines()[1:]
    assert [row.split()[0] for row in rows] == list(FOREIGN), rows


millstream, bench, directory = (Path(it).resolve() for it in sys.argv[1:])
directory.mkdir()
os.chdir(directory)
with socket.create_server(("127.0.0.1", 0)) as listener:
    address = f"127.0.0.1:{listener.getsockname()[1]}"
Path("server.properties").write_text(f"""log.dirs=data
listeners=PLAINTEXT://{address}
group.initial.rebalance.delay.ms=0
offsets.topic.num.partitions=1
cores=1
commit_log_bytes=16777216
""")
command = [millstream, "start", "--auto-format", "--config", "server.properties"]
with open("log", "w") as log, subprocess.Popen(command, env={}, stdout=log, stderr=log) as broker:
    try:
        deadline = time.monotonic() + 60
        while "  listening" not in Path("log").read_text():
            assert broker.poll() is None and time.monotonic() < deadline, Path("log").read_text()
            time.sleep(0.05)
        check_all()
    finally:
        broker.kill()
print("existing topics: ok")
