#!/usr/bin/env python3
"""Members of two groups join, leave and are killed at random, while the broker is killed and restarted.

  chaos.py DIR PORT ROUNDS MEMBER-COMMAND -- COMMAND ...

`COMMAND ... DIR PORT` starts the broker and prints its pid. There is one group of each protocol, with up to
eight members. Every acknowledged offset commit must survive, and every record must be read at least once,
with none skipped. SEED repeats the random choices, but not their timing.
"""
import concurrent.futures
import os
import pathlib
import random
import sys
import time
import uuid

sys.path.insert(0, str(pathlib.Path(__file__).parent / "python"))

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, NewTopic

from groups import Feed, Group
from kill_nine import Broker
from scenario import assert_equal

PARTITIONS, MEMBERS = 12, 8
# Long enough for members to reconnect to a restarted broker, and for dead members' sessions to expire.
TIMEOUT_S = 180


class ChurningGroup:
    """A group in which a member joins, leaves or is killed about once a second."""

    def __init__(self, command, address, topic, kind, rng):
        self.group, self.kind, self.random = Group(command, address, topic, f"{topic}-group", kind, PARTITIONS), kind, random.Random(rng)
        self.leaving, self.due, self.events = [], 0, {"joined": 0, "left": 0, "killed": 0}

    def step(self):
        """Processes the members' output, and triggers the next event if it is due."""
        self.group.poll_output()
        self.leaving = [member for member in self.leaving if member.process.poll() is None]
        if time.monotonic() < self.due:
            return
        self.due = time.monotonic() + self.random.uniform(0.2, 1.8)
        members = list(self.group.members)
        if len(members) < MEMBERS and (len(members) < 3 or self.random.random() < 0.5):
            self.group.join()
            self.events["joined"] += 1
            return
        name = self.random.choice(members)
        if self.random.random() < 0.5:
            self.group.kill(name)
            self.events["killed"] += 1
        else:
            # Leaving may take long while the broker is down, so do not wait for it.
            member = self.group.members.pop(name)
            member.process.stdin.write(b"stop\n")
            member.process.stdin.close()
            self.leaving.append(member)
            self.events["left"] += 1

    def kept(self):
        """Checks that committed offsets are at least what was acknowledged, and at most what was read."""
        acknowledged = list(self.group.acknowledged)
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            try:
                found = self.group.committed()
                break
            except KafkaException:
                # The coordinator may still be loading.
                if time.monotonic() > deadline:
                    raise
        self.group.poll_output()
        for partition in range(PARTITIONS):
            if found[partition] < acknowledged[partition]:
                raise AssertionError(f"{self.kind}: partition {partition}: {acknowledged[partition]} was acknowledged, {found[partition]} is found")
            if found[partition] > self.group.next[partition]:
                raise AssertionError(f"{self.kind}: partition {partition}: {found[partition]} is committed, {self.group.next[partition]} was read")
        assert_equal(self.group.wrong, [], f"{self.kind}: skipped or altered")
        return sum(acknowledged)

    def settle(self, feed):
        """Waits until the members have read everything, and those that were leaving have exited."""
        self.group.until(f"{self.kind}: read", lambda: self.group.next, feed.sent)
        self.group.until(f"{self.kind}: committed", self.group.committed, feed.sent)
        assert_equal(self.group.wrong, [], f"{self.kind}: skipped or altered")
        self.group.until(f"{self.kind}: leaving members", lambda: [member.name for member in self.leaving if member.process.poll() is None], [])
        for name in list(self.group.members):
            self.group.leave(name)

    def end(self):
        for member in self.leaving:
            member.process.kill()
        self.group.end()


def run_for(churns, seconds, in_flight=None):
    until = time.monotonic() + seconds
    while time.monotonic() < until or in_flight and not in_flight.done():
        for churn in churns:
            churn.step()


def main():
    directory, port, rounds = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
    split = sys.argv.index("--")
    member, broker = sys.argv[4:split], Broker(sys.argv[split + 1:], directory, port)
    address, failed = f"127.0.0.1:{port}", 0
    seed = int(os.environ.get("SEED", random.randrange(1_000_000)))
    rng = random.Random(seed)
    broker.start()
    starts = concurrent.futures.ThreadPoolExecutor(1)
    admin = AdminClient({"bootstrap.servers": address, "reconnect.backoff.max.ms": 500, "log_level": 0})
    feeds, churns = [], []
    for kind in ("cooperative-sticky", "consumer"):
        topic = f"chaos-{kind}-{uuid.uuid4().hex[:8]}"
        admin.create_topics([NewTopic(topic, PARTITIONS, 1)])[topic].result(30)
        feeds.append(Feed(address, topic, PARTITIONS))
        churns.append(ChurningGroup(member, address, topic, kind, rng.random()))
    try:
        for number in range(1, rounds + 1):
            # Each group must commit in every round.
            before = [sum(churn.group.acknowledged) for churn in churns]
            run_for(churns, rng.uniform(1, 6))
            deadline = time.monotonic() + TIMEOUT_S
            while any(sum(churn.group.acknowledged) == count for churn, count in zip(churns, before)):
                run_for(churns, 0.1)
                assert_equal(time.monotonic() < deadline, True, "offsets are committed in time")
            broker.kill()
            # Member events continue while the broker is down.
            restart = starts.submit(broker.start)
            run_for(churns, 0, restart)
            took = restart.result()
            kept = [churn.kept() for churn in churns]
            print(f"ok   chaos: round {number}, seed {seed}: {' and '.join(map(str, kept))} acknowledged offsets are kept, {' and '.join(str(churn.group.read) for churn in churns)} records read; serving again after {took:.1f} s", flush=True)
        for feed in feeds:
            feed.stop()
        for churn in churns:
            while len(churn.group.members) < 2:
                churn.group.join()
        for churn, feed in zip(churns, feeds):
            churn.settle(feed)
            events = ", ".join(f"{count} {what}" for what, count in churn.events.items())
            print(f"ok   chaos: {churn.kind}: all of {sum(feed.sent)} records read, none skipped ({events})", flush=True)
    except Exception as error:
        failed += 1
        print(f"FAIL chaos: seed {seed}: {type(error).__name__} {str(error)[:500]}".replace("\n", " "), flush=True)
    finally:
        for churn in churns:
            churn.end()
        starts.shutdown()
        broker.stop()
    sys.exit(failed != 0)


if __name__ == "__main__":
    main()
