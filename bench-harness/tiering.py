#!/usr/bin/env python3
"""Measures tiered storage with two brokers of one core each, and SeaweedFS as the S3 server.

Uploads   A producer sends 1,000 requests of 16 KiB a second with acks=all, and latency counts from the time
          at which a request was due. Each round has a phase without uploads, one in which the producer's own
          segments are copied, and one in which a backlog is copied as fast as possible.
Reads     One consumer with Java's default of 1 MiB per fetch reads segments that are in no cache of the broker.
          The baseline downloads the same objects in ranges of 8 MiB, with the best of 2, 4 and 8 connections.
Replica   The time from a reassignment until the new replica is in the ISR, before and after tiering. A
          twentieth of the partition stays local.
Metadata  The time from the start of the process until ListOffsets returns the last tiered offset, and the
          memory at that point. These segments exist only as records in __remote_log_metadata.

A real object store runs elsewhere, so SeaweedFS gets only idle CPU time and keeps its data on a tmpfs.
With the defaults, a run takes about seven minutes, and needs 22 GiB of disk and 12 GiB of /dev/shm.
"""

import argparse
import http.client
import itertools
import json
import os
import random
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import median

from scripting import HOST, TIMEOUT_S, record_batch, require, wait_until
from tiering_client import EARLIEST_LOCAL, LATEST, LATEST_TIERED, Client, segment_records

MIB = 1 << 20
BUCKET, SEGMENT_BYTES, RANGE_BYTES, LONG_TIMEOUT_S = "tier", 64 * MIB, 8 * MIB, 1200
PORTS = itertools.count(random.randrange(20000, 30000))


def batch_of(records):
    return record_batch([random.randbytes(1015) for _ in range(records)])


def spread(values):
    return f"{median(values):.2f} ({min(values):.2f} to {max(values):.2f})"


class Server:
    def __init__(self, command, port, log):
        self.command, self.port, self.log, self.process = command, port, log, None

    def start(self):
        with self.log.open("w") as log:
            self.process = subprocess.Popen(self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        wait_until(f"{self.log.stem} listens", self.is_listening)

    def is_listening(self):
        require(self.process.poll() is None, f"{self.log.stem} exited:\n{self.log.read_text()}")
        with socket.socket() as probe:
            return probe.connect_ex((HOST, self.port)) == 0

    def stop(self):
        self.process.terminate()
        require(self.process.wait(TIMEOUT_S) == 0, f"{self.log.stem} failed:\n{self.log.read_text()}")

    def close(self):
        if self.process:
            self.process.kill()
            self.process.wait()


class ObjectStore(Server):
    def __init__(self, binary, directory):
        keys, actions = [{"accessKey": "bench", "secretKey": "bench"}], ["Admin", "Read", "Write", "List"]
        users = [{"name": "bench", "credentials": keys, "actions": actions}, {"name": "anonymous", "actions": actions}]
        (directory / "s3.json").write_text(json.dumps({"identities": users}))
        command = ["chrt", "--idle", "0", binary, "server", f"-dir={directory}", f"-ip={HOST}", f"-ip.bind={HOST}"]
        command += ["-master.telemetry=false", "-master.volumeSizeLimitMB=4096", "-volume.max=100", "-s3"]
        command += ["-s3.port.iceberg=0", f"-s3.config={directory}/s3.json"]
        for part in ("master", "volume", "filer", "s3"):
            port = next(PORTS)
            command += [f"-{part}.port={port}", f"-{part}.port.grpc={next(PORTS)}"]
        super().__init__(command, port, directory / "seaweedfs.log")

    def connect(self):
        return closing(http.client.HTTPConnection(HOST, self.port, timeout=TIMEOUT_S))

    def request(self, method, suffix="", body=None):
        with self.connect() as connection:
            connection.request(method, f"/{BUCKET}{suffix}", body)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def segments(self, topic):
        """The base offset, key and size of the first few hundred segments."""
        _, listing = self.request("GET", f"?list-type=2&prefix={topic}-")
        found = re.findall(r"<Key>([^<]*/(\d{20})-[^<]*\.log)</Key>.*?<Size>(\d+)<", listing)
        return sorted((int(offset), key, int(size)) for key, offset, size in found)

    def download(self, segments, connections):
        ranges = [(key, at) for _, key, size in segments for at in range(0, size, RANGE_BYTES)]

        def download_share(index):
            buffer, total = bytearray(RANGE_BYTES), 0
            with self.connect() as connection:
                for key, at in ranges[index::connections]:
                    connection.request("GET", f"/{BUCKET}/{key}", headers={"Range": f"bytes={at}-{at + RANGE_BYTES - 1}"})
                    total += connection.getresponse().readinto(buffer)
            return total

        with ThreadPoolExecutor(connections) as pool:
            return sum(pool.map(download_share, range(connections)))


class Broker(Server):
    def __init__(self, options, directory, settings):
        self.binary, self.directory, port = options.binary, directory, next(PORTS)
        settings = {"listeners": "PLAINTEXT://{}", "log.dirs": directory, "cores": 1, "http_listen": f"{HOST}:0"} | settings
        settings["listeners"] = settings["listeners"].format(f"{HOST}:{port}")
        config = directory.with_suffix(".properties")
        config.write_text("\n".join([f"{name}={value}" for name, value in settings.items()] + options.set))
        super().__init__([self.binary, "start", "--config", config], port, directory.with_suffix(".log"))

    def is_listening(self):
        return super().is_listening() and "  listening" in self.log.read_text()

    def run(self, arguments):
        command = [self.binary, *arguments.split(), "--bootstrap", f"{HOST}:{self.port}"]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, text=True, capture_output=True, timeout=TIMEOUT_S)
        require(done.returncode == 0, done.stderr)

    def create(self, topic, *configs):
        self.run(f"topic create {topic} --replica-assignment 1 -c " + " -c ".join(configs))
        wait_until(f"{topic} has a leader", lambda: self.offset(topic, LATEST) == 0)

    def configure(self, topic, configs):
        self.run(f"config set topic {topic} {configs}")

    def client(self):
        return closing(Client(self.port))

    def offset(self, topic, timestamp):
        with self.client() as client:
            return client.list_offset(topic, timestamp)

    def local_bytes(self, topic):
        return len(list(self.directory.glob(f"{topic}-0/*.log"))) * SEGMENT_BYTES

    def resident_mib(self):
        return int(re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{self.process.pid}/status").read_text())[1]) / 1024


def time_new_replica(leader, follower, topic):
    with leader.client() as client:
        started = time.monotonic()
        leader.run(f"cluster move {topic}:0 --to 1,2 --replicas 2 --yes --no-wait")
        wait_until("the new replica is in sync", lambda: client.isr_size(topic) == 2, LONG_TIMEOUT_S)
        seconds = time.monotonic() - started
    leader.run(f"cluster move {topic}:0 --to 1 --replicas 1 --yes")
    wait_until("the replica is deleted", lambda: not any(follower.directory.glob(f"{topic}-*")), LONG_TIMEOUT_S)
    return seconds


def paced_p99_ms(broker, topic, batch, seconds):
    with broker.client() as client, ThreadPoolExecutor(1) as receiver:
        start = time.monotonic() + 0.05
        due = [start + index / 1000 for index in range(round(seconds * 1000))]

        def latency(at):
            client.receive_produce(topic)
            return time.monotonic() - at

        latencies = receiver.submit(lambda: sorted(map(latency, due)))
        for at in due:
            time.sleep(max(0, at - time.monotonic()))
            client.send_produce(topic, 0, batch)
        return latencies.result()[len(due) * 99 // 100] * 1000


def measure_uploads(broker, options):
    batch, samples = batch_of(16), {"plain": [], "tiered": [], "backlog": []}
    broker.create("plain", f"segment.bytes={16 * MIB}")
    broker.create("tiered", f"segment.bytes={16 * MIB}", "remote.storage.enable=true")
    broker.configure("large", "remote.storage.enable=true remote.log.copy.disable=true")
    for topic in ("tiered", "plain"):
        paced_p99_ms(broker, topic, batch, 3)

    def sample(case, produced, copied):
        before = broker.offset(copied, LATEST_TIERED)
        p99_ms = paced_p99_ms(broker, produced, batch, options.sample)
        samples[case].append((p99_ms, (broker.offset(copied, LATEST_TIERED) - before) / 1024 / options.sample))

    for _ in range(options.rounds):
        sample("plain", "plain", "large")
        sample("tiered", "tiered", "tiered")
        broker.configure("large", "remote.log.copy.disable=false")
        sample("backlog", "plain", "large")
        broker.configure("large", "remote.log.copy.disable=true")
        time.sleep(2)
    print("| Uploads | Uploaded, MiB/s | Produce p99, ms | Ratio |\n|--|--:|--:|--:|")
    for name, own in zip(("None", "The producer's segments", "A backlog"), samples.values()):
        p99s, rates = zip(*own)
        require(not any(rates) if name == "None" else median(rates) > 0, f"upload rates of {rates} for: {name}")
        ratios = [p99 / plain for p99, (plain, _) in zip(p99s, samples["plain"])]
        print(f"| {name} | {median(rates):.0f} | {spread(p99s)} | {spread(ratios)} |")


def measure_reads(broker, store, options):
    local_start = broker.offset("large", EARLIEST_LOCAL)
    segments = [it for it in store.segments("large") if it[0] <= local_start]
    count, rates = min(16, (len(segments) - 1) // options.rounds), []
    # Backwards, so that no round reads what the previous one has prefetched.
    for first in reversed(range(0, count * options.rounds, count)):
        own = segments[first : first + count]
        total = sum(size for _, _, size in own)

        def rate(read, *arguments):
            started = time.monotonic()
            require(read(*arguments) == total, "another number of bytes was read")
            return total / MIB / (time.monotonic() - started)

        plain = max(rate(store.download, own, connections) for connections in (2, 4, 8))
        with broker.client() as client:
            rates.append((rate(client.consume, "large", own[0][0], segments[first + count][0]), plain))
    consumed, plain = map(median, zip(*rates))
    print(f"\nA consumer reads {consumed:.0f} MiB/s, a plain download {plain:.0f}: {spread([a / b for a, b in rates])}.")


def measure_cluster(leader, follower, store, options):
    total = round(options.gib * 1024) * MIB
    leader.create("large", f"segment.bytes={SEGMENT_BYTES}")
    with leader.client() as client:
        client.produce("large", 0, itertools.repeat(batch_of(128), total // (128 * 1024)))
    untiered_s = time_new_replica(leader, follower, "large")
    measure_uploads(leader, options)
    leader.configure("large", f"remote.log.copy.disable=false local.retention.bytes={total // 20}")
    local_max = total // 20 + 2 * SEGMENT_BYTES
    wait_until("local retention has run", lambda: leader.local_bytes("large") <= local_max, LONG_TIMEOUT_S)
    uncopied = lambda: leader.offset("large", LATEST) - leader.offset("large", LATEST_TIERED) - 1
    wait_until("the backlog is copied", lambda: uncopied() * 1024 <= SEGMENT_BYTES)
    measure_reads(leader, store, options)
    tiered_s = time_new_replica(leader, follower, "large")
    print(
        f"\nA new replica of {options.gib:g} GiB is in sync after {tiered_s:.1f} s, and without the tier after "
        f"{untiered_s:.1f} s: {untiered_s / tiered_s:.1f} times sooner."
    )


def measure_metadata(broker, options):
    """Registers each record of a topic as a remote segment."""
    broker.create("__remote_log_metadata", "retention.ms=-1")
    broker.create("many", "remote.storage.enable=true", "retention.ms=-1")
    with broker.client() as client:
        client.produce("many", 0, itertools.repeat(record_batch([b""] * 1000), options.segments // 1000 + 1))
    topic_id = (broker.directory / "many-0/partition.metadata").read_text().split()[-1]
    print("\n| Remote segments | Startup, s | Memory, MiB |\n|--:|--:|--:|")
    counts = [0, 1, options.segments // 10, options.segments // 2, options.segments]
    for known, count in itertools.pairwise(counts):
        values = [it for offset in range(known, count) for it in segment_records("many", topic_id, offset)]
        with broker.client() as client:
            batches = (record_batch(values[at : at + 1000]) for at in range(0, len(values), 1000))
            client.produce("__remote_log_metadata", 0, batches)
        is_loaded = lambda: broker.offset("many", LATEST_TIERED) == count - 1
        wait_until("the segments are known", is_loaded)
        seconds, memory = [], []
        for _ in range(options.rounds):
            broker.stop()
            started = time.monotonic()
            broker.start()
            wait_until("the segments are loaded", is_loaded)
            seconds.append(time.monotonic() - started)
            memory.append(broker.resident_mib())
        print(f"| {count:,} | {spread(seconds)} | {median(memory):.0f} |")


def run(options, stack):
    def temporary(parent):
        return Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="tiering.", dir=parent)))

    def started(server):
        stack.enter_context(closing(server)).start()
        return server

    directory = temporary(options.scratch)
    store = started(ObjectStore(options.weed, temporary(options.store_dir)))
    wait_until("the bucket exists", lambda: store.request("PUT")[0] == 200)
    wait_until("the store accepts writes", lambda: store.request("PUT", "/probe", bytes(MIB))[0] == 200)
    tiering = {
        "node.id": 1,
        "remote.log.storage.system.enable": "true",
        "remote.log.manager.task.interval.ms": 200,
        "log.retention.check.interval.ms": 1000,
        "log.initial.task.delay.ms": 0,
        "log.segment.delete.delay.ms": 0,
        "rlmm.config.remote.log.metadata.topic.num.partitions": 1,
        "rlmm.config.remote.log.metadata.topic.replication.factor": 1,
        "rlmm.config.remote.log.metadata.topic.min.isr": 1,
        "rsm.config.storage.backend.class": "io.aiven.kafka.tieredstorage.storage.s3.S3Storage",
        "rsm.config.storage.s3.bucket.name": BUCKET,
        "rsm.config.storage.s3.region": "us-east-1",
        "rsm.config.storage.s3.endpoint.url": f"http://{HOST}:{store.port}",
        "rsm.config.storage.s3.path.style.access.enabled": "true",
        "rsm.config.storage.aws.access.key.id": "bench",
        "rsm.config.storage.aws.secret.access.key": "bench",
    }
    controller = f"{HOST}:{next(PORTS)}"
    member = tiering | {
        "cluster_id": "tieringBenchmark00000A",
        "controller.quorum.voters": f"1@{controller}",
        "controller.listener.names": "CONTROLLER",
    }
    combined = {"process.roles": "broker,controller", "listeners": f"PLAINTEXT://{{}},CONTROLLER://{controller}"}
    leader = started(Broker(options, directory / "leader", member | combined))
    follower = started(Broker(options, directory / "follower", member | {"node.id": 2, "process.roles": "broker"}))
    measure_cluster(leader, follower, store, options)
    follower.close()
    leader.close()
    single = Broker(options, directory / "single", tiering | {"rsm.config.key.prefix": "single/"})
    measure_metadata(started(single), options)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    target = Path(__file__).resolve().parent.parent / "target"
    parser.add_argument("binary", help="the millstream binary")
    parser.add_argument("weed", help="the SeaweedFS binary")
    parser.add_argument("--scratch", type=Path, default=target, help="a directory on the disk to measure (target)")
    parser.add_argument("--store-dir", default="/dev/shm", help="where SeaweedFS keeps its data (/dev/shm)")
    parser.add_argument("--gib", type=float, default=10, help="the size of the large partition (10)")
    parser.add_argument("--rounds", type=int, default=5, help="repetitions of uploads, reads and restarts (5)")
    parser.add_argument("--sample", type=float, default=5, help="seconds per phase of the producer (5)")
    parser.add_argument("--segments", type=int, default=100_000, help="remote segments to load (100000)")
    parser.add_argument("--set", action="append", default=[], metavar="NAME=VALUE", help="a broker setting")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    sys.stdout.reconfigure(line_buffering=True)
    # The broker would take these for settings.
    for name in [it for it in os.environ if it.startswith("MILLSTREAM_")]:
        del os.environ[name]
    options.scratch.mkdir(parents=True, exist_ok=True)
    with ExitStack() as stack:
        run(options, stack)


if __name__ == "__main__":
    main()
