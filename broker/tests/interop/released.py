#!/usr/bin/env python3
"""Scripts that work with the release in RELEASED_BIN keep working with MILLSTREAM_BIN.

  released.py DIR

Each binary runs the steps of released.txt against a broker of its own version. A step yields facts that a script can
rely on, such as its exit code, the type of each JSON key and the name of each column. The new binary may add facts,
but must keep those of the release.
"""
import concurrent.futures
import contextlib
import csv
import fnmatch
import http.client
import io
import json
import os
import pathlib
import re
import shlex
import signal
import subprocess
import sys

HERE = pathlib.Path(__file__).resolve().parent
sys.path.insert(0, str(HERE / "python"))

from confluent_kafka import Consumer, Producer

from kill_nine import QUIET
from scenario import eventually

# Tuples of a step's pattern, its difference's pattern and the reason. docs/changelog.md must describe each.
INTENDED = [("tty acl remove --topic orders", "exit code: 0 -> 1", "without a principal, it prompts")]
SETTINGS = ["cores=2", "commit_log_bytes=8388608", "console_writes=true", "group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1",
            "transaction.state.log.num.partitions=1", "share.coordinator.state.topic.num.partitions=1", "super.users=User:ANONYMOUS",
            "oauth_groups_claim=groups",
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"]
TIMEOUT_S = 60
# Objects whose keys are measured too, such as the devices that raised an interrupt during the step.
MEASURED_MAPS = {".cores[].interrupts"}
JSON_TYPES = {dict: "object", list: "array", str: "string", bool: "boolean", int: "number", float: "number", type(None): "null"}


class Installation:
    """A binary with its broker, and the clients that stay connected to it."""

    def __init__(self, binary, directory, cleanup):
        self.binary, self.directory, self.cleanup = os.path.abspath(binary), directory, cleanup
        first, second = (int(subprocess.check_output(HERE / "free_port.sh")) for _ in range(2))
        self.address, self.ports = f"127.0.0.1:{first}", {"http": first + 1, "rest": second, "schema_registry": second + 1}
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("MILLSTREAM_")}
        self.env["XDG_CONFIG_HOME"] = str(directory)
        listeners = [f"{name}_listen=127.0.0.1:{port}" for name, port in self.ports.items()]
        self.pid = int(subprocess.check_output([HERE / "broker.sh", "start", directory, str(first), *SETTINGS, *listeners], env=self.env | {"MILLSTREAM_BIN": self.binary}))
        cleanup.callback(self.stop)
        (directory / "broker.toml").write_text(f"cores = 2\nlog.dirs = '{directory}/data'\nlisteners = 'PLAINTEXT://{self.address}'\n")
        (directory / "server.properties").write_text(f"node.id=1\nlog.dirs={directory}/data\n")
        # Commands find the broker through the profile.
        for line in (f"profile create own --bootstrap {self.address}", "profile use own"):
            self.run(line).check_returncode()
        self.variables = {"$PID": str(self.pid), "$V3": "rest/v3/clusters/" + json.loads(self.run("cluster status --json").stdout)["cluster_id"]}

    def stop(self):
        if self.pid:
            os.kill(self.pid, signal.SIGTERM)
            eventually(lambda: os.path.exists(f"/proc/{self.pid}/exe"), False, "the broker runs")
        self.pid = None

    def join(self, group, topic):
        consumer = Consumer({"bootstrap.servers": self.address, "group.id": group, "enable.auto.commit": False}, logger=QUIET)
        self.cleanup.callback(consumer.close)
        consumer.subscribe([topic])
        eventually(lambda: consumer.poll(0.1) is None and bool(consumer.assignment()), True, "the member has partitions")

    def begin(self, transactional_id, topic):
        producer = Producer({"bootstrap.servers": self.address, "transactional.id": transactional_id, "transaction.timeout.ms": 600_000}, logger=QUIET)
        producer.init_transactions(TIMEOUT_S)
        producer.begin_transaction()
        producer.produce(topic, b"open", partition=0)
        assert producer.flush(TIMEOUT_S) == 0

    def run(self, line):
        line, _, text = line.partition(" < ")
        return self.spawn(line, input=text.replace("\\n", "\n").replace("\\t", "\t"), stderr=subprocess.PIPE)

    def run_on_terminal(self, line):
        keyboard, terminal = os.openpty()
        with open(keyboard, "wb", buffering=0) as keys, open(terminal) as device:
            keys.write(b"no\n")
            return self.spawn(line, stdin=device, stderr=device)

    def spawn(self, line, **streams):
        return subprocess.run([self.binary, *shlex.split(line)], cwd=self.directory, env=self.env, stdout=subprocess.PIPE, text=True, timeout=TIMEOUT_S, **streams)

    def request(self, method, target, body=None):
        service, path = target.split("/", 1)
        headers = {"X-Millstream-Request": "1", "Content-Type": "application/json"}
        if service == "rest" and not path.startswith("v3"):
            headers["Content-Type"] = "application/vnd.kafka.binary.v2+json"
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.ports[service or "http"], timeout=TIMEOUT_S)) as connection:
            connection.request(method, f"/{path}", body, headers)
            response = connection.getresponse()
            return response.status, response.getheader("Content-Type", ""), response.read().decode()

    def observe(self, mark, step):
        """Returns the step's facts, and its error message if it failed."""
        for name, value in self.variables.items():
            step = step.replace(name, value)
        first, _, rest = step.partition(" ")
        if mark == "@":
            {"join": self.join, "begin": self.begin, "stop": self.cleanup.close}[first](*rest.split())
            return {}, None
        if first.isupper():
            status, content_type, text = self.request(*step.split(" ", 2))
            facts, error = {"status": status}, text if status >= 400 else None
            if not error or mark == "!":
                facts |= {"content type": content_type} | response_facts(step, content_type, text)
        else:
            done = self.run_on_terminal(rest) if first == "tty" else self.run(step)
            text, error = done.stdout, (done.stderr or "no message") if done.returncode else None
            facts = {"exit code": done.returncode} | output_facts(step, text)
        return facts | ({"output": text} if mark == "=" else {}), error


def response_facts(step, content_type, text):
    if "json" in content_type and text:
        return json_facts(json.loads(text))
    if "csv" in content_type:
        return {"byte order mark": text.startswith("\ufeff")} | table_facts("CSV", list(csv.reader(io.StringIO(text.removeprefix("\ufeff")))))
    return dict(re.findall(r"^# TYPE (\S+) (\S+)", text, re.M)) if step == "GET /metrics" else {}


def output_facts(step, text):
    if step == "completions bash":
        commands = re.findall(r'^ +(millstream\S*)\)\n +opts="(.*)"', text, re.M)
        assert len(commands) > 100, "the completion script has another format"
        return {f"{command} {word}": "accepted" for command, words in commands for word in words.split() if word[0] not in "<["}
    if text.startswith("{"):
        return json_facts(json.JSONDecoder().raw_decode(text)[0])
    tables = ([line.split("\t") for line in block.splitlines() if "\t" in line] for block in text.split("\n\n"))
    return {name: fact for at, rows in enumerate(filter(None, tables), 1) for name, fact in table_facts(f"table {at}", rows).items()}


def json_facts(value, path=""):
    """The type at each path. The elements of an array or a measured map share a path, and null gives way to any other type."""
    facts = {path: JSON_TYPES[type(value)]}
    if isinstance(value, dict) and path in MEASURED_MAPS:
        value = list(value.values())
    if isinstance(value, dict):
        for key, child in value.items():
            facts |= json_facts(child, f"{path}.{key}")
    elif isinstance(value, list):
        for element in value:
            facts |= {name: kind for name, kind in json_facts(element, f"{path}[]").items() if kind != "null" or name not in facts}
    return facts


def table_facts(table, rows):
    """The name of each column, and where the numbers are. A table of two columns may have a figure on each row."""
    is_number, facts = re.compile(r"-?\d+(\.\d+)?(e-?\d+)?").fullmatch, {}
    for at, (name, *cells) in enumerate(zip(*rows), 1):
        facts[f"{table}, column {at}"] = name
        if all(is_number(cell) or cell in ("", "-", "?") for cell in cells) and any(map(is_number, cells)):
            facts[f"{table}, cells of {name}"] = "number"
    return facts | {f"{table}, row {row[0]}": "number" for row in rows if len(row) == 2 and is_number(row[1])}


def differences(old, new, varies):
    for name, fact in old.items():
        found = new.get(name)
        is_key_of_object = not name.endswith("[]") and new.get(name.rpartition(".")[0]) == "object"
        is_unmeasured = found == "null" or found is None and fact in JSON_TYPES.values() and not is_key_of_object
        if found != fact and not (fact == "null" and found) and not (varies and is_unmeasured):
            yield f"{name}: {fact} -> {found}"


def read_steps():
    """Yields each step's section, mark and text."""
    for line in (HERE / "released.txt").read_text().splitlines():
        if line.startswith("["):
            section = line.strip("[]")
        elif line and not line.startswith("#"):
            mark, step, optional = re.fullmatch(r"(?:([@=~!]) )?(.*?)(?:\[( --json|.format=csv)\])?", line).groups()
            yield section, mark, step
            if optional:
                yield section, mark, step + optional


def observe_all(variable, directory, steps):
    with contextlib.ExitStack() as cleanup:
        installation = Installation(os.environ[variable], directory / variable, cleanup)
        return [installation.observe(mark, step) for _, mark, step in steps]


def main(directory):
    steps, unused, problems = list(read_steps()), set(INTENDED), {}
    with concurrent.futures.ThreadPoolExecutor() as pool:
        released, ours = pool.map(lambda variable: observe_all(variable, directory, steps), ("RELEASED_BIN", "MILLSTREAM_BIN"))
    for (section, mark, step), (old, _), (new, error) in zip(steps, released, ours):
        found = problems.setdefault(section, [])
        # A mistyped step would fail alike with both binaries.
        if bool(error) != (mark == "!"):
            found.append(f"{step}: {' '.join((error or 'it must fail').split())}")
        for difference in differences(old, new, varies=mark == "~"):
            entries = {it for it in INTENDED if fnmatch.fnmatchcase(step, it[0]) and fnmatch.fnmatchcase(difference, it[1])}
            unused -= entries
            if not entries:
                found.append(f"{step}: {difference}")
    problems["intended differences"] = [f"{step}: `{difference}` did not occur" for step, difference, _ in sorted(unused)]
    for section, found in problems.items():
        print("\n".join(f"FAIL released: {section}: {problem:.400}" for problem in found) or f"ok   released: {section}")
    return any(problems.values())


if __name__ == "__main__":
    sys.exit(main(pathlib.Path(sys.argv[1]).resolve()))
