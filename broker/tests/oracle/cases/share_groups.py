"""Share groups in the group coordinator: membership, assignment and the offset APIs."""
import shares
from cases.consumer_groups import ALL, _subscription
from shares import ACCEPT, RELEASE, TIMEOUT_S, Queue, assigned, group_requests, state_body, state_requests

SETTINGS = shares.SETTINGS


def _topic(b, text="t", partitions=1):
    """Creates a topic, and waits until another group shows that the coordinators know it."""
    return Queue(b, text, partitions).topic


def _heartbeat(b, group, member, epoch, note, **fields):
    return b.check("ShareGroupHeartbeat", 1, {"GroupId": group, "MemberId": member, "MemberEpoch": epoch, **fields}, note, pick=_sorted_partitions)


def _sorted_partitions(member):
    for topic in (member["Assignment"] or {}).get("TopicPartitions", []):
        topic["Partitions"].sort()
    return member


def _describe(b, group, note):
    pick = lambda response: [{**it, "Members": list(map(_sorted_partitions, it["Members"]))} for it in response["Groups"]]
    b.check("ShareGroupDescribe", 1, {"GroupIds": [group]}, note, pick=pick)


def _offsets_body(group, topics=None):
    return {"Groups": [{"GroupId": group, "Topics": topics and [{"TopicName": name, "Partitions": partitions} for name, partitions in topics]}]}


def _offsets(b, group, note, topics=None):
    for version in (0, 1):
        b.check("DescribeShareGroupOffsets", version, _offsets_body(group, topics), note)


def _await_initialized(b, group, partitions):
    described = lambda: b.call("DescribeShareGroupOffsets", 0, _offsets_body(group))["Groups"][0]["Topics"]
    b.until(lambda: sum(len(topic["Partitions"]) for topic in described()) == partitions, TIMEOUT_S)


def _alter(b, group, note, *topics):
    """Each topic is a name and a map of partitions to start offsets."""
    topics = [{"TopicName": name, "Partitions": [{"PartitionIndex": at, "StartOffset": offset} for at, offset in offsets.items()]} for name, offsets in topics]
    b.check("AlterShareGroupOffsets", 0, {"GroupId": group, "Topics": topics}, note)


def _delete(b, group, note, *topics):
    b.check("DeleteShareGroupOffsets", 0, {"GroupId": group, "Topics": [{"TopicName": name} for name in topics]}, note)


def _listed(b, group, note, version=5, **filters):
    b.check("ListGroups", version, filters, note, pick=lambda response: [it for it in response["Groups"] if it["GroupId"] == group])


def member_lifecycle(b):
    b.compare_messages = True
    group, topic = b.name("g"), _topic(b, partitions=3)
    first = _heartbeat(b, group, "a", 0, "joins", SubscribedTopicNames=[topic])["MemberEpoch"]
    _await_initialized(b, group, 3)
    _describe(b, group, "before the assignment")
    b.check("ReadShareGroupStateSummary", 1, state_body(group, b.topic_id(topic)), "initialized")
    epoch = _heartbeat(b, group, "a", first, "is assigned")["MemberEpoch"]
    _heartbeat(b, group, "a", epoch, "is alive")
    _heartbeat(b, group, "a", epoch, "full heartbeat", SubscribedTopicNames=[topic])
    _heartbeat(b, group, "a", first, "the previous epoch")
    _heartbeat(b, group, "a", first - 1, "an older epoch")
    _heartbeat(b, group, "a", epoch + 1, "a greater epoch")
    _heartbeat(b, group, "b", epoch, "an unknown member")
    _heartbeat(b, group, "a", epoch, "a rack", RackId="r")
    _describe(b, group, "stable")
    for version in range(6):
        _listed(b, group, "stable", version)
    for filters in ({"TypesFilter": ["Share"]}, {"TypesFilter": ["consumer"]}, {"StatesFilter": ["stable"]}, {"StatesFilter": ["Empty"]}):
        _listed(b, group, str(filters), **filters)
    _heartbeat(b, group, "a", 0, "joins again", SubscribedTopicNames=[topic])
    _heartbeat(b, group, "a", -1, "leaves")
    _heartbeat(b, group, "a", -1, "leaves again")
    _heartbeat(b, group, "a", epoch, "after leaving")
    _listed(b, group, "empty")
    b.check("ShareGroupDescribe", 1, {"GroupIds": [group, "", b.name("missing")], "IncludeAuthorizedOperations": True}, "several")
    b.check("ShareGroupDescribe", 1, {"GroupIds": []}, "none")
    _heartbeat(b, group, "b", 0, "joins a group that has state", SubscribedTopicNames=[topic])


def invalid_heartbeats(b):
    b.compare_messages = True
    b.new_group()
    for at, fields in enumerate(({}, {"GroupId": ""}, {"GroupId": " "}, {"MemberId": ""}, {"MemberId": " "}, {"MemberId": "m" * 37}, {"RackId": ""}, {"RackId": " "},
                                 *({"SubscribedTopicNames": names} for names in (None, [], [""], ["a b", "."], ["x", "x"])))):
        for epoch in (1, -1, -2, 0):
            _heartbeat(b, b.name(f"g{at}"), "m", epoch, f"{fields}, epoch {epoch}", **{"SubscribedTopicNames": ["missing"], **fields})
        _describe(b, b.name(f"g{at}"), f"after {fields}")


def subscriptions(b):
    group, one, other = b.name("g"), _topic(b, "one", 2), b.name("other")
    epoch = 0

    def change(note, partitions, **fields):
        nonlocal epoch
        epoch = _heartbeat(b, group, "a", epoch, note, **fields)["MemberEpoch"]
        _await_initialized(b, group, partitions)
        epoch = _heartbeat(b, group, "a", epoch, f"{note}, initialized")["MemberEpoch"]
        _describe(b, group, note)

    change("one topic is missing", 2, SubscribedTopicNames=[one, other])
    _topic(b, "other")
    change("it is created", 3)
    b.call("CreatePartitions", 3, {"Topics": [{"Name": other, "Count": 3, "Assignments": None}], "TimeoutMs": 30000})
    shares.initialize(b, b.name("probe"), other, 3)
    change("it grows", 5)
    change("one topic less", 5, SubscribedTopicNames=[other])
    b.check("DescribeShareGroupOffsets", 0, _offsets_body(group), "of both topics")
    b.call("DeleteTopics", 5, {"TopicNames": [other], "TimeoutMs": 30000})
    _topic(b, "later")
    change("it is deleted", 2)
    change("no topics", 2, SubscribedTopicNames=[])


def assignments(b):
    """Kafka's choice of partitions depends on the random topic id, so only the distribution is compared."""
    for partitions in (1, 2, 3, 7):
        group, topic, epochs = b.name(f"g{partitions}"), _topic(b, f"t{partitions}", partitions), {}
        shares.initialize(b, group, topic, partitions)
        for member in "abcdefbd":
            epochs[member] = -1 if member in epochs else 0
            for name in [member, *(it for it in epochs if epochs[it] > 0)]:
                body = {"GroupId": group, "MemberId": name, "MemberEpoch": epochs[name], "SubscribedTopicNames": [topic]}
                epochs[name] = b.call("ShareGroupHeartbeat", 1, body)["MemberEpoch"]
            b.check("ShareGroupDescribe", 1, {"GroupIds": [group]}, f"{partitions} partitions, {member} {'joined' if epochs[member] > 0 else 'left'}", pick=_distribution)


def _distribution(response):
    group = response["Groups"][0]
    partitions = sorted({at for member in group["Members"] for topic in member["Assignment"]["TopicPartitions"] for at in topic["Partitions"]})
    counts = sorted(map(assigned, group["Members"]))
    # With more members than partitions, Kafka does not always share every partition equally.
    return {**group, "Members": counts if len(counts) <= len(partitions) else [1 <= count <= 2 for count in counts], "assigned": partitions}


def size_limit(b):
    b.compare_messages = True
    group = b.new_group()
    for at in (*range(shares.MEMBERS_MAX + 1), 0):
        _heartbeat(b, group, f"m{at}", 0, f"member {at}", SubscribedTopicNames=["missing"])


def session_timeout(b):
    group = b.name("g")
    shares.configure(b, group, share_session_timeout_ms=1000, share_heartbeat_interval_ms=200)
    epoch = _heartbeat(b, group, "a", 0, "joins", SubscribedTopicNames=[_topic(b)])["MemberEpoch"]
    b.until(lambda: not b.call("ShareGroupDescribe", 1, {"GroupIds": [group]})["Groups"][0]["Members"])
    _describe(b, group, "timed out")
    _heartbeat(b, group, "a", epoch, "too late")


def other_group_types(b):
    q = Queue(b)
    places = [{"Name": q.topic, "Partitions": [{"PartitionIndex": 0}]}]
    commit = lambda group: ("OffsetCommit", 9, {"GroupId": group, "Topics": places})
    join = lambda group: ("ConsumerGroupHeartbeat", 1, {"GroupId": group, "MemberId": "m", "SubscribedTopicNames": [q.topic], **ALL})
    member = {"GroupId": q.group, "MemberId": "m", "GenerationId": 1}
    for request in (
        commit(q.group), join(q.group), ("SyncGroup", 4, member), ("Heartbeat", 4, member), ("LeaveGroup", 5, {"GroupId": q.group, "Members": [{"MemberId": "m"}]}),
        ("JoinGroup", 9, {"GroupId": q.group, "SessionTimeoutMs": 10000, "RebalanceTimeoutMs": 10000, "ProtocolType": "consumer", "Protocols": [{"Name": "range", "Metadata": _subscription(q.topic)}]}),
        ("OffsetFetch", 9, {"Groups": [{"GroupId": q.group, "Topics": None}]}), ("OffsetFetch", 7, {"GroupId": q.group, "Topics": [{"Name": q.topic, "PartitionIndexes": [0]}]}),
        ("OffsetDelete", 0, {"GroupId": q.group, "Topics": places}), ("ConsumerGroupDescribe", 1, {"GroupIds": [q.group]}), ("StreamsGroupDescribe", 0, {"GroupIds": [q.group]}),
        *(("DescribeGroups", version, {"Groups": [q.group]}) for version in (5, 6)),
    ):
        b.check(*request, "to a share group")
    for kind, create in (("classic", commit), ("consumer", join)):
        b.call(*create(b.name(kind)))
        _heartbeat(b, b.name(kind), "m", 0, f"joins a {kind} group", SubscribedTopicNames=[q.topic])
        for request in group_requests(b.name(kind), q.topic):
            b.check(*request, f"to a {kind} group")


def described_offsets(b):
    q = Queue(b, partitions=2)
    q.fill(10, 10)
    _offsets(b, q.group, "before the first fetch")
    one = q.consumer()
    one.acquire("a batch", MaxRecords=10)
    b.check("DescribeShareGroupOffsets", 1, _offsets_body(q.group, [(q.topic, [0])]), "before the first acknowledgement")
    one.acknowledge("the first records", (0, 2, ACCEPT))
    one.acknowledge("behind an open record", (4, 6, ACCEPT), (7, 7, RELEASE))
    _offsets(b, q.group, "all topics")
    for note, topics in (("no topics", []), ("no partitions", [(q.topic, [])]), ("one partition", [(q.topic, [0])]),
                         ("an unknown topic", [(b.name("missing"), [0]), (q.topic, [0])]), ("a topic without state", [(_topic(b), [0])])):
        _offsets(b, q.group, note, topics)
    for note, group in (("an unknown group", b.name("missing")), ("an empty group id", "")):
        _offsets(b, group, note)
        _offsets(b, group, f"{note} and a topic", [(q.topic, [0])])
    b.check("DescribeShareGroupOffsets", 1, {"Groups": [{"GroupId": group, "Topics": None} for group in (q.group, b.name("missing"))]}, "two groups")
    b.check("DescribeShareGroupOffsets", 1, {"Groups": []}, "no groups")


def altered_offsets(b):
    q, group = Queue(b, partitions=2), b.name("new")
    q.fill(10, 10)
    for note, topics in (("creates the group", [(q.topic, {0: 5, 1: -1})]), ("backwards, and another partition", [(q.topic, {0: 2, 1: 0})]), ("beyond the end", [(q.topic, {0: 1000})]),
                         ("to no offset", [(q.topic, {0: -1})]), ("an unknown partition", [(q.topic, {0: 3, 2: 0})]), ("an unknown topic", [(b.name("missing"), {0: 0}), (q.topic, {0: 4})]),
                         ("only an unknown topic", [(b.name("missing"), {0: 0})]), ("no topics", [])):
        _alter(b, group, note, *topics)
        _offsets(b, group, note)
        _describe(b, group, note)
    _alter(b, "", "an empty group id", (q.topic, {0: 0}))
    _heartbeat(b, group, "a", 0, "joins", SubscribedTopicNames=[q.topic])
    _alter(b, group, "with a member", (q.topic, {0: 0}))
    _alter(b, q.group, "before the first fetch", (q.topic, {0: 10}))
    one = q.consumer()
    one.acquire("from the new offset")
    one.acknowledge("some", (10, 11, RELEASE), (12, 19, ACCEPT))
    _alter(b, q.group, "forgets deliveries", (q.topic, {0: 10}))
    q.check_state("after the reset")


def partly_altered_offsets(b):
    group, topic = b.name("g"), _topic(b, partitions=2)
    _alter(b, group, "one of two partitions", (topic, {1: 0}))
    shares.initialize(b, group, topic, 2)
    _offsets(b, group, "after a member joined")


def deleted_offsets(b):
    group, one, other = b.name("g"), _topic(b, "one", 2), _topic(b, "other")
    _delete(b, group, "an unknown group", one)
    _delete(b, "", "an empty group id", one)
    _alter(b, group, "both topics", (one, {0: 0, 1: 0}), (other, {0: 0}))
    _heartbeat(b, group, "a", 0, "joins", SubscribedTopicNames=[other])
    _delete(b, group, "with a member", one)
    b.check("DeleteGroups", 2, {"GroupsNames": [group]}, "with a member")
    _heartbeat(b, group, "a", -1, "leaves")
    _delete(b, group, "no topics")
    _delete(b, group, "a topic and an unknown one", one, b.name("missing"))
    _delete(b, group, "again", one)
    _offsets(b, group, "what is left")
    for note in ("empty", "again"):
        b.check("DeleteGroups", 2, {"GroupsNames": [group]}, note)
    _describe(b, group, "deleted")
    _listed(b, group, "deleted")
    _offsets(b, group, "deleted", [(one, [0]), (other, [0])])
    _heartbeat(b, group, "a", 0, "creates it again", SubscribedTopicNames=[other])


def disabled(b):
    q = Queue(b)
    q.fill(3)
    one = q.consumer()
    shares.set_share_version(b, 0)
    try:
        one.fetch("share.version 0")
        one.acknowledge("share.version 0", ShareSessionEpoch=1)
        for request in group_requests(q.group, q.topic) + state_requests(b.name("other"), q.topic_id):
            b.check(*request, "share.version 0")
        _listed(b, q.group, "share.version 0")
    finally:
        shares.set_share_version(b, 2)
    _topic(b)
    one.acquire("enabled again")
