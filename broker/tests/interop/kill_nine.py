#!/usr/bin/env python3
"""Repeated kill -9 under load: no acknowledged record may be lost, duplicated or reordered.

  kill_nine.py DIR PORT ROUNDS COMMAND ...

`COMMAND ... DIR PORT` starts the broker and prints its pid, like broker.sh start. Idempotent producers, one
per codec, continuously write numbered records to the same partitions. In each round the broker is killed twice
at random moments, sometimes also while it starts, and every partition is read from the start. Each acknowledged
record must be at its acknowledged offset, and each producer's numbers must be consecutive.

Millstream alternates between its reactors, and moves the logs between two directories in every other round.
"""
import contextlib
import glob
import logging
import os
import random
import signal
import socket
import struct
import subprocess
import sys
import threading
import time
import uuid

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

PARTITIONS = 6
CODECS = ("none", "lz4", "zstd", "snappy")
# Producer N numbers its records from N times this on.
NUMBERS_PER_WRITER = 10**9
NOISE = random.Random(0).randbytes(60_000)
TIMEOUT_S = 60
# The clients would report each connection that a kill breaks.
QUIET = logging.getLogger("quiet")
QUIET.addHandler(logging.NullHandler())
QUIET.propagate = False


class Broker:
    def __init__(self, command, directory, port):
        self.command, self.directory, self.port = command, directory, port
        self.pid = None

    def start(self, *settings):
        started, self.pid = time.monotonic(), None
        self.pid = int(subprocess.run([*self.command, self.directory, str(self.port), *settings], check=True, capture_output=True, text=True, timeout=120).stdout)
        return time.monotonic() - started

    def kill(self):
        os.kill(self.pid, signal.SIGKILL)
        self.await_exit(10)

    def stop(self):
        os.kill(self.pid, signal.SIGTERM)
        self.await_exit(60)

    def kill_twice(self, seconds):
        """Kills the broker, starts it again, and kills it after `seconds` even if it is still recovering."""
        with open(f"/proc/{self.pid}/cmdline", "rb") as words:
            command = words.read().split(b"\0")[:-1]
        self.kill()
        # The broker would read these variables as settings.
        environment = {name: value for name, value in os.environ.items() if name not in ("MILLSTREAM_BIN", "MILLSTREAM_ARGS")}
        with open(f"{self.directory}/server.log", "ab") as log, subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log) as starting:
            time.sleep(seconds)
            starting.kill()

    def is_running(self):
        try:
            with open(f"/proc/{self.pid}/stat", encoding="ascii") as stat:
                return stat.read().rsplit(")", 1)[1].split()[0] != "Z"
        except (ProcessLookupError, FileNotFoundError):
            return False

    def await_exit(self, seconds):
        for _ in range(seconds * 20):
            if not self.is_running():
                return
            time.sleep(0.05)
        raise RuntimeError(f"the broker is still running {seconds} s after the signal")


def content(partition, number):
    return b"%d/%d/" % (partition, number) + b"x" * (number * 37 % 900)


def varied_content(partition, number):
    """Most records are small and some are large. Half of each is incompressible."""
    half = number * 7919 % (len(NOISE) if number % 101 == 0 else 2000 if number % 4 == 0 else 100)
    return b"%d/%d/" % (partition, number) + NOISE[len(NOISE) - half:] + b"x" * half


class Writer(threading.Thread):
    """Produces numbered records, and remembers the offsets of those that were acknowledged."""

    def __init__(self, address, topic, pause=0.004, in_flight=5, settings=None, first=0, content=content):
        super().__init__(daemon=True)
        self.topic, self.pause, self.stopping, self.failed = topic, pause, False, []
        self.first, self.content = first, content
        self.acknowledged = [{} for _ in range(PARTITIONS)]
        self.sent = [0] * PARTITIONS
        self.producer = Producer({"bootstrap.servers": address, "enable.idempotence": True, "linger.ms": 2, "message.timeout.ms": 300_000, "max.in.flight": in_flight,
                                  "compression.type": "lz4", "reconnect.backoff.max.ms": 500, "queue.buffering.max.messages": 20000, **(settings or {})}, logger=QUIET)

    def run(self):
        while not self.stopping:
            partition = random.randrange(PARTITIONS)
            number = self.first + self.sent[partition]
            try:
                self.producer.produce(self.topic, self.content(partition, number), partition=partition, on_delivery=lambda error, message, at=(partition, number): self.done(error, message, at))
                self.sent[partition] += 1
            except BufferError:
                self.producer.poll(0.05)
            self.producer.poll(0)
            # A few thousand records a second: enough for kills to interrupt writes, and few enough to read
            # back in each round.
            if random.random() < 0.05:
                time.sleep(self.pause)

    def done(self, error, message, at):
        if error:
            self.failed.append(str(error))
        else:
            self.acknowledged[at[0]][at[1]] = message.offset()

    def count_acknowledged(self):
        return sum(map(len, self.acknowledged))

    def finish(self):
        self.stopping = True
        self.join()
        return self.producer.flush(120)


class Mover(threading.Thread):
    """Moves logs back and forth between directories while `is_moving`, and counts the moves that it sees complete."""

    def __init__(self, port, topic, disks):
        super().__init__(daemon=True)
        self.port, self.topic, self.disks = port, topic, disks
        self.is_moving, self.stopping, self.moved, self.places = False, False, 0, {}

    def run(self):
        while not self.stopping:
            time.sleep(random.uniform(0.001, 0.04))
            if self.is_moving:
                # The broker may be down.
                with contextlib.suppress(OSError):
                    self.request_move(random.randrange(PARTITIONS), random.choice(self.disks))
            for partition in range(PARTITIONS):
                if disk := next((it for it in self.disks if os.path.exists(f"{it}/{self.topic}-{partition}")), None):
                    self.moved += self.places.get(partition, disk) != disk
                    self.places[partition] = disk

    def request_move(self, partition, disk):
        """Sends AlterReplicaLogDirs, version 1, which librdkafka lacks."""
        path, topic = disk.encode(), self.topic.encode()
        request = struct.pack(f">hhih ih{len(path)}s ih{len(topic)}s ii", 34, 1, 0, -1, 1, len(path), path, 1, len(topic), topic, 1, partition)
        with socket.create_connection(("127.0.0.1", self.port), TIMEOUT_S) as connection:
            connection.sendall(struct.pack(">i", len(request)) + request)
            connection.recv(4096)

    def finish(self):
        self.stopping = True
        self.join()
        until("the last moves complete", lambda: not any(glob.glob(f"{it}/*-future") for it in self.disks))
        if self.moved <= PARTITIONS:
            raise AssertionError(f"only {self.moved} logs have moved")


def until(what, condition):
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            raise AssertionError(f"not within {TIMEOUT_S} s: {what}")
        time.sleep(0.01)


def read(address, topic, content=content):
    """Every record of every partition as (offset, number), content checked."""
    consumer = Consumer({"bootstrap.servers": address, "group.id": "assigned-by-hand", "enable.auto.commit": False, "enable.partition.eof": True, "auto.offset.reset": "error", "check.crcs": True}, logger=QUIET)
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
    found, ended = [[] for _ in range(PARTITIONS)], set()
    deadline = time.monotonic() + 120
    while len(ended) < PARTITIONS and time.monotonic() < deadline:
        message = consumer.poll(0.5)
        if message is None:
            continue
        if message.error():
            if message.error().code() != KafkaError._PARTITION_EOF:
                raise RuntimeError(message.error())
            ended.add(message.partition())
            continue
        number = int(message.value().split(b"/")[1])
        if message.value() != content(message.partition(), number):
            raise AssertionError(f"partition {message.partition()} offset {message.offset()}: not what was sent")
        found[message.partition()].append((message.offset(), number))
    consumer.close()
    if len(ended) < PARTITIONS:
        raise AssertionError("the logs could not be read to their ends")
    return found


def verify(found, acknowledged):
    verify_offsets(found)
    verify_numbers(found, acknowledged)


def verify_offsets(found):
    for partition, records in enumerate(found):
        for before, after in zip(records, records[1:]):
            if after[0] != before[0] + 1:
                raise AssertionError(f"partition {partition}: offset {before[0]} is followed by {after[0]}")


def verify_numbers(found, acknowledged):
    for partition, records in enumerate(found):
        for before, after in zip(records, records[1:]):
            if after[1] != before[1] + 1:
                raise AssertionError(f"partition {partition}: record {before[1]} at {before[0]} is followed by {after[1]} at {after[0]}")
        place = {number: offset for offset, number in records}
        for number, offset in acknowledged[partition].items():
            # librdkafka knows no offset for a batch that timed out and was acknowledged by the success of the next one.
            if number not in place or offset not in (None, place[number]):
                raise AssertionError(f"partition {partition}: record {number} was acknowledged at {offset}, it is at {place.get(number)}")


def verify_writers(address, topic, acknowledged):
    """Checks a topic against each writer's acknowledgements. Returns its number of records."""
    found = read(address, topic, varied_content)
    if any(records and records[0][0] for records in found):
        raise AssertionError("a partition does not start at offset 0")
    verify_offsets(found)
    for writer, places in enumerate(acknowledged):
        verify_numbers([[it for it in records if it[1] // NUMBERS_PER_WRITER == writer] for records in found], places)
    return sum(map(len, found))


def restart(broker, settings, writers, startup_s):
    """Kills and starts the broker, and waits for new acknowledgements. Returns how long the start took."""
    time.sleep(random.uniform(0.05, 0.5))
    if not broker.is_running():
        raise AssertionError("the broker has ended by itself")
    if random.random() < 0.25:
        broker.kill_twice(random.uniform(0, startup_s))
    else:
        broker.kill()
    startup_s, before = broker.start(*settings), [it.count_acknowledged() for it in writers]
    until("acknowledgements after the restart", lambda: all(it.count_acknowledged() > count for it, count in zip(writers, before)))
    return startup_s


def finish(address, topic, writers):
    left = sum(writer.finish() for writer in writers)
    found = verify_writers(address, topic, [writer.acknowledged for writer in writers])
    sent, acknowledged = sum(sum(writer.sent) for writer in writers), sum(writer.count_acknowledged() for writer in writers)
    failed = [error for writer in writers for error in writer.failed]
    if left or failed or not found == sent == acknowledged > 1000:
        raise AssertionError(f"{left} left in the producers, {len(failed)} failed ({failed[:1]}), {sent} sent, {acknowledged} acknowledged, {found} found")
    return found


def main():
    directory, port, rounds, command = sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), sys.argv[4:]
    address, topic, stage = f"127.0.0.1:{port}", f"kill-nine-{uuid.uuid4().hex[:8]}", "the start"
    random.seed(int(os.environ.get("SEED", "1")))
    is_millstream, disks = bool(os.environ.get("MILLSTREAM_BIN")), [f"{directory}/data", f"{directory}/data2"]
    variants = [[f"reactor={it}", f"log.dirs={','.join(disks)}", "log.segment.bytes=1048576"] if is_millstream else [] for it in ("portable", "auto")]
    broker, mover = Broker(command, directory, port), Mover(port, topic, disks)
    startup_s = broker.start(*variants[-1])
    try:
        admin = AdminClient({"bootstrap.servers": address}, logger=QUIET)
        admin.create_topics([NewTopic(topic, PARTITIONS, 1)])[topic].result(30)
        # Without these, a producer can take seconds to return after a restart.
        quick = {"metadata.recovery.strategy": "none", "reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 50, "retry.backoff.ms": 20, "retry.backoff.max.ms": 50}
        writers = [Writer(address, topic, pause=0.03, settings={**quick, "compression.type": codec}, first=at * NUMBERS_PER_WRITER, content=varied_content) for at, codec in enumerate(CODECS)]
        for thread in (*writers, mover):
            thread.start()
        for number in range(1, rounds + 1):
            stage, mover.is_moving = f"round {number}", is_millstream and number % 2 == 1
            for settings in variants:
                startup_s = restart(broker, settings, writers, startup_s)
            found = verify_writers(address, topic, [[dict(places) for places in writer.acknowledged] for writer in writers])
            print(f"ok   kill-nine: {stage}: {found} records include all acknowledged ones; serving again after {startup_s:.1f} s", flush=True)
        stage = "in the end"
        found = finish(address, topic, writers)
        if is_millstream:
            mover.finish()
        print(f"ok   kill-nine: {stage} all {found} records are there once, in order, after {mover.moved} moves", flush=True)
    except (AssertionError, RuntimeError) as error:
        print(f"FAIL kill-nine: {stage}: {error}", flush=True)
        sys.exit(1)
    finally:
        if broker.is_running():
            broker.stop()


if __name__ == "__main__":
    main()
