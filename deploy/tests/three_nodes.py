"""Runs the three nodes of a shipped deployment as local processes, with only addresses and paths replaced."""
import json
import pathlib
import re
import shutil
import subprocess
import tempfile

from broker import BINARY, ENVIRONMENT, TIMEOUT_S, free_ports, get, run, until

PORTS = ("9092", "9093", "9094", "9644")
# The shipped files are sized for a machine of their own.
SMALL = {"MILLSTREAM_CORES": "1", "MILLSTREAM_PINNING": "off"}


class Nodes:
    """`hosts` holds a regular expression for each node's host names. Nodes are addressed by their index."""

    def __init__(self, hosts):
        self.hosts, self.processes = hosts, {}
        self.directory = pathlib.Path(tempfile.mkdtemp(prefix="nodes-"))
        ports = free_ports()
        self.addresses = [{port: f"127.0.0.1:{next(ports)}" for port in PORTS} for _ in hosts]
        (self.directory / "bin").mkdir()
        (self.directory / "bin/millstream").symlink_to(pathlib.Path(BINARY).resolve())
        for node in range(3):
            self.volume(node).mkdir(parents=True)
            (self.directory / f"{node}/etc/millstream").mkdir(parents=True)

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        for node in list(self.processes):
            self.kill(node)
        for log in sorted(self.directory.glob("*.log")) if failure else []:
            print(f"--- {log.name}\n{log.read_text()[-3000:]}")
        shutil.rmtree(self.directory, ignore_errors=True)

    def volume(self, node):
        return self.directory / f"{node}/var/lib/millstream"

    def local(self, node, text):
        """Rewrites the text as this node sees it."""
        for host, addresses in zip(self.hosts, self.addresses):
            text = re.sub(rf"{host}:({'|'.join(PORTS)})\b", lambda it: addresses[it[1]], text)
        own = rf"(?:127\.0\.0\.1|(?<![\w.])):({'|'.join(PORTS)})\b"
        text = re.sub(own, lambda it: self.addresses[node][it[1]], text)
        return re.sub(r"(?<![\w/])/(var/lib|etc)/millstream", lambda it: f"{self.directory}/{node}{it[0]}", text)

    def write(self, node, name, text):
        (self.directory / f"{node}/etc/millstream" / name).write_text(self.local(node, text))

    def spawn(self, node, command, environment=None):
        variables = {name: self.local(node, value) for name, value in (environment or {}).items()}
        variables |= SMALL | {"PATH": f"{self.directory}/bin:{ENVIRONMENT['PATH']}"}
        with open(self.directory / f"{node}.log", "a") as log:
            self.processes[node] = subprocess.Popen(
                [self.local(node, word) for word in command],
                env=ENVIRONMENT | variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
            )

    def finish(self, node):
        """Waits for a command that prepares the node."""
        assert self.processes[node].wait(TIMEOUT_S) == 0, self.output(node)[-400:]

    def output(self, node):
        return (self.directory / f"{node}.log").read_text()

    def kill(self, node):
        process = self.processes.pop(node)
        process.kill()
        process.wait()

    def lose_disk(self, node):
        self.kill(node)
        shutil.rmtree(self.volume(node))
        self.volume(node).mkdir()

    def run(self, node, *arguments, stdin="", port="9092"):
        return run(*arguments, "--bootstrap", self.addresses[node][port], stdin=stdin)

    def is_ready(self, node):
        assert self.processes[node].poll() is None, self.output(node)[-400:]
        return get(f"http://{self.addresses[node]['9644']}/readyz")[0] == 200

    def until_whole(self):
        """Waits until all are ready, and the voters are their present directories."""
        until(lambda: all(map(self.is_ready, range(3))), "all nodes are ready")
        files = [file.read_text() for node in range(3) for file in self.volume(node).rglob("meta.properties")]
        directories = sorted(re.search(r"directory.id=(.*)", text)[1] for text in files)

        def voters():
            replicas = json.loads(self.run(1, "cluster", "quorum", "--json"))["replicas"]
            return sorted(it["directory_id"] for it in replicas if it["role"] != "observer")

        until(lambda: voters() == directories, "all nodes are voters")

    def survive_a_lost_disk(self, restart, port="9092"):
        """The first node, which started the cluster, rejoins it with an empty disk and is then needed."""
        self.until_whole()
        self.run(0, "topic", "create", "orders", port=port)
        self.run(0, "produce", "orders", stdin="before\n", port=port)
        self.lose_disk(0)
        self.run(1, "produce", "orders", stdin="during\n", port=port)
        restart()
        self.until_whole()
        self.kill(2)
        self.run(0, "produce", "orders", stdin="after\n", port=port)
        assert self.run(0, "consume", "orders", "-e", port=port) == "before\nduring\nafter\n"
