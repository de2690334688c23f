#!/usr/bin/env python3
"""Measures what schema validation and the REST proxy cost, and how long the schema registry takes to load.

One broker with one core gets the same Avro records of about 1 KiB, uncompressed and with acks=all, in each
case. Requests are built in advance and pipelined. Each round runs every case on a new topic, in a rotating
order. Figures are medians, and ratios are taken within rounds. If the broker uses much less than one CPU, the
disk is the limit: compare CPU per record, or put --scratch on a tmpfs.

A run takes under three minutes. It fails if a valid record is not stored, or an invalid one is accepted.
"""

import argparse
import base64
import http.client
import itertools
import json
import os
import random
import signal
import string
import struct
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from statistics import median
from typing import NamedTuple

from scripting import TIMEOUT_S, Broker, record_batch, require, sized, varint, wait_until

TOPIC = "orders"
PARTITIONS, BATCH_RECORDS, IN_FLIGHT = 4, 64, 32
REQUEST_RECORDS = PARTITIONS * BATCH_RECORDS
# Enough different records that the branch predictor cannot learn them.
DISTINCT_REQUESTS = 16
INVALID_RECORD = 87


class Case(NamedTuple):
    name: str
    config: str = "confluent.value.schema.validation=false"
    # The error codes for an unknown id and for a truncated payload.
    errors: tuple = (0, 0)
    is_rest: bool = False


CASES = [
    Case("Kafka protocol"),
    Case("Id validation", "confluent.value.schema.validation=true", (INVALID_RECORD, 0)),
    Case("Payload validation", "millstream.value.payload.validation=true", (INVALID_RECORD, INVALID_RECORD)),
    Case("REST v3, binary", is_rest=True),
]


class Sample(NamedTuple):
    records_per_s: float
    broker_cpus: float
    generator_cpus: float


def compact(value):
    return json.dumps(value, separators=(",", ":"))


# Avro


def record_type(name, /, **fields):
    return {"type": "record", "name": name, "fields": [{"name": n, "type": t} for n, t in fields.items()]}


ADDRESS = record_type("Address", recipient="string", street="string", city="string", zip="string")
LINE = record_type("Line", sku="string", title="string", quantity="int", price="double")
ORDER = record_type(
    "Order",
    id="string",
    created={"type": "long", "logicalType": "timestamp-millis"},
    status={"type": "enum", "name": "Status", "symbols": ["NEW", "PAID", "SHIPPED"]},
    is_gift="boolean",
    email="string",
    address=ADDRESS,
    lines={"type": "array", "items": LINE},
    attributes={"type": "map", "values": "string"},
    coupon=["null", "string"],
    note="string",
)


def random_order(rng):
    """A value of ORDER, with about 40 scalars."""

    def text(mean):
        return sized("".join(rng.choices(string.ascii_letters, k=round(mean * rng.uniform(0.7, 1.3)))).encode())

    def block(count, item):
        return varint(count) + b"".join(item() for _ in range(count)) + varint(0)

    def line():
        return text(12) + text(60) + varint(rng.randint(1, 9)) + struct.pack("<d", rng.uniform(1, 500))

    return b"".join([
        text(36), varint(1_800_000_000_000 + rng.randrange(10**9)), varint(rng.randrange(3)),
        bytes([rng.randrange(2)]), text(26), text(18), text(26), text(12), text(6),
        block(rng.randint(3, 7), line), block(4, lambda: text(10) + text(50)),
        varint(1) + text(10) if rng.random() < 0.3 else varint(0), text(203),
    ])


def framed(schema_id, payload):
    return struct.pack(">bi", 0, schema_id) + payload


# The Kafka protocol


def produce_request(values):
    """Produce version 3, with the values spread over all partitions."""
    body = struct.pack(">hhihhhiih", 0, 3, 0, -1, -1, -1, TIMEOUT_S * 1000, 1, len(TOPIC))
    body += TOPIC.encode() + struct.pack(">i", PARTITIONS)
    for partition in range(PARTITIONS):
        batch = record_batch(values[partition::PARTITIONS])
        body += struct.pack(">ii", partition, len(batch)) + batch
    return struct.pack(">i", len(body)) + body


def produce(broker, requests, expected_error=0):
    """Returns the number of requests."""
    with broker.connect("kafka") as connection, connection.makefile("rb") as responses:

        def receive():
            response = responses.read(struct.unpack(">i", responses.read(4))[0])
            errors = [it[1] for it in struct.iter_unpack(">ihqq", response[14 + len(TOPIC) : -4])]
            require(errors == [expected_error] * PARTITIONS, f"error codes {errors}, not {expected_error}")

        sent = 0
        for sent, request in enumerate(requests, 1):
            if sent > IN_FLIGHT:
                receive()
            connection.sendall(request)
        for _ in range(min(sent, IN_FLIGHT)):
            receive()
        return sent


# REST


def rest_chunk(values):
    records = ({"value": {"type": "BINARY", "data": base64.b64encode(it).decode()}} for it in values)
    body = "".join(compact(it) + "\n" for it in records).encode()
    return b"%x\r\n%b\r\n" % (len(body), body)


def count_accepted(connection):
    marker, count, tail = b'"error_code":200', 0, b""
    with http.client.HTTPResponse(connection) as response:
        response.begin()
        while data := response.read1(1 << 18):
            data = tail + data
            count, tail = count + data.count(marker), data[1 - len(marker) :]
    return count


def stream(broker, chunks):
    """Sends one streaming request, and returns the number of chunks."""
    head = f"POST /v3/clusters/{broker.cluster_id}/topics/{TOPIC}/records HTTP/1.1\r\n"
    head += f"Host: {broker.address('rest')}\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n"
    with broker.connect("rest") as connection, ThreadPoolExecutor(1) as reader:
        connection.sendall(head.encode())
        accepted, sent = reader.submit(count_accepted, connection), 0
        for sent, chunk in enumerate(chunks, 1):
            connection.sendall(chunk)
        connection.sendall(b"0\r\n\r\n")
        require(accepted.result() == sent * REQUEST_RECORDS, "the REST proxy did not accept every record")
        return sent


class Load:
    def __init__(self, schema_id):
        rng = random.Random(0)
        groups = [
            [framed(schema_id, random_order(rng)) for _ in range(REQUEST_RECORDS)] for _ in range(DISTINCT_REQUESTS)
        ]
        self.record_bytes = sum(map(len, itertools.chain(*groups))) / (REQUEST_RECORDS * DISTINCT_REQUESTS)
        self.requests, self.chunks = list(map(produce_request, groups)), list(map(rest_chunk, groups))
        invalid = [framed(schema_id + 1, random_order(rng)), framed(schema_id, random_order(rng)[:-1])]
        self.invalid_requests = [produce_request([value] * PARTITIONS) for value in invalid]


def measure(broker, load, case, seconds):
    def clocks():
        return time.monotonic(), broker.cpu_seconds(), time.process_time()

    broker.run("topic", "create", TOPIC, "--partitions", str(PARTITIONS), "-c", case.config)
    for request, error in zip(load.invalid_requests, case.errors):
        produce(broker, [request], error)
    send, messages = (stream, load.chunks) if case.is_rest else (produce, load.requests)
    send(broker, messages)  # Opens the logs and warms up.
    stored, before = broker.produced_records(), clocks()
    timed = itertools.takewhile(lambda _: time.monotonic() < before[0] + seconds, itertools.cycle(messages))
    records = send(broker, timed) * REQUEST_RECORDS
    elapsed, broker_cpu, own_cpu = (end - start for start, end in zip(before, clocks()))
    require(broker.produced_records() - stored == records, "the broker stored another number of records")
    broker.run("topic", "delete", TOPIC, "--yes")
    wait_until("the topic's files are deleted", lambda: not any(broker.data.glob(f"{TOPIC}-*")))
    return Sample(records / elapsed, broker_cpu / elapsed, own_cpu / elapsed)


def compare_cases(broker, options):
    registered = broker.http("registry", f"/subjects/{TOPIC}-value/versions", compact({"schema": compact(ORDER)}))
    load, samples = Load(json.loads(registered)["id"]), {case: [] for case in CASES}
    deadline = time.monotonic() + options.duration
    for rounds in itertools.count(1):
        first = rounds % len(CASES)
        for case in CASES[first:] + CASES[:first]:
            samples[case].append(measure(broker, load, case, options.sample))
        if time.monotonic() >= deadline:
            break
    print(f"Rounds: {rounds}, of {options.sample} s per case. Mean record size: {load.record_bytes:.0f} bytes.\n")
    print("| Case | Records/s | Ratio (range) | Broker CPU per record, µs | Broker CPUs | Generator CPUs |")
    print("|--|--:|--:|--:|--:|--:|")
    for case, own in samples.items():
        ratios = [it.records_per_s / plain.records_per_s for it, plain in zip(own, samples[CASES[0]])]
        rate, broker_cpus, generator_cpus = map(median, zip(*own))
        cpu_us = median(it.broker_cpus / it.records_per_s for it in own) * 1e6
        print(
            f"| {case.name} | {rate:,.0f} | {median(ratios):.3f} ({min(ratios):.2f} to {max(ratios):.2f}) "
            f"| {cpu_us:.3f} | {broker_cpus:.2f} | {generator_cpus:.2f} |",
            flush=True,
        )


def schema_line(index, schema_id):
    """A record of `_schemas`. Each subject has ten versions."""
    version = {"subject": f"events-{index // 10}-value", "version": index % 10 + 1}
    schema = record_type(f"Event{index}", id="string", created="long", address=ADDRESS, line=LINE)
    value = {**version, "id": schema_id, "schema": compact(schema), "deleted": False}
    return f"{compact({'keytype': 'SCHEMA', **version, 'magic': 1})}\t{compact(value)}\n"


def measure_loading(broker, count):
    ids = range(100, 100 + count)
    lines = "".join(itertools.starmap(schema_line, enumerate(ids)))
    broker.run("produce", "_schemas", "-K", "\t", stdin=lines)
    seconds = []
    for _ in range(5):
        broker.stop()
        started = time.monotonic()
        broker.start()
        last = broker.http("registry", f"/schemas/ids/{ids[-1]}")
        seconds.append(time.monotonic() - started)
        require(f"Event{count - 1}" in last, f"the last schema is {last}")
    subjects = json.loads(broker.http("registry", "/subjects?subjectPrefix=events-"))
    require(len(subjects) == (count + 9) // 10, f"{len(subjects)} subjects were loaded")
    print(
        f"\n{count:,} schemas ({len(lines) / 1e6:.0f} MB): the last is served {median(seconds):.2f} s after "
        f"the process starts ({min(seconds):.2f} to {max(seconds):.2f} in {len(seconds)} restarts)."
    )


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    target = Path(__file__).resolve().parent.parent / "target"
    parser.add_argument("binary", help="the millstream binary")
    parser.add_argument("--scratch", type=Path, default=target, help="a directory on the disk to measure (target)")
    parser.add_argument("--duration", type=float, default=130, help="seconds after which no round starts (130)")
    parser.add_argument("--sample", type=float, default=1, help="seconds per case and round (1)")
    parser.add_argument("--schemas", type=int, default=100_000, help="schemas to load (100000)")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    # The broker would take these for settings.
    for name in [it for it in os.environ if it.startswith("MILLSTREAM_")]:
        del os.environ[name]
    options.scratch.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="schemas.", dir=options.scratch) as directory:
        with closing(Broker(options.binary, Path(directory))) as broker:
            broker.start()
            compare_cases(broker, options)
            measure_loading(broker, options.schemas)


if __name__ == "__main__":
    main()
