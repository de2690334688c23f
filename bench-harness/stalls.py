#!/usr/bin/env python3
"""Measures how much administrative work on a large broker delays a paced producer.

One broker with one core holds 100,000 partitions. Each round measures the producer's ack latency twice, in
alternating order: alone, and beside a loop that scrapes the metrics, sends DescribeLogDirs, creates and deletes
1,000 partitions, and lets 100 members join and leave a KIP-848 group. That loop runs at the lowest priority and
parses no large response, so that it takes little CPU from the broker. The ratio is the median of the rounds' own.
"""

import argparse
import itertools
import json
import os
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from statistics import median

from scripting import TIMEOUT_S, Broker, require, wait_until

CREATE_TOPICS, DELETE_TOPICS, DESCRIBE_LOG_DIRS, CONSUMER_GROUP_HEARTBEAT, FIND_COORDINATOR = 19, 20, 35, 68, 10
TOPIC_PARTITIONS, SUBSCRIBED_TOPICS, MEMBERS = 1000, 5, 100
JOIN_EPOCH, LEAVE_EPOCH = 0, -1
COORDINATOR_ERRORS = (14, 15, 16)
WORKLOAD = """name = "stalls"
warm_up_s = 1
topics = { partitions = 8, prime = true }
produce = { rate = 1000 }
consume = { consumers = 0 }
"""


def string(text):
    return struct.pack(">h", len(text)) + text.encode()


def compact_string(text):
    return bytes([len(text) + 1]) + text.encode()


class Admin:
    def __init__(self, broker, subscription):
        self.broker, self.subscription = broker, subscription
        self.connection, self.unused = broker.connect("kafka"), bytearray(1 << 20)
        self.numbers = itertools.count()

    def receive(self, count):
        data = b""
        while len(data) < count:
            data += (part := self.connection.recv(count - len(data)))
            require(part, "the broker closed the connection")
        return data

    def discard(self, connection, limit):
        """With MSG_TRUNC, the kernel drops the bytes without copying them."""
        return connection.recv_into(self.unused, min(limit, len(self.unused)), socket.MSG_TRUNC)

    def call(self, key, version, body, error_at):
        """Returns the error code at this offset after the correlation id."""
        self.connection.sendall(struct.pack(">ihhih", 10 + len(body), key, version, 0, 0) + body)
        left, error = struct.unpack(f">i{4 + error_at}xh", self.receive(10 + error_at))
        left -= 6 + error_at
        while left:
            left -= (count := self.discard(self.connection, left))
            require(count, "the broker closed the connection")
        return error

    def create(self, topic):
        body = struct.pack(">i", 1) + string(topic) + struct.pack(">ihiii?", TOPIC_PARTITIONS, 1, 0, 0, TIMEOUT_S * 1000, False)
        check("CreateTopics", self.call(CREATE_TOPICS, 2, body, 10 + len(topic)))

    def create_and_delete(self):
        self.create(topic := f"new-{next(self.numbers)}")
        body = struct.pack(">i", 1) + string(topic) + struct.pack(">i", TIMEOUT_S * 1000)
        check("DeleteTopics", self.call(DELETE_TOPICS, 1, body, 10 + len(topic)))

    def describe_log_dirs(self):
        check("DescribeLogDirs", self.call(DESCRIBE_LOG_DIRS, 1, struct.pack(">i", -1), 8))

    def scrape(self):
        with self.broker.connect("metrics") as connection:
            connection.sendall(f"GET /metrics HTTP/1.0\r\nHost: {self.broker.address('metrics')}\r\n\r\n".encode())
            require(connection.recv(12).endswith(b"200"), "a scrape failed")
            while self.discard(connection, len(self.unused)):
                pass

    def heartbeat(self, group, member, epoch):
        body = b"\0" + compact_string(group) + compact_string(member) + struct.pack(">ixxi", epoch, TIMEOUT_S * 1000)
        body += bytes([len(self.subscription) + 1]) + b"".join(map(compact_string, self.subscription))
        # No pattern, the default assignor, no owned partitions, no tagged fields.
        return self.call(CONSUMER_GROUP_HEARTBEAT, 1, body + b"\0\0\1\0", 5)

    def has_coordinator(self, group):
        error = self.call(FIND_COORDINATOR, 0, string(group), 0) or self.heartbeat(group, "nobody", LEAVE_EPOCH)
        return error not in COORDINATOR_ERRORS

    def rebalance(self):
        group, members = f"group-{next(self.numbers)}", [uuid.uuid4().hex for _ in range(MEMBERS)]
        wait_until("the group has a coordinator", lambda: self.has_coordinator(group))
        for epoch, member in itertools.product((JOIN_EPOCH, LEAVE_EPOCH), members):
            check("ConsumerGroupHeartbeat", self.heartbeat(group, member, epoch))


STEPS = {"scrape": Admin.scrape, "log-dirs": Admin.describe_log_dirs, "topics": Admin.create_and_delete, "rebalance": Admin.rebalance}


def check(api, error):
    require(error == 0, f"{api} failed with error code {error}")


def disturb(admin, steps, stop):
    """Returns the number of loops, and this thread's share of a CPU."""
    os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), 19)
    loops, began = 0, time.monotonic()
    while not stop.is_set():
        for step in steps:
            STEPS[step](admin)
        loops += 1
    return loops, time.thread_time() / (time.monotonic() - began)


def is_idle(broker):
    before = broker.cpu_seconds()
    time.sleep(0.5)
    return broker.cpu_seconds() - before < 0.05


def produce(broker, options):
    """Returns the p99 in ms, and a description of the run."""
    workload, output = broker.data.with_name("workload.toml"), broker.data.with_name("result.json")
    workload.write_text(WORKLOAD)
    output.unlink(missing_ok=True)
    command = [options.bench, "run", workload, "--bootstrap", broker.address("kafka"), "--output", output]
    done = subprocess.run([*command, f"--rate={options.rate}", f"--duration={options.duration}s"], capture_output=True, text=True)
    require(output.exists(), done.stderr)
    result = json.loads(output.read_text())
    is_late = result["generator"]["is_only_late"]
    require(done.returncode == 0 or is_late, done.stderr)
    p50, p99, longest = (result["latency"]["ack"][it] / 1e3 for it in ("p50_us", "p99_us", "max_us"))
    late = f" (generator late: p99 {result['generator']['lag']['p99_us'] / 1e3:.2f})" if is_late else ""
    return p99, f"p50 {p50:.2f}, p99 {p99:.2f}, max {longest:.2f} ms{late}"


def produce_disturbed(admin, options):
    stop = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        disturbing = pool.submit(disturb, admin, options.steps, stop)
        try:
            p99, text = produce(admin.broker, options)
        finally:
            stop.set()
    loops, cpu = disturbing.result()
    require(loops > 1, "the loop did not complete during the run; raise --duration")
    return p99, f"{text}; {loops} loops, whose client used {cpu:.1%} of a CPU"


def compare(broker, options):
    topics = [f"idle-{number}" for number in range(max(1, options.partitions // TOPIC_PARTITIONS))]
    admin = Admin(broker, topics[:SUBSCRIBED_TOPICS])
    for topic in topics:
        admin.create(topic)
    # The first group creates the offsets topic.
    admin.rebalance()
    p99s = {"alone": [], "disturbed": []}
    for number in range(1, options.rounds + 1):
        for case in sorted(p99s, reverse=number % 2 == 0):
            wait_until("the broker is idle", lambda: is_idle(broker), 5 * TIMEOUT_S)
            p99, text = produce(broker, options) if case == "alone" else produce_disturbed(admin, options)
            p99s[case].append(p99)
            print(f"round {number}, {case:>9}: {text}", flush=True)
    ratios = [disturbed / alone for alone, disturbed in zip(*p99s.values())]
    print(
        f"\np99 at {len(topics) * TOPIC_PARTITIONS:,} partitions: {median(p99s['alone']):.2f} ms alone, "
        f"{median(p99s['disturbed']):.2f} ms disturbed; ratio {median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
    )


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    target = Path(__file__).resolve().parent.parent / "target"
    parser.add_argument("binary", help="the millstream binary")
    parser.add_argument("bench", help="the millstream-bench binary")
    parser.add_argument("--scratch", type=Path, default=target, help="a directory on the disk to measure (target)")
    parser.add_argument("--partitions", type=int, default=100_000, help="idle partitions, in whole thousands (100000)")
    parser.add_argument("--rate", type=float, default=1000, help="records of 1 KiB per second (1000)")
    parser.add_argument("--rounds", type=int, default=5, help="pairs of runs (5)")
    parser.add_argument("--duration", type=float, default=8, help="measured seconds per run (8)")
    parser.add_argument("--steps", nargs="+", choices=STEPS, default=list(STEPS), help="the work in the loop (all)")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    # The broker would take these for settings.
    for name in [it for it in os.environ if it.startswith("MILLSTREAM_")]:
        del os.environ[name]
    options.scratch.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="stalls.", dir=options.scratch) as directory:
        with closing(Broker(options.binary, Path(directory))) as broker:
            # Otherwise deleted files would disturb a later run, and most joins would compute no assignment.
            broker.start("log.segment.delete.delay.ms=0", "group.consumer.assignment.interval.ms=0")
            compare(broker, options)


if __name__ == "__main__":
    main()
