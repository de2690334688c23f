"""ShareFetch: share sessions, and which records a consumer acquires."""
import time

import shares
from batches import batch, records, view
from cases.transactions import _Producer
from session import fetch_body
from shares import ACCEPT, GAP, RECORD_LIMIT, RELEASE, TIMEOUT_S, UNKNOWN_TOPIC_ID, Queue, acquired, numbered, only_acquired

SETTINGS = shares.SETTINGS


def session_epochs(b):
    for version in (1, 2):
        q = Queue(b, f"v{version}")
        q.fill(10)
        one = q.consumer(version=version)
        for epoch in (1, -1, -2):
            one.fetch(f"no session, epoch {epoch}", ShareSessionEpoch=epoch)
            one.acknowledge(f"no session, epoch {epoch}", (0, 0, ACCEPT), ShareSessionEpoch=epoch)
        one.acknowledge("cannot open a session", (0, 0, ACCEPT))
        one.fetch("opens with an acknowledgement", (0, 0, ACCEPT))
        one.acquire("opens")
        one.fetch("nothing new")
        for note, epoch in (("the previous", one.epoch - 1), ("a later", one.epoch + 1), ("a negative", -2), ("the largest", 2**31 - 1)):
            one.fetch(f"{note} epoch", (0, 9, RELEASE), ShareSessionEpoch=epoch)
            one.acknowledge(f"{note} epoch", (0, 9, RELEASE), ShareSessionEpoch=epoch)
        one.acknowledge("epoch 0 in a session", (0, 9, RELEASE), ShareSessionEpoch=0)
        one.acknowledge("the session is unchanged", (0, 4, ACCEPT))
        one.fetch("opens again", ShareSessionEpoch=0)
        one.acknowledge("the member kept its records", (5, 9, ACCEPT))
        q.check_state("in the end")


def session_ends(b):
    q = Queue(b, share_delivery_count_limit=10)
    q.fill(10)
    one, two, three, four = map(q.consumer, "abcd")
    one.acquire("first")
    one.fetch("closes", (0, 1, ACCEPT), ShareSessionEpoch=-1)
    q.await_release(9, 1)
    one.fetch("closed", ShareSessionEpoch=2)
    two.acquire("after ShareFetch closed a session")
    two.acknowledge("closes", (4, 5, ACCEPT), ShareSessionEpoch=-1)
    q.await_release(9, 2)
    two.acknowledge("closes again", ShareSessionEpoch=-1)
    three.acquire("after ShareAcknowledge closed a session")
    three.wire.close()
    q.await_release(9, 3)
    q.consumer("c").fetch("on a new connection", ShareSessionEpoch=three.epoch)
    four.acquire("after a disconnect")
    four.acknowledge("closes without partitions", Topics=[], ShareSessionEpoch=-1)
    q.await_release(9, 4)
    q.check_state("in the end")


def session_partitions(b):
    q = Queue(b, partitions=3)
    one = q.consumer()
    one.fetch("opens without partitions", Topics=[])
    for partition in range(3):
        q.fill(2, partition=partition)
        one.acquire(f"adds partition {partition}", partitions=[partition])
    one.fetch("nothing new", Topics=[])
    q.fill(2, partition=1)
    one.acquire("a partition of the session", Topics=[])
    one.fetch("acknowledges two partitions", (0, 0, ACCEPT), partitions=[0, 2])
    forgotten = [{"TopicId": q.topic_id, "Partitions": [1, 7]}]
    one.fetch("acknowledges and forgets", (0, 1, ACCEPT), partitions=[1], ForgottenTopicsData=forgotten)
    q.fill(2, partition=1)
    one.fetch("a forgotten partition has records", Topics=[])
    one.acknowledge("a forgotten partition", (2, 3, ACCEPT), partitions=[1])
    one.acquire("adds it again", partitions=[1])
    one.fetch("adds an unknown partition", partitions=[9])
    one.fetch("its error is repeated", Topics=[])
    q.consumer("b").fetch("opens with nothing to acquire", partitions=[0, 1, 2])


def session_limit(b):
    q = Queue(b)
    consumers = [q.consumer(f"m{at}") for at in range(shares.SESSIONS_MAX)]
    for consumer in consumers:
        # The sessions of the previous case may still be closing.
        b.until(lambda: consumer.open().epoch)
    extra = q.consumer("extra")
    extra.fetch("one session too many", Topics=[])
    consumers[0].fetch("replaces its session", Topics=[], ShareSessionEpoch=0)
    for consumer in consumers:
        consumer.call("ShareAcknowledge", consumer.body(Topics=[], ShareSessionEpoch=-1))
    extra.fetch("after the others closed", Topics=[])


def invalid_fetches(b):
    q = Queue(b)
    for at, (note, fields) in enumerate({
        "an empty member id": {"MemberId": ""}, "a null member id": {"MemberId": None}, "a member id of 36 characters": {"MemberId": "m" * 36},
        "a member id of 37 characters": {"MemberId": "m" * 37}, "a null group": {"GroupId": None, "Topics": []}, "an empty group": {"GroupId": "", "Topics": []},
        "an unknown topic": {"topic_id": UNKNOWN_TOPIC_ID}, "an unknown partition": {"partitions": [1]}, "a negative partition": {"partitions": [-1]},
        "a partition twice": {"partitions": [0, 0]}, "a topic without partitions": {"partitions": []}, "an unknown acquire mode": {"ShareAcquireMode": 7},
        "a negative wait": {"MaxWaitMs": -1}, "a group without state": {"GroupId": b.name("none"), "MaxWaitMs": 3000},
    }.items()):
        q.consumer(f"m{at}").fetch(note, **fields)


def record_limits(b):
    for version in (1, 2):
        q = Queue(b, f"v{version}")
        q.fill(*[10] * 16)
        one = q.consumer(version=version)
        for count, size in ((25, 500), (30, 10), (1, 1), (10, 3), (40, 15)):
            one.acquire(f"{count} records in ranges of {size}", MaxRecords=count, BatchSize=size)
        one.fetch("no records", MaxRecords=0)
        one.acquire("10 bytes", MaxBytes=10)
        one.acquire("the bytes of two and a half batches", MaxBytes=len(numbered(10)) * 5 // 2)
        one.acquire("the rest", MaxRecords=2**31 - 1, BatchSize=2**31 - 1, MaxBytes=2**31 - 1)


def strict_record_limits(b):
    q = Queue(b)
    q.fill(10, 10, 10, 10)
    one, two = map(q.consumer, "ab")
    for consumer, count in ((one, 3), (two, 3), (one, 4), (one, 15)):
        consumer.acquire(f"{count} records", MaxRecords=count, ShareAcquireMode=RECORD_LIMIT)
    one.acknowledge("releases", (0, 2, RELEASE), (6, 9, RELEASE))
    two.acquire("5 of 7 released records", MaxRecords=5, ShareAcquireMode=RECORD_LIMIT)
    two.acquire("the rest, without a strict limit")


def released_records_first(b):
    q = Queue(b)
    q.fill(10, 10, 10)
    one, two = map(q.consumer, "ab")
    one.acquire("all")
    two.fetch("all are acquired")
    one.acknowledge("releases two", (3, 3, RELEASE), (15, 15, RELEASE))
    q.fill(10)
    two.acquire("released and new records")
    two.acknowledge("releases again", (3, 3, RELEASE), (30, 39, RELEASE))
    one.acknowledge("releases a neighbor", (4, 4, RELEASE))
    one.acquire("different delivery counts")
    q.check_state("in the end")


def window(b):
    for mode in (0, RECORD_LIMIT):
        q = Queue(b, f"mode{mode}", share_partition_max_record_locks=100)
        q.fill(*[30] * 10)
        one = q.consumer()
        last = one.acquire(f"fills the window, mode {mode}", ShareAcquireMode=mode)[-1][1]
        one.acknowledge("all but the first", (1, last, ACCEPT))
        one.fetch(f"one record holds the window, mode {mode}", ShareAcquireMode=mode)
        one.acknowledge("releases it", (0, 0, RELEASE))
        ranges = one.acquire(f"a released record in a full window, mode {mode}", ShareAcquireMode=mode)
        one.acknowledge("accepts it", *((*it, ACCEPT) for it in ranges))
        one.acquire(f"the window has moved, mode {mode}", ShareAcquireMode=mode)


def waiting(b):
    q = Queue(b)
    q.fill(1)
    one = q.consumer()
    one.acquire("first")
    started = time.monotonic()
    one.fetch("nothing arrives", MaxWaitMs=300)
    b.timed(started, 300)
    q.fill(1)
    started = time.monotonic()
    one.fetch("too few bytes", MaxWaitMs=500, MinBytes=100000)
    b.timed(started, 500)
    started = time.monotonic()
    one.wire.request("ShareFetch", 2, one.fetch_body(MaxWaitMs=20000))
    time.sleep(0.1)
    q.fill(3)
    b.record("ShareFetch v2 woken by a producer", "", only_acquired(one.wire.response("ShareFetch", 2)))
    b.timed(started, 20000)


def start_offsets(b):
    q = Queue(b, "duration", share_auto_offset_reset="by_duration:PT1H")
    b.fill(q.topic, numbered(5), numbered(5, base_timestamp=int(time.time() * 1000)))
    q.consumer().acquire("the last hour")

    q = Queue(b, "earliest")
    q.fill(10, 10)
    _delete_records(b, q, 10)
    q.consumer().acquire("the log start")

    q = Queue(b, "latest", share_auto_offset_reset="latest")
    q.fill(10)
    one, ranges = q.consumer(), []

    def has_started():
        # A client cannot see when the leader has chosen the start offset.
        ranges.extend(acquired(one.call("ShareFetch", one.fetch_body())))
        q.fill(1)
        return ranges
    b.until(has_started, TIMEOUT_S)
    b.record("latest skips existing records", "", ranges[0][0] >= 10)
    b.call("CreatePartitions", 3, {"Topics": [{"Name": q.topic, "Count": 2, "Assignments": None}], "TimeoutMs": 30000})
    b.await_leaders(q.topic, 2)
    q.fill(3, partition=1)
    shares.initialize(b, q.group, q.topic, 2)
    q.consumer("b").acquire("an added partition", partitions=[1])


def _delete_records(b, q, offset):
    b.call("DeleteRecords", 2, {"Topics": [{"Name": q.topic, "Partitions": [{"PartitionIndex": 0, "Offset": offset}]}], "TimeoutMs": 30000})


def deleted_records(b):
    q = Queue(b)
    q.fill(10, 10, 10, 10)
    one = q.consumer()
    one.acquire("the first batch", MaxRecords=10)
    _delete_records(b, q, 20)
    one.acquire("the log starts at a batch", MaxRecords=10)
    one.acknowledge("deleted records", (0, 4, ACCEPT), (5, 9, RELEASE))
    _delete_records(b, q, 35)
    one.acquire("the log starts inside a batch")


def transactions(b):
    for level in ("read_committed", "read_uncommitted"):
        q = Queue(b, level, share_isolation_level=level)
        producer, one = _Producer(b, level), q.consumer()
        for commits in (True, False, True):
            producer.write(q.topic)
            producer.write(q.topic)
            producer.end(commits)
        producer.write(q.topic, "stays open")
        q.fill(2)
        ranges = one.acquire(level)
        one.acknowledge(level, *((*it, ACCEPT) for it in ranges))
        one.fetch(f"{level}, behind an open transaction")
        producer.end(False)
        producer.described("aborted")
        ranges = one.acquire(f"{level}, after the abort")
        one.acknowledge(level, *((*it, ACCEPT) for it in ranges))
        q.check_state(level)


def compacted(b):
    q = Queue(b, configs={"cleanup_policy": "compact", "segment_ms": 1000, "min_cleanable_dirty_ratio": 0})
    keyed = lambda keys, **header: batch(records(*((key.encode(), b"v") for key in keys)), **header)
    # The last batch rolls the segment. Offsets 1 and 3 to 6 are removed, among them the whole second batch.
    b.fill(q.topic, keyed("axb"), keyed("xxx"), keyed("xxc"), keyed("d", base_timestamp=1_700_000_100_000))
    b.until(lambda: view(b.call("Fetch", 11, fetch_body(q.topic))["Responses"][0]["Partitions"][0]["Records"])[0]["count"] == 2, 60, 0.1)
    one = q.consumer()
    one.acquire("across gaps", MaxRecords=9)
    one.acknowledge("records and gaps", (1, 2, GAP, ACCEPT), (3, 6, GAP), (7, 8, ACCEPT))
    one.acknowledge("the first record", (0, 0, ACCEPT))
    q.check_state("after the gaps")
    one.acquire("the active segment")
