"""The nodes of a cluster with Apache Kafka's controller, and the network between them."""
import concurrent.futures
import contextlib
import os
import pathlib
import signal
import subprocess
import sys

from kill_nine import Broker

CONTROLLER = 100
# Short timeouts, so that sessions expire during a test.
SESSION_S, LAG_S = 3, 6
QUICK = [f"broker.session.timeout.ms={SESSION_S * 1000}", "broker.heartbeat.interval.ms=300", f"replica.lag.time.max.ms={LAG_S * 1000}", "controlled.shutdown.enable=true"]
COMMON = ["min.insync.replicas=2", "default.replication.factor=3", "offsets.topic.replication.factor=3", "offsets.topic.num.partitions=4", "transaction.state.log.replication.factor=3",
          "transaction.state.log.min.isr=2", "transaction.state.log.num.partitions=4", "group.initial.rebalance.delay.ms=0", "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
          "controller.listener.names=CONTROLLER", "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector"]
UNSHARE = ["unshare", "--net", "--mount", "--propagation", "private", "--pid", "--fork", "--kill-child", "--mount-proc"]


def free_port():
    return int(subprocess.run([pathlib.Path(__file__).parent / "free_port.sh"], check=True, capture_output=True, text=True).stdout)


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

    @contextlib.contextmanager
    def partitioned(self, directions):
        """Silently drops packets in the given (source, target) directions."""
        rules = [["from", f"10.0.{source}.2", "to", f"10.0.{target}.2", "blackhole"] for source, target in directions]
        for rule in rules:
            self.run("ip", "rule", "add", *rule)
        try:
            yield
        finally:
            for rule in rules:
                self.run("ip", "rule", "delete", *rule)


class Cluster:
    def __init__(self, directory, kafka, ours, kinds, net, settings=QUICK):
        self.directory, self.commands = pathlib.Path(directory), {"kafka": [kafka, "resume"], "ours": [ours, "resume"]}
        self.tool, self.network, self.settings = kafka, net, settings
        self.id = subprocess.run([kafka, "tool", "kafka.tools.StorageTool", "random-uuid"], check=True, capture_output=True, text=True).stdout.strip()
        self.kinds, self.nodes = dict(enumerate(kinds, 1)), {}
        self.places = {node: net.place(node) for node in [CONTROLLER, *self.kinds]}
        self.addresses = {node: f"{host}:{port}" for node, (host, port, _) in self.places.items()}
        self.address = ",".join(self.addresses[node] for node in self.kinds)
        self.http = {node: f"{host}:{port + 1}" for node, (host, port, _) in self.places.items()}
        self.format_node(CONTROLLER, "CONTROLLER", ["process.roles=controller"], "--standalone")
        for node in self.kinds:
            self.format_node(node, "PLAINTEXT", ["process.roles=broker", f"broker.rack=r{node}", f"http_listen={self.http[node]}"])

    def format_node(self, node, listener, properties, *quorum):
        place, port = self.directory / f"node-{node}", self.places[node][1]
        place.mkdir(parents=True)
        lines = [f"node.id={node}", f"listeners={listener}://{self.network.listens}:{port}", f"advertised.listeners={listener}://{self.addresses[node]}",
                 f"controller.quorum.bootstrap.servers={self.addresses[CONTROLLER]}", f"log.dirs={place}/data", *COMMON, *self.settings, *properties]
        (place / "server.properties").write_text("\n".join(lines) + "\n")
        subprocess.run([self.tool, "tool", "kafka.tools.StorageTool", "format", "-t", self.id, "-c", place / "server.properties", *quorum], check=True, capture_output=True)
        self.nodes[node] = Broker(self.command(node), str(place), port)

    def command(self, node):
        return [*self.places[node][2], *self.commands["kafka" if node == CONTROLLER else self.kinds[node]]]

    def start(self, *nodes):
        """Starts nodes concurrently."""
        with concurrent.futures.ThreadPoolExecutor() as starts:
            list(starts.map(lambda node: self.nodes[node].start(), nodes))

    def swap_implementation(self, node):
        """Restarts a broker as the other implementation, on the same data."""
        self.nodes[node].stop()
        self.kinds[node] = "ours" if self.kinds[node] == "kafka" else "kafka"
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
