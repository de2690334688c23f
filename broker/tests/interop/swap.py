#!/usr/bin/env python3
"""Apache Kafka and the broker under test alternate on the same data directories, stopped cleanly or killed.

  swap.py DIR PORT DISKS KAFKA.SH COMMAND ...

`COMMAND ... DIR PORT` starts the broker under test with Kafka's DIR/server.properties and prints its pid.
Kafka first runs until it has written snapshots and deleted the head of its metadata log. Each turn verifies
what earlier turns stored (topics with their ids and settings, records at both isolation levels, offsets,
users and quotas), and then adds more.
"""
import os
import pathlib
import subprocess
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).parent / "python"))

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaError, Producer, TopicCollection, TopicPartition
from confluent_kafka.admin import (AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic, OffsetSpec, ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion)

from kill_nine import QUIET, Broker
from scenario import assert_equal

OLD = ["metadata.log.max.snapshot.interval.ms=2000", "metadata.log.max.record.bytes.between.snapshots=2000", "metadata.log.segment.ms=2000", "metadata.max.retention.ms=4000",
       "metadata.max.retention.bytes=2000", "offsets.topic.num.partitions=5", "transaction.state.log.num.partitions=2", "log.cleaner.backoff.ms=500", "transaction.max.timeout.ms=20000"]
TURNS = [("kafka", "stop"), ("ours", "stop"), ("kafka", "kill"), ("ours", "kill"), ("kafka", "stop"), ("ours", "kill"), ("ours", "stop"), ("kafka", "kill")]
# The metadata version to format with, if not the newest. Kafka then supports no KIP-848 groups and reads no
# metadata records of later versions.
METADATA_VERSION = os.environ.get("METADATA_VERSION")
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
# A consumer finds the end of a partition only when a fetch has waited this long.
PROMPT = {"fetch.wait.max.ms": 50}
PARTITIONS = 4
# Records that each turn adds to a partition.
ADDED = 300


class Expected:
    """The state that has been acknowledged so far, which every later turn must find."""

    def __init__(self):
        self.plain = [[] for _ in range(PARTITIONS)]
        self.newest, self.committed, self.uncommitted = {}, [], set()
        self.commits, self.topics, self.next = {}, {}, {}
        # The log start offset after DeleteRecords, and its value at the last clean shutdown. A kill may lose
        # a later advance.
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
        """Produces (partition, key, value) records and returns their offsets."""
        places, errors = [None] * len(records), []
        for at, (partition, key, value) in enumerate(records):
            producer.produce(topic, value, key, partition, on_delivery=lambda error, message, at=at: errors.append(error) if error else places.__setitem__(at, message.offset()))
            if at % 50 == 49:
                producer.poll(0)
        left = producer.flush(60)
        assert_equal((left, errors[:1]), (0, []), f"{topic}: not acknowledged")
        return places

    def read(self, topic, partitions, isolation="read_committed", start=-2):
        """Returns each partition's records as (offset, key, value)."""
        consumer = Consumer({**self.address, "group.id": "assigned-by-hand", "enable.auto.commit": False, "enable.partition.eof": True, "auto.offset.reset": "earliest", "isolation.level": isolation, "check.crcs": True, **PROMPT}, logger=QUIET)
        consumer.assign([TopicPartition(topic, partition, start) for partition in range(partitions)])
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
        assert_equal(len(ended), partitions, f"{topic}: partitions read to their ends")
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
    def __init__(self, directory, port, tool):
        self.directory, self.port, self.tool, self.left, self.turn = directory, port, tool, Expected(), 0

    def begin(self):
        """Creates the initial state, on Kafka."""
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
        """The SCRAM credentials and quotas, as Kafka describes them."""
        alice = client.admin.describe_user_scram_credentials(["alice"])["alice"].result(30)
        return [(str(one.mechanism), one.iterations) for one in alice.scram_credential_infos], self.configs("--describe", "--entity-type", "clients")

    def verify_state(self, implementation):
        """Verifies the state of all earlier turns."""
        client, left = self.client(), self.left
        assert_equal(self.known(client, set(left.topics)), left.topics, "topics and their ids")
        for isolation in ("read_committed", "read_uncommitted"):
            assert_equal([[(offset, value) for offset, _, value in records] for records in client.read("plain", PARTITIONS, isolation)], left.plain, f"plain, {isolation}")
        newest = {key: value for records in client.read("users", 2) for _, key, value in records}
        assert_equal(newest, left.newest, "users")
        assert_equal([value for _, _, value in client.read("ledger", 1)[0]], left.committed, "ledger, committed")
        everything = {value for _, _, value in client.read("ledger", 1, "read_uncommitted")[0]}
        assert_equal(everything, left.uncommitted | set(left.committed), "ledger, all of it")
        assert_equal([value for _, _, value in client.read("hanging", 1)[0]], [b"before"] if left.committed else [], "hanging: up to the open transaction")
        trimmed = TopicPartition("trimmed", 0)
        start = client.admin.list_offsets({trimmed: OffsetSpec.earliest()})[trimmed].result(20).offset
        assert_equal(left.surely_trimmed <= start <= left.trimmed, True, f"trimmed: {start} is its start, {left.surely_trimmed} to {left.trimmed}")
        for group, offsets in left.commits.items():
            assert_equal(client.offsets(group, "plain", PARTITIONS), offsets, f"offsets of {group}")
        if left.topics:
            assert_equal(client.config("plain", "retention.ms"), str(86_400_000 + self.turn - 1), "a setting of the last turn")
        if implementation == "kafka" and left.users:
            assert_equal(self.users(client), left.users, "users and quotas")

    def add_state(self, implementation):
        """Adds this turn's state."""
        client, left, turn = self.client(), self.left, self.turn
        producer = client.producer(compression_type=CODECS[turn % len(CODECS)])
        self.add(client, producer, PARTITIONS * ADDED)
        users = [(at % 2, b"user-%d" % at, b"%d of turn %d" % (at, turn)) for at in range(turn % 3, 200)]
        client.write(producer, "users", users)
        left.newest |= {key: value for _, key, value in users}
        last = client.write(producer, "trimmed", [(0, None, b"old")] * 10)[-1]
        left.trimmed = last - 3
        next(iter(client.admin.delete_records([TopicPartition("trimmed", 0, left.trimmed)]).values())).result(30)
        self.resume_group(client, "classic")
        if not METADATA_VERSION:
            self.resume_group(client, "consumer")
        client.set_config("plain", "retention.ms", str(86_400_000 + turn))
        client.create(f"of-turn-{turn}", 3)
        if turn > 1:
            client.admin.delete_topics([f"of-turn-{turn - 1}"])[f"of-turn-{turn - 1}"].result(30)
        self.transactions(client)
        if implementation == "kafka":
            self.until_compacted(client)
        left.topics = self.known(client, {"plain", "users", "trimmed", "ledger", "hanging", f"of-turn-{turn}"})
        # Finish with small appends, for long enough that Millstream writes them to a commit log.
        until = time.monotonic() + 2
        while time.monotonic() < until:
            self.add(client, producer, PARTITIONS)

    def add(self, client, producer, count):
        records = [(at % PARTITIONS, None, b"%d/%d/" % (self.turn, at) + b"x" * (at * 37 % 900)) for at in range(count)]
        for (partition, _, value), offset in zip(records, client.write(producer, "plain", records)):
            self.left.plain[partition].append((offset, value))

    def until_compacted(self, client):
        """Waits until Kafka has compacted the earlier turns' records, so that Millstream finds rewritten
        segments.
        """
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline:
            keys = [key for records in client.read("users", 2) for _, key, value in records if not value.endswith(b"of turn %d" % self.turn)]
            if len(keys) == len(set(keys)):
                return
            time.sleep(0.5)
        raise RuntimeError("Apache Kafka does not compact users")

    def known(self, client, wanted):
        """Returns the topics and their ids, once the broker's metadata has caught up."""
        deadline = time.monotonic() + 30
        while (found := client.ids()).keys() != wanted and time.monotonic() < deadline:
            time.sleep(0.1)
        assert_equal(set(found), wanted, "topics")
        return found

    def resume_group(self, client, protocol):
        """A group member resumes at the committed offsets and reads each new record exactly once."""
        left, group = self.left, f"readers-{protocol}"
        settings = {"group.protocol": "consumer"} if protocol == "consumer" else {"session.timeout.ms": 6000}
        consumer = Consumer({**client.address, "group.id": group, "enable.auto.commit": False, "auto.offset.reset": "earliest", **settings}, logger=QUIET)
        consumer.subscribe(["plain"])
        before = left.next.get(group, [0] * PARTITIONS)
        wanted = {(partition, offset) for partition, records in enumerate(left.plain) for offset, _ in records[before[partition]:]}
        found, deadline = [], time.monotonic() + 90
        while len(found) < len(wanted) and time.monotonic() < deadline:
            found += [(message.partition(), message.offset()) for message in consumer.consume(500, 0.2) if not message.error()]
        assert_equal((len(found), set(found) ^ wanted), (len(wanted), set()), f"{group}: what is new to it")
        consumer.commit(asynchronous=False)
        consumer.close()
        left.next[group] = [len(records) for records in left.plain]
        left.commits[group] = {partition: records[-1][0] + 1 for partition, records in enumerate(left.plain)}

    def transactions(self, client):
        """Commits and aborts transactions. The first turn also leaves one open."""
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


def await_metadata_truncation(directory, seconds=180):
    """Waits until Kafka has deleted the head of its metadata log."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        if not any(directory.glob("*/__cluster_metadata-0/00000000000000000000.log")):
            return
        time.sleep(1)
    raise RuntimeError("Apache Kafka keeps the head of its metadata log")


def move_metadata(directory):
    """Moves the metadata log to the last directory. Kafka's quorum identifies voters by their directory too.
    """
    (directory / "data-0/__cluster_metadata-0").rename(directory / "data-1/__cluster_metadata-0")
    with (directory / "server.properties").open("a") as properties:
        properties.write(f"metadata.log.dir={directory / 'data-1'}\n")


def recover(directory, kafka):
    """Kafka refuses to start on a killed Millstream's data, and leaves it intact for `millstream recover`."""
    try:
        kafka.start()
    except subprocess.CalledProcessError:
        assert_equal(any(directory.glob("*/run-millstream-recover-first")), True, "the marker that it refuses")
    else:
        raise RuntimeError("Apache Kafka starts on commit logs that hold records")
    plain = {name: value for name, value in os.environ.items() if not name.startswith("MILLSTREAM_")}
    done = subprocess.run([os.environ["MILLSTREAM_BIN"], "recover", "--config", directory / "server.properties"], env=plain, capture_output=True, text=True, timeout=120)
    assert_equal((done.returncode, "no commit log is left" in done.stdout), (0, True), f"recover: {done.stdout} {done.stderr}")


def main():
    directory, port, disks, tool, command = pathlib.Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3]), sys.argv[4], sys.argv[5:]
    name, failed = f"swap: {disks} disk{'s' * (disks > 1)}" + f" of {METADATA_VERSION}" * bool(METADATA_VERSION), 0
    dirs = ",".join(str(directory / f"data-{at}") for at in range(disks))
    made = subprocess.run([tool, "start", str(directory), str(port), f"log.dirs={dirs}", *OLD], check=True, capture_output=True, text=True, timeout=300)
    brokers = {"kafka": Broker([tool, "resume"], str(directory), port), "ours": Broker(command, str(directory), port)}
    brokers["kafka"].pid = int(made.stdout)
    swap = Swap(directory, port, tool)
    swap.begin()
    for turn, (implementation, end) in enumerate(TURNS[:3] if METADATA_VERSION else TURNS, 1):
        swap.turn, broker = turn, brokers[implementation]
        try:
            if turn == 4 and disks > 1:
                move_metadata(directory)
            if implementation == "kafka" and turn > 1 and TURNS[turn - 2] == ("ours", "kill") and os.environ.get("MILLSTREAM_BIN"):
                recover(directory, broker)
            took = broker.start() if turn > 1 else 0
            if turn > 1:
                swap.verify_state(implementation)
            swap.add_state(implementation)
            if turn == 1:
                await_metadata_truncation(directory)
            if end == "stop":
                swap.left.surely_trimmed = swap.left.trimmed
            {"stop": broker.stop, "kill": broker.kill}[end]()
            print(f"ok   {name}: turn {turn}: {implementation} started in {took:.1f} s, found everything, and ended by {end}", flush=True)
        except Exception as error:
            failed += 1
            print(f"FAIL {name}: turn {turn}: {implementation}: {type(error).__name__} {str(error)[:600]}".replace("\n", " "), flush=True)
            if broker.pid:
                broker.kill()
            break
    os._exit(failed != 0)


if __name__ == "__main__":
    main()
