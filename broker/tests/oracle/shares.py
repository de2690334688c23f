"""A share group that reads one topic, and the share sessions of its consumers."""
from batches import batch, records, view
from codec import printable
from members import round_trip

SESSIONS_MAX, MEMBERS_MAX = 40, 6
# Groups may choose short timeouts, and an assignment is computed by the heartbeat that needs it.
SETTINGS = ("offsets.topic.num.partitions=1 transaction.state.log.num.partitions=1 share.coordinator.state.topic.num.partitions=3 "
            "group.share.assignment.interval.ms=0 group.share.assignor.offload.enable=false group.share.min.record.lock.duration.ms=1000 "
            "group.share.min.heartbeat.interval.ms=100 group.share.min.session.timeout.ms=1000 log.cleaner.backoff.ms=200 "
            f"group.share.max.share.sessions={SESSIONS_MAX} group.share.max.size={MEMBERS_MAX}")

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
AVAILABLE, ACKNOWLEDGED, ARCHIVING, ARCHIVED = 0, 2, 3, 4
RECORD_LIMIT = 1
UNKNOWN_TOPIC_ID = "AAAAAAAAAAAAAAAAAAAABQ"
TIMEOUT_S = 30


class Queue:
    """Underscores in the names of group settings and topic configs stand for dots."""

    def __init__(self, session, text="q", partitions=1, configs=None, **settings):
        self.session, self.group = session, session.new_group(text)
        # Order: a broker that knows the topic has also applied the settings.
        configure(session, self.group, **{"share_auto_offset_reset": "earliest", **settings})
        # Kafka serves a fetch from one segment, and the old timestamps of the records would roll it.
        self.topic = session.topic(text, partitions, **{"segment_ms": 1 << 62, **(configs or {})})
        self.topic_id = session.topic_id(self.topic)
        initialize(session, self.group, self.topic, partitions)

    def fill(self, *counts, partition=0):
        """Appends a batch of each size."""
        self.session.fill(self.topic, *(numbered(count) for count in counts), partition=partition)

    def consumer(self, member="a", version=2):
        return Consumer(self, member, version)

    def state(self, partition=0):
        """The stored start offset, and the state and delivery count of each offset after it."""
        response = self.session.call("ReadShareGroupState", 0, state_body(self.group, self.topic_id, partition))
        found = response["Results"][0]["Partitions"][0]
        start = found["StartOffset"]
        offsets = {offset: (it["DeliveryState"], it["DeliveryCount"]) for it in found["StateBatches"] for offset in range(max(start, it["FirstOffset"]), it["LastOffset"] + 1)}
        # The stored start offset may trail the settled records.
        while offsets.get(start, (AVAILABLE,))[0] in (ACKNOWLEDGED, ARCHIVED):
            del offsets[start]
            start += 1
        return {"ErrorCode": found["ErrorCode"], "start": start, "offsets": offsets}

    def check_state(self, note):
        self.session.record(f"stored state {note}", "", self.state())
        described = self.session.call("DescribeShareGroupOffsets", 1, {"Groups": [{"GroupId": self.group, "Topics": [{"TopicName": self.topic, "Partitions": [0]}]}]})
        self.session.record(f"lag {note}", "", described["Groups"][0]["Topics"][0]["Partitions"][0]["Lag"])

    def await_release(self, offset, count):
        self.session.until(lambda: self.state()["offsets"].get(offset) == (AVAILABLE, count), TIMEOUT_S)


class Consumer:
    """A share session on its own connection. A range is (first offset, last offset, type, ...)."""

    def __init__(self, queue, member, version):
        self.queue, self.session, self.member, self.version = queue, queue.session, member, version
        self.wire, self.epoch = self.session.connect(TIMEOUT_S), 0

    def acquire(self, note, **fields):
        """Fetches until records arrive, because Kafka loads and releases them in the background."""
        last = []

        def attempt():
            body = self.fetch_body(**fields)
            last[:] = body, self.call("ShareFetch", body)
            return last[1]["ErrorCode"] or any(it["AcquiredRecords"] or it["ErrorCode"] for it in partitions_of(last[1]))
        self.session.until(attempt, TIMEOUT_S)
        self._record("ShareFetch", note, *last)
        return acquired(last[1])

    def fetch(self, note, *ranges, **fields):
        return self.check("ShareFetch", note, self.fetch_body(*ranges, **fields))

    def acknowledge(self, note, *ranges, **fields):
        return self.check("ShareAcknowledge", note, self.body(*ranges, **fields))

    def open(self):
        """Opens the session without partitions."""
        self.call("ShareFetch", self.fetch_body(Topics=[], MaxWaitMs=0))
        return self

    def check(self, name, note, body):
        response = self.call(name, body)
        self._record(name, note, body, response)
        return response

    def call(self, name, body):
        response = round_trip(self.wire, name, self.version, body)
        if not response["ErrorCode"]:
            self.epoch = body["ShareSessionEpoch"] + 1
        return response

    def fetch_body(self, *ranges, **fields):
        return self.body(*ranges, **{"MaxWaitMs": 50, "MinBytes": 1, "MaxBytes": 1 << 20, "MaxRecords": 500, "BatchSize": 500, **fields})

    def body(self, *ranges, partitions=(0,), topic_id=None, **fields):
        acknowledged = [{"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": types} for first, last, *types in ranges]
        topic = {"TopicId": topic_id or self.queue.topic_id, "Partitions": [{"PartitionIndex": at, "AcknowledgementBatches": acknowledged} for at in partitions]}
        return {"GroupId": self.queue.group, "MemberId": self.member, "ShareSessionEpoch": self.epoch, "Topics": [topic], **fields}

    def _record(self, name, note, body, response):
        self.session.record(f"{name} v{self.version} {note}", printable(body), only_acquired(response))


def numbered(count, **header):
    return batch(records(*((b"k%d" % at, b"v%d" % at) for at in range(count))), **header)


def configure(session, group, **settings):
    configs = [{"Name": key.replace("_", "."), "Value": str(value)} for key, value in settings.items()]
    response = session.call("IncrementalAlterConfigs", 1, {"Resources": [{"ResourceType": 32, "ResourceName": group, "Configs": configs}]})
    if response["Responses"][0]["ErrorCode"]:
        raise RuntimeError(response)


def set_share_version(session, level):
    def current():
        features = session.call("ApiVersions", 4, {"ClientSoftwareName": "oracle", "ClientSoftwareVersion": "1"})["FinalizedFeatures"]
        return next((it["MaxVersionLevel"] for it in features if it["Name"] == "share.version"), 0)
    update = {"Feature": "share.version", "MaxVersionLevel": level, "UpgradeType": 1 if level >= current() else 2}
    session.call("UpdateFeatures", 1, {"timeoutMs": TIMEOUT_S * 1000, "FeatureUpdates": [update]})
    session.until(lambda: current() == level, TIMEOUT_S)


def initialize(session, group, topic, partitions):
    """Joins the group until it assigns all partitions, which then have state, and leaves it."""
    member = {"GroupId": group, "MemberId": "setup"}
    session.until(lambda: assigned(session.call("ShareGroupHeartbeat", 1, {**member, "SubscribedTopicNames": [topic]})) == partitions, TIMEOUT_S)
    session.call("ShareGroupHeartbeat", 1, {**member, "MemberEpoch": -1})


def assigned(member):
    """The number of partitions in a heartbeat response, or of a described member."""
    return sum(len(topic["Partitions"]) for topic in (member["Assignment"] or {}).get("TopicPartitions", []))


def state_body(group, topic_id, partition=0, **fields):
    return {"GroupId": group, "Topics": [{"TopicId": topic_id, "Partitions": [{"Partition": partition, **fields}]}]}


def partitions_of(response):
    return [partition for topic in response["Responses"] for partition in topic["Partitions"]]


def acquired(response):
    return [(it["FirstOffset"], it["LastOffset"]) for partition in partitions_of(response) for it in partition["AcquiredRecords"]]


def only_acquired(response):
    """Drops the batches that have no acquired offset, as clients do."""
    for partition in partitions_of(response):
        if "Records" in partition:
            is_acquired = lambda first, delta: any(first <= it["LastOffset"] and it["FirstOffset"] <= first + delta for it in partition["AcquiredRecords"])
            partition["Records"] = [it for it in view(partition["Records"]) if "base_offset" in it and is_acquired(it["base_offset"], it["last_offset_delta"])]
    return response


def group_requests(group, topic):
    """A valid request of each API that the group coordinator serves for share groups."""
    return [("ShareGroupHeartbeat", 1, {"GroupId": group, "MemberId": "m", "MemberEpoch": 5, "SubscribedTopicNames": [topic]}),
            ("ShareGroupDescribe", 1, {"GroupIds": [group], "IncludeAuthorizedOperations": True}),
            ("DescribeShareGroupOffsets", 1, {"Groups": [{"GroupId": group, "Topics": None}]}),
            ("AlterShareGroupOffsets", 0, {"GroupId": group, "Topics": [{"TopicName": topic, "Partitions": [{"PartitionIndex": 0}]}]}),
            ("DeleteShareGroupOffsets", 0, {"GroupId": group, "Topics": [{"TopicName": topic}]})]


def state_requests(group, topic_id, partition=0):
    """A valid request of each API of the share coordinator."""
    apis = (("InitializeShareGroupState", 0), ("ReadShareGroupState", 0), ("WriteShareGroupState", 1), ("ReadShareGroupStateSummary", 1), ("DeleteShareGroupState", 0))
    return [(name, version, state_body(group, topic_id, partition)) for name, version in apis]
