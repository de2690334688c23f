#!/usr/bin/env python3
"""Validates the compose files with the reference parser, and runs brokers with their settings.

  compose.py PARSER    PARSER is compose-go's command
"""
import json
import pathlib
import re
import subprocess
import sys

from broker import Broker, free_port
from checks import check
from three_nodes import Nodes

FILE = pathlib.Path(__file__).parent.parent / "container/compose.yaml"


def read(file=FILE):
    done = subprocess.run([sys.argv[1], "--format=json", file], cwd=FILE.parent, capture_output=True, text=True, env={"COMPOSE_PROFILES": "monitoring"})
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def is_valid():
    """The file is valid, and the files that it refers to exist."""
    services = read()["services"]
    assert set(services) == {"broker", "prometheus", "grafana"}
    build = services["broker"]["build"]
    files = [pathlib.Path(build["context"]) / build["dockerfile"]]
    files += [FILE.parent / it.removeprefix("seccomp=") for it in services["broker"]["security_opt"] if it.startswith("seccomp=")]
    files += [pathlib.Path(it["source"]) for service in services.values() for it in service.get("volumes", []) if it["type"] == "bind"]
    # package.sh creates the build context, so paths through it are normalized without resolving them.
    missing = [file for file in files if not pathlib.Path(*_normal(file)).exists()]
    assert len(files) == 4 and not missing, (files, missing)


def _normal(path):
    parts = []
    for part in path.parts:
        parts = parts[:-1] if part == ".." else [*parts, part]
    return parts


def listeners_advertise_their_own_address():
    """Containers and the host are each advertised an address that they can reach."""
    settings = read()["services"]["broker"]["environment"]
    # Both listeners are on this host, where the usual ports may be in use.
    with Broker() as other:
        inside, outside = free_port(), other.port
    for name, value in settings.items():
        settings[name] = value.replace("broker:", "localhost:").replace(":9092", f":{inside}").replace(":9094", f":{outside}").replace("//:", "//127.0.0.1:")
    with Broker(environment=settings, listen=False) as broker:
        for port in (inside, outside):
            broker.address = f"localhost:{port}"
            broker.run("produce", f"by-{port}", stdin="hello\n")
            assert broker.run("consume", f"by-{port}", "-e") == "hello\n"


def three_nodes():
    """compose-cluster.yaml forms a cluster, which survives the loss of the first node's volume."""
    services = read(FILE.with_name("compose-cluster.yaml"))["services"]
    first, members = services.pop("format"), list(services.values())
    assert first["build"] == read()["services"]["broker"]["build"]
    assert all(it["depends_on"]["format"]["condition"] == "service_completed_successfully" for it in members)
    volumes = [it["volumes"][0]["source"] for it in members]
    command = json.loads(re.search(r"^CMD (.*)", FILE.with_name("Containerfile").read_text(), re.M)[1])
    with Nodes(list(services)) as nodes:
        def environment(node):
            """The address of a published port becomes that of the port behind it."""
            text = json.dumps(members[node]["environment"])
            for port in members[node]["ports"]:
                text = text.replace(f"localhost:{port['published']}", f":{port['target']}")
            assert "localhost" not in text, text
            return json.loads(text)

        def up(*absent):
            script = first["command"][-1].replace("/peers/", f"{nodes.directory}/peers/")
            assert first["environment"] == members[0]["environment"]
            nodes.spawn(0, [*first["command"][:-1], script], environment(0))
            nodes.finish(0)
            for node in absent:
                nodes.spawn(node, ["millstream", *command], environment(node))

        own, *peers = first["volumes"]
        assert (own["source"], own["target"]) == (volumes[0], members[0]["volumes"][0]["target"])
        assert [it["source"] for it in peers] == volumes[1:]
        (nodes.directory / "peers").mkdir()
        for node, mount in enumerate(peers, 1):
            (nodes.directory / mount["target"].lstrip("/")).symlink_to(nodes.volume(node))
        up(0, 1, 2)
        nodes.survive_a_lost_disk(lambda: up(0), port="9094")


check("compose", is_valid, listeners_advertise_their_own_address, three_nodes)
