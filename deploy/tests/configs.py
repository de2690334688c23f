#!/usr/bin/env python3
"""Checks that each shipped configuration file is valid, and that a broker serves records with it."""
import pathlib

from broker import Broker, run
from checks import check

DEPLOY = pathlib.Path(__file__).parent.parent


def test_for(file):
    def test():
        assert (report := run("config", "check", "--offline", str(file))).endswith(f"{file} is fine\n") and "warning" not in report, report
        with Broker("--config", str(file)) as broker:
            broker.run("produce", "greetings", stdin="hello\n")
            assert broker.run("consume", "greetings", "-e") == "hello\n"
            assert broker.stop() == 0, broker.output()

    test.__doc__ = f"{file.name} is accepted, and a broker serves records with it"
    return test


check("configs", *(test_for(file) for file in [DEPLOY / "broker.toml", *sorted((DEPLOY / "machines").glob("*.toml"))]))
