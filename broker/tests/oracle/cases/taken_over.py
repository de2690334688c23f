"""Reads a log that Kafka wrote, with committed, aborted and open transactions, from Kafka and from a broker
that took over its data.
"""
import struct
import time

from batches import batch, idempotent, records, view
from cases.transaction_scripts import _read, _Script
from cases.transactions import _check_when_ready
from session import fetch_body, produce_body
from streams import NO_TASKS, Application, comparable

# `fill`: this file writes to Kafka first, and the broker under test starts on a copy of the data.
SETTINGS = "fill=taken_over group.streams.max.session.timeout.ms=3600000 offsets.topic.num.partitions=1 transaction.state.log.num.partitions=1"
TOPIC = "payments"
BOTH = ((0, "all records"), (1, "committed records"))


def _fill(b):
    _fill_streams_group(b)
    configs = [{"Name": "retention.ms", "Value": "-1"}, {"Name": "internal.segment.bytes", "Value": "700"}]
    b.call("CreateTopics", 5, {"Topics": [{"Name": TOPIC, "NumPartitions": 1, "ReplicationFactor": 1, "Configs": configs}], "timeoutMs": 30000})
    b.await_leaders(TOPIC, 1)
    one, other, never = (_Producer(b, name) for name in ("one", "other", "never"))
    b.fill(TOPIC, batch())
    for commits in (True, False, False, True, False):
        one.write()
        other.write()
        b.fill(TOPIC, batch())
        one.write()
        one.end(commits)
        other.end(not commits)
    never.write()
    for commits in (False, True):
        one.write()
        b.fill(TOPIC, batch())
        one.end(commits)
    for requested, _ in _read("exhausted"):
        if requested[0] == "epoch":
            _set_epoch(b, requested[1], int(requested[2]))


def _fill_streams_group(b):
    """Leaves a group in which one member revokes tasks and another waits for them."""
    app = Application(b, "word-count", streams_num_standby_replicas=1, streams_session_timeout_ms=3600000).word_count(is_ready=True)
    one, other = app.member("a"), app.member("b")
    one.join(RebalanceTimeoutMs=3600000)
    other.join()
    one.heartbeat()


def _set_epoch(b, name, epoch):
    """Writes a producer epoch directly to the transaction log. The next coordinator to load it uses that
    epoch.
    """
    now = int(time.time() * 1000)
    key = struct.pack(">hh", 0, len(name)) + name.encode()
    value = struct.pack(">hqhibiqq", 0, _Producer(b, name).id, epoch, 60000, 0, -1, now, -1)
    body = produce_body("__transaction_state", batch(records((key, value)), base_timestamp=now))
    # Only this client id may write to internal topics.
    b.wire().request("Produce", 8, body, client="__admin_client")
    response = b.wire().response("Produce", 8)
    assert not response["Responses"][0]["PartitionResponses"][0]["ErrorCode"], response


class _Producer:
    def __init__(self, b, name):
        self.b, self.name, self.sequence, self.is_in = b, name, 0, False
        b.until(lambda: b.call("FindCoordinator", 3, {"Key": name, "KeyType": 1})["ErrorCode"] == 0)
        made = self._until("InitProducerId", 4, {"TransactionalId": name, "TransactionTimeoutMs": 900000})
        self.id, self.epoch = made["ProducerId"], made["ProducerEpoch"]

    def _until(self, name, version, body):
        """Retries while the coordinator is loading or completing another transaction."""
        found = []
        def attempt():
            found[:] = [self.b.call(name, version, body)]
            results = found[0].get("ResultsByTopicV3AndBelow") or [{"ResultsByPartition": [{"PartitionErrorCode": found[0].get("ErrorCode", 0)}]}]
            return not any(part["PartitionErrorCode"] for topic in results for part in topic["ResultsByPartition"])
        self.b.until(attempt, timeout=30)
        return found[0]

    def write(self):
        me = {"ProducerId": self.id, "ProducerEpoch": self.epoch}
        if not self.is_in:
            self._until("AddPartitionsToTxn", 3, {f"V3AndBelow{key}": value for key, value in {"TransactionalId": self.name, **me, "Topics": [{"Name": TOPIC, "Partitions": [0]}]}.items()})
            self.is_in = True
        raw = idempotent(self.id, self.epoch, self.sequence, flags=16)
        response = self.b.call("Produce", 8, {**produce_body(TOPIC, raw), "TransactionalId": self.name})
        assert not response["Responses"][0]["PartitionResponses"][0]["ErrorCode"], response
        self.sequence += 1

    def end(self, commits):
        self._until("EndTxn", 3, {"TransactionalId": self.name, "ProducerId": self.id, "ProducerEpoch": self.epoch, "Committed": commits})
        self.is_in = False
        # The marker is written after the response.
        time.sleep(0.1)


def fetched(b):
    end = _end(b)
    for level, note in BOTH:
        for offset in range(end + 2):
            for limit in (1, 300, 1 << 20):
                b.check("Fetch", 11, fetch_body(TOPIC, offset, IsolationLevel=level, PartitionMaxBytes=limit), f"{note} from {offset}, {limit} bytes", pick=_needed)


def offsets(b):
    for level, note in BOTH:
        for timestamp in (-1, -2, -3, -4, 0, 1_700_000_000_000, 1_700_000_000_001):
            requested = [{"PartitionIndex": 0, "Timestamp": timestamp}]
            b.check("ListOffsets", 9, {"ReplicaId": -1, "IsolationLevel": level, "Topics": [{"Name": TOPIC, "Partitions": requested}]}, f"{note} at {timestamp}", pick=_without_epochs)


def streams_group(b):
    """A rebalance continues at the same group epoch, so the metadata hash and the stored configs match."""
    group = "word-count"
    b.await_coordinator(group)
    for member, epoch in (("a", 2), ("b", 3)):
        b.call("StreamsGroupHeartbeat", 1, {"GroupId": group, "MemberId": member, "MemberEpoch": epoch, **NO_TASKS})
        b.check("StreamsGroupDescribe", 1, {"GroupIds": [group]}, f"after a heartbeat of {member}", pick=comparable)


def exhausted(b):
    """Producer epoch exhaustion."""
    _Script(b, "exhausted", is_kept=True).run()


def producers(b):
    """Producers continue from the state that Kafka left."""
    for name, commits in (("one", True), ("one", False), ("other", False), ("never", True), ("never", True), ("never", False)):
        b.until(lambda: b.call("FindCoordinator", 3, {"Key": name, "KeyType": 1})["ErrorCode"] == 0)
        found = {}

        def described():
            found.update(b.call("DescribeTransactions", 0, {"TransactionalIds": [name]})["TransactionStates"][0])
            return not found["TransactionState"].startswith("Prepare")
        b.until(described)
        b.record(f"described, {name}", "", found)
        me = {"TransactionalId": name, "ProducerId": found["ProducerId"], "ProducerEpoch": found["ProducerEpoch"]}
        _check_when_ready(b, "EndTxn", 3, {**me, "Committed": commits}, f"{name}, {'commit' if commits else 'abort'}")
    b.until(lambda: _end(b, 1) == _end(b))
    for at in range(_end(b)):
        b.check("Fetch", 11, fetch_body(TOPIC, at, IsolationLevel=1, PartitionMaxBytes=1), f"in the end, from {at}", pick=_needed)


exhausted.modifies_filled_data = producers.modifies_filled_data = True


def _end(b, level=0):
    requested = [{"PartitionIndex": 0, "Timestamp": -1}]
    return b.call("ListOffsets", 5, {"ReplicaId": -1, "IsolationLevel": level, "Topics": [{"Name": TOPIC, "Partitions": requested}]})["Topics"][0]["Partitions"][0]["Offset"]


def _needed(response):
    """Kafka also lists aborted transactions that start after the returned records. No client needs those."""
    for part in response["Responses"][0]["Partitions"]:
        sent = [one["base_offset"] + one["last_offset_delta"] for one in view(part["Records"] or b"") if "base_offset" in one]
        if part["AbortedTransactions"]:
            part["AbortedTransactions"] = [one for one in part["AbortedTransactions"] if sent and one["FirstOffset"] <= max(sent)]
    return response


def _without_epochs(response):
    """Each broker start increases the leader epoch."""
    for part in response["Topics"][0]["Partitions"]:
        del part["LeaderEpoch"]
    return response
