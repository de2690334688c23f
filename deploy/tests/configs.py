#!/usr/bin/env python3
"""Checks that each shipped configuration file is valid, and that a broker serves records with it."""
import pathlib

from broker import Broker, run
from checks import check

DEPLOY = pathlib.Path(__file__).parent.parent


def test_for(file):
    def test():
        report = run("config", "check", "--offline", str(file))
        assert report.endswith(f"{file} is fine\n") and "warning" not in report, report
        # A file's reserve fits the disk that it is for, and may exceed the free space here.
        with Broker("--config", str(file), "--set", "reserve_bytes=1M") as broker:
            broker.run("produce", "greetings", stdin="hello\n")
            assert broker.run("consume", "greetings", "-e") == "hello\n"
            assert broker.stop() == 0, broker.output()

    test.__doc__ = f"{file.name} is accepted, and a broker serves records with it"
    return test


check("configs", *(test_for(file) for file in [DEPLOY / "broker.toml", *sorted((DEPLOY / "machines").glob("*.toml"))]))
