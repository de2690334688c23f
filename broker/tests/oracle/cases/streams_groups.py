"""Streams groups (KIP-1071), as members and administrators see them."""
import random

import shares
from cases.transactions import _check_when_ready, _Producer
from streams import NO_TASKS, Application, comparable, internal, subtopology

# These brokers have one coordinator, which `Application.await_topics` relies on.
SETTINGS = shares.SETTINGS


def member_lifecycle(b):
    for version in (0, 1):
        app = Application(b, f"v{version}", version).word_count()
        one = app.member("a")
        one.join("before the internal topics exist", ClientTags=[{"Key": "zone", "Value": "z"}])
        app.describe("not ready")
        app.await_topics(through=2, store=2)
        b.check("DescribeConfigs", 4, {"Resources": [{"ResourceType": 2, "ResourceName": app.name("store"), "ConfigurationKeys": ["cleanup.policy"]}]})
        one.heartbeat("gets its tasks")
        one.acknowledge()
        offsets = [{"SubtopologyId": "1", "Partition": 1, "Offset": 7}]
        one.heartbeat("offsets", TaskOffsets=offsets, TaskEndOffsets=offsets)
        for field, value in (("RebalanceTimeoutMs", 30000), ("RackId", "r"), ("ProcessId", "other"), ("ClientTags", [])):
            one.heartbeat(f"another {field}", **{field: value})
        app.describe("stable", IncludeAuthorizedOperations=True, IncludeTopologyDescription=version == 1)
        b.check("ListGroups", 5, {"TypesFilter": ["streams"]}, pick=lambda it: [group for group in it["Groups"] if group["GroupId"] == app.group])
        b.check("StreamsGroupTopologyDescriptionUpdate", 0, {"GroupId": app.group, "MemberId": "a", "TopologyDescription": {}})
        b.check("DeleteGroups", 2, {"GroupsNames": [app.group]}, "with a member")
        one.join("again")
        one.leave()
        one.leave()
        app.describe("empty", GroupIds=[app.group, "", b.name("missing")])
        b.check("DeleteGroups", 2, {"GroupsNames": [app.group]}, "empty")
        app.describe("deleted")
        one.heartbeat("in no group", MemberEpoch=3)


def tasks_move(b):
    for standbys in (0, 1):
        app = Application(b, f"s{standbys}", streams_num_standby_replicas=standbys).word_count(is_ready=True)
        one, other = app.member("a"), app.member("b")
        one.join()
        one.acknowledge()
        other.join()
        other.acknowledge()
        app.describe("reconciling")
        one.heartbeat("must revoke")
        other.heartbeat("waits")
        one.acknowledge()
        one.heartbeat("missed its epoch", MemberEpoch=2, **one.tasks)
        one.heartbeat("the previous epoch without tasks", MemberEpoch=2)
        one.heartbeat("a future epoch", MemberEpoch=9)
        other.heartbeat("gets the rest")
        other.acknowledge()
        app.describe("stable")
        one.leave()
        app.describe("assigning")
        before = other.tasks
        other.heartbeat("takes over")
        other.heartbeat("missed its tasks", **before)


def statuses(b):
    app = Application(b, streams_initial_rebalance_delay_ms=600000, streams_rack_aware_assignment_tags="zone")
    app.subtopologies = [subtopology("0", [app.name("left"), app.name("right")], CopartitionGroups=[{"SourceTopics": [0, 1]}])]
    one, other = app.member("a"), app.member("b")
    one.join("without source topics", Topology={"Epoch": 1, "Subtopologies": app.subtopologies})
    app.create_topics(left=1, right=2)
    one.heartbeat("not copartitioned")
    app.grow(left=2)
    one.heartbeat("ready, but delayed")
    app.describe("delayed")
    other.join("with a stale topology", ClientTags=[{"Key": "zone", "Value": "z"}])
    other.leave(ShutdownApplication=True)
    app.version = 0
    one.heartbeat("must shut down")
    one.leave()
    one.join("after the shutdown")


def topics_change(b):
    app = Application(b).word_count(is_ready=True)
    one = app.member("a")
    one.join()
    one.acknowledge()
    app.grow(input=3)
    one.heartbeat("the source grew")
    one.acknowledge()
    app.describe("not ready")
    app.grow(through=3, store=3)
    one.heartbeat("the internal topics grew")
    b.call("DeleteTopics", 5, {"TopicNames": [app.name("input")], "TimeoutMs": 10000})
    app.await_topics(input=0)
    one.heartbeat("the source is gone")
    app.member("b").join("with an endpoint", UserEndpoint={"Host": "h", "Port": 1})


def topic_creation_fails(b):
    app = Application(b)
    app.subtopologies = [subtopology("0", [app.name("input")], stores=[internal(app.name("store"), ReplicationFactor=3)])]
    one = app.member("a")
    one.join()
    b.until(lambda: "replication factor" in one.call()["Status"][0]["StatusDetail"].lower())
    one.heartbeat("after the failure")


def partition_counts(b):
    """Either broker must accept the internal topics that the other created, whatever the topology."""
    for seed, size in enumerate((3, 5, 8, 12, 14)):
        app, choice, sources = Application(b, f"r{seed}"), random.Random(seed), {}
        for at, id in enumerate(choice.sample(range(size), size)):
            is_joined = at > 0 and choice.random() < 0.3
            fixed = 2 if not is_joined and choice.random() < 0.2 else 0
            if at == 0 or is_joined or choice.random() < 0.5:
                sources[f"in{at}"] = choice.choice((1, 2, 3))
            reads = [app.name(f"in{at}")] if f"in{at}" in sources else []
            app.subtopologies.append(subtopology(str(id), reads, [internal(app.name(f"t{at}"), Partitions=fixed)] if at else [], [app.name(f"t{at + 1}")] if at + 1 < size else [],
                                                 CopartitionGroups=[{"SourceTopics": [0], "RepartitionSourceTopics": [0]}] if is_joined else []))
        app.create_topics(**sources)
        app.subtopologies.sort(key=lambda it: it["SubtopologyId"])
        one = app.member("a")
        one.join()
        b.until(lambda: not one.call()["Status"], timeout=60)
        b.check("StreamsGroupDescribe", 1, {"GroupIds": [app.group]}, f"{size} subtopologies", pick=lambda it: comparable(it["Groups"][0]["Topology"]))


def invalid_requests(b):
    app = Application(b).word_count(is_ready=True)
    one, source, extra = app.member("a"), [app.name("input")], app.name("extra")
    for field, value in (("GroupId", " "), ("MemberId", ""), ("InstanceId", ""), ("RackId", ""), ("RebalanceTimeoutMs", -1), ("Topology", None), ("StandbyTasks", None),
                         ("ActiveTasks", [{"SubtopologyId": "0", "Partitions": [0]}])):
        one.join(f"a bad {field}", **{field: value})
    for note, *subtopologies in (
        ("a pattern", subtopology("0", SourceTopicRegex=["in.*"])),
        ("the offsets topic", subtopology("0", ["__consumer_offsets"])),
        ("an invalid name", subtopology("0", source, sinks=["a b"])),
        ("a changelog with a count", subtopology("0", source, stores=[internal(extra, Partitions=2)])),
        ("no input", subtopology("0")),
        ("no writer", subtopology("0", source, [internal(extra)])),
        ("a cycle", subtopology("0", [], [internal(extra)], [extra])),
        ("malformed: an id twice", subtopology("0", source), subtopology("0", source)),
        ("malformed: a negative count", subtopology("0", source, [internal(extra, Partitions=-1)])),
        ("malformed: an index out of range", subtopology("0", source, CopartitionGroups=[{"SourceTopics": [1]}])),
    ):
        one.join(note, Topology={"Subtopologies": subtopologies})
    app.describe("nothing was created")
    one.join()
    one.heartbeat("a valid change", RackId="r")
    for epoch in (0, 1):
        app.member("b").join(f"another topology at epoch {epoch}", Topology={"Epoch": epoch, "Subtopologies": app.subtopologies[:1]})
    for epoch in (-2, -3):
        one.heartbeat(f"epoch {epoch}", MemberEpoch=epoch)
    one.heartbeat("an unknown member", MemberId="x")
    one.heartbeat("a topology", Topology={"Subtopologies": app.subtopologies})
    one.heartbeat("one task list", ActiveTasks=[])
    for id, partition in (("9", 0), ("0", 2), ("0", -1)):
        one.heartbeat(f"task {id}_{partition}", **{**NO_TASKS, "StandbyTasks": [{"SubtopologyId": id, "Partitions": [partition]}]})
    app.describe("nothing changed")


def static_members(b):
    app = Application(b).word_count(is_ready=True)
    one, other = (app.member(name, InstanceId="i", ProcessId="p") for name in "ab")
    one.join()
    one.join("once more")
    other.join("while the instance id is taken")
    one.heartbeat("an unknown instance", InstanceId="j")
    one.heartbeat("leaves for a while", MemberEpoch=-2)
    app.describe("away")
    other.join("in its place", RebalanceTimeoutMs=30000)
    one.heartbeat("was replaced", MemberEpoch=2)
    other.heartbeat("another process", ProcessId="q")
    app.describe("replaced")
    other.leave()


def endpoints(b):
    app = Application(b, streams_num_standby_replicas=1).word_count(is_ready=True)
    one, other = app.member("a"), app.member("b")
    one.join()
    one.heartbeat("announces an endpoint", UserEndpoint={"Host": "a", "Port": 1})
    one.acknowledge()
    other.join(UserEndpoint={"Host": "b", "Port": 65535})
    for member in (one, other, one):
        member.heartbeat()
        member.acknowledge()
    app.describe("with endpoints")


def offsets(b):
    app = Application(b).word_count(is_ready=True)
    one, other, topic = app.member("a"), app.member("b"), app.name("input")
    one.join()
    other.join()
    one.heartbeat()
    one.acknowledge()
    other.heartbeat()
    producer, topic_id = _Producer(b), b.topic_id(topic)
    for member, epoch, partition in (("a", 3, 0), ("a", 3, 1), ("a", 2, 0), ("a", 2, 1), ("a", 1, 0), ("a", 4, 0), ("b", 2, 1), ("x", 3, 0), ("", -1, 0)):
        note = f"{member or 'nobody'} at epoch {epoch}, partition {partition}"
        body = {"GroupId": app.group, "MemberId": member, "GenerationIdOrMemberEpoch": epoch,
                "Topics": [{"Name": topic, "TopicId": topic_id, "Partitions": [{"PartitionIndex": partition, "CommittedOffset": 10 + epoch}]}]}
        for version in (8, 9, 10):
            b.check("OffsetCommit", version, body, note)
        for version in (5, 6):
            _check_when_ready(b, "TxnOffsetCommit", version, producer.me(**body), note)
        b.check("OffsetFetch", 9, {"Groups": [{"GroupId": app.group, "MemberId": member or None, "MemberEpoch": epoch, "Topics": None}]}, note)
    b.call("ConsumerGroupHeartbeat", 1, {"GroupId": app.name("consumer"), "MemberId": "c", "RebalanceTimeoutMs": 60000, "TopicPartitions": [], "SubscribedTopicNames": [topic]})
    for kind in ("consumer", "missing"):
        for version in (5, 6):
            _check_when_ready(b, "TxnOffsetCommit", version, producer.me(GroupId=app.name(kind), MemberId="c", GenerationIdOrMemberEpoch=9, Topics=body["Topics"]), f"a {kind} group")
    deletion = {"GroupId": app.group, "Topics": [{"Name": app.name(name), "Partitions": [{"PartitionIndex": 0}]} for name in ("input", "through", "store")]}
    b.check("OffsetDelete", 0, deletion, "with members")
    one.leave()
    other.leave()
    b.check("OffsetDelete", 0, deletion, "without members")
    producer.end(False)


def other_group_types(b):
    app = Application(b).word_count(is_ready=True)
    one, topic = app.member("a"), app.name("input")
    b.call("OffsetCommit", 8, {"GroupId": app.group, "Topics": [{"Name": topic, "Partitions": [{"CommittedOffset": 5}]}]})
    app.describe("a classic group")
    one.join("an empty classic group")
    classic = {"GroupId": app.group, "SessionTimeoutMs": 60000, "RebalanceTimeoutMs": 60000, "ProtocolType": "other", "Protocols": [{"Name": "p", "Metadata": b""}]}
    consumer = {"GroupId": app.group, "MemberId": "c", "RebalanceTimeoutMs": 60000, "TopicPartitions": [], "SubscribedTopicNames": [topic]}
    b.check("JoinGroup", 3, classic, "with a member")
    b.check("DescribeGroups", 6, {"Groups": [app.group]})
    b.check("ConsumerGroupDescribe", 1, {"GroupIds": [app.group]})
    one.leave()
    b.check("ConsumerGroupHeartbeat", 1, consumer, "empty")
    b.check("JoinGroup", 3, classic, "empty")
    one.join("a classic group with a member")
    b.check("OffsetFetch", 7, {"GroupId": app.group, "Topics": None}, "the offsets survived")
