"""Describes the stored data around a record that a read_committed consumer saw out of order.

If the first copy ends in ABORT, a transaction index is at fault: its entry is missing or hidden. If it ends in
COMMIT, the offset commits show whether its offsets were lost or a copier started from older ones.

The brokers are still running, so their files may lack the last few seconds.
"""
import collections
import pathlib
import struct
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parent.parent / "oracle"))

from batches import FIELDS, HEADER, parse_records

CONTROL = 0x20
NEARBY_BATCHES = 4
COMMITS_MAX = 12
ABORTED = struct.Struct(">hqqqq")

Batch = collections.namedtuple("Batch", [*FIELDS, "body"])
Aborted = collections.namedtuple("Aborted", "version producer first last stable")


def describe(cluster, group, source, target, partition, offset, number, expected):
    """`offset` of `target` holds record `number` instead of `expected`. `group` copies them from `source`."""
    replicas = {node: cluster.data(node) / f"{target}-{partition}" for node in cluster.kinds}
    log = max((list(batches(it)) for it in replicas.values()), key=len)
    at = sum(it.base_offset < offset for it in log)
    nearby = log[max(at - NEARBY_BATCHES, 0):at + NEARBY_BATCHES]
    parts = {f"{target}-{partition}": map(describe_batch, nearby)}
    for node, replica in replicas.items():
        parts[f"txnindex of {node} ({cluster.kinds[node]})"] = index_entries(replica, nearby[0].base_offset, nearby[-1].base_offset)
    key = b"".join(struct.pack(">h", len(it)) + it.encode() for it in (group, source)) + struct.pack(">i", partition)
    found = max((list(commits(it, key)) for node in cluster.kinds for it in cluster.data(node).glob("__consumer_offsets-*")), key=len)
    closest = sorted(found, key=lambda it: min(abs(it[0] - number), abs(it[0] - expected)))[:COMMITS_MAX]
    parts["offset commits"] = [text for committed, text in found if (committed, text) in closest]
    return "; ".join(f"{name}: {', '.join(items) or 'none'}" for name, items in parts.items())


def batches(replica):
    for file in sorted(replica.glob("*.log")):
        raw, at = file.read_bytes(), 0
        while at + HEADER.size <= len(raw):
            batch = Batch(*HEADER.unpack_from(raw, at), None)
            end = at + 12 + batch.length
            # Preallocated space, or a write in progress.
            if batch.magic != 2 or end > len(raw):
                break
            yield batch._replace(body=raw[at + HEADER.size:end])
            at = end


def origin(batch):
    return f"at {batch.base_offset} (producer {batch.producer_id} epoch {batch.producer_epoch} leader epoch {batch.leader_epoch})"


def describe_batch(batch):
    records = parse_records(batch.body)
    if batch.attributes & CONTROL:
        key, value, _ = records[0]
        return f"{'COMMIT' if key[3] else 'ABORT'} of coordinator epoch {struct.unpack_from('>i', value, 2)[0]} {origin(batch)}"
    first, last = (int(records[at][1].split(b"/")[1]) for at in (0, -1))
    return f"records {first}..{last} {origin(batch)}"


def index(replica):
    """Yields each entry of the transaction index, and whether it is hidden from some of Apache Kafka's fetches.

    Kafka stops searching at the first entry whose last stable offset reaches the end of the fetch. As a follower
    it can store one that is too high, which hides later entries.
    """
    stable = 0
    for file in sorted(replica.glob("*.txnindex")):
        raw = file.read_bytes()
        for it in map(Aborted._make, ABORTED.iter_unpack(raw[:len(raw) - len(raw) % ABORTED.size])):
            yield it, stable > it.first
            stable = max(stable, it.stable)


def index_entries(replica, first, last):
    for it, is_hidden in index(replica):
        if it.last >= first and it.first <= last:
            yield f"producer {it.producer} {it.first}..{it.last} stable {it.stable}{' HIDDEN' * is_hidden}"


def commits(replica, key):
    """Yields each offset that was sent for `key`, with a description of its transaction's outcome."""
    pending = collections.defaultdict(list)
    for batch in batches(replica):
        if batch.attributes & CONTROL:
            for offset, text in pending.pop(batch.producer_id, []):
                yield offset, f"{text} then {describe_batch(batch)}"
        elif key in batch.body:
            # Keys and values start with a version.
            offsets = [struct.unpack_from(">q", value, 2)[0] for name, value, _ in parse_records(batch.body) if name[2:] == key and value]
            pending[batch.producer_id] += [(it, f"{it} {origin(batch)}") for it in offsets]
    for unfinished in pending.values():
        yield from ((offset, f"{text} without a marker") for offset, text in unfinished)
