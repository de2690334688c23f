"""Transactions of both protocol versions, with each request in valid and invalid states."""
from batches import batch, idempotent
from codec import printable
from session import fetch_body, produce_body

# The coordinator is loading, or completing the previous transaction. Kafka returns these errors; another
# broker may delay the response instead.
NOT_READY = {14, 15, 16, 51}
# The versions of Produce, EndTxn and TxnOffsetCommit for each transaction protocol.
VERSIONS = {2: (12, 5, 5), 1: (11, 4, 4)}


def _topic(b, name="t", partitions=1):
    """Creates a topic that never rolls: markers are much newer than the test records, and Kafka serves a
    fetch from one segment.
    """
    return b.topic(name, partitions, segment_ms=1 << 62)


def _errors(value):
    if isinstance(value, list):
        return {error for inner in value for error in _errors(inner)}
    if isinstance(value, dict):
        return {inner for name, inner in value.items() if name.endswith("ErrorCode")} | _errors([inner for inner in value.values() if isinstance(inner, (dict, list))])
    return set()


def _check_when_ready(b, name, version, body, note="", pick=None):
    """Retries while the coordinator is not ready, and records the final response."""
    found = []

    def attempt():
        found[:] = [b.call(name, version, body)]
        return not _errors(found[0]) & NOT_READY
    b.until(attempt, timeout=30)
    b.record(f"{name} v{version} {note}".strip(), printable(body), pick(found[0]) if pick else found[0])
    return found[0]


class _Producer:
    def __init__(self, b, name="id", protocol=2, timeout=60000):
        self.b, self.name, self.protocol, self.sequences = b, b.name(name), protocol, {}
        self.produce, self.end_txn, self.offsets = VERSIONS[protocol]
        b.until(lambda: b.call("FindCoordinator", 3, {"Key": self.name, "KeyType": 1})["ErrorCode"] == 0)
        self.init_producer_id("initialized", timeout=timeout)

    def me(self, **more):
        return {"TransactionalId": self.name, "ProducerId": self.id, "ProducerEpoch": self.epoch, **more}

    def init_producer_id(self, note, version=5, timeout=60000, **more):
        made = _check_when_ready(self.b, "InitProducerId", version, {"TransactionalId": self.name, "TransactionTimeoutMs": timeout, **more}, note)
        if not made["ErrorCode"]:
            self.become(made)
        return made

    def become(self, made):
        if (made["ProducerId"], made["ProducerEpoch"]) != (getattr(self, "id", None), getattr(self, "epoch", None)):
            self.sequences = {}
        self.id, self.epoch = made["ProducerId"], made["ProducerEpoch"]

    def add(self, topic, note="", version=3, partitions=(0,), **more):
        topics = [{"Name": topic, "Partitions": list(partitions)}]
        if version < 4:
            body = {f"V3AndBelow{key}": value for key, value in {**self.me(**more), "Topics": topics}.items()}
        else:
            body = {"Transactions": [{**self.me(**more), "Topics": topics}]}
        return _check_when_ready(self.b, "AddPartitionsToTxn", version, body, note)

    def write(self, topic, note="", partition=0, version=None, sequence=None, **more):
        """Compares only the error code, because the messages differ."""
        at = self.sequences.get(topic, 0) if sequence is None else sequence
        me = {"ProducerId": self.id, "ProducerEpoch": self.epoch, **more}
        raw = idempotent(me["ProducerId"], me["ProducerEpoch"], at, flags=16)
        body = {**produce_body(topic, raw, partition), "TransactionalId": self.name}
        code = lambda response: response["Responses"][0]["PartitionResponses"][0]["ErrorCode"]
        made = _check_when_ready(self.b, "Produce", version or self.produce, body, f"to {topic.removeprefix(self.b.prefix)}, {note}", pick=code)
        if not code(made) and sequence is None:
            self.sequences[topic] = at + 1

    def end(self, commits, note="", version=None, **more):
        made = _check_when_ready(self.b, "EndTxn", self.end_txn if version is None else version, self.me(Committed=commits, **more), f"{'commit' if commits else 'abort'}, {note}")
        if not made["ErrorCode"] and made.get("ProducerId", -1) != -1:
            self.become(made)
        return made

    def described(self, note):
        """Records the transaction's state once its markers are written."""
        found = []

        def attempt():
            found[:] = self.b.call("DescribeTransactions", 0, {"TransactionalIds": [self.name]})["TransactionStates"]
            return not found[0]["TransactionState"].startswith("Prepare") and found[0]["ErrorCode"] not in NOT_READY
        self.b.until(attempt)
        started = found[0]["TransactionStartTimeMs"]
        self.b.record(f"described, {note}", "", {**found[0], "TransactionStartTimeMs": started > 0 if started != -1 else -1})


def _stored(b, topic, note):
    for level in (0, 1):
        b.check("Fetch", 11, fetch_body(topic, IsolationLevel=level), f"isolation {level}, {note}")


def commit_and_abort(b):
    for protocol in (2, 1):
        topic = _topic(b, f"t{protocol}", 2)
        one = _Producer(b, f"id{protocol}", protocol)
        for commits in (True, False, True):
            if protocol == 1:
                one.add(topic, "added")
            one.write(topic, "first")
            one.described("open")
            _stored(b, topic, "open")
            one.write(topic, "second")
            one.end(commits)
            one.described("over")
            _stored(b, topic, "over")


def ends_refused(b):
    for protocol in (2, 1):
        topic = _topic(b, f"t{protocol}")
        one = _Producer(b, f"id{protocol}", protocol)
        one.end(True, "nothing to commit")
        one.end(False, "nothing to abort")
        one.described("nothing")
        before = {"ProducerId": one.id, "ProducerEpoch": one.epoch}
        if protocol == 1:
            one.add(topic)
        one.write(topic)
        for note, more in (("another producer", {"ProducerId": 999999}), ("an older epoch", {"ProducerEpoch": one.epoch - 1}), ("a newer epoch", {"ProducerEpoch": one.epoch + 1}),
                           ("an unknown id", {"TransactionalId": b.name("nobody")}), ("an empty id", {"TransactionalId": ""})):
            for version in (1, 2, one.end_txn):
                body = one.me(Committed=True, **{})
                body.update(more)
                _check_when_ready(b, "EndTxn", version, body, note)
        one.end(True, "once")
        one.described("committed")
        _check_when_ready(b, "EndTxn", one.end_txn, {**one.me(Committed=True), **before}, "once more")
        _check_when_ready(b, "EndTxn", one.end_txn, {**one.me(Committed=False), **before}, "the other way")


def partitions_added(b):
    topic = _topic(b, partitions=3)
    one = _Producer(b, protocol=1)
    for version in range(4):
        one.add(topic, "one", version)
        one.add(topic, "some that are not there", version, (0, 1, 9))
        for note, more in (("another producer", {"ProducerId": 999999}), ("an older epoch", {"ProducerEpoch": -1}), ("a newer epoch", {"ProducerEpoch": 77}), ("an unknown id", {"TransactionalId": b.name("nobody")}),
                           ("an empty id", {"TransactionalId": ""})):
            one.add(topic, note, version, **more)
    one.described("with partitions")
    for version in (4, 5):
        one.add(topic, "one that is in it", version, VerifyOnly=True)
        one.add(topic, "one that is not", version, (0, 2), VerifyOnly=True)
        one.add(topic, "of another producer", version, ProducerId=999999, VerifyOnly=True)
        one.add(topic, "of another epoch", version, ProducerEpoch=77, VerifyOnly=True)
        one.add(topic, "of an unknown id", version, TransactionalId=b.name("nobody"), VerifyOnly=True)
    one.end(False)


def internal_partitions_added(b):
    """Only AddOffsetsToTxn, and brokers, add a partition of an internal topic."""
    topic = _topic(b)
    b.new_group()
    one = _Producer(b, protocol=1)
    for version in range(4):
        for name in ("__consumer_offsets", "__transaction_state"):
            one.add(name, name, version)
        topics = [{"Name": name, "Partitions": [0, 999]} for name in ("__consumer_offsets", topic)]
        body = {f"V3AndBelow{key}": value for key, value in one.me(Topics=topics).items()}
        _check_when_ready(b, "AddPartitionsToTxn", version, body, "beside others")
    one.described("nothing was added")
    one.add("__consumer_offsets", "as a broker", 4)
    one.end(False)


def offsets_of_empty_group_id(b):
    topic = _topic(b)
    b.new_group()
    one = _Producer(b, protocol=1)
    parts = [{"PartitionIndex": index, "CommittedOffset": 5, "CommittedMetadata": None} for index in (0, 7)]
    for note in ("nothing was added", "added"):
        for version in range(6):
            _check_when_ready(b, "TxnOffsetCommit", version, one.me(GroupId="", Topics=[{"Name": topic, "Partitions": parts}]), note)
        one.described(note)
        _check_when_ready(b, "AddOffsetsToTxn", 3, one.me(GroupId=""))
    one.end(False)


def late_records(b):
    for protocol in (2, 1):
        topic = _topic(b, f"t{protocol}")
        one = _Producer(b, f"id{protocol}", protocol)
        if protocol == 1:
            one.write(topic, "nothing was added")
            one.add(topic)
        one.write(topic)
        before = {"ProducerId": one.id, "ProducerEpoch": one.epoch}
        one.end(True)
        one.described("over")
        if protocol == 2:
            one.write(topic, "of the last transaction", sequence=1, **before)
            one.write(topic, "of the next")
            one.write(topic, "of the last transaction, in the next", sequence=1, **before)
        one.write(topic, "of nobody", ProducerId=999999)
        one.end(False)
        one.described("over again")
        _stored(b, topic, "in the end")


def replaced(b):
    for protocol in (2, 1):
        topic = _topic(b, f"t{protocol}")
        first = _Producer(b, f"id{protocol}", protocol)
        if protocol == 1:
            first.add(topic)
        first.write(topic)
        second = _Producer(b, f"id{protocol}", protocol)
        first.write(topic, "of the first")
        first.end(True, "of the first")
        if protocol == 1:
            first.add(topic, "of the first")
            second.add(topic)
        second.write(topic, "of the second")
        second.end(True, "of the second")
        second.described("over")
        _stored(b, topic, "in the end")


def initialized(b):
    one = _Producer(b)
    for version in range(6):
        for timeout in (0, -1, 900001):
            one.init_producer_id(f"timeout {timeout}", version, timeout)
        one.init_producer_id("again", version)
    for version in (3, 4, 5):
        known = {"ProducerId": one.id, "ProducerEpoch": one.epoch}
        one.init_producer_id("with its id and epoch", version, **known)
        one.init_producer_id("with its id and epoch, once more", version, **known)
        one.init_producer_id("an older one", version, ProducerId=one.id, ProducerEpoch=0)
        one.init_producer_id("another producer id", version, ProducerId=999999, ProducerEpoch=0)


def offsets(b):
    topic, group = _topic(b), b.new_group()
    parts = [{"PartitionIndex": 0, "CommittedOffset": 5, "CommittedMetadata": "m"}, {"PartitionIndex": 7, "CommittedOffset": 5, "CommittedMetadata": None}]

    def fetched(note):
        for stable in (False, True):
            body = {"Groups": [{"GroupId": group, "Topics": [{"Name": topic, "PartitionIndexes": [0]}]}], "RequireStable": stable}
            b.check("OffsetFetch", 8, body, f"stable {stable}, {note}")

    for protocol in (2, 1):
        one = _Producer(b, f"id{protocol}", protocol)
        commit = lambda note, version=None, **more: _check_when_ready(b, "TxnOffsetCommit", version or one.offsets, {**one.me(GroupId=group, Topics=[{"Name": topic, "Partitions": parts}]), **more}, note)
        for commits in (False, True):
            if protocol == 1:
                commit("nothing was added")
                for version in range(5):
                    _check_when_ready(b, "AddOffsetsToTxn", version, one.me(GroupId=group))
            commit("offsets")
            fetched("open")
            commit("of a member that is not there", GenerationIdOrMemberEpoch=3, MemberId="nobody")
            commit("of an older epoch", ProducerEpoch=-1)
            commit("of an unknown id", TransactionalId=b.name("nobody"))
            one.end(commits)
            one.described("over")
            fetched("over")
    for note, more in (("an unknown id", {"TransactionalId": b.name("nobody")}), ("an empty id", {"TransactionalId": ""}), ("another producer", {"ProducerId": 999999}), ("another epoch", {"ProducerEpoch": 77})):
        for version in (1, 3):
            _check_when_ready(b, "AddOffsetsToTxn", version, {**one.me(GroupId=group), **more}, note)


def listed(b):
    topic = _topic(b)
    one, other = _Producer(b, "one"), _Producer(b, "other")
    one.write(topic)
    mine = lambda response: {**response, "TransactionStates": [it for it in response["TransactionStates"] if it["TransactionalId"].startswith(b.prefix)]}
    for version in range(3):
        for states in ([], ["Ongoing"], ["Empty", "Ongoing"], ["Dead"], ["ongoing"], ["Nonsense"], ["Nonsense", "Empty"]):
            b.check("ListTransactions", version, {"StateFilters": states}, f"states {states}", pick=mine)
        for producers in ([one.id], [one.id, 999999], [999999]):
            b.check("ListTransactions", version, {"ProducerIdFilters": producers}, f"{len(producers)} producers", pick=mine)
        if version:
            for duration in (-1, 0, 3600000):
                b.check("ListTransactions", version, {"DurationFilter": duration}, f"for {duration} ms", pick=mine)
        if version > 1:
            for pattern in ("", f"{b.prefix}o.*", f"{b.prefix}one", "one", "(", None):
                b.check("ListTransactions", version, {"TransactionalIdPattern": pattern}, f"pattern {pattern}", pick=mine)
    b.check("DescribeTransactions", 0, {"TransactionalIds": [b.name("nobody"), ""]}, "nobody")
    one.end(False)


def markers(b):
    topic = _topic(b, partitions=2)
    one = _Producer(b)
    one.write(topic)

    def write(note, version=1, **more):
        marker = {"ProducerId": one.id, "ProducerEpoch": one.epoch, "TransactionResult": False, "Topics": [{"Name": topic, "PartitionIndexes": [0]}], "CoordinatorEpoch": 0, **more}
        b.check("WriteTxnMarkers", version, {"Markers": [marker]}, note)

    write("a partition that is not there", Topics=[{"Name": topic, "PartitionIndexes": [9]}, {"Name": b.name("nah"), "PartitionIndexes": [0]}])
    write("an older epoch", ProducerEpoch=-1)
    write("the epoch of its records", 2, TransactionVersion=2)
    _stored(b, topic, "open")
    write("by hand")
    _stored(b, topic, "aborted by hand")
    write("nothing is open")
    write("of a producer that is not known", ProducerId=999999, Topics=[{"Name": topic, "PartitionIndexes": [1]}])
    _stored(b, topic, "in the end")
    b.fill(topic, batch())


def coordinators(b):
    for version in range(7):
        key = b.name("id")
        b.until(lambda: b.call("FindCoordinator", 3, {"Key": key, "KeyType": 1})["ErrorCode"] == 0)
        body = {"CoordinatorKeys": [key, ""], "KeyType": 1} if version >= 4 else {"Key": key, "KeyType": 1}
        if version:
            b.check("FindCoordinator", version, body)
