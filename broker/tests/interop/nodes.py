"""The nodes of a cluster whose controller is Apache Kafka's, and the network between them."""
import concurrent.futures
import contextlib
import os
import pathlib
import signal
import subprocess
import sys

from kill_nine import Broker

CONTROLLER = 100
# Sessions short enough to see them end.
SESSION_S, LAG_S = 3, 6
QUICK = [f"broker.session.timeout.ms={SESSION_S * 1000}", "broker.heartbeat.interval.ms=300", f"replica.lag.time.max.ms={LAG_S * 1000}", "controlled.shutdown.enable=true"]
COMMON = ["min.insync.replicas=2", "default.replication.factor=3", "offsets.topic.replication.factor=3", "offsets.topic.num.partitions=4", "transaction.state.log.replication.factor=3",
          "transaction.state.log.min.isr=2", "transaction.state.log.num.partitions=4", "group.initial.rebalance.delay.ms=0", "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
          "controller.listener.names=CONTROLLER", "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector"]
APART = ["unshare", "--net", "--mount", "--propagation", "private", "--pid", "--fork", "--kill-child", "--mount-proc"]


def free_port():
    return int(subprocess.run([pathlib.Path(__file__).parent / "free_port.sh"], check=True, capture_output=True, text=True).stdout)


def network():
    """One that can be cut, where this machine allows it. This program begins anew in namespaces of its own, which end with it, however it ends, and all that was set and started in them does too."""
    if os.environ.pop("NODES_APART", None):
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
        return Network()
    try:
        subprocess.run([*APART, "sh", "-c", "mount -t tmpfs none /run && ip link set lo up && ip netns add probe && ip link add probe type veth peer name eth0 netns probe && ip rule add from 10.0.1.2 blackhole"],
                       check=True, capture_output=True, text=True)
    except (FileNotFoundError, subprocess.CalledProcessError) as error:
        return Loopback((getattr(error, "stderr", None) or str(error)).strip().replace("\n", " "))
    sys.stdout.flush()
    # A JVM leaves a file with its process's number in /tmp, and complains on standard output about another's; these numbers are not the machine's.
    os.execvpe(APART[0], [*APART, sys.executable, *sys.argv], os.environ | {"NODES_APART": "1", "JDK_JAVA_OPTIONS": "-XX:-UsePerfData"})


class Loopback:
    """Nodes are told apart by their ports."""
    listens = "127.0.0.1"

    def __init__(self, why):
        self.why = why

    def place(self, _):
        return "127.0.0.1", free_port(), []


class Network:
    """Each node has a machine's network of its own, joined to the others' by this program's, which forwards what is not cut."""
    listens, why = "", None

    def __init__(self):
        self.run("mount", "-t", "tmpfs", "none", "/run")
        self.run("ip", "link", "set", "lo", "up")
        ipv4 = pathlib.Path("/proc/sys/net/ipv4")
        (ipv4 / "ip_forward").write_text("1")
        # Otherwise what comes from a node is dropped too where nothing may go to it.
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

    @contextlib.contextmanager
    def cut(self, ways):
        """Nothing that `ways` name goes from a node to another. Nobody is told: it is lost."""
        rules = [["from", f"10.0.{source}.2", "to", f"10.0.{target}.2", "blackhole"] for source, target in ways]
        for rule in rules:
            self.run("ip", "rule", "add", *rule)
        try:
            yield
        finally:
            for rule in rules:
                self.run("ip", "rule", "delete", *rule)


class Cluster:
    def __init__(self, folder, kafka, ours, makes, net, settings=QUICK):
        self.folder, self.commands = pathlib.Path(folder), {"kafka": [kafka, "resume"], "ours": [ours, "resume"]}
        self.tool, self.network, self.settings = kafka, net, settings
        self.id = subprocess.run([kafka, "tool", "kafka.tools.StorageTool", "random-uuid"], check=True, capture_output=True, text=True).stdout.strip()
        self.makes, self.nodes = dict(enumerate(makes, 1)), {}
        self.places = {node: net.place(node) for node in [CONTROLLER, *self.makes]}
        self.addresses = {node: f"{host}:{port}" for node, (host, port, _) in self.places.items()}
        self.address = ",".join(self.addresses[node] for node in self.makes)
        self.make(CONTROLLER, "CONTROLLER", ["process.roles=controller"], "--standalone")
        for node in self.makes:
            self.make(node, "PLAINTEXT", ["process.roles=broker", f"broker.rack=r{node}"])

    def make(self, node, listener, properties, *quorum):
        place, port = self.folder / f"node-{node}", self.places[node][1]
        place.mkdir(parents=True)
        lines = [f"node.id={node}", f"listeners={listener}://{self.network.listens}:{port}", f"advertised.listeners={listener}://{self.addresses[node]}",
                 f"controller.quorum.bootstrap.servers={self.addresses[CONTROLLER]}", f"log.dirs={place}/data", *COMMON, *self.settings, *properties]
        (place / "server.properties").write_text("\n".join(lines) + "\n")
        subprocess.run([self.tool, "tool", "kafka.tools.StorageTool", "format", "-t", self.id, "-c", place / "server.properties", *quorum], check=True, capture_output=True)
        self.nodes[node] = Broker(self.command(node), str(place), port)

    def command(self, node):
        return [*self.places[node][2], *self.commands["kafka" if node == CONTROLLER else self.makes[node]]]

    def start(self, *nodes):
        """At once: most of it is waiting."""
        with concurrent.futures.ThreadPoolExecutor() as starts:
            list(starts.map(lambda node: self.nodes[node].start(), nodes))

    def exchange(self, node):
        """The other make goes on with the same data."""
        self.nodes[node].stop()
        self.makes[node] = "ours" if self.makes[node] == "kafka" else "kafka"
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
