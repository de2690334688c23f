#!/usr/bin/env python3
"""Checks that the harness batches as Java's producer does: the same workloads must give the same records per batch
and requests per second.

    calibrate.py MILLSTREAM MILLSTREAM-BENCH DIRECTORY [OPTION OF `run` ...]
"""

import json
import os
import subprocess
import sys
import time
from collections import namedtuple
from pathlib import Path

HERE = Path(__file__).resolve().parent
INTEROP = HERE.parents[2] / "broker/tests/interop"
TOLERANCE = 0.25
SECONDS = 6
PARTITIONS = 16
# With this topic setting, a slow disk does not hold up requests and so enlarge the batches.
CACHING = "write.caching"
# A stalled host distorts one attempt, and a wrong rule all of them.
ATTEMPTS = 3

Case = namedtuple("Case", "rate bytes keys linger_ms batch_bytes")
# Requests are about 200 ms apart, which is long against the delays of a busy host.
CASES = {
    "keyless-lingering": Case(200, 100, 0, 200, 16384),
    "keyless-full": Case(80, 1024, 0, 1000, 16384),
    "keyed-lingering": Case(200, 100, 100_000, 200, 16384),
    "keyed-full": Case(200, 1024, 100_000, 1000, 5000),
}


def output_of(*command):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=600).stdout.strip()


def figures(records, batches, requests):
    return {"records per batch": records / batches, "requests per second": requests / SECONDS}


def start_harness(name, case):
    keys = f'kind = "uniform", count = {case.keys}' if case.keys else 'kind = "none"'
    Path(f"{name}.toml").write_text(f"""name = "{name}"
duration_s = {SECONDS}
warm_up_s = 1
topics = {{ partitions = {PARTITIONS}, config = {{ "{CACHING}" = "true" }} }}
records = {{ bytes = {case.bytes}, keys = {{ {keys} }} }}
produce = {{ rate = {case.rate}, linger_ms = {case.linger_ms}, batch_bytes = {case.batch_bytes}, idempotent = true }}
consume = {{ consumers = 0 }}
""")
    Path(f"{name}.json").unlink(missing_ok=True)
    command = [bench, "run", f"{name}.toml", "--bootstrap", address, "--output", f"{name}.json", *options]
    return subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)


def harness_figures(name, process):
    # Exit code 1 may only mean that the host was too busy to keep the schedule.
    errors = process.communicate(timeout=120)[1]
    assert Path(f"{name}.json").exists(), errors
    traffic = json.loads(Path(f"{name}.json").read_text())["traffic"]
    return figures(traffic["records"], traffic["batches"], traffic["requests"])


def java_figures(cases):
    arguments = [",".join(map(str, (address, name, SECONDS, *case))) for name, case in cases.items()]
    jvm = ["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", f"{jars}/*"]
    rows = map(str.split, output_of("java", *jvm, HERE / "Calibrate.java", *arguments).splitlines())
    return {name: figures(*map(int, counts)) for name, *counts in rows}


def disagreeing(cases):
    processes = {name: start_harness(name, case) for name, case in cases.items()}
    java, wrong = java_figures(cases), {}
    for name, process in processes.items():
        for figure, ours in harness_figures(name, process).items():
            print(f"{name}: {ours:.1f} {figure}, and {java[name][figure]:.1f} with Java")
            if abs(ours / java[name][figure] - 1) > TOLERANCE:
                wrong[name] = cases[name]
    return wrong


def start_broker():
    Path("server.properties").write_text(f"log.dirs=data\nlisteners=PLAINTEXT://{address}\n")
    with open("log", "w") as log:
        return subprocess.Popen([millstream, "start", "--auto-format", "--config", "server.properties", "--shards", "1"], env={}, stdout=log, stderr=log)


millstream, bench, directory = (Path(it).resolve() for it in sys.argv[1:4])
options = sys.argv[4:]
jars = output_of(INTEROP / "kafka.sh", "jars")
address = f"127.0.0.1:{os.environ.get('PORT') or output_of(INTEROP / 'free_port.sh')}"
directory.mkdir()
os.chdir(directory)
with start_broker() as broker:
    try:
        deadline = time.monotonic() + 60
        while "  listening" not in Path("log").read_text():
            assert broker.poll() is None and time.monotonic() < deadline, Path("log").read_text()
            time.sleep(0.05)
        for topic in CASES:
            output_of(millstream, "topic", "create", topic, "-b", address, f"--partitions={PARTITIONS}", f"--config={CACHING}=true")
        left = CASES
        for _ in range(ATTEMPTS):
            left = left and disagreeing(left)
    finally:
        broker.kill()
assert not left, f"the harness and Java's producer differ by more than {TOLERANCE:.0%}: {', '.join(left)}"
print("calibration: ok")
