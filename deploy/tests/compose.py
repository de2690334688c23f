#!/usr/bin/env python3
"""Validates the compose file with the reference parser, and runs a broker with its settings.

  compose.py PARSER    PARSER is compose-go's command
"""
import json
import pathlib
import subprocess
import sys

from broker import Broker, free_port
from checks import check

FILE = pathlib.Path(__file__).parent.parent / "container/compose.yaml"


def read():
    done = subprocess.run([sys.argv[1], "--format=json", FILE], cwd=FILE.parent, capture_output=True, text=True, env={"COMPOSE_PROFILES": "monitoring"})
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


check("compose", is_valid, listeners_advertise_their_own_address)
