"""Acknowledgements in ShareAcknowledge and ShareFetch, acquisition locks, delivery counts and dead letters."""
import time

import shares
from batches import HEADER, batch, parse_records, records, view
from session import fetch_body
from shares import ACCEPT, GAP, REJECT, RELEASE, RENEW, TIMEOUT_S, UNKNOWN_TOPIC_ID, Queue

SETTINGS = shares.SETTINGS
NO_FETCH = {"MaxWaitMs": 0, "MinBytes": 0, "MaxBytes": 0, "MaxRecords": 0}
LARGEST = 2**63 - 1
# For a consumer that holds offsets 0 to 9, while another holds 10 to 19.
INVALID_RANGES = {
    "backwards": [(5, 4, ACCEPT)],
    "out of order": [(5, 6, ACCEPT), (1, 2, ACCEPT)],
    "overlapping": [(1, 5, ACCEPT), (3, 7, ACCEPT)],
    "an offset twice": [(1, 3, ACCEPT), (3, 5, ACCEPT)],
    "negative offsets": [(-5, -2, ACCEPT)],
    "no type": [(0, 1)],
    "too few types": [(0, 2, ACCEPT, ACCEPT)],
    "too many types": [(0, 0, ACCEPT, ACCEPT)],
    "two types for all offsets": [(-1, LARGEST, ACCEPT, ACCEPT)],
    "an unknown type": [(0, 1, ACCEPT, 5)],
    "a negative type": [(0, 0, -1)],
    "a renewal without its flag": [(0, 0, RENEW)],
    "another member's records": [(10, 19, ACCEPT)],
    "partly another member's": [(8, 11, ACCEPT)],
    "a valid range and another member's": [(0, 3, ACCEPT), (12, 12, ACCEPT)],
    "not yet acquired": [(20, 25, ACCEPT)],
    "a valid range and one not yet acquired": [(0, 3, ACCEPT), (50, 50, ACCEPT)],
    "up to the largest offset": [(0, LARGEST, ACCEPT)],
    "the largest offset": [(LARGEST, LARGEST, ACCEPT)],
}


def types(b):
    for version in (1, 2):
        q = Queue(b, f"v{version}")
        q.fill(10, 10)
        one, two = q.consumer("a", version), q.consumer("b", version)
        one.acquire("all")
        one.acknowledge("one type for each range", (0, 1, ACCEPT), (2, 3, RELEASE), (4, 5, REJECT), (6, 7, ACCEPT))
        q.check_state("after ranges")
        one.acknowledge("one type for each offset", (8, 12, ACCEPT, RELEASE, REJECT, GAP, RELEASE))
        q.check_state("after offsets")
        for note, offset in (("below the start offset", 0), ("released", 2), ("rejected", 4), ("accepted", 6), ("a gap", 11)):
            for kind in (ACCEPT, RELEASE):
                one.acknowledge(f"{note}, type {kind}", (offset, offset, kind))
        two.acquire("the released records")
        two.acknowledge("from below the start offset", (0, 3, ACCEPT))
        two.fetch("with acknowledgements", (9, 9, ACCEPT), (12, 12, REJECT))
        q.check_state("after a fetch")
        q.fill(5)
        one.fetch("acknowledges and acquires", (13, 19, ACCEPT), MaxWaitMs=10000)
        q.fill(5)
        one.fetch("acquires despite an invalid acknowledgement", (24, 20, ACCEPT), MaxWaitMs=10000)
        one.acknowledge("the rest", (20, 29, ACCEPT))
        one.acknowledge("with nothing in flight", (30, 30, ACCEPT))
        q.check_state("in the end")


def invalid_ranges(b):
    for version in (1, 2):
        q = Queue(b, f"v{version}")
        q.fill(10, 10)
        one, two = q.consumer("a", version), q.consumer("b", version)
        one.acquire("the first batch", MaxRecords=10)
        two.acquire("the second batch")
        for note, ranges in INVALID_RANGES.items():
            one.acknowledge(note, *ranges)
            one.fetch(note, *ranges, MaxWaitMs=0)
        one.acknowledge("nothing has changed", (0, 9, RELEASE))
        q.check_state("in the end")


def many_ranges(b):
    q = Queue(b)
    q.fill(1000)
    one = q.consumer()
    one.acquire("all")
    one.acknowledge("100,000 ranges", *((offset, offset, ACCEPT) for offset in range(100_000)))
    one.acknowledge("1,000 ranges", *((offset, offset, (RELEASE, ACCEPT, REJECT)[offset % 3]) for offset in range(1000)))
    q.check_state("in the end")
    one.acquire("every third record")


def invalid_partitions(b):
    q = Queue(b, partitions=2)
    q.fill(10)
    one = q.consumer()
    one.acquire("all")
    one.acknowledge("no topics", Topics=[])
    one.acknowledge("no ranges")
    one.acknowledge("an unknown topic", (0, 0, ACCEPT), topic_id=UNKNOWN_TOPIC_ID)
    one.acknowledge("a partition that nobody fetched", (0, 0, ACCEPT), partitions=[1])
    one.acknowledge("a valid partition and unknown ones", (1, 1, ACCEPT), partitions=[-1, 0, 2])
    one.fetch("an unknown partition", (0, 0, ACCEPT), partitions=[2])
    for member in ("", "m" * 37):
        one.acknowledge(f"a member id of {len(member)} characters", (0, 0, ACCEPT), MemberId=member)
    one.acknowledge("another group", (0, 0, ACCEPT), GroupId=b.name("none"))
    q.check_state("in the end")


def expiry(b):
    q = Queue(b, share_record_lock_duration_ms=1000, share_delivery_count_limit=2)
    q.fill(1)
    one, two = map(q.consumer, "ab")
    started = time.monotonic()
    one.acquire("first")
    q.await_release(0, 1)
    b.timed(started, 1000)
    one.acknowledge("too late", (0, 0, ACCEPT))
    one.acknowledge("renews too late", (0, 0, RENEW), IsRenewAck=True)
    two.acquire("after the lock expired")
    b.until(lambda: q.state()["start"] == 1, TIMEOUT_S)
    one.fetch("after the last delivery expired")
    q.check_state("in the end")


def renewals(b):
    q = Queue(b)
    q.fill(10)
    one = q.consumer()
    one.acquire("all")
    one.acknowledge("renews", (0, 9, RENEW), IsRenewAck=True)
    one.acknowledge("renews and settles", (0, 2, RENEW, ACCEPT, REJECT), IsRenewAck=True)
    one.acknowledge("renews an accepted record", (1, 1, RENEW), IsRenewAck=True)
    one.acknowledge("the flag without a renewal", (3, 3, ACCEPT), IsRenewAck=True)
    q.consumer("b").open().acknowledge("renews another member's record", (0, 0, RENEW), IsRenewAck=True)
    q.fill(5)
    one.fetch("renews and acquires nothing", (4, 9, RENEW), IsRenewAck=True, **NO_FETCH)
    for field in NO_FETCH:
        one.fetch(f"renews with {field}", (4, 9, RENEW), IsRenewAck=True, **{**NO_FETCH, field: 1})
    one.acknowledge("releases renewed records", (4, 9, RELEASE))
    q.check_state("in the end")

    q = Queue(b, "disabled", share_renew_acknowledge_enable="false")
    q.fill(2)
    one = q.consumer()
    one.acquire("all")
    one.acknowledge("renewal is disabled", (0, 1, ACCEPT, RENEW), IsRenewAck=True)
    one.acknowledge("nothing has changed", (0, 1, RELEASE))
    q.check_state("without renewal")


def delivery_limit(b):
    """Records that are always released come in smaller ranges, until they are archived."""
    for limit in (2, 3, 5, 8):
        q = Queue(b, f"limit{limit}", share_delivery_count_limit=limit)
        # At the lowest limit, only Millstream makes a last delivery alone.
        count = 1 if limit == 2 else 8
        q.fill(count)
        one, deliveries = q.consumer(), 0
        while deliveries < count * limit and (ranges := one.acquire(f"limit {limit}, after {deliveries} deliveries")):
            one.call("ShareAcknowledge", one.body(*((*it, RELEASE) for it in ranges)))
            deliveries += sum(last - first + 1 for first, last in ranges)
        one.fetch(f"limit {limit} is reached")
        q.check_state(f"at limit {limit}")


def _dead_letter_topic(b, text, is_enabled="true"):
    name = f"dlq.{b.name(text)}"
    configs = [{"Name": "errors.deadletterqueue.group.enable", "Value": is_enabled}]
    b.call("CreateTopics", 5, {"Topics": [{"Name": name, "NumPartitions": 2, "ReplicationFactor": 1, "Configs": configs}], "timeoutMs": 30000})
    b.await_leaders(name, 2)
    return name


def _dead_letters(b, topic, partition):
    """The records of a partition, however they are batched."""
    raw, found = b.call("Fetch", 11, fetch_body(topic, partition=partition))["Responses"][0]["Partitions"][0]["Records"], []
    for header in view(raw):
        size = 12 + header["length"]
        found += parse_records(raw[HEADER.size:size])
        raw = raw[size:]
    return sorted(map(repr, found))


def dead_letters(b):
    shares.set_share_version(b, 2)
    for copies in ("false", "true"):
        target = _dead_letter_topic(b, copies)
        q = Queue(b, copies, 4, share_delivery_count_limit=2, errors_deadletterqueue_topic_name=target, errors_deadletterqueue_copy_record_enable=copies)
        pairs = [(b"k0", b"v0"), (None, b"v1"), (b"k2", None), (b"k3", b"v3"), (b"k4", b"v4")]
        b.fill(q.topic, batch(records(*pairs, headers=[(b"trace", b"7")]), "gzip"), partition=3)
        one = q.consumer()
        one.acquire("all", partitions=[3])
        one.acknowledge("rejects two", (0, 4, ACCEPT, REJECT, REJECT, GAP, RELEASE), partitions=[3])
        one.acquire("the last delivery", partitions=[3])
        one.acknowledge("reaches the delivery limit", (4, 4, RELEASE), partitions=[3])
        b.until(lambda: q.state(3)["start"] == 5, TIMEOUT_S)
        b.record(f"dead letters, copies {copies}", "", [_dead_letters(b, target, partition) for partition in range(2)])


def unusable_dead_letter_topics(b):
    """The record is archived without a dead letter."""
    unprefixed = b.topic("target", errors_deadletterqueue_group_enable="true")
    shares.set_share_version(b, 2)
    for note, target in (("missing", f"dlq.{b.name('missing')}"), ("disabled", _dead_letter_topic(b, "disabled", "false")), ("unprefixed", unprefixed)):
        q = Queue(b, note, errors_deadletterqueue_topic_name=target)
        q.fill(1)
        one = q.consumer()
        one.acquire(note)
        one.acknowledge(note, (0, 0, REJECT))
        b.until(lambda: q.state()["start"] == 1, TIMEOUT_S)
        b.check("Fetch", 11, fetch_body(target), note)
