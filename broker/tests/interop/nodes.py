"""The nodes of a cluster, each Millstream or Apache Kafka, and the network between them."""
import base64
import concurrent.futures
import contextlib
import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import time

from kill_nine import Broker

CONTROLLER = 100
# This program and the clients in it, as one end of a network partition.
CLIENTS = "clients"
# The variables that name the binaries of Millstream's two implementations.
BINARIES = {"ours": "MILLSTREAM_BIN", "released": "RELEASED_BIN"}
# Short timeouts, so that sessions expire during a test.
SESSION_S, LAG_S = 3, 6
QUICK = [f"broker.session.timeout.ms={SESSION_S * 1000}", "broker.heartbeat.interval.ms=300", f"replica.lag.time.max.ms={LAG_S * 1000}", "controlled.shutdown.enable=true"]
COMMON = ["min.insync.replicas=2", "default.replication.factor=3", "offsets.topic.replication.factor=3", "offsets.topic.num.partitions=4", "transaction.state.log.replication.factor=3",
          "transaction.state.log.min.isr=2", "transaction.state.log.num.partitions=4", "group.initial.rebalance.delay.ms=0", "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
          "controller.listener.names=CONTROLLER", "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector"]
UNSHARE = ["unshare", "--net", "--mount", "--propagation", "private", "--pid", "--fork", "--kill-child", "--mount-proc"]


def free_port():
    return int(subprocess.run([pathlib.Path(__file__).parent / "free_port.sh"], check=True, capture_output=True, text=True).stdout)


def random_id():
    """A cluster or directory id. The first character is fixed, because a leading dash would read as an option."""
    return "M" + base64.urlsafe_b64encode(os.urandom(16)).decode()[1:21] + "A"


def run(*command):
    """Returns the command's output, and raises with it if the command fails."""
    done = subprocess.run(list(map(str, command)), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=300)
    if done.returncode:
        raise AssertionError(f"exit code {done.returncode}: {done.stdout[-400:]!r}")
    return done.stdout


def network():
    """Returns a network that can be partitioned, if the host allows namespaces.

    The program then re-executes itself in its own namespaces, so that all its processes and network settings
    end with it.
    """
    if os.environ.pop("NODES_APART", None):
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
        return Network()
    try:
        subprocess.run([*UNSHARE, "sh", "-c", "mount -t tmpfs none /run && ip link set lo up && ip netns add probe && ip link add probe type veth peer name eth0 netns probe && ip rule add from 10.0.1.2 blackhole"],
                       check=True, capture_output=True, text=True)
    except (FileNotFoundError, subprocess.CalledProcessError) as error:
        return Loopback((getattr(error, "stderr", None) or str(error)).strip().replace("\n", " "))
    sys.stdout.flush()
    # JVMs name a file in /tmp after their pid and print a warning on a clash, which pid namespaces make
    # likely.
    os.execvpe(UNSHARE[0], [*UNSHARE, sys.executable, *sys.argv], os.environ | {"NODES_APART": "1", "JDK_JAVA_OPTIONS": "-XX:-UsePerfData"})


class Loopback:
    """The fallback: nodes differ only by port."""
    listens = "127.0.0.1"

    def __init__(self, why):
        self.why = why

    def place(self, _):
        return "127.0.0.1", free_port(), []

    @staticmethod
    def second_port():
        return free_port()


class Network:
    """Each node has its own network namespace. This program's namespace routes between them."""
    listens, why = "", None

    def __init__(self):
        self.run("mount", "-t", "tmpfs", "none", "/run")
        self.run("ip", "link", "set", "lo", "up")
        ipv4 = pathlib.Path("/proc/sys/net/ipv4")
        (ipv4 / "ip_forward").write_text("1")
        # Reverse path filtering would turn a one-way partition into a two-way one.
        for devices in ("all", "default"):
            (ipv4 / "conf" / devices / "rp_filter").write_text("0")

    @staticmethod
    def run(*command):
        subprocess.run(command, check=True, capture_output=True)

    def place(self, node):
        name = f"n{node}"
        self.run("ip", "netns", "add", name)
        self.run("ip", "link", "add", name, "type", "veth", "peer", "name", "eth0", "netns", name)
        self.run("ip", "address", "add", f"10.0.{node}.1/24", "dev", name)
        self.run("ip", "link", "set", name, "up")
        for step in ("link set lo up", f"address add 10.0.{node}.2/24 dev eth0", "link set eth0 up", f"route add default via 10.0.{node}.1"):
            self.run("ip", "-n", name, *step.split())
        return f"10.0.{node}.2", 9092, ["ip", "netns", "exec", name]

    @staticmethod
    def second_port():
        return 9094

    @contextlib.contextmanager
    def partitioned(self, directions):
        """Drops packets in the given (source, target) directions. The source may be CLIENTS."""
        rules = [[*(["iif", "lo"] if source == CLIENTS else ["from", f"10.0.{source}.2"]), "to", f"10.0.{target}.2", "blackhole"] for source, target in directions]
        for rule in rules:
            self.run("ip", "rule", "add", *rule)
        try:
            yield
        finally:
            for rule in rules:
                self.run("ip", "rule", "delete", *rule)


class Cluster:
    """`kinds` lists the implementations of brokers 1, 2 and so on, and `controllers` maps node ids to theirs.
    A node that is in both has both roles. An implementation is `kafka`, `ours`, or `released` for the
    Millstream binary that RELEASED_BIN names.
    """

    def __init__(self, directory, kafka, ours, kinds, net, settings=QUICK, controllers=None, is_static=False, racks=None):
        released = ["env", f"MILLSTREAM_BIN={os.environ.get('RELEASED_BIN')}", ours, "resume"]
        self.directory, self.commands = pathlib.Path(directory), {"kafka": [kafka, "resume"], "ours": [ours, "resume"], "released": released}
        self.tool, self.network, self.settings, self.is_static, self.racks = kafka, net, settings, is_static, racks or {}
        self.id, self.kinds, self.controllers, self.nodes = random_id(), dict(enumerate(kinds, 1)), dict(controllers or {CONTROLLER: "kafka"}), {}
        self.places = {node: net.place(node) for node in self.controllers | self.kinds}
        self.addresses = {node: f"{host}:{port}" for node, (host, port, _) in self.places.items()}
        self.address = ",".join(self.addresses[node] for node in self.kinds)
        self.http = {node: f"{host}:{port + 1}" for node, (host, port, _) in self.places.items()}
        self.controller_addresses = {node: f"{self.places[node][0]}:{net.second_port()}" if node in self.kinds else self.addresses[node] for node in self.controllers}
        self.controller_address = ",".join(self.controller_addresses.values())
        voters = ",".join(f"{node}@{address}:{random_id()}" for node, address in self.controller_addresses.items())
        for node in self.places:
            self.configure(node)
        with concurrent.futures.ThreadPoolExecutor(2) as formats:
            list(formats.map(lambda node: self.format(node, *(["--initial-controllers", voters] if node in self.controllers and not is_static else [])), self.places))

    def kind(self, node):
        return (self.controllers | self.kinds)[node]

    def properties(self, node):
        return self.directory / f"node-{node}" / "server.properties"

    def data(self, node):
        return self.directory / f"node-{node}" / "data"

    def configure(self, node):
        roles = {"broker": ("PLAINTEXT", self.addresses[node])} if node in self.kinds else {}
        if node in self.controllers:
            roles["controller"] = "CONTROLLER", self.controller_addresses[node]
        static_voters = ",".join(f"{voter}@{address}" for voter, address in self.controller_addresses.items())
        lines = [f"node.id={node}", f"process.roles={','.join(roles)}", f"log.dirs={self.data(node)}", f"http_listen={self.http[node]}",
                 "listeners=" + ",".join(f"{name}://{self.network.listens}:{address.split(':')[1]}" for name, address in roles.values()),
                 "advertised.listeners=" + ",".join(f"{name}://{address}" for name, address in roles.values()),
                 f"controller.quorum.voters={static_voters}" if self.is_static else f"controller.quorum.bootstrap.servers={self.controller_address}", *COMMON, *self.settings]
        if node in self.kinds:
            lines.append(f"broker.rack={self.racks.get(node, f'r{node}')}")
        self.properties(node).parent.mkdir(parents=True)
        self.properties(node).write_text("\n".join(lines) + "\n")
        self.nodes[node] = Broker(self.command(node), str(self.properties(node).parent), self.places[node][1])

    def format(self, node, *quorum):
        """Node 1 is always formatted by Apache Kafka's tool, so that Millstream also starts on its files."""
        if node != 1 and BINARIES.get(self.kind(node), "") in os.environ:
            self.millstream("format", "--cluster-id", self.id, "--config", self.properties(node), *quorum, kind=self.kind(node))
        else:
            run(self.tool, "tool", "kafka.tools.StorageTool", "format", "-t", self.id, "-c", self.properties(node), *quorum)

    def replace_disk(self, node):
        shutil.rmtree(self.data(node))
        self.format(node, *(["--no-initial-controllers"] if node in self.controllers else []))

    def command(self, node):
        return [*self.places[node][2], *self.commands[self.kind(node)]]

    @staticmethod
    def millstream(*arguments, kind="ours"):
        return run("env", "-u", "MILLSTREAM_BIN", os.environ[BINARIES[kind]], *arguments)

    def quorum(self, witness=None):
        """The quorum's leader and replicas, as described through the broker `witness` or any other."""
        address, deadline = self.addresses[witness] if witness else self.address, time.monotonic() + 60
        while True:
            try:
                return json.loads(self.millstream("cluster", "quorum", "describe", "--json", "--timeout", 5, "--bootstrap", address))
            except AssertionError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.2)

    def start(self, *nodes):
        """Starts nodes concurrently."""
        with concurrent.futures.ThreadPoolExecutor(len(nodes) or 1) as starts:
            list(starts.map(lambda node: self.nodes[node].start(), nodes))

    def start_all(self):
        self.start(*(node for node in self.controllers if node not in self.kinds))
        self.start(*self.kinds)

    def swap_implementation(self, node):
        """Restarts a node as the other implementation, on the same data."""
        self.nodes[node].stop()
        self.start_as(node, "kafka" if self.kind(node) == "ours" else "ours")

    def start_as(self, node, kind):
        for role in (self.kinds, self.controllers):
            if node in role:
                role[node] = kind
        self.nodes[node].command = self.command(node)
        self.start(node)

    def end(self):
        for node in self.nodes.values():
            if node.pid:
                try:
                    os.kill(node.pid, signal.SIGCONT)
                    os.kill(node.pid, signal.SIGKILL)
                except ProcessLookupError:
                    pass
