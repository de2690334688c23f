#!/usr/bin/env python3
"""Records are copied in transactions, together with the offsets of what was read, by a program of each client, while the broker is killed
with SIGKILL again and again. In the end each copy has each record once, in order, and each group stands at the end.

usage: transform.py DIR PORT ROUNDS CLIENT=PROGRAM ... -- COMMAND ...      COMMAND ... DIR PORT starts the broker on DIR and prints its pid

PROGRAM HOST:PORT INPUT OUTPUT is in the group OUTPUT, and a producer with the transactional id OUTPUT. It prints `committed` for each
transaction, and `anew WHY` when it begins anew after an error, as if it had been started again. The end of its standard input ends it."""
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
# Of a client that finds a broker which was away, and of all that is left to be copied.
PATIENCE = 60


def copy_of(client):
    return f"copied-by-{client}"


class Program:
    def __init__(self, client, words, address):
        self.client, self.output, self.committed, self.anew = client, copy_of(client), 0, []
        self.process = subprocess.Popen([*words, address, INPUT, self.output], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        # It never joins.
        self.observer = Consumer({"bootstrap.servers": address, "group.id": self.output, "reconnect.backoff.max.ms": 500}, logger=QUIET)
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self):
        for line in self.process.stdout:
            if line.startswith("anew"):
                self.anew.append(line.strip())
            else:
                self.committed += 1

    def until(self, what, condition):
        deadline = time.monotonic() + PATIENCE
        while not condition():
            if self.process.poll() is not None:
                raise AssertionError(f"it ended by itself with {self.process.returncode}")
            if time.monotonic() > deadline:
                raise AssertionError(f"not within {PATIENCE} s: {what}; {self.committed} transactions, last error: {self.anew[-1:]}")
            time.sleep(0.01)

    def goes_on(self, since):
        self.until("a commit after a kill", lambda: self.committed > since)

    def offsets(self):
        """None: a transaction is open."""
        try:
            return [place.offset for place in self.observer.committed([TopicPartition(INPUT, partition) for partition in range(PARTITIONS)], timeout=5)]
        except KafkaException:
            return None

    def end(self):
        self.process.stdin.close()
        if self.process.wait(PATIENCE):
            raise AssertionError(f"it ended with {self.process.returncode}")


def judge(program, address, sent):
    """All of it is copied, once and in order, and the group knows."""
    program.until(f"offsets {sent}", lambda: program.offsets() == sent)
    program.end()
    for partition, records in enumerate(read(address, program.output)):
        numbers = [number for _, number in records]
        if numbers != list(range(sent[partition])):
            wrong = next((at for at, number in enumerate(numbers) if number != at), len(numbers))
            raise AssertionError(f"partition {partition}: {len(numbers)} copies of {sent[partition]} records, the first wrong ones at {wrong}: {numbers[wrong:wrong + 5]}")


def main():
    folder, port, rounds, rest = sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), sys.argv[4:]
    clients, command, address = dict(it.split("=", 1) for it in rest[:rest.index("--")]), rest[rest.index("--") + 1:], f"127.0.0.1:{port}"
    random.seed(int(os.environ.get("SEED", "1")))
    # Whoever ends this ends the broker, too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("it took too long"))
    broker = Broker(command, folder, port)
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
                check(program, lambda: program.goes_on(since))
            time.sleep(random.uniform(0, 0.6))
            broker.kill()
            broker.start()
        if writer.finish() or writer.failed:
            raise AssertionError(f"the input could not be written: {writer.failed[:1]}")
        for program in programs:
            check(program, lambda: judge(program, address, writer.sent))
            told = f"{rounds} kills, {program.committed} transactions, {sum(writer.sent)} records, {len(program.anew)} times anew"
            print(f"FAIL transform: {program.client}: {failed[program.client]}" if program.client in failed else f"ok   transform: {program.client}: copied once and in order ({told})", flush=True)
    finally:
        for program in programs:
            program.process.kill()
        if broker.pid:
            broker.stop()
    sys.exit(bool(failed))


if __name__ == "__main__":
    main()
