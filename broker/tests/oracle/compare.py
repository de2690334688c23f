#!/usr/bin/env python3
"""Sends the same requests to two brokers and reports where the responses differ.

  compare.py ORACLE_HOST:PORT BROKER_HOST:PORT [CASE_PATTERN ...]   run the cases (run.sh starts both)
  compare.py --settings [CASE_PATTERN ...]   print the name and settings of each broker configuration
  compare.py --fill FILE HOST:PORT           write the data that a case file needs

Cases are the functions in cases/*.py without a leading underscore. A file that defines SETTINGS needs brokers
with these settings; the environment variable SETTINGS gives those of the running brokers.
In a case, `b.check` sends a request and compares the responses, and `b.call` sends one without comparing.

differences.tsv lists the allowed differences and their reasons. A row that no longer matches is a failure
too. The last line is `N passed, M failed`, counting one check per request.
"""
import collections
import concurrent.futures
import fnmatch
import importlib
import inspect
import json
import os
import pathlib
import re
import sys
import time
import traceback

import codec
from session import Session
from wire import Wire

HERE = pathlib.Path(__file__).resolve().parent
SHOWN = int(os.environ.get("SHOWN", "60"))              # Steps shown in full; the rest appear in the digest only.
# The cluster starts many JVMs, which must not starve running cases. The others take longest.
START_FIRST = ("cluster", "default", "expiry", "transaction_mixes")


class Broker:
    def __init__(self, address, schemas):
        self.address, self.schemas = address, schemas
        wire = Wire(address, schemas)
        wire.request("Metadata", 1, {"Topics": []})
        response = wire.response("Metadata", 1)
        wire.close()
        # A SASL listener does not serve Metadata before authentication.
        self.node_id = None
        if isinstance(response, str) and "SASL_" not in os.environ.get("SETTINGS", ""):
            raise SystemExit(f"{address}: Metadata v1: {response}")
        # Nodes of clusters have the same ids on both sides.
        if not isinstance(response, str) and "brokers=" not in os.environ.get("SETTINGS", ""):
            self.node_id = response["Brokers"][0]["NodeId"]


class Difference:
    """A row of differences.tsv: which responses may differ, in which field, and why. `*` is a wildcard."""

    def __init__(self, line):
        self.case, self.step, self.path, self.why = line.rstrip("\n").split("\t")
        self.hits = 0

    def covers(self, case, step, path):
        hit = all(fnmatch.fnmatchcase(text, pattern) for text, pattern in ((case, self.case), (step, self.step), (path, self.path)))
        self.hits += hit
        return hit


def differing(a, b, path=""):
    """Yields the paths at which two responses differ, with both values. List indexes appear as `.3.`."""
    if isinstance(a, dict) and isinstance(b, dict):
        for name in sorted(set(a) | set(b), key=str):
            yield from differing(a.get(name, "(absent)"), b.get(name, "(absent)"), f"{path}.{name}".lstrip("."))
    elif isinstance(a, list) and isinstance(b, list):
        named = named_items(a, b)
        if named:
            for name in sorted(set(named[0]) | set(named[1])):
                yield from differing(named[0].get(name, "(absent)"), named[1].get(name, "(absent)"), f"{path}.{name}")
            return
        (a, left), (b, right) = without_partial_batch(a), without_partial_batch(b)
        if left != right:
            yield f"{path}.left over", left, right
        if len(a) != len(b):
            yield f"{path}.length", len(a), len(b)
        for at, (left, right) in enumerate(zip(a, b)):
            yield from differing(left, right, f"{path}.{at}")
    elif a != b and not (a is None and isinstance(b, str) and path.endswith("Message")):
        # An error message where Kafka sends null breaks no client.
        yield path, a, b


def named_items(a, b):
    """Lists of configs, APIs and features are compared by name, so that one entry more is one difference."""
    for key in ("ApiKey", "Name", "ConfigName"):
        if all(isinstance(item, dict) and key in item for item in a + b) and a + b:
            left, right = ({str(item[key]): item for item in side} for side in (a, b))
            return (left, right) if len(left) == len(a) and len(right) == len(b) else None
    return None


def without_partial_batch(items):
    """Returns record data without the bytes after its last complete batch, and the number of these bytes."""
    is_truncated = bool(items) and isinstance(items[-1], dict) and "left over" in items[-1]
    return (items[:-1], items[-1]["left over"]) if is_truncated else (items, 0)


def generalized(path):
    """A path without indexes and without topics' names."""
    return re.sub(r"\.\d+(?=\.|$)", "", re.sub(r"^(Topics|Responses)\.[^.]+\.", r"\1.", path))


def run(function, broker, prefix):
    session = Session(broker, prefix)
    try:
        function(session)
    except Exception:                                   # Reported as a difference.
        session.record("exception in the case", "", traceback.format_exc(limit=-2))
    finally:
        session.finish()
    return session.steps


def compare(case, ours, theirs, allowed):
    """Yields per step: the label, the request, the unexpected differences, and both responses."""
    for at in range(max(len(ours), len(theirs))):
        if at >= len(ours) or at >= len(theirs):
            yield "number of steps", "", [("", len(theirs), len(ours))], None, None
            return
        (label, requested, response), (_, _, wanted) = ours[at], theirs[at]
        broken = label == "exception in the case"
        found = [row for row in differing(wanted, response) if not any(d.covers(case, label, row[0]) for d in allowed)]
        if broken and not found:
            found = [("", wanted, response)]
        yield label, requested, found, wanted, response


def run_both(function, brokers, prefix):
    """Runs a case against both brokers at once, since cases mostly wait."""
    with concurrent.futures.ThreadPoolExecutor() as threads:
        return list(threads.map(lambda broker: run(function, broker, prefix), brokers))


def cases(patterns):
    """Yields the name, function and settings of each matching case."""
    for path in sorted(HERE.glob("cases/*.py")):
        module = importlib.import_module(f"cases.{path.stem}")
        public = [item for item in vars(module).values() if inspect.isfunction(item) and item.__module__ == module.__name__]
        for function in public:
            if function.__name__.startswith("_"):
                continue
            name = f"{path.stem}/{function.__name__}"
            if not patterns or any(fnmatch.fnmatchcase(name, pattern) for pattern in patterns):
                yield name, function, getattr(module, "SETTINGS", "")


def configurations(patterns):
    """The name and settings of each broker configuration that the cases need, in the order to start them."""
    names = {}
    for name, _, settings in cases(patterns):
        names.setdefault(settings, name.split("/")[0] if settings else "default")
    order = {name: at for at, name in enumerate(START_FIRST)}
    return sorted(((name, settings) for settings, name in names.items()), key=lambda it: order.get(it[0], len(order)))


def main():
    if sys.argv[1] == "--settings":
        for name, settings in configurations(sys.argv[2:]):
            print(name, settings)
        return
    schemas = codec.load(os.environ.get("SCHEMAS", HERE.parents[2] / "protocol" / "schemas"))
    if sys.argv[1] == "--fill":
        session = Session(Broker(sys.argv[3], schemas), "")
        importlib.import_module(f"cases.{sys.argv[2]}")._fill(session)
        session.finish()
        return
    oracle, broker = Broker(sys.argv[1], schemas), Broker(sys.argv[2], schemas)
    patterns = sys.argv[3:]
    file = os.environ.get("DIFFERENCES", HERE / "differences.tsv")
    with open(file, encoding="utf-8") as lines:
        allowed = [Difference(line) for line in list(lines)[1:] if line.strip()]
    passed = failed = 0
    digest = collections.Counter()
    examples = {}
    stamp = format(int(time.time()) & 0xFFFFFF, "x")
    settings = os.environ.get("SETTINGS", "")
    chosen = [(name, function) for name, function, needed in cases(patterns) if needed == settings]
    if oracle.address == broker.address:
        # Both sides are the same broker, so a case that modifies the data cannot run twice.
        chosen = [(name, function) for name, function in chosen if not hasattr(function, "modifies_filled_data")]
    for number, (name, function) in enumerate(chosen):
        prefix, started = f"o{stamp}-{number}-", time.monotonic()
        theirs, ours = run_both(function, (oracle, broker), prefix)
        good = bad = 0
        for label, requested, found, wanted, response in compare(name, ours, theirs, allowed):
            good, bad = good + (not found), bad + bool(found)
            for path, left, right in found:
                group = (label.split()[0], generalized(path), json.dumps(left)[:60], json.dumps(right)[:60])
                digest[group] += 1
                examples.setdefault(group, f"{name}: {label}")
            if found and failed + bad <= SHOWN:
                show(name, label, requested, found, wanted, response)
        passed, failed = passed + good, failed + bad
        print(f"{'ok  ' if not bad else 'FAIL'} {name}: {good} of {good + bad} ({time.monotonic() - started:.1f} s)", flush=True)
    if not patterns:
        elsewhere = [name for name, _, needed in cases([]) if needed != settings]
        applicable = [row for row in allowed if not any(fnmatch.fnmatchcase(name, row.case) for name in elsewhere)]
        for row in [row for row in applicable if not row.hits and not os.environ.get("DIFFERENCES")]:
            failed += 1
            print(f"FAIL differences.tsv: this row no longer matches, remove it: {row.case} {row.step} {row.path}")
    for (api, path, left, right), count in digest.most_common(int(os.environ.get("DIGEST", "60"))):
        print(f"{count:5} x {api} {path or '(all)'}: Kafka {left}, here {right}    e.g. {examples[api, path, left, right]}")
    print(f"{passed} passed, {failed} failed")
    sys.exit(failed != 0)


def show(case, label, requested, found, wanted, response):
    print(f"--- {case}: {label}\n    request {requested[:1500]}")
    for path, left, right in found[:12]:
        print(f"    {path or '(all)'}: Kafka {json.dumps(left)[:600]}, here {json.dumps(right)[:600]}")
    if len(found) > 12:
        print(f"    and {len(found) - 12} more")
    for who, whole in (("Kafka", wanted), ("here ", response)):
        text = json.dumps(whole)
        print(f"    {who} {text if len(text) < 900 else text[:600] + ' ...'}")


if __name__ == "__main__":
    sys.path.insert(0, str(HERE))
    main()
