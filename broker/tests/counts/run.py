#!/usr/bin/env python3
"""Counts what one Produce request costs a broker, and what its delivery to a waiting consumer adds.

The broker runs on io_uring twice: natively, and under Callgrind. Each count is a mean, so it includes a share of the
segment writes. Wakeups and system calls are those of the cores. Needs a C compiler, perf with access to tracepoints,
and a Valgrind that lets other threads run during io_uring_enter.
"""

import argparse
import contextlib
import os
import re
import socket
import struct
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from subprocess import PIPE

from client import TIMEOUT_S, TOPIC, Consumer, Producer, connect, create_topic

REQUESTS = 400
# Enough for the commit log to be created.
WARM_UP_REQUESTS = 300
# Callgrind makes the broker about this much slower. Its clock follows, or every task would count as a stall.
SLOWDOWN = 50
# By the core of the clients' connections. The partition is on core 1.
PLACES = {"same core": 1, "across cores": 0}
CALLS = {
    "task polls": r"^reactor::ring::tasks::Task::poll$",
    "allocations": r"^mi_(malloc|(m|z|re)alloc_aligned)$",
}
ROWS = ["instructions", *CALLS, "clock reads", "system calls", "wakeups", "bytes copied"]


class Broker:
    """A broker with the settings in `directory`/broker.toml."""

    def __init__(self, binary: Path, directory: Path, ports: list[int], is_profiled: bool) -> None:
        self.ports = ports
        self._binary = binary
        self._directory = directory
        self._is_profiled = is_profiled
        self._counters = directory / "counters"
        self._counters.write_bytes(bytes(16))
        preload = directory / "preload.so"
        source = Path(__file__).with_name("preload.c")
        flags = ["-std=c23", "-O2", "-Wall", "-Werror", "-fno-builtin", "-shared", "-fPIC"]
        subprocess.run(["cc", *flags, source, "-o", preload], check=True)
        callgrind = ["valgrind", "-q", "--tool=callgrind"]
        command = [*(callgrind if is_profiled else []), binary, "start", "--auto-format", "--config", "broker.toml"]
        variables = {"LD_PRELOAD": preload, "COUNTERS": self._counters, "SLOWDOWN": str(SLOWDOWN if is_profiled else 1)}
        self._process = subprocess.Popen(command, cwd=directory, env=os.environ | variables, stdout=subprocess.DEVNULL)

    def close(self) -> None:
        self._process.kill()
        self._process.wait()

    def wait_until_listening(self) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while self._process.poll() is None and time.monotonic() < deadline:
            with contextlib.suppress(ConnectionRefusedError):
                connect(self.ports[0]).close()
                return
            time.sleep(0.1)
        raise SystemExit("the broker did not start")

    def wait_until_idle(self) -> None:
        """Keeps one step's work from sharing a wakeup with the next."""
        time.sleep(0.008 if self._is_profiled else 0.001)

    @contextlib.contextmanager
    def counting(self, counts: Counter[str], profile: Path) -> Iterator[None]:
        if self._is_profiled:
            # Resets the counts.
            self._dump(profile)
            yield
            self._dump(profile)
            counts.update(read_profile(profile, self._binary))
        else:
            with self.counting_natively(counts):
                yield

    @contextlib.contextmanager
    def counting_natively(self, counts: Counter[str]) -> Iterator[None]:
        with self._counting_system_calls(counts):
            counts.subtract(self._native_totals())
            yield
            counts.update(self._native_totals())

    @contextlib.contextmanager
    def _counting_system_calls(self, counts: Counter[str]) -> Iterator[None]:
        threads = ",".join(it.name for it in self._cores())
        # perf counts while `cat` runs, which echoes a line once it does.
        command = ["perf", "stat", "-x,", "-e", "raw_syscalls:sys_enter", "--no-inherit", "-t", threads, "cat"]
        with subprocess.Popen(command, stdin=PIPE, stdout=PIPE, stderr=PIPE, text=True) as perf:
            print(file=perf.stdin, flush=True)
            assert perf.stdout.readline(), perf.stderr.read()
            yield
            counts["system calls"] = int(perf.communicate(timeout=TIMEOUT_S)[1].split(",")[0])

    def _cores(self) -> list[Path]:
        threads = Path(f"/proc/{self._process.pid}/task").iterdir()
        return [it for it in threads if (it / "comm").read_text().startswith("core-")]

    def _dump(self, profile: Path) -> None:
        vgdb = ["vgdb", f"--pid={self._process.pid}", "dump"]
        subprocess.run(vgdb, check=True, capture_output=True, timeout=TIMEOUT_S)
        next(self._directory.glob("callgrind.out.*.*")).replace(profile)

    def _native_totals(self) -> dict[str, int]:
        clock_reads, copied_bytes = struct.unpack("QQ", self._counters.read_bytes())
        cores = "".join((it / "status").read_text() for it in self._cores())
        wakeups = sum(map(int, re.findall(r"^voluntary_ctxt_switches:\s+(\d+)", cores, re.MULTILINE)))
        return {"clock reads": clock_reads, "bytes copied": copied_bytes, "wakeups": wakeups}


def start_alone(binary: Path, directory: Path, is_profiled: bool) -> Broker:
    """Each of the two cores has a listener, so that connections do not migrate."""
    ports = [free_port(), free_port()]
    (directory / "broker.toml").write_text(f"""
        reactor = 'ring'
        log.dirs = 'data'
        listeners = 'PLAINTEXT://127.0.0.1:0'
        listener.security.protocol.map = 'PLAINTEXT:PLAINTEXT,A:PLAINTEXT,B:PLAINTEXT'
        [[core]]
        listener = 'A://127.0.0.1:{ports[0]}'
        [[core]]
        listener = 'B://127.0.0.1:{ports[1]}'
        partitions = ['{TOPIC}-0']
    """)
    return Broker(binary, directory, ports, is_profiled)


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def read_profile(profile: Path, binary: Path) -> Counter[str]:
    """Instructions count only in the binary."""
    counts: Counter[str] = Counter()
    current: dict[str, str] = {}
    names: dict[tuple[str, str], str] = {}
    lines = iter(profile.read_text().splitlines())
    for line in lines:
        key, _, value = line.partition("=")
        if key in ("ob", "cob", "fn", "cfn"):
            # A name is spelled out only where its number first appears.
            number, _, name = value.partition(" ")
            current[key] = names.setdefault((key.removeprefix("c"), number), name)
        elif key == "calls":
            calls = int(value.split()[0])
            counts.update({row: calls for row, pattern in CALLS.items() if re.search(pattern, current["cfn"])})
            # The next line has the callee's costs.
            next(lines)
        elif current.get("ob") == str(binary) and (cost := re.match(r"[\d+*-]+ (\d+)", line)):
            counts["instructions"] += int(cost[1])
    assert all(counts[row] for row in ("instructions", *CALLS)), f"{profile} lacks the expected symbols: {counts}"
    return counts


def exchange(broker: Broker, producer: Producer, consumer: Consumer | None, requests: int) -> None:
    for _ in range(requests):
        if consumer:
            consumer.fetch()
            broker.wait_until_idle()
        producer.produce()
        if consumer:
            consumer.receive()
        broker.wait_until_idle()


def measure(broker: Broker, value_bytes: int, profiles: Path, columns: dict[str, Counter[str]]) -> None:
    broker.wait_until_listening()
    create_topic(broker.ports[0], TOPIC, [1])
    exchange(broker, Producer(broker.ports[0], value_bytes), None, WARM_UP_REQUESTS)
    for step in ("Produce", "Delivery"):
        for place, core in PLACES.items():
            producer = Producer(broker.ports[core], value_bytes)
            consumer = Consumer(broker.ports[core], producer.produce() + 1) if step == "Delivery" else None
            exchange(broker, producer, consumer, REQUESTS // 10)
            profile = profiles / f"{step} {place}".lower().replace(" ", "-")
            with broker.counting(columns.setdefault(f"{step}, {place}", Counter()), profile):
                exchange(broker, producer, consumer, REQUESTS)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="an optimized, dynamically linked broker with symbols")
    parser.add_argument("--value-bytes", type=int, default=1000, help="the size of each request's one record")
    parser.add_argument("--out", type=Path, default="target/counts", help="for the data and Callgrind's profiles")
    arguments = parser.parse_args()
    out = arguments.out.resolve()
    out.mkdir(parents=True, exist_ok=True)
    columns: dict[str, Counter[str]] = {}
    for is_profiled in (False, True):
        with (
            tempfile.TemporaryDirectory(dir=out) as directory,
            contextlib.closing(start_alone(arguments.binary.resolve(), Path(directory), is_profiled)) as broker,
        ):
            measure(broker, arguments.value_bytes, out, columns)
    for place in PLACES:
        columns[f"Delivery, {place}"].subtract(columns[f"Produce, {place}"])
    print(f"{'':14}", *(f"{name:>24}" for name in columns))
    for row in ROWS:
        print(f"{row:14}", *(f"{counts[row] / REQUESTS:24,.1f}" for counts in columns.values()))


if __name__ == "__main__":
    main()
