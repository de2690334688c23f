"""Clients that mix both transaction protocols: with any request versions, a transaction ends in all
partitions.

Each request has versions from before KIP-890 and versions with it. Every combination of these kinds runs with
every ending, rotating through the versions of each kind.
"""
import itertools

from cases import transaction_timeouts
from cases.transactions import _Producer, _check_when_ready, _topic
from session import fetch_body

# Both files share one pair of brokers.
SETTINGS = transaction_timeouts.SETTINGS
# [None]: the request is not sent.
KINDS = {
    "add": ([0, 1, 2, 3, 4], [5], [None]),
    "produce": ([3, 7, 9, 10, 11], [12]),
    "add_offsets": ([0, 1, 2, 3, 4], [None]),
    "offsets": ([0, 1, 2, 3, 4], [5], [None]),
    "end": ([0, 1, 2, 3, 4], [5]),
}


def committed(b):
    _run(b, lambda one, mix: one.end(True, version=mix["end"]))


def aborted(b):
    _run(b, lambda one, mix: one.end(False, version=mix["end"]))


def replaced(b):
    _run(b, lambda one, mix: one.init_producer_id("again", mix["init"]), has_end=False)


def timed_out(b):
    _run(b, lambda one, mix: None, has_end=False, timeout=4000)


def _mixes(has_end):
    for turn, kinds in enumerate(itertools.product(*KINDS.values())):
        mix = {"init": turn % 6, **{name: versions[(turn // 7 + at) % len(versions)] for at, (name, versions) in enumerate(zip(KINDS, kinds))}}
        # Only the KIP-890 versions add their partition implicitly.
        adds_all = (mix["add"] is not None or mix["produce"] >= 12) and (mix["add_offsets"] is not None or mix["offsets"] in (5, None))
        if adds_all and (has_end or mix["end"] == 5):
            yield mix


def _run(b, end, has_end=True, timeout=60000):
    mixes = list(_mixes(has_end))
    topic, group = _topic(b, partitions=len(mixes)), b.new_group()
    for partition, mix in enumerate(mixes):
        end(_begin(b, topic, partition, group, mix, timeout), mix)
    for partition, mix in enumerate(mixes):
        found = {}

        def has_ended():
            part = b.call("Fetch", 11, fetch_body(topic, partition=partition, IsolationLevel=1))["Responses"][0]["Partitions"][0]
            requested = {"Groups": [{"GroupId": group, "Topics": [{"Name": topic, "PartitionIndexes": [partition]}]}], "RequireStable": True}
            offset = b.call("OffsetFetch", 8, requested)["Groups"][0]["Topics"][0]["Partitions"][0]
            found.update(end=part["HighWatermark"], is_aborted=bool(part["AbortedTransactions"]), offset=offset["CommittedOffset"])
            return part["LastStableOffset"] == part["HighWatermark"] > 0 and not offset["ErrorCode"]
        b.until(has_ended, timeout=30)
        b.record(f"ended: {mix}", "", found)


def _begin(b, topic, partition, group, mix, timeout):
    one = _Producer(b, f"id{partition}")
    one.init_producer_id("in its version", mix["init"], timeout)
    steps = [lambda: _write(one, topic, partition, mix), lambda: _commit_offset(b, one, topic, partition, group, mix)]
    # The request that added a partition last must not matter either.
    for step in steps[::-1] if partition // 2 % 2 else steps:
        step()
    return one


def _write(one, topic, partition, mix):
    if mix["add"] is not None:
        one.add(topic, version=mix["add"], partitions=(partition,))
    one.write(topic, partition=partition, version=mix["produce"])


def _commit_offset(b, one, topic, partition, group, mix):
    if mix["add_offsets"] is not None:
        _check_when_ready(b, "AddOffsetsToTxn", mix["add_offsets"], one.me(GroupId=group))
    if mix["offsets"] is not None:
        parts = [{"PartitionIndex": partition, "CommittedOffset": 5, "CommittedMetadata": None}]
        _check_when_ready(b, "TxnOffsetCommit", mix["offsets"], one.me(GroupId=group, Topics=[{"Name": topic, "Partitions": parts}]))
