#!/usr/bin/env python3
"""Applications get past a frozen node, in a cluster with default timeouts.

  failover.py DIR KAFKA.SH BROKER.SH FRANZ-GO

Each application takes `ADDRESSES TOPIC tuned|default`. It writes consecutive numbers to three partitions, reads
them in a group, and prints `PARTITION OFFSET NUMBER`. The frozen node leads one partition, coordinates the groups
and is the first bootstrap address. The longest pause between records is printed, but not checked.

CLIENT_SETTINGS   `tuned`, which are those of docs/develop/connecting.md, or `default`
VICTIM            `standby` or `active`: the node's role as a controller
"""
import contextlib
import itertools
import os
import pathlib
import signal
import subprocess
import sys
import threading
import time

HERE = pathlib.Path(__file__).parent
sys.path.insert(0, str(HERE / "python"))

from nodes import Cluster, Loopback
from scenario import Report, assert_equal, eventually

# The timeout outlasts the test, so the commands must notice the failover by themselves.
OWN_CLIENT = r"""
"$0" consume "$2" --bootstrap "$1" --timeout 10m --group "$2" --format '%p %o %s\n' &
for ((number = 0; ; number++)); do
  printf '{"partition": %d, "payload": "%d"}\n' 0 $number 1 $number 2 $number
  sleep 0.1
done | "$0" produce "$2" --bootstrap "$1" --timeout 10m --json
"""


class Application:
    def __init__(self, command):
        # For each partition, the number at each offset and when it was first read.
        self.records = [{}, {}, {}]
        self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, start_new_session=True)
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        for line in self.process.stdout:
            partition, offset, number = map(int, line.split())
            self.records[partition].setdefault(offset, (number, time.monotonic()))

    def progress(self):
        """Returns a check that every partition delivers 20 more records, and each number once and in order."""
        wanted = max(map(len, self.records)) + 20

        def check():
            eventually(lambda: [len(it) >= wanted for it in self.records], [True] * 3, "partitions that deliver", 150)
            for records in self.records:
                numbers = [number for number, _ in records.copy().values()]
                assert_equal(numbers, list(range(len(numbers))))
        return check

    def pause(self, since):
        times = ([since, *(at for _, at in it.copy().values() if at > since), time.monotonic()] for it in self.records)
        return max(after - before for one in times for before, after in itertools.pairwise(one))

    def end(self):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)


def freeze(pid, applications, report):
    def check_all(what):
        for name, check in [(name, it.progress()) for name, it in applications.items()]:
            report.check(f"{name} {what}", check)

    check_all("writes and reads")
    os.kill(pid, signal.SIGSTOP)
    frozen = time.monotonic()
    check_all("continues while a node is frozen")
    print("pauses: " + ", ".join(f"{name} {it.pause(frozen):.1f} s" for name, it in applications.items()))
    os.kill(pid, signal.SIGCONT)
    check_all("continues after the node has woken")


def main(directory, kafka, ours, franz_go):
    commands = {"java": [kafka, "run", "Failover"], "librdkafka": [sys.executable, HERE / "python" / "confluent_failover.py"], "franz-go": [franz_go, "failover"],
                "millstream": ["env", "-u", "MILLSTREAM_BIN", "bash", "-c", OWN_CLIENT, os.environ["MILLSTREAM_BIN"]]}
    cluster = Cluster(directory, kafka, ours, ["ours"] * 3, Loopback("no link is cut"), settings=[], controllers=dict.fromkeys([1, 2, 3], "ours"))
    report, applications = Report("failover"), {}
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with contextlib.ExitStack() as running:
        running.callback(cluster.end)
        cluster.start_all()
        active = cluster.quorum()["leader"]
        nodes = sorted(cluster.kinds, key=lambda node: (node == active) != (os.environ.get("VICTIM") == "active"))
        replicas = [":".join(map(str, nodes[first:] + nodes[:first])) for first in range(3)]
        address = ",".join(cluster.addresses[node] for node in nodes)
        cluster.millstream("topic", "create", "__consumer_offsets", "--replica-assignment", replicas[0], "--config", "cleanup.policy=compact", "--bootstrap", address)
        cluster.millstream("topic", "create", *commands, "--replica-assignment", ",".join(replicas), "--bootstrap", address)
        for name, command in commands.items():
            applications[name] = Application([*command, address, name, os.environ.get("CLIENT_SETTINGS", "tuned")])
            running.callback(applications[name].end)
        freeze(cluster.nodes[nodes[0]].pid, applications, report)
    return report.failed


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
