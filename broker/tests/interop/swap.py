#!/usr/bin/env python3
"""Apache Kafka and the broker under test take turns on the same data directories, ended in order or by kill -9.

usage: swap.py DIR PORT DISKS KAFKA.SH COMMAND ...      COMMAND ... DIR PORT starts the other broker on what Kafka's DIR/server.properties names, and prints its pid

Kafka is made old first: it writes snapshots, and deletes the head of its metadata log behind them. Each turn finds what all turns before it left: topics with their ids and
settings, every record for both isolation levels, offsets, users and quotas; then it leaves something of its own."""
import os
import pathlib
import subprocess
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).parent / "python"))

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, IsolationLevel, KafkaError, Producer, TopicCollection, TopicPartition
from confluent_kafka.admin import (AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic, OffsetSpec, ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion)

from kill_nine import QUIET, Broker
from scenario import same

OLD = ["metadata.log.max.snapshot.interval.ms=2000", "metadata.log.max.record.bytes.between.snapshots=2000", "metadata.log.segment.ms=2000", "metadata.max.retention.ms=4000",
       "metadata.max.retention.bytes=2000", "offsets.topic.num.partitions=5", "transaction.state.log.num.partitions=2", "log.cleaner.backoff.ms=500", "transaction.max.timeout.ms=20000"]
TURNS = [("kafka", "stop"), ("ours", "stop"), ("kafka", "kill"), ("ours", "kill"), ("kafka", "stop"), ("ours", "kill"), ("ours", "stop"), ("kafka", "kill")]
# What the data was formatted for, if not for the newest version, and never raised since. Kafka then knows no groups of the new protocol, and reads no records of later versions.
METADATA_VERSION = os.environ.get("METADATA_VERSION")
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
PARTITIONS = 4
# Records that each turn adds to a partition.
ADDED = 300


class Left:
    """What was acknowledged so far, and so must be found."""

    def __init__(self):
        self.plain = [[] for _ in range(PARTITIONS)]
        self.newest, self.committed, self.uncommitted = {}, [], set()
        self.commits, self.topics, self.next = {}, {}, {}
        # Where records were deleted to, and where that was known when a broker last stopped in order: a kill may bring back what was deleted since.
        self.trimmed, self.surely_trimmed = 0, 0
        self.users = None


class Client:
    def __init__(self, address):
        self.address = {"bootstrap.servers": address}
        self.admin = AdminClient(self.address, logger=QUIET)

    def create(self, topic, partitions=1, **config):
        self.admin.create_topics([NewTopic(topic, partitions, 1, config={name.replace("_", "."): value for name, value in config.items()})])[topic].result(30)

    def producer(self, **settings):
        return Producer({**self.address, "enable.idempotence": True, "linger.ms": 5, **{name.replace("_", "."): value for name, value in settings.items()}}, logger=QUIET)

    def write(self, producer, topic, records):
        """Sends (partition, key, value); the offsets they were acknowledged at."""
        places, errors = [None] * len(records), []
        for at, (partition, key, value) in enumerate(records):
            producer.produce(topic, value, key, partition, on_delivery=lambda error, message, at=at: errors.append(error) if error else places.__setitem__(at, message.offset()))
            if at % 50 == 49:
                producer.poll(0)
        left = producer.flush(60)
        same((left, errors[:1]), (0, []), f"{topic}: not acknowledged")
        return places

    def read(self, topic, partitions, isolation="read_committed"):
        """Of each partition every record as (offset, key, value)."""
        consumer = Consumer({**self.address, "group.id": "assigned-by-hand", "enable.auto.commit": False, "enable.partition.eof": True, "auto.offset.reset": "earliest", "isolation.level": isolation, "check.crcs": True}, logger=QUIET)
        consumer.assign([TopicPartition(topic, partition, -2) for partition in range(partitions)])
        found, ended, deadline = [[] for _ in range(partitions)], set(), time.monotonic() + 60
        while len(ended) < partitions and time.monotonic() < deadline:
            for message in consumer.consume(500, 0.2):
                if not message.error():
                    found[message.partition()].append((message.offset(), message.key(), message.value()))
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    ended.add(message.partition())
                else:
                    raise RuntimeError(f"{topic}: {message.error()}")
        consumer.close()
        same(len(ended), partitions, f"{topic}: partitions read to their ends")
        return found

    def ids(self):
        """Topics that the broker knows by now, with their ids."""
        names = [name for name in self.admin.list_topics(timeout=20).topics if not name.startswith("__")]
        described = self.admin.describe_topics(TopicCollection(names)) if names else {}
        return {name: str(future.result(20).topic_id) for name, future in described.items() if not future.exception(20)}

    def set_config(self, topic, name, value):
        entry = ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
        next(iter(self.admin.incremental_alter_configs([ConfigResource(ConfigResource.Type.TOPIC, topic, incremental_configs=[entry])]).values())).result(30)

    def config(self, topic, name):
        resource = ConfigResource(ConfigResource.Type.TOPIC, topic)
        return self.admin.describe_configs([resource])[resource].result(20)[name].value

    def offsets(self, group, topic, partitions):
        wanted = ConsumerGroupTopicPartitions(group, [TopicPartition(topic, partition) for partition in range(partitions)])
        found = next(iter(self.admin.list_consumer_group_offsets([wanted]).values())).result(30)
        return {place.partition: place.offset for place in found.topic_partitions}


class Swap:
    def __init__(self, folder, port, tool):
        self.folder, self.port, self.tool, self.left, self.turn = folder, port, tool, Left(), 0

    def begin(self):
        """What stands from the first turn on; on Kafka."""
        client = self.client()
        client.create("plain", PARTITIONS, segment_bytes="1048576")
        client.create("users", 2, cleanup_policy="compact", segment_ms="1000", min_cleanable_dirty_ratio="0.01")
        client.create("trimmed")
        client.create("ledger")
        client.create("hanging")
        client.admin.alter_user_scram_credentials([UserScramCredentialUpsertion("alice", ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096), b"secret")])["alice"].result(30)
        self.configs("--alter", "--add-config", "producer_byte_rate=1048576", "--entity-type", "clients", "--entity-name", "billing")
        self.left.users = self.users(client)
        self.known(client, {"plain", "users", "trimmed", "ledger", "hanging"})

    def client(self):
        return Client(f"127.0.0.1:{self.port}")

    def configs(self, *arguments):
        done = subprocess.run([self.tool, "tool", "org.apache.kafka.tools.ConfigCommand", "--bootstrap-server", f"127.0.0.1:{self.port}", *arguments], check=True, capture_output=True, text=True, timeout=60)
        return done.stdout

    def users(self, client):
        """Users and quotas, as Kafka tells them."""
        alice = client.admin.describe_user_scram_credentials(["alice"])["alice"].result(30)
        return [(str(one.mechanism), one.iterations) for one in alice.scram_credential_infos], self.configs("--describe", "--entity-type", "clients")

    def find(self, who):
        """All that was left."""
        client, left = self.client(), self.left
        same(self.known(client, set(left.topics)), left.topics, "topics and their ids")
        for isolation in ("read_committed", "read_uncommitted"):
            same([[(offset, value) for offset, _, value in records] for records in client.read("plain", PARTITIONS, isolation)], left.plain, f"plain, {isolation}")
        newest = {key: value for records in client.read("users", 2) for _, key, value in records}
        same(newest, left.newest, "users")
        same([value for _, _, value in client.read("ledger", 1)[0]], left.committed, "ledger, committed")
        everything = {value for _, _, value in client.read("ledger", 1, "read_uncommitted")[0]}
        same(everything, left.uncommitted | set(left.committed), "ledger, all of it")
        same([value for _, _, value in client.read("hanging", 1)[0]], [b"before"] if left.committed else [], "hanging: up to the open transaction")
        trimmed = TopicPartition("trimmed", 0)
        start = client.admin.list_offsets({trimmed: OffsetSpec.earliest()})[trimmed].result(20).offset
        same(left.surely_trimmed <= start <= left.trimmed, True, f"trimmed: {start} is its start, {left.surely_trimmed} to {left.trimmed}")
        for group, offsets in left.commits.items():
            same(client.offsets(group, "plain", PARTITIONS), offsets, f"offsets of {group}")
        if left.topics:
            same(client.config("plain", "retention.ms"), str(86_400_000 + self.turn - 1), "a setting of the last turn")
        if who == "kafka" and left.users:
            same(self.users(client), left.users, "users and quotas")

    def leave(self, who):
        """Something of this turn."""
        client, left, turn = self.client(), self.left, self.turn
        producer = client.producer(compression_type=CODECS[turn % len(CODECS)])
        self.add(client, producer, PARTITIONS * ADDED)
        users = [(at % 2, b"user-%d" % at, b"%d of turn %d" % (at, turn)) for at in range(turn % 3, 200)]
        client.write(producer, "users", users)
        left.newest |= {key: value for _, key, value in users}
        last = client.write(producer, "trimmed", [(0, None, b"old")] * 10)[-1]
        left.trimmed = last - 3
        next(iter(client.admin.delete_records([TopicPartition("trimmed", 0, left.trimmed)]).values())).result(30)
        self.read_on(client, "classic")
        if not METADATA_VERSION:
            self.read_on(client, "consumer")
        client.set_config("plain", "retention.ms", str(86_400_000 + turn))
        client.create(f"of-turn-{turn}", 3)
        if turn > 1:
            client.admin.delete_topics([f"of-turn-{turn - 1}"])[f"of-turn-{turn - 1}"].result(30)
        self.transactions(client)
        if who == "kafka":
            self.until_compacted(client)
        left.topics = self.known(client, {"plain", "users", "trimmed", "ledger", "hanging", f"of-turn-{turn}"})
        # Small ones up to the end, for long enough that ours has a commit log for them.
        until = time.monotonic() + 2
        while time.monotonic() < until:
            self.add(client, producer, PARTITIONS)

    def add(self, client, producer, count):
        records = [(at % PARTITIONS, None, b"%d/%d/" % (self.turn, at) + b"x" * (at * 37 % 900)) for at in range(count)]
        for (partition, _, value), offset in zip(records, client.write(producer, "plain", records)):
            self.left.plain[partition].append((offset, value))

    def until_compacted(self, client):
        """Of what earlier turns left in `users` Kafka keeps each key once: ours finds other files than it wrote."""
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline:
            keys = [key for records in client.read("users", 2) for _, key, value in records if not value.endswith(b"of turn %d" % self.turn)]
            if len(keys) == len(set(keys)):
                return
            time.sleep(0.5)
        raise RuntimeError("Apache Kafka does not compact users")

    def known(self, client, wanted):
        """Topics and their ids, once the broker has heard of all that the controller has decided."""
        deadline = time.monotonic() + 30
        while (found := client.ids()).keys() != wanted and time.monotonic() < deadline:
            time.sleep(0.1)
        same(set(found), wanted, "topics")
        return found

    def read_on(self, client, protocol):
        """A member of a group goes on where the group was, and reads what is new, all of it and nothing twice."""
        left, group = self.left, f"readers-{protocol}"
        settings = {"group.protocol": "consumer"} if protocol == "consumer" else {"session.timeout.ms": 6000}
        consumer = Consumer({**client.address, "group.id": group, "enable.auto.commit": False, "auto.offset.reset": "earliest", **settings}, logger=QUIET)
        consumer.subscribe(["plain"])
        before = left.next.get(group, [0] * PARTITIONS)
        wanted = {(partition, offset) for partition, records in enumerate(left.plain) for offset, _ in records[before[partition]:]}
        found, deadline = [], time.monotonic() + 90
        while len(found) < len(wanted) and time.monotonic() < deadline:
            found += [(message.partition(), message.offset()) for message in consumer.consume(500, 0.2) if not message.error()]
        same((len(found), set(found) ^ wanted), (len(wanted), set()), f"{group}: what is new to it")
        consumer.commit(asynchronous=False)
        consumer.close()
        left.next[group] = [len(records) for records in left.plain]
        left.commits[group] = {partition: records[-1][0] + 1 for partition, records in enumerate(left.plain)}

    def transactions(self, client):
        """One that is committed, one that is aborted, and the first time one that nobody ends."""
        left, turn = self.left, self.turn
        producer = client.producer(transactional_id="swap", transaction_timeout_ms=15000)
        producer.init_transactions(30)
        for end, kept in ((producer.commit_transaction, True), (producer.abort_transaction, False), (producer.commit_transaction, True)):
            producer.begin_transaction()
            values = [b"%d/%d/%s" % (turn, at, end.__name__.encode()) for at in range(20)]
            client.write(producer, "ledger", [(0, None, value) for value in values])
            end(30)
            if kept:
                left.committed += values
            else:
                left.uncommitted |= set(values)
        if turn == 1:
            client.write(client.producer(), "hanging", [(0, None, b"before")])
            self.hanging = client.producer(transactional_id="hangs", transaction_timeout_ms=15000)
            self.hanging.init_transactions(30)
            self.hanging.begin_transaction()
            client.write(self.hanging, "hanging", [(0, None, b"open")])


def grow_old(folder, seconds=180):
    """Until the head of the metadata log is deleted."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        if not any(folder.glob("*/__cluster_metadata-0/00000000000000000000.log")):
            return
        time.sleep(1)
    raise RuntimeError("Apache Kafka keeps the head of its metadata log")


def move_metadata(folder):
    """To the last disk: Kafka's quorum knows its voters by the directory, too."""
    (folder / "data-0/__cluster_metadata-0").rename(folder / "data-1/__cluster_metadata-0")
    with (folder / "server.properties").open("a") as properties:
        properties.write(f"metadata.log.dir={folder / 'data-1'}\n")


def recover(folder, kafka):
    """Apache Kafka refuses what a killed broker left, and changes nothing that `millstream recover` needs."""
    try:
        kafka.start()
    except subprocess.CalledProcessError:
        same(any(folder.glob("*/run-millstream-recover-first")), True, "the marker that it refuses")
    else:
        raise RuntimeError("Apache Kafka starts on commit logs that hold records")
    plain = {name: value for name, value in os.environ.items() if not name.startswith("MILLSTREAM_")}
    done = subprocess.run([os.environ["MILLSTREAM_BIN"], "recover", "--config", folder / "server.properties"], env=plain, capture_output=True, text=True, timeout=120)
    same((done.returncode, "no commit log is left" in done.stdout), (0, True), f"recover: {done.stdout} {done.stderr}")


def main():
    folder, port, disks, tool, command = pathlib.Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3]), sys.argv[4], sys.argv[5:]
    name, failed = f"swap: {disks} disk{'s' * (disks > 1)}" + f" of {METADATA_VERSION}" * bool(METADATA_VERSION), 0
    dirs = ",".join(str(folder / f"data-{at}") for at in range(disks))
    made = subprocess.run([tool, "start", str(folder), str(port), f"log.dirs={dirs}", *OLD], check=True, capture_output=True, text=True, timeout=300)
    brokers = {"kafka": Broker([tool, "resume"], str(folder), port), "ours": Broker(command, str(folder), port)}
    brokers["kafka"].pid = int(made.stdout)
    swap = Swap(folder, port, tool)
    swap.begin()
    for turn, (who, end) in enumerate(TURNS[:3] if METADATA_VERSION else TURNS, 1):
        swap.turn, broker = turn, brokers[who]
        try:
            if turn == 4 and disks > 1:
                move_metadata(folder)
            if who == "kafka" and turn > 1 and TURNS[turn - 2] == ("ours", "kill") and os.environ.get("MILLSTREAM_BIN"):
                recover(folder, broker)
            took = broker.start() if turn > 1 else 0
            if turn > 1:
                swap.find(who)
            swap.leave(who)
            if turn == 1:
                grow_old(folder)
            if end == "stop":
                swap.left.surely_trimmed = swap.left.trimmed
            {"stop": broker.stop, "kill": broker.kill}[end]()
            print(f"ok   {name}: turn {turn}: {who} found all, after {took:.1f} s, and was ended by {end}", flush=True)
        except Exception as error:
            failed += 1
            print(f"FAIL {name}: turn {turn}: {who}: {type(error).__name__} {str(error)[:600]}".replace("\n", " "), flush=True)
            if broker.pid:
                broker.kill()
            break
    os._exit(failed != 0)


if __name__ == "__main__":
    main()
