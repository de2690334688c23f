#!/usr/bin/env python3
"""Clients copy records and commit their offsets in transactions, while the broker is killed repeatedly.

  transform.py DIR PORT ROUNDS CLIENT=PROGRAM ... -- COMMAND ...

`COMMAND ... DIR PORT` starts the broker and prints its pid. In the end, each output topic must have every
record once and in order, and each group must be at the end of the input.

`PROGRAM HOST:PORT INPUT OUTPUT` uses OUTPUT as its group id and transactional id. It prints `committed` for
each transaction, and `restarting REASON` when it recreates its clients after an error. It exits when its
standard input is closed.
"""
import os
import random
import shlex
import signal
import subprocess
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from kill_nine import PARTITIONS, QUIET, Broker, Writer, read

INPUT = "input"
# For a client to reconnect to a restarted broker, and to copy the remaining records.
TIMEOUT_S = 60


def copy_of(client):
    return f"copied-by-{client}"


class Program:
    def __init__(self, client, words, address):
        self.client, self.output, self.committed, self.restarts = client, copy_of(client), 0, []
        self.process = subprocess.Popen([*words, address, INPUT, self.output], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        # This consumer only reads committed offsets and never joins the group.
        self.observer = Consumer({"bootstrap.servers": address, "group.id": self.output, "reconnect.backoff.max.ms": 500}, logger=QUIET)
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self):
        for line in self.process.stdout:
            if line.startswith("restarting"):
                self.restarts.append(line.strip())
            else:
                self.committed += 1

    def until(self, what, condition):
        deadline = time.monotonic() + TIMEOUT_S
        while not condition():
            if self.process.poll() is not None:
                raise AssertionError(f"it ended by itself with {self.process.returncode}")
            if time.monotonic() > deadline:
                raise AssertionError(f"not within {TIMEOUT_S} s: {what}; {self.committed} transactions, last error: {self.restarts[-1:]}")
            time.sleep(0.01)

    def await_progress(self, since):
        self.until("a commit after a kill", lambda: self.committed > since)

    def offsets(self):
        """Returns the committed offsets, or None while a transaction is open."""
        try:
            return [place.offset for place in self.observer.committed([TopicPartition(INPUT, partition) for partition in range(PARTITIONS)], timeout=5)]
        except KafkaException:
            return None

    def end(self):
        self.process.stdin.close()
        if self.process.wait(TIMEOUT_S):
            raise AssertionError(f"it ended with {self.process.returncode}")


def verify(program, address, sent):
    """Checks that everything was copied once and in order, and that its offsets are committed."""
    program.until(f"offsets {sent}", lambda: program.offsets() == sent)
    program.end()
    for partition, records in enumerate(read(address, program.output)):
        numbers = [number for _, number in records]
        if numbers != list(range(sent[partition])):
            wrong = next((at for at, number in enumerate(numbers) if number != at), len(numbers))
            raise AssertionError(f"partition {partition}: {len(numbers)} copies of {sent[partition]} records, the first wrong ones at {wrong}: {numbers[wrong:wrong + 5]}")


def main():
    directory, port, rounds, rest = sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), sys.argv[4:]
    clients, command, address = dict(it.split("=", 1) for it in rest[:rest.index("--")]), rest[rest.index("--") + 1:], f"127.0.0.1:{port}"
    random.seed(int(os.environ.get("SEED", "1")))
    # Exit normally on SIGTERM, so that the broker is stopped too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("it took too long"))
    broker = Broker(command, directory, port)
    broker.start()
    programs, failed = [], {}

    def check(program, step):
        if program.client not in failed:
            try:
                step()
            except AssertionError as error:
                failed[program.client] = error

    try:
        admin = AdminClient({"bootstrap.servers": address}, logger=QUIET)
        for made in admin.create_topics([NewTopic(name, PARTITIONS, 1) for name in (INPUT, *map(copy_of, clients))]).values():
            made.result(30)
        programs = [Program(client, shlex.split(words), address) for client, words in clients.items()]
        # No more than the slowest client copies between two kills.
        writer = Writer(address, INPUT, pause=0.15)
        writer.start()
        for _ in range(rounds):
            for program, since in [(it, it.committed) for it in programs]:
                check(program, lambda: program.await_progress(since))
            time.sleep(random.uniform(0, 0.6))
            if not broker.is_running():
                raise AssertionError("the broker has ended by itself")
            broker.kill()
            broker.start()
        if writer.finish() or writer.failed:
            raise AssertionError(f"the input could not be written: {writer.failed[:1]}")
        for program in programs:
            check(program, lambda: verify(program, address, writer.sent))
            summary = f"{rounds} kills, {program.committed} transactions, {sum(writer.sent)} records, {len(program.restarts)} restarts"
            print(f"FAIL transform: {program.client}: {failed[program.client]}" if program.client in failed else f"ok   transform: {program.client}: copied once and in order ({summary})", flush=True)
    finally:
        for program in programs:
            program.process.kill()
        if broker.is_running():
            broker.stop()
    sys.exit(bool(failed))


if __name__ == "__main__":
    main()
