#!/usr/bin/env python3
"""Tests the dashboards, alerts and recording rules against a real Prometheus, which scrapes brokers under light load.

  monitoring.py BIN    BIN is the directory with prometheus and promtool
"""
import contextlib
import itertools
import json
import pathlib
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.parse

from broker import BINARY, ENVIRONMENT, TIMEOUT_S, Broker, free_port, free_ports, get, run, until
from checks import check

ROOT = pathlib.Path(__file__).resolve().parents[2]
MONITORING = ROOT / "deploy/monitoring"
RUNBOOKS = "docs/operate/alerts.md"
TOOLS = pathlib.Path(sys.argv[1])
DASHBOARDS = {path.stem: json.loads(path.read_text()) for path in sorted((MONITORING / "dashboards").glob("*.json"))}
# The interval is long enough for rates at one scrape a second.
VARIABLES = {"$__rate_interval": "10s", "$instance": ".*", "$group": ".*", "$topic": ".*"}
WARM_UP_S = 15
KAFKA_ALERT = {"alert": "Offline", "expr": "sum(kafka_controller_kafkacontroller_offlinepartitionscount) > 0"}


def promtool(*arguments):
    done = subprocess.run([TOOLS / "promtool", *arguments], cwd=MONITORING, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def rules_are_right():
    """Prometheus accepts the configuration and the rules."""
    promtool("check", "config", "prometheus.yml")


def alerts_fire():
    """Each alert fires when it should, and only then."""
    promtool("test", "rules", str(pathlib.Path(__file__).parent / "alerts.yaml"))


def kafka_names_are_computed():
    """Kafka's names are right in a mixed cluster, with a stuck core, and for known latencies."""
    promtool("test", "rules", str(pathlib.Path(__file__).parent / "kafka-rules.yaml"))


def runbooks_are_complete():
    """Each alert links to its runbook, and has a test in which it fires and one in which it does not."""
    rules = (MONITORING / "alerts.yaml").read_text()
    alerts = re.findall(r"^ *- alert: (\w+)", rules, re.M)
    runbooks = re.findall(r"^## (\w+)", (ROOT / RUNBOOKS).read_text(), re.M)
    assert alerts and alerts == runbooks, (alerts, runbooks)
    links = re.findall(r"^ *runbook: (.*)", rules, re.M)
    assert links == [f"{RUNBOOKS}#{alert.lower()}" for alert in alerts], (alerts, links)
    tests = (pathlib.Path(__file__).parent / "alerts.yaml").read_text()
    firing, quiet = re.findall(r"- alertname: (\w+)\n", tests), re.findall(r"alertname: (\w+),.* exp_alerts: \[\]", tests)
    assert alerts == firing == quiet, (alerts, firing, quiet)


def dashboards_name_pages():
    """Each dashboard's description names a page of the manual."""
    for name, dashboard in DASHBOARDS.items():
        page = re.search(r"docs/\S+\.md", dashboard["description"])
        assert page and (ROOT / page[0]).is_file(), f"{name}: {dashboard['description']}"


def panels_have_places():
    """The panels of a dashboard have unique ids and do not overlap."""
    for name, dashboard in DASHBOARDS.items():
        taken = set()
        for panel in dashboard["panels"]:
            place = panel["gridPos"]
            cells = {(x, y) for x in range(place["x"], place["x"] + place["w"]) for y in range(place["y"], place["y"] + place["h"])}
            assert not cells & taken and max(x for x, _ in cells) < 24, f"{name}: {panel['title']}"
            taken |= cells
        numbers = [panel["id"] for panel in dashboard["panels"]]
        assert len(set(numbers)) == len(numbers), name


class Prometheus:
    """Scrapes nodes and itself every second, in one job with a generic name, as in Kubernetes."""

    def __init__(self, urls, kafka_alerts=()):
        directory = pathlib.Path(tempfile.mkdtemp(prefix="prometheus-"))
        address = f"127.0.0.1:{free_port()}"
        targets = '", "'.join([*(url.removeprefix("http://") for url in urls), address])
        text = (MONITORING / "prometheus.yml").read_text().replace("15s", "1s").replace("broker:9644", targets)
        text = text.replace("job_name: millstream", "job_name: pods")
        if kafka_alerts:
            text = text.replace("# - kafka-rules.yaml", "- kafka-rules.yaml\n  - kafka-alerts.yaml")
            shutil.copy(MONITORING / "kafka-rules.yaml", directory)
            (directory / "kafka-alerts.yaml").write_text(json.dumps({"groups": [{"name": "kafka", "rules": kafka_alerts}]}))
        (directory / "prometheus.yml").write_text(text)
        (directory / "alerts.yaml").write_text((MONITORING / "alerts.yaml").read_text())
        self.url = f"http://{address}/api/v1"
        arguments = [f"--config.file={directory}/prometheus.yml", f"--storage.tsdb.path={directory}/data", f"--web.listen-address={address}", "--log.level=warn"]
        self.log = directory / "log"
        with open(self.log, "w") as log:
            self.process = subprocess.Popen([TOOLS / "prometheus", *arguments], stdout=log, stderr=log)

    def stop(self):
        self.process.terminate()
        self.process.wait()

    def api(self, path, **parameters):
        status, text = get(f"{self.url}/{path}?{urllib.parse.urlencode(parameters)}")
        assert status == 200, f"{parameters}: {text or self.log.read_text()}"
        return json.loads(text)["data"]

    def values(self, query):
        """Returns the values of all resulting series, without NaNs."""
        values = [float(series["value"][1]) for series in self.api("query", query=query)["result"]]
        return [value for value in values if value == value]


def named_client(port):
    """Returns a connection that has sent ApiVersions v3 as the software `app` 1.0."""
    request = b"\0\x12\0\3" + bytes(7) + b"\4app" + b"\x041.0" + b"\0"
    connection = socket.create_connection(("127.0.0.1", port), TIMEOUT_S)
    connection.sendall(len(request).to_bytes(4, "big") + request)
    assert connection.recv(65536)
    return connection


def load(broker, done):
    """Produces to a regular and a compacted topic, moves the offsets of two groups, works on a queue, and changes metadata."""
    number = 0
    while not done.is_set():
        lines = "".join(f"key-{n % 50}:{number}-{n}\n" for n in range(500))
        for topic in ("orders", "users"):
            broker.run("produce", topic, "-K", ":", stdin=lines)
            broker.run("consume", topic, "-e", "-o", "-100")
        broker.run("group", "reset-offsets", "billing", "--topic", "orders", "--to", "-200", "--execute")
        broker.run("group", "reset-offsets", "search", "--topic", "users", "--to", "end", "--execute")
        broker.run("consume", "orders", "--share", "workers", "-n", "100")
        broker.run("config", "set", "topic", "orders", f"retention.ms={86_400_000 + number}")
        number += 1


def queries_find_something():
    """Every query of dashboards and alerts finds series of a real broker, and no alert fires."""
    tiering = ["--set", "remote.log.storage.system.enable=true", "--set", "remote.log.manager.task.interval.ms=500"]
    # The broker takes the first free port.
    _, rest, registry = itertools.islice(free_ports(), 3)
    gateways = ["--set", f"rest_listen=127.0.0.1:{rest}", "--set", f"schema_registry_listen=127.0.0.1:{registry}"]
    with Broker("--shards", "2", *tiering, *gateways) as broker, named_client(broker.port):
        broker.run("topic", "create", "orders", "--partitions", "4", "--config", "remote.storage.enable=true")
        broker.run("topic", "create", "users", "--partitions", "4", "--config", "cleanup.policy=compact")
        broker.run("config", "set", "group", "workers", "share.auto.offset.reset=earliest")
        # The broker responds with TOPIC_ALREADY_EXISTS, so that there is an error to count.
        broker.run("topic", "create", "orders", "--if-not-exists")
        done = threading.Event()
        loading = threading.Thread(target=load, args=(broker, done))
        prometheus = Prometheus([broker.http])
        loading.start()
        try:
            until(lambda: get(f"{prometheus.url}/query?query=up")[0] == 200 and prometheus.values("up == 1"), "the broker is scraped")
            time.sleep(WARM_UP_S)
            missing = [f"{name}: {query}" for name, query in queries() if not prometheus.values(query)]
            assert not missing, f"{len(missing)} find nothing: {missing}"
            check_values(broker, prometheus)
            rules = [rule for group in prometheus.api("rules")["groups"] for rule in group["rules"]]
            assert all(rule["health"] == "ok" for rule in rules), rules
            assert not [rule["name"] for rule in rules if rule["state"] == "firing"], rules
        finally:
            done.set()
            loading.join()
            prometheus.stop()


def check_values(broker, prometheus):
    """Checks panels whose true values are known: they must count neither each core nor other programs."""
    panels = {panel["title"]: panel for dashboard in DASHBOARDS.values() for panel in dashboard["panels"]}
    shown = lambda title: prometheus.values(filled(panels[title]["targets"][0]["expr"]))
    assert shown("Brokers up") == [1], shown("Brokers up")
    assert shown("Disk full") == shown("Partitions offline") == [0]
    assert shown("Active controllers") == shown("Voters") == shown("Active brokers") == [1]
    assert shown("Fenced brokers") == shown("Voter lag") == [0]
    status = pathlib.Path(f"/proc/{broker.process.pid}/status").read_text()
    resident = int(re.search(r"VmRSS:\s*(\d+) kB", status)[1]) * 1024
    [memory] = shown("Resident memory")
    assert 0.5 < memory / resident < 2, (memory, resident)
    disk = shutil.disk_usage(broker.directory)
    [free] = shown("Free space")
    assert abs(free - disk.free) < 0.05 * disk.total, (free, disk)


def queries():
    """Yields each query with its location. For alerts, yields their metrics, since the full expression has a
    result only while it fires.
    """
    for name, dashboard in DASHBOARDS.items():
        for panel in dashboard["panels"]:
            for target in panel.get("targets", []):
                yield f"{name}, {panel['title']}", filled(target["expr"])
        for variable in dashboard["templating"]["list"]:
            if variable["type"] == "query":
                metric, label = re.fullmatch(r"label_values\((\w+), (\w+)\)", variable["query"]["query"]).groups()
                yield f"{name}, ${variable['name']}", f'{metric}{{{label}!=""}}'
    alerts = (MONITORING / "alerts.yaml").read_text()
    for metric in sorted(set(re.findall(r"\b(?:millstream|process|scrape)_\w+", alerts))):
        yield "alerts", metric


def filled(query):
    for name, value in VARIABLES.items():
        query = query.replace(name, value)
    return query


class Node:
    """A node that runs on Kafka's settings, and has its HTTP address in the environment. Node 0 is the controller."""

    def __init__(self, stack, number, controller_port=None):
        directory = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="node-")))
        self.port, http = itertools.islice(free_ports(), 2)
        self.http = f"http://127.0.0.1:{http}"
        role, listener = ("broker", "PLAINTEXT") if number else ("controller", "CONTROLLER")
        settings = {"node.id": number, "process.roles": role, "log.dirs": directory / "data",
                    "listeners": f"{listener}://127.0.0.1:{self.port}", "controller.listener.names": "CONTROLLER",
                    "controller.quorum.voters": f"0@127.0.0.1:{controller_port or self.port}"}
        file = directory / "server.properties"
        file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        run("format", "--config", str(file), "--cluster-id", "MonitoringTestClusterA")
        options = ["--shards", "2", "--set", "pinning=off", "--set", "commit_log_bytes=16M"]
        environment = ENVIRONMENT | {"MILLSTREAM_HTTP_LISTEN": f"127.0.0.1:{http}"}
        with open(directory / "log", "w") as log:
            self.process = subprocess.Popen([BINARY, "start", file, *options], env=environment, stdout=log, stderr=log)
        stack.callback(self.process.wait)
        stack.callback(self.process.kill)
        until(lambda: self.process.poll() is not None or get(f"{self.http}/readyz")[0] == 200, f"node {number} is ready")
        assert self.process.poll() is None, (directory / "log").read_text()

    def run(self, *arguments, stdin=""):
        return run(*arguments, "--bootstrap", f"127.0.0.1:{self.port}", stdin=stdin)


def kafka_names_have_true_values():
    """Kafka's names have the true values of a cluster, and an offline partition fires an alert written for Kafka."""
    with contextlib.ExitStack() as stack:
        controller = Node(stack, 0)
        first, second = Node(stack, 1, controller.port), Node(stack, 2, controller.port)
        assert get(first.http)[0] == get(f"{first.http}/v1/topics")[0] == 404, "the exporter's port serves no console"
        prometheus = Prometheus([controller.http, first.http, second.http], [KAFKA_ALERT])
        stack.callback(prometheus.stop)
        stack.enter_context(named_client(first.port))
        until(lambda: get(f"{prometheus.url}/query?query=up")[0] == 200 and prometheus.values("sum(up) == 4"), "all are scraped")
        first.run("topic", "create", "orders", "--partitions", "4", "--replication-factor", "2", "--config", "min.insync.replicas=2")
        for _ in range(2):  # The second time is an error to count.
            first.run("topic", "create", "single", "--partitions", "2", "--replication-factor", "1", "--if-not-exists")
        first.run("produce", "orders", stdin="record\n" * 100)
        first.run("consume", "orders", "-e", "-o", "-100")
        expect(prometheus, HEALTHY)
        check_kafka_names(prometheus)
        assert not prometheus.values('ALERTS{alertname="Offline"}')
        second.process.terminate()
        expect(prometheus, ONE_BROKER_STOPPED)


HEALTHY = {
    "count(kafka_server_replicamanager_leadercount)": 2,
    "sum(kafka_server_replicamanager_leadercount)": 6,
    "sum(kafka_server_replicamanager_partitioncount)": 10,
    "sum(kafka_server_replicamanager_underreplicatedpartitions)": 0,
    "kafka_controller_kafkacontroller_activecontrollercount": 1,
    "kafka_controller_kafkacontroller_activebrokercount": 2,
    "kafka_controller_kafkacontroller_globaltopiccount": 2,
    "kafka_controller_kafkacontroller_globalpartitioncount": 6,
    "kafka_controller_kafkacontroller_offlinepartitionscount": 0,
    'kafka_server_raftmetrics_current_state{current_state="leader"}': 1,
    'sum(kafka_server_brokertopicmetrics_messagesin_total{topic="orders"})': 100,
    'sum(kafka_server_brokertopicmetrics_messagesin_total{topic=""})': 100,
    # Each byte is stored twice, and is produced, replicated and consumed once.
    **{f'sum(kafka_log_log_size) / sum(kafka_server_brokertopicmetrics_{name}_total{{topic=""}})': 2
       for name in ("bytesin", "bytesout", "replicationbytesin", "replicationbytesout")},
    'kafka_server_socket_server_metrics_connections_software{clientSoftwareName="app", clientSoftwareVersion="1.0"}': 1,
    'max(kafka_server_replicafetchermanager_maxlag{clientId="Replica"})': 0,
    "max(kafka_network_requestmetrics_throttletimems)": 0,
    "sum(kafka_log_logmanager_offlinelogdirectorycount)": 0,
}
ONE_BROKER_STOPPED = {
    'ALERTS{alertname="Offline", alertstate="firing"}': 1,
    "kafka_controller_kafkacontroller_offlinepartitionscount": 1,
    "kafka_controller_kafkacontroller_fencedbrokercount": 1,
    "kafka_server_replicamanager_leadercount": 5,
    "kafka_server_replicamanager_underreplicatedpartitions": 4,
    "kafka_server_replicamanager_underminisrpartitioncount": 4,
}


def expect(prometheus, values):
    for query, value in values.items():
        until(lambda: prometheus.values(query) == [value], f"{query} is {value}")


def check_kafka_names(prometheus):
    """Checks that each rule has a result, with the target's labels and otherwise only what the real exporter has."""
    lines = (pathlib.Path(__file__).parent / "kafka-names.txt").read_text().splitlines()
    exported = {name: set(labels) for name, *labels in map(str.split, lines) if name != "#"}
    target = {"__name__", "job", "instance"}
    for name in sorted(set(re.findall(r"record: (kafka_\w+)", (MONITORING / "kafka-rules.yaml").read_text()))):
        for series in until(lambda: prometheus.api("query", query=name)["result"], f"{name} has a series"):
            assert target <= series["metric"].keys() <= target | exported[name], series
    failed = [rule for group in prometheus.api("rules")["groups"] for rule in group["rules"] if rule["health"] == "err"]
    assert not failed, failed


check("monitoring", rules_are_right, alerts_fire, runbooks_are_complete, dashboards_name_pages, panels_have_places,
      queries_find_something, kafka_names_are_computed, kafka_names_have_true_values)
