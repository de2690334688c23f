"""A share group whose state must survive the faults of cluster.py, and moves between implementations."""
import time

from confluent_kafka import Consumer, Producer, TopicPartition

from cluster_requests import TIMEOUT_S, RawClient, checked, retried
from kill_nine import QUIET
from members import round_trip
from scenario import assert_equal, eventually
from shares import ACCEPT, REJECT, RELEASE, assigned, partitions_of

# The member sends no heartbeats during a fault. Snapshots are frequent, so that loading needs both record types.
SETTINGS = ["group.share.session.timeout.ms=3600000", "group.share.max.session.timeout.ms=3600000", "group.share.delivery.count.limit=10",
            "share.coordinator.state.topic.num.partitions=1", "share.coordinator.snapshot.update.records.per.snapshot=5"]
GROUP, TOPIC, DEAD_LETTERS = "workers", "jobs", "dlq.jobs"
ROLES = {"__consumer_offsets": "group coordinator", "__share_group_state": "share coordinator", TOPIC: "leader"}
# The acknowledgements of each round's new records. They leave settled records behind open ones.
FIRST_OUTCOMES = (RELEASE, ACCEPT, REJECT, RELEASE, ACCEPT)


class ShareGroup(RawClient):
    def __init__(self, cluster):
        super().__init__(cluster)
        self.topic_id, self.epoch, self.end = None, 0, 0
        # `due` maps the offsets that must be delivered to their deliveries so far.
        self.due, self.settled = {}, set()

    def create(self):
        topics = [{"Name": TOPIC}, {"Name": DEAD_LETTERS, "Configs": [{"Name": "errors.deadletterqueue.group.enable", "Value": "true"}]}]
        self.call(1, "CreateTopics", 7, {"Topics": [{**it, "NumPartitions": 1, "ReplicationFactor": 3} for it in topics], "timeoutMs": 30000})
        self.topic_id = retried(lambda: self.metadata(TOPIC))["TopicId"]
        eventually(lambda: self.reset(GROUP, 0), [0], "start offsets", TIMEOUT_S)
        eventually(lambda: assigned(self.heartbeat()), 1, "assigned partitions", TIMEOUT_S)
        self.epoch = self.heartbeat()["MemberEpoch"]
        self.work()

    def work(self):
        """Produces records, and consumes them together with those that the previous round released."""
        member = self.heartbeat()
        assert_equal(assigned(member), 1, "assigned partitions")
        self.epoch = member["MemberEpoch"]
        producer = Producer({"bootstrap.servers": self.cluster.address, "enable.idempotence": True, "max.in.flight": 1}, logger=QUIET)
        outcomes = dict(enumerate(FIRST_OUTCOMES, self.end))
        for offset in outcomes:
            producer.produce(TOPIC, b"job %d" % offset, partition=0)
            self.due[offset] = 0
        self.end += len(outcomes)
        assert_equal(producer.flush(TIMEOUT_S), 0, "unacknowledged records")
        retried(lambda: self.consume(outcomes))

    def consume(self, outcomes):
        with self.connect(self.metadata(TOPIC)["Partitions"][0]["LeaderId"]) as wire:
            # A new session, which the end of an earlier connection cannot close.
            member = {"GroupId": GROUP, "MemberId": str(time.monotonic_ns())}
            body = lambda epoch, ranges=(): {**member, "ShareSessionEpoch": epoch, "Topics": [{"TopicId": self.topic_id, "Partitions": [{"AcknowledgementBatches": ranges}]}]}
            held = {}
            for epoch in range(40):
                response = checked(round_trip(wire, "ShareFetch", 2, {**body(epoch), "MaxWaitMs": 500, "MinBytes": 1, "MaxRecords": 100, "BatchSize": 100}))
                held |= {offset: it["DeliveryCount"] for partition in partitions_of(response) for it in partition["AcquiredRecords"] for offset in range(it["FirstOffset"], it["LastOffset"] + 1)}
                if held.keys() >= self.due.keys():
                    break
            else:
                raise RuntimeError(f"not delivered: {self.due.keys() - held.keys()}")
            assert_equal(self.settled & held.keys(), set(), "settled records that were delivered again")
            assert_equal({offset: count for offset, count in held.items() if count <= self.due.get(offset, 0)}, {}, "delivery counts that did not increase")
            released = {offset: count for offset, count in held.items() if outcomes.get(offset) == RELEASE}
            # If the acknowledgement fails, its outcome is unknown.
            self.due = {offset: self.due[offset] for offset in released}
            ranges = [{"FirstOffset": offset, "LastOffset": offset, "AcknowledgeTypes": [outcomes.get(offset, ACCEPT)]} for offset in sorted(held)]
            checked(round_trip(wire, "ShareAcknowledge", 2, body(-1, ranges)))
            self.due, self.settled = released, self.settled | held.keys() - released.keys()

    def check_handovers(self, report):
        """Moves one role at a time between brokers 1 and 2, through all eight combinations and back."""
        groups, state, leader = ROLES
        places, original, letters = dict.fromkeys(ROLES, 1), {}, set()
        reader = Consumer({"bootstrap.servers": self.cluster.address, "group.id": "letters", "enable.auto.commit": False, "fetch.wait.max.ms": 100}, logger=QUIET)

        def begin():
            self.configure({"errors.deadletterqueue.topic.name": DEAD_LETTERS, "errors.deadletterqueue.copy.record.enable": "true"})
            for topic in (*ROLES, DEAD_LETTERS):
                original[topic] = self.replicas(topic)
                self.move(topic, 1)
            reader.assign([TopicPartition(DEAD_LETTERS, 0, 0)])

        def has_letter(offset):
            letters.update(message.value() for message in reader.consume(10, 0.05))
            return b"job %d" % offset in letters

        def hand_over(topic):
            self.move(topic, places[topic])
            rejected = self.end + FIRST_OUTCOMES.index(REJECT)
            self.work()
            eventually(lambda: has_letter(rejected), True, "has a dead letter")
            eventually(lambda: self.described(GROUP, "Lag"), [len(self.due)], "lag")
            assert_equal(self.reset("temporary", rejected), [rejected], "start offsets of a new group")
            self.call_coordinator("temporary", "DeleteGroups", 2, {"GroupsNames": ["temporary"]})
            assert_equal(self.described("temporary", "StartOffset"), [-1], "start offsets of a deleted group")

        def restore():
            self.configure({})
            for topic, replicas in original.items():
                self.assign(topic, replicas)

        report.check("one broker takes all roles of a share group", begin)
        for topic in (leader, state, leader, groups) * 2:
            places[topic] = 3 - places[topic]
            where = ", ".join(f"{role} {self.cluster.kinds[places[it]]}" for it, role in ROLES.items())
            report.check(f"a share group continues with {where}", lambda: hand_over(topic))
        report.check("the roles of a share group return to their brokers", restore)
        reader.close()

    def heartbeat(self):
        return self.call_coordinator(GROUP, "ShareGroupHeartbeat", 1, {"GroupId": GROUP, "MemberId": "worker", "MemberEpoch": self.epoch, "SubscribedTopicNames": [TOPIC]})

    def reset(self, group, offset):
        self.call_coordinator(group, "AlterShareGroupOffsets", 0, {"GroupId": group, "Topics": [{"TopicName": TOPIC, "Partitions": [{"StartOffset": offset}]}]})
        return self.described(group, "StartOffset")

    def described(self, group, field):
        response = self.call_coordinator(group, "DescribeShareGroupOffsets", 1, {"Groups": [{"GroupId": group, "Topics": [{"TopicName": TOPIC, "Partitions": [0]}]}]})
        return [partition[field] for topic in response["Groups"][0]["Topics"] for partition in topic["Partitions"]]

    def configure(self, settings):
        configs = [{"Name": name, "Value": value} for name, value in settings.items()]
        retried(lambda: self.call(1, "AlterConfigs", 2, {"Resources": [{"ResourceType": 32, "ResourceName": GROUP, "Configs": configs}]}))
