"""The share coordinator's APIs, which brokers of either implementation send to each other."""
import random

import shares
from session import produce_body
from shares import ACKNOWLEDGED, ARCHIVED, ARCHIVING, AVAILABLE, UNKNOWN_TOPIC_ID, Queue, state_body, state_requests

SETTINGS = shares.SETTINGS


class _Key:
    """Partition 0 of a new topic, for a group that only the share coordinator knows."""

    def __init__(self, b):
        # Three consecutive partitions hash to all three shards of the coordinator, which then know the topic.
        self.b, self.topic_id, self.group = b, Queue(b, partitions=3).topic_id, b.name("g")

    def check(self, name, version, note, **fields):
        return self.b.check(name, version, state_body(self.group, self.topic_id, **fields), note)

    def initialize(self, note, epoch, start):
        self.check("InitializeShareGroupState", 0, note, StateEpoch=epoch, StartOffset=start)

    def write(self, note, start, *ranges, version=1, **fields):
        self.check("WriteShareGroupState", version, note, **{"StateEpoch": 1, "StartOffset": start, "StateBatches": _batches(ranges), **fields})

    def read(self, note, leader_epoch=0):
        self.check("ReadShareGroupState", 0, note, LeaderEpoch=leader_epoch)
        self.summary(note)

    def summary(self, note):
        for version in (0, 1):
            self.check("ReadShareGroupStateSummary", version, note)


def _batches(ranges):
    return [dict(zip(("FirstOffset", "LastOffset", "DeliveryState", "DeliveryCount"), it)) for it in ranges]


def coordinators(b):
    topic_id = Queue(b).topic_id
    b.check("FindCoordinator", 6, {"KeyType": 2, "CoordinatorKeys": [f"g:{topic_id}:0"]}, "a partition", pick=lambda response: {**response["Coordinators"][0], "Key": ""})
    for form in ("g:{}:0", "a:b:{}:0", ":{}:0", " :{}:0", "g:{}:-1", "g:{}:+1", "g:{}:x", "g:{}:", "g:{}:2147483648", "g:{}", "g:x:0", "g::0", "g", ""):
        b.check("FindCoordinator", 6, {"KeyType": 2, "CoordinatorKeys": [form.format(UNKNOWN_TOPIC_ID)]}, repr(form))
    for version in (3, 5):
        key = f"g:{UNKNOWN_TOPIC_ID}:0"
        b.check("FindCoordinator", version, {"KeyType": 2, "Key": key, "CoordinatorKeys": [key]}, "an old version")
    b.check("Metadata", 12, {"Topics": [{"Name": "__share_group_state"}]}, "the state topic")
    b.check("DescribeConfigs", 4, {"Resources": [{"ResourceType": 2, "ResourceName": "__share_group_state", "ConfigurationKeys": None}]}, "the state topic")
    b.check("Produce", 8, produce_body("__share_group_state", shares.numbered(1)), "to the state topic")


def lifecycle(b):
    key = _Key(b)
    key.read("without state")
    key.write("without state", 0)
    key.check("DeleteShareGroupState", 0, "without state")
    key.initialize("without a start offset", 1, -1)
    key.summary("initialized")
    key.read("initialized")
    key.write("ranges", 5, (5, 9, AVAILABLE, 1), (12, 14, ACKNOWLEDGED, 1), DeliveryCompleteCount=3)
    key.read("written")
    key.write("keeps the start offset", -1, (15, 15, ARCHIVED, 2), DeliveryCompleteCount=4)
    key.read("the same start offset")
    key.write("a start offset inside a range", 7, version=0)
    key.read("a greater start offset")
    key.write("a smaller start offset", 2, (2, 3, AVAILABLE, 1), DeliveryCompleteCount=4)
    key.read("a smaller start offset")
    key.initialize("again", 2, 100)
    key.read("initialized again")
    key.check("DeleteShareGroupState", 0, "with state")
    key.read("deleted")
    key.initialize("an older epoch after the deletion", 1, 0)
    key.read("in the end")


def fencing(b):
    key = _Key(b)
    key.initialize("first", 5, 0)
    for epoch in (4, 5, 6):
        key.initialize(f"state epoch {epoch}", epoch, epoch)
        key.summary(f"initialized at state epoch {epoch}")
    for epoch in (3, 3, 2, -1):
        key.read(f"leader epoch {epoch}", epoch)
    for at, (state_epoch, leader_epoch) in enumerate(((6, 2), (5, 3), (5, 2), (6, 3), (6, 4), (6, 3), (7, 4), (6, 4), (-1, 4), (7, -1))):
        note = f"write {at}: state epoch {state_epoch}, leader epoch {leader_epoch}"
        key.write(note, 10 + at, StateEpoch=state_epoch, LeaderEpoch=leader_epoch, DeliveryCompleteCount=0)
        key.summary(note)
    key.initialize("a reset", 9, 0)
    key.summary("after a reset")
    key.read("an old leader after a reset", 1)


def merged_ranges(b):
    """Random overlapping writes. The seed is fixed, so that both brokers get the same."""
    key, rng, start = _Key(b), random.Random(1), 0
    key.initialize("first", 1, 0)
    for at in range(60):
        start += rng.choice((0, 0, 3, 11))
        bounds = sorted(rng.sample(range(start, start + 40), 2 * rng.randint(1, 3)))
        ranges = [(first, end - 1, rng.choice((AVAILABLE, ACKNOWLEDGED, ARCHIVING, ARCHIVED)), rng.randint(1, 3)) for first, end in zip(bounds[::2], bounds[1::2])]
        key.write(f"write {at}", start, *ranges)
        key.check("ReadShareGroupState", 0, f"after write {at}")


def invalid_keys(b):
    key = _Key(b)
    for note, group, topic_id, partition in (("an empty group id", "", key.topic_id, 0), ("an unknown topic", key.group, UNKNOWN_TOPIC_ID, 0),
                                             ("an unknown partition", key.group, key.topic_id, 9), ("a negative partition", key.group, key.topic_id, -1)):
        for request in state_requests(group, topic_id, partition):
            b.check(*request, note)
    for name, version, body in state_requests(key.group, key.topic_id):
        b.check(name, version, {**body, "Topics": []}, "no topics")
        b.check(name, version, {**body, "Topics": [{"TopicId": key.topic_id}]}, "no partitions")
        b.check(name, version, {**body, "Topics": [{"TopicId": key.topic_id, "Partitions": [{"Partition": at} for at in range(4)]}]}, "several partitions")


def loaded_by_the_leader(b):
    """A leader continues from the state that another one wrote."""
    q = Queue(b)
    q.fill(10, 10, 10)
    epoch = b.call("ReadShareGroupStateSummary", 1, state_body(q.group, q.topic_id))["Results"][0]["Partitions"][0]["StateEpoch"]
    ranges = _batches([(2, 4, ACKNOWLEDGED, 1), (5, 6, AVAILABLE, 2), (12, 14, ARCHIVED, 1), (15, 15, AVAILABLE, 1), (18, 22, ACKNOWLEDGED, 2)])
    b.check("WriteShareGroupState", 1, state_body(q.group, q.topic_id, StateEpoch=epoch, StartOffset=2, DeliveryCompleteCount=11, StateBatches=ranges))
    q.check_state("as written")
    one = q.consumer()
    one.acknowledge("all", *((*it, shares.ACCEPT) for it in one.acquire("what is not settled")))
    q.check_state("in the end")
