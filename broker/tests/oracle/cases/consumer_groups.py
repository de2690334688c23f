"""Consumer protocol groups (KIP-848), as members and administrators see them.

Members choose their own ids, so that both brokers compute the same assignments. Error messages are compared
too, because clients show them to users.
"""
import itertools
import struct

ALL = {"RebalanceTimeoutMs": 60000, "TopicPartitions": []}
UNKNOWN_TOPIC_ID = "AAAAAAAAAAAAAAAAAAAAAQ"


def _offsets_partition(group):
    """The group's partition of __consumer_offsets: Java's string hash modulo 50."""
    number = 0
    for char in group:
        number = (31 * number + ord(char)) & 0xFFFFFFFF
    return abs(number - (number >> 31 << 32)) % 50


def _group(b, text="g", **topics):
    """Creates topics (name=partition count) for a new group. Returns the group id, then the topic names."""
    b.compare_messages = True
    group = b.new_group(text)
    names = [b.topic(name, partitions) for name, partitions in topics.items()]
    for name, partitions in zip(names, topics.values()):
        b.topic_id(name)
        _await_topic_known(b, group, name, partitions)
    return (group, *names)


def _await_topic_known(b, group, topic, partitions):
    """Kafka's coordinator learns of topics late. Waits until a probe group on the same shard sees the topic.
    """
    probe = next(name for at in itertools.count() if _offsets_partition(name := f"{group}-probe{at}") == _offsets_partition(group))
    b.await_coordinator(probe)
    body = {"GroupId": probe, "MemberId": "p", "MemberEpoch": 0, **ALL, "SubscribedTopicNames": [topic]}
    b.until(lambda: _count(b.call("ConsumerGroupHeartbeat", 1, body)) == partitions)
    b.call("ConsumerGroupHeartbeat", 1, {"GroupId": probe, "MemberId": "p", "MemberEpoch": -1})


def _count(response):
    return sum(len(topic["Partitions"]) for topic in _assignment(response))


def _assignment(response):
    return (response["Assignment"] or {"TopicPartitions": []})["TopicPartitions"]


def _heartbeat(b, group, member, epoch, note="", version=1, **fields):
    return b.check("ConsumerGroupHeartbeat", version, {"GroupId": group, "MemberId": member, "MemberEpoch": epoch, **fields}, note)


def _join(b, group, member, *topics, note="", version=1, **fields):
    return _heartbeat(b, group, member, 0, f"{member or 'somebody'} joins {note}".strip(), version, **{**ALL, "SubscribedTopicNames": list(topics), **fields})


def _full_heartbeat(b, group, member, epoch, topics, owns, note="", **fields):
    """Sends a full heartbeat, to which the response is full too."""
    return _heartbeat(b, group, member, epoch, note, RebalanceTimeoutMs=60000, SubscribedTopicNames=list(topics), TopicPartitions=owns, **fields)


def _described(b, group, note="", version=1):
    return b.check("ConsumerGroupDescribe", version, {"GroupIds": [group]}, note)


def _await_next_epoch(b, group, member, epoch, owns, version=1):
    """Sends heartbeats until the member epoch increases. The responses depend on timing and are not compared.
    """
    def moved():
        response = b.call("ConsumerGroupHeartbeat", version, {"GroupId": group, "MemberId": member, "MemberEpoch": epoch, "TopicPartitions": owns})
        seen.append(response)
        return response["ErrorCode"] or response["MemberEpoch"] > epoch
    seen = []
    b.until(moved)
    return seen[-1]["MemberEpoch"]


def member_lifecycle(b):
    group, topic = _group(b, t=3)
    for version in (0, 1):
        joined = _join(b, group, "" if version == 0 else "me", topic, version=version)
        member, epoch, owns = joined["MemberId"], joined["MemberEpoch"], _assignment(joined)
        _described(b, group, "after joining", version)
        _heartbeat(b, group, member, epoch, "it is alive", version)
        _heartbeat(b, group, member, epoch, "and has this", version, TopicPartitions=owns)
        _heartbeat(b, group, member, epoch, "full heartbeat", version, RebalanceTimeoutMs=60000, SubscribedTopicNames=[topic], TopicPartitions=owns)
        _heartbeat(b, group, member, epoch, "nearly full heartbeat", version, SubscribedTopicNames=[topic], TopicPartitions=owns)
        _heartbeat(b, group, member, epoch, "another timeout", version, RebalanceTimeoutMs=30000)
        _heartbeat(b, group, member, epoch, "a rack", version, RackId="r")
        _heartbeat(b, group, member, epoch, "another assignor", version, ServerAssignor="range")
        _described(b, group, "after that", version)
        again = _join(b, group, member, topic, note="again", version=version)
        _heartbeat(b, group, member, -1, "leaves", version)
        _described(b, group, "empty", version)
        _heartbeat(b, group, member, again["MemberEpoch"], "after leaving", version)
        _heartbeat(b, group, member, -1, "leaves once more", version)
    b.check("ConsumerGroupDescribe", 1, {"GroupIds": [group, "", b.name("missing"), group], "IncludeAuthorizedOperations": True}, "several")
    for version in (0, 1):
        b.check("ConsumerGroupDescribe", version, {"GroupIds": []}, "none")


# Fields that override or extend a valid request.
OVERRIDES = {
    "nothing odd": {},
    "no group": {"GroupId": ""},
    "a blank group": {"GroupId": " \t"},
    "no member id": {"MemberId": ""},
    "a blank member id": {"MemberId": " "},
    "an empty instance": {"InstanceId": ""},
    "a blank instance": {"InstanceId": " "},
    "an instance": {"InstanceId": "i"},
    "an empty rack": {"RackId": ""},
    "a blank rack": {"RackId": "\n"},
    "no timeout": {"RebalanceTimeoutMs": -1},
    "a timeout of 0": {"RebalanceTimeoutMs": 0},
    "a negative timeout": {"RebalanceTimeoutMs": -5},
    "nothing about what it has": {"TopicPartitions": None},
    "it has something": {"TopicPartitions": [{"TopicId": UNKNOWN_TOPIC_ID, "Partitions": [0]}]},
    "it has nothing of something": {"TopicPartitions": [{"TopicId": UNKNOWN_TOPIC_ID, "Partitions": []}]},
    "no subscription": {"SubscribedTopicNames": None},
    "subscribed to nothing": {"SubscribedTopicNames": []},
    "subscribed to no name": {"SubscribedTopicNames": [""]},
    "subscribed to a bad name": {"SubscribedTopicNames": ["a b", "."]},
    "subscribed to a long name": {"SubscribedTopicNames": ["x" * 250]},
    "subscribed twice": {"SubscribedTopicNames": ["x", "x"]},
    "an empty pattern": {"SubscribedTopicNames": None, "SubscribedTopicRegex": ""},
    "names and a pattern": {"SubscribedTopicRegex": "no-such-.*"},
    "an unknown assignor": {"ServerAssignor": "sticky"},
    "an assignor in capitals": {"ServerAssignor": "UNIFORM"},
    "no assignor's name": {"ServerAssignor": ""},
    "all wrong": {"MemberId": "", "InstanceId": "", "RackId": "", "RebalanceTimeoutMs": -1, "TopicPartitions": None, "SubscribedTopicNames": None, "ServerAssignor": "x"},
}


def joining_refused(b):
    _check_overrides(b, 0, {**ALL, "SubscribedTopicNames": []})


def staying_refused(b):
    for epoch in (1, -3, -2147483648):
        _check_overrides(b, epoch, {})


def leaving_refused(b):
    for epoch in (-1, -2):
        _check_overrides(b, epoch, {})


def _check_overrides(b, epoch, usual):
    b.compare_messages = True
    for version in (0, 1):
        for number, (note, fields) in enumerate(OVERRIDES.items()):
            group = fields.get("GroupId", b.new_group(f"v{version}-{number}"))
            if "SubscribedTopicRegex" in fields and version == 0:
                continue
            _heartbeat(b, group, fields.get("MemberId", "m"), epoch, f"epoch {epoch}, {note}", version, **{**usual, **{key: fields[key] for key in fields if key not in ("GroupId", "MemberId")}})


def _known_member(b, group, *topics, member="one", **fields):
    joined = _join(b, group, member, *topics, **fields)
    return joined["MemberEpoch"], _assignment(joined)


def unknown_members(b):
    group, topic = _group(b, t=2)
    epoch, owns = _known_member(b, group, topic)
    for version in (0, 1):
        for requested in (epoch, epoch + 1, -1):
            _heartbeat(b, group, "nobody", requested, f"an unknown member, epoch {requested}", version)
            _heartbeat(b, group, "nobody", requested, f"an unknown member's instance, epoch {requested}", version, InstanceId="i")
        _heartbeat(b, group, "nobody", -2, "an unknown member's instance leaves for a while", version, InstanceId="i")
        _heartbeat(b, group, "one", epoch, "no static member", version, InstanceId="i")
        _heartbeat(b, group, "one", -2, "no static member leaves for a while", version)
        _heartbeat(b, group, "one", -2, "no static member leaves for a while, with an instance", version, InstanceId="i")
    _described(b, group)


def epochs(b):
    group, topic, other = _group(b, t=3, u=1)
    first, owns = _known_member(b, group, topic)
    for epoch in (first + 1, first - 1, 2147483647):
        if epoch > 0:
            _heartbeat(b, group, "one", epoch, f"epoch {epoch} of {first}", TopicPartitions=owns)
    second = _heartbeat(b, group, "one", first, "another subscription", SubscribedTopicNames=[topic, other])["MemberEpoch"]
    topic_id = owns[0]["TopicId"] if owns else UNKNOWN_TOPIC_ID
    for note, has in (("no owned partitions field", None), ("a part", [{"TopicId": topic_id, "Partitions": [1]}]), ("nothing", []), ("nothing of it", [{"TopicId": topic_id, "Partitions": []}]),
                      ("more", [{"TopicId": topic_id, "Partitions": [0, 3]}]), ("another topic's", [{"TopicId": UNKNOWN_TOPIC_ID, "Partitions": [0]}]), ("none of another topic's", [{"TopicId": UNKNOWN_TOPIC_ID, "Partitions": []}]),
                      ("a part twice", [{"TopicId": topic_id, "Partitions": [1, 1]}]), ("all", owns)):
        _heartbeat(b, group, "one", first, f"the epoch before, {note}", TopicPartitions=has)
        _heartbeat(b, group, "one", second, f"the epoch, {note}", TopicPartitions=has)
        _described(b, group, f"then, {note}")
    third = _heartbeat(b, group, "one", second, "and another", SubscribedTopicNames=[other], TopicPartitions=owns)["MemberEpoch"]
    for epoch in (first, second, third, third + 1, -1):
        _heartbeat(b, group, "one", epoch, f"epoch {epoch} of {third}", TopicPartitions=[])
    _described(b, group, "gone")


def static_members(b):
    group, topic = _group(b, t=4)
    epoch, owns = _known_member(b, group, topic, member="one", InstanceId="i")
    _join(b, group, "two", topic, note="as the same instance", InstanceId="i")
    _join(b, group, "one", topic, note="again", InstanceId="i")
    _join(b, group, "one", topic, note="without its instance")
    _described(b, group, "the first")
    for sent_epoch in (epoch, -1, -2):
        _heartbeat(b, group, "two", sent_epoch, f"another member, epoch {sent_epoch}", InstanceId="i")
        _heartbeat(b, group, "one", sent_epoch, f"another instance, epoch {sent_epoch}", InstanceId="j")
    _heartbeat(b, group, "one", epoch, "no instance id", TopicPartitions=owns)
    _join(b, group, "three", topic, note="as another instance", InstanceId="j")
    _described(b, group, "two instances")
    _heartbeat(b, group, "one", -2, "leaves for a while", InstanceId="i")
    _described(b, group, "one is away")
    _heartbeat(b, group, "one", epoch, "the one that is away", InstanceId="i")
    _heartbeat(b, group, "one", -2, "leaves for a while once more", InstanceId="i")
    _join(b, group, "two", topic, note="as the one that is away", InstanceId="i")
    _described(b, group, "somebody in its place")
    _heartbeat(b, group, "one", epoch, "the replaced one", InstanceId="i")
    _heartbeat(b, group, "one", epoch, "the replaced one, without its instance")
    _heartbeat(b, group, "one", -1, "the replaced one leaves", InstanceId="i")
    _heartbeat(b, group, "two", -2, "leaves for a while", InstanceId="i")
    _join(b, group, "two", note="subscribed to nothing", InstanceId="i")
    _described(b, group, "another subscription")
    _heartbeat(b, group, "two", -1, "leaves for good", InstanceId="i")
    _described(b, group, "the last but one")
    _heartbeat(b, group, "three", -1, "leaves for good, without its instance")
    _described(b, group, "nobody")


def subscriptions(b):
    group, topic, other = _group(b, t=2, u=3)
    epoch, owns = _known_member(b, group, topic)
    for note, names in (("two", [topic, other]), ("the same in another order", [other, topic]), ("one twice", [topic, topic, other]), ("the other", [other]), ("nothing", []), ("a missing one", [b.name("missing")]),
                        ("a missing one too", [b.name("missing"), topic]), ("both again", [topic, other])):
        response = _heartbeat(b, group, "one", epoch, f"subscribed to {note}", SubscribedTopicNames=names)
        _described(b, group, f"subscribed to {note}")
        response = _full_heartbeat(b, group, "one", response["MemberEpoch"], names, owns, f"has what it had before {note}")
        _described(b, group, f"has what it had before {note}")
        response = _full_heartbeat(b, group, "one", response["MemberEpoch"], names, _assignment(response), f"has all of {note}")
        epoch, owns = response["MemberEpoch"], _assignment(response)
        _described(b, group, f"has all of {note}")


def _moves(b, group, first, second, names, **fields):
    """Partitions that the first member revokes are assigned to the second."""
    one, owned = first
    reply = _full_heartbeat(b, group, "one", one, names, owned, "one gets its assignment", **fields)
    _described(b, group, "one gets its assignment")
    _heartbeat(b, group, "two", second, "two waits")
    _full_heartbeat(b, group, "one", reply["MemberEpoch"], names, owned, "one still has all", **fields)
    done = _full_heartbeat(b, group, "one", reply["MemberEpoch"], names, _assignment(reply), "one has revoked", **fields)
    _described(b, group, "one has revoked")
    got = _heartbeat(b, group, "two", second, "two gets its assignment")
    _described(b, group, "two gets its assignment")
    _full_heartbeat(b, group, "two", got["MemberEpoch"], names, _assignment(got), "two has it", **fields)
    return (done["MemberEpoch"], _assignment(done)), (got["MemberEpoch"], _assignment(got))


def assignors(b):
    for assignor in ("uniform", "range", None):
        group, topic = _group(b, f"g-{assignor}", **{f"t-{assignor}": 5})
        named = {"ServerAssignor": assignor} if assignor else {}
        one = _known_member(b, group, topic, **named)
        second = _join(b, group, "two", topic, **named)["MemberEpoch"]
        _described(b, group, "two members")
        one, two = _moves(b, group, one, second, [topic], **named)
        _join(b, group, "three", topic, ServerAssignor="range")
        _described(b, group, "three members")
        _join(b, group, "four", topic, ServerAssignor="range")
        _described(b, group, "four members")
        for member in ("two", "one", "three", "four"):
            _heartbeat(b, group, member, -1, f"{member} leaves")
            _described(b, group, f"{member} left")


def range_of_two_topics(b):
    group, topic, other = _group(b, t=3, u=2)
    named = {"ServerAssignor": "range"}
    one = _known_member(b, group, topic, other, **named)
    second = _join(b, group, "two", topic, other, **named)["MemberEpoch"]
    _described(b, group, "two members")
    _moves(b, group, one, second, [topic, other], **named)
    _join(b, group, "three", other, **named)
    _described(b, group, "three members, one topic is not for all")


def more_members_than_partitions(b):
    for assignor in ("uniform", "range"):
        group, topic = _group(b, f"g-{assignor}", **{f"t-{assignor}": 1})
        for member in ("one", "two", "three"):
            _join(b, group, member, topic, ServerAssignor=assignor)
            _described(b, group, f"with {member}")
        _heartbeat(b, group, "one", -1, "the first leaves")
        _described(b, group, "without the first")


def revocation_times_out(b):
    group, topic = _group(b, t=2)
    one = _known_member(b, group, topic, RebalanceTimeoutMs=2000)
    second = _join(b, group, "two", topic, RebalanceTimeoutMs=2000)["MemberEpoch"]
    _heartbeat(b, group, "one", one[0], "one gets its assignment", TopicPartitions=one[1])
    _heartbeat(b, group, "two", second, "two waits")
    b.until(lambda: len(b.call("ConsumerGroupDescribe", 1, {"GroupIds": [group]})["Groups"][0]["Members"]) == 1)
    _heartbeat(b, group, "one", one[0], "one was too slow", TopicPartitions=one[1])
    _described(b, group, "one was too slow")
    _heartbeat(b, group, "two", second, "two gets its assignment")
    _described(b, group, "two gets its assignment")


def topic_ids(b):
    group, topic, other = _group(b, t=2, u=1)
    epoch, owns = _known_member(b, group, topic)
    known, foreign = b.topic_id(topic), b.topic_id(other)
    for note, has in (("of no topic", [("AAAAAAAAAAAAAAAAAAAAAA", [0])]), ("of an unknown topic", [(UNKNOWN_TOPIC_ID, [0])]), ("of another topic", [(foreign, [0])]), ("that there is not", [(known, [7, -1])]),
                      ("twice", [(known, [0, 0])]), ("of a topic twice", [(known, [0]), (known, [1])])):
        topics = [{"TopicId": id, "Partitions": partitions} for id, partitions in has]
        _heartbeat(b, group, "one", epoch, f"has a partition {note}", TopicPartitions=topics)
        _full_heartbeat(b, group, "one", epoch, [topic], topics, f"has a partition {note}, full heartbeat")
    _described(b, group)


def topics_created_and_deleted(b):
    group, kept = _group(b, t=2)
    late = b.name("late")
    epoch, owns = _known_member(b, group, kept, late)
    _described(b, group, "a topic is missing")
    b.topic("late", 3)
    late_id = b.topic_id(late)
    epoch = _await_next_epoch(b, group, "one", epoch, owns)
    owns = _assignment(_full_heartbeat(b, group, "one", epoch, [kept, late], owns, "it is there"))
    _described(b, group, "it is there")
    b.call("CreatePartitions", 3, {"Topics": [{"Name": late, "Count": 5, "Assignments": None}], "TimeoutMs": 10000})
    b.await_leaders(late, 5)
    epoch = _await_next_epoch(b, group, "one", epoch, owns)
    owns = _assignment(_full_heartbeat(b, group, "one", epoch, [kept, late], owns, "it grew"))
    _described(b, group, "it grew")
    b.call("DeleteTopics", 6, {"Topics": [{"Name": late}], "TimeoutMs": 10000})
    b.await_deletion(late)
    left = [part for part in owns if part["TopicId"] != late_id]
    epoch = _await_next_epoch(b, group, "one", epoch, left)
    owns = _assignment(_full_heartbeat(b, group, "one", epoch, [kept, late], left, "it is gone"))
    _described(b, group, "it is gone")
    b.topic("late", 1)
    b.topic_id(late)
    epoch = _await_next_epoch(b, group, "one", epoch, owns)
    _full_heartbeat(b, group, "one", epoch, [kept, late], owns, "it is recreated")
    _described(b, group, "it is recreated")


def patterns(b):
    # Only one topic matches, because the random ids of several would decide the assignment.
    group, topic, other = _group(b, ta=4, ub=1)
    prefix = b.name("t")
    joined = _join(b, group, "one", SubscribedTopicRegex=f"{prefix}.*", SubscribedTopicNames=None)
    epoch = _await_next_epoch(b, group, "one", joined["MemberEpoch"], [])
    _described(b, group, "a pattern")
    owns = _assignment(_heartbeat(b, group, "one", epoch, "full heartbeat", RebalanceTimeoutMs=60000, SubscribedTopicRegex=f"{prefix}.*", TopicPartitions=[]))
    _heartbeat(b, group, "one", epoch, "the same pattern", SubscribedTopicRegex=f"{prefix}.*", TopicPartitions=owns)
    _join(b, group, "two", SubscribedTopicRegex=f"{prefix}.*", SubscribedTopicNames=None, note="with the same pattern")
    _described(b, group, "two with a pattern")
    _heartbeat(b, group, "two", -1, "two leaves")
    epoch = _await_next_epoch(b, group, "one", epoch, owns)
    owns = _assignment(_heartbeat(b, group, "one", epoch, "two left", RebalanceTimeoutMs=60000, SubscribedTopicRegex=f"{prefix}.*", TopicPartitions=owns))
    _heartbeat(b, group, "one", epoch, "no pattern any more", SubscribedTopicRegex="", TopicPartitions=owns)
    _described(b, group, "no pattern any more")
    _heartbeat(b, group, "one", -1, "leaves")
    _described(b, group, "left")


def patterns_and_names(b):
    group, topic, other = _group(b, ta=2, ub=3)
    joined = _join(b, group, "one", other, SubscribedTopicRegex=b.name("ta"))
    epoch = _await_next_epoch(b, group, "one", joined["MemberEpoch"], _assignment(joined))
    _described(b, group, "a pattern and a name")
    _heartbeat(b, group, "one", epoch, "full heartbeat", RebalanceTimeoutMs=60000, SubscribedTopicNames=[other], SubscribedTopicRegex=b.name("ta"), TopicPartitions=[])
    _heartbeat(b, group, "one", epoch, "no name any more", SubscribedTopicNames=[])
    _described(b, group, "a pattern")


def patterns_see_new_topics(b):
    """Kafka resolves regular expressions at most every ten seconds."""
    group, topic = _group(b, ta=2)
    pattern = f"{b.name('t')}[a-c]"
    joined = _join(b, group, "one", SubscribedTopicRegex=pattern, SubscribedTopicNames=None)
    epoch = _await_next_epoch(b, group, "one", joined["MemberEpoch"], [])
    owns = _assignment(_heartbeat(b, group, "one", epoch, "before", RebalanceTimeoutMs=60000, SubscribedTopicRegex=pattern, TopicPartitions=[]))
    for name in ("tb", "td"):
        b.topic_id(b.topic(name, 1))
    epoch = _await_next_epoch(b, group, "one", epoch, owns)
    _heartbeat(b, group, "one", epoch, "after", RebalanceTimeoutMs=60000, SubscribedTopicRegex=pattern, TopicPartitions=owns)
    _described(b, group, "after")


WRONG_PATTERNS = ["[", "(", ")", "a{2,1}", "a{1001}", "\\1", "(?=a)", "(?<!a)", "*a", "+", "a**", "(?P<n>a", "(?<n>a)", "[b-a]", "\\", "\\z\\", "[[:no:]]", "(?z)a", "a{,2}", "\\pX", "x" * 100 + "["]


def patterns_refused(b):
    group, topic = _group(b, t=1)
    for pattern in WRONG_PATTERNS:
        _join(b, group, "one", SubscribedTopicRegex=pattern, SubscribedTopicNames=None, note=f"with {pattern[-20:]}")
    epoch, _ = _known_member(b, group, topic)
    for pattern in WRONG_PATTERNS:
        _heartbeat(b, group, "one", epoch, f"changes to {pattern[-20:]}", SubscribedTopicRegex=pattern)
    _described(b, group)


def group_configs(b):
    group, topic = _group(b, t=2)
    changes = [{"Name": name, "ConfigOperation": 0, "Value": value} for name, value in (("consumer.heartbeat.interval.ms", "7000"), ("consumer.session.timeout.ms", "50000"), ("consumer.assignment.interval.ms", "15000"))]
    b.call("IncrementalAlterConfigs", 1, {"Resources": [{"ResourceType": 32, "ResourceName": group, "Configs": changes}]})
    is_applied = lambda: b.call("ConsumerGroupHeartbeat", 1, {"GroupId": group, "MemberId": "one", "MemberEpoch": 0, **ALL, "SubscribedTopicNames": []})["HeartbeatIntervalMs"] == 7000
    b.until(is_applied)
    b.call("ConsumerGroupHeartbeat", 1, {"GroupId": group, "MemberId": "one", "MemberEpoch": -1})
    b.call("DeleteGroups", 2, {"GroupsNames": [group]})
    _known_member(b, group, topic)
    _join(b, group, "two", topic)
    _described(b, group, "the next assignment has to wait")
    _heartbeat(b, group, "one", -1, "leaves")
    _described(b, group, "one left, the next assignment has to wait")


def described_and_listed(b):
    group, topic, other = _group(b, t=1, u=1)
    _known_member(b, group, topic)

    def mine(response):
        return {**response, "Groups": [listed for listed in response["Groups"] if listed["GroupId"] == group]}

    for version in range(6):
        b.check("ListGroups", version, {}, pick=mine)
    for states in (["Stable"], ["stable"], ["Assigning", "Reconciling"], ["Empty"]):
        b.check("ListGroups", 5, {"StatesFilter": states}, f"states {states}", pick=mine)
    for types in (["consumer"], ["Consumer"], ["classic"]):
        b.check("ListGroups", 5, {"TypesFilter": types}, f"types {types}", pick=mine)
    for version in range(7):
        b.check("DescribeGroups", version, {"Groups": [group]}, "a consumer group")
    b.check("DeleteGroups", 2, {"GroupsNames": [group]}, "with a member")
    parts = [{"PartitionIndex": 0, "CommittedOffset": 1}]
    b.check("OffsetCommit", 9, {"GroupId": group, "Topics": [{"Name": other, "Partitions": parts}]}, "from outside")
    b.check("OffsetDelete", 0, {"GroupId": group, "Topics": [{"Name": name, "Partitions": [{"PartitionIndex": 0}]} for name in (topic, other)]})
    _heartbeat(b, group, "one", -1, "leaves")
    b.check("ListGroups", 5, {"StatesFilter": ["Empty"]}, "nobody in it", pick=mine)
    b.check("OffsetCommit", 9, {"GroupId": group, "Topics": [{"Name": other, "Partitions": parts}]}, "from outside, nobody in it")
    b.check("OffsetDelete", 0, {"GroupId": group, "Topics": [{"Name": name, "Partitions": [{"PartitionIndex": 0}]} for name in (topic, other)]}, "nobody in it")
    b.check("DeleteGroups", 2, {"GroupsNames": [group]}, "nobody in it")
    _described(b, group, "deleted")
    _heartbeat(b, group, "one", 1, "of a deleted group")


def offsets_of_members(b):
    group, topic = _group(b, t=2)
    known = b.topic_id(topic)
    epoch, owns = _known_member(b, group, topic)
    second = _heartbeat(b, group, "one", epoch, "another subscription", SubscribedTopicNames=[topic, b.name("missing")])["MemberEpoch"]
    body = {"GroupId": group, "RetentionTimeMs": -1}
    for version in range(2, 11):
        named = {"TopicId": known} if version >= 10 else {"Name": topic}
        topics = [{**named, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": version}]}]
        for note, member, at in (("in its epoch", "one", second), ("in the epoch before", "one", epoch), ("in an epoch to come", "one", second + 1), ("in no epoch", "one", -1), ("in epoch 0", "one", 0),
                                 ("an unknown member", "nobody", second), ("nobody", "", -1), ("nobody, in an epoch", "", second)):
            b.check("OffsetCommit", version, {**body, "MemberId": member, "GenerationIdOrMemberEpoch": at, "Topics": topics}, note)
            b.check("OffsetCommit", version, {**body, "MemberId": member, "GenerationIdOrMemberEpoch": at, "Topics": []}, f"{note}, nothing")
        b.check("OffsetCommit", version, {**body, "MemberId": "one", "GroupInstanceId": "i", "GenerationIdOrMemberEpoch": second, "Topics": topics}, "as an instance")
    for version in (8, 9, 10):
        named = {"TopicId": known} if version >= 10 else {"Name": topic}
        requested = {"GroupId": group, "Topics": [{**named, "PartitionIndexes": [0, 1]}]}
        for note, member, at in (("in its epoch", "one", second), ("in the epoch before", "one", epoch), ("in an epoch to come", "one", second + 1), ("in no epoch", "one", -1), ("an unknown member", "nobody", second),
                                 ("nobody", None, -1), ("nobody, in an epoch", None, second), ("an empty id", "", -1)):
            b.check("OffsetFetch", version, {"Groups": [{**requested, "MemberId": member, "MemberEpoch": at}]}, note)


# Groups with members of both protocols.

def _text(text):
    return struct.pack(">h", len(text)) + text.encode()


def _parts(topics):
    return struct.pack(">i", len(topics)) + b"".join(_text(name) + struct.pack(f">i{len(parts)}i", len(parts), *parts) for name, parts in topics)


def _subscription(*topics, owns=None):
    """Encodes a classic member's subscription. With `owns`, it is that of a cooperative member."""
    named = struct.pack(">i", len(topics)) + b"".join(_text(name) for name in topics)
    return struct.pack(">h", 0 if owns is None else 1) + named + struct.pack(">i", -1) + (b"" if owns is None else _parts(owns))


def _assigned(*topics, user_data=None):
    return struct.pack(">h", 0) + _parts(topics) + (struct.pack(">i", -1) if user_data is None else struct.pack(">i", len(user_data)) + user_data)


def _classic_join(b, group, member, metadata, note="", name="range", version=9, **more):
    protocols = [{"Name": each, "Metadata": metadata} for each in name.split()]
    return b.check("JoinGroup", version, {"GroupId": group, "SessionTimeoutMs": 10000, "RebalanceTimeoutMs": 20000, "MemberId": member, "ProtocolType": "consumer", "Protocols": protocols, **more}, note)


def _classic_sync(b, group, member, generation, note="", assignments=(), **more):
    body = {"GroupId": group, "GenerationId": generation, "MemberId": member, "ProtocolType": "consumer", "ProtocolName": "range", "Assignments": [{"MemberId": who, "Assignment": raw} for who, raw in assignments]}
    return b.check("SyncGroup", 5, {**body, **more}, note)


def _classic_heartbeat(b, group, member, generation, note="", **more):
    return b.check("Heartbeat", 4, {"GroupId": group, "GenerationId": generation, "MemberId": member, **more}, note)


def _classic_leave(b, group, member, note="", instance=None):
    return b.check("LeaveGroup", 5, {"GroupId": group, "Members": [{"MemberId": member, "GroupInstanceId": instance}]}, note)


def _describe_all(b, group, note):
    _described(b, group, note)
    b.check("ConsumerGroupDescribe", 0, {"GroupIds": [group]}, note)
    b.check("DescribeGroups", 6, {"Groups": [group]}, note)


def _classic_member(b, group, subscription, assignment, **more):
    """Joins a classic group as its only member. Returns the member id and generation."""
    requested = _classic_join(b, group, "", subscription, "a member of the classic protocol", **more)
    joined = _classic_join(b, group, requested["MemberId"], subscription, "with the assigned member id", **more) if requested["ErrorCode"] else requested
    _classic_sync(b, group, joined["MemberId"], joined["GenerationId"], "its own assignment", [(joined["MemberId"], assignment)])
    return joined["MemberId"], joined["GenerationId"]


def classic_member_joins(b):
    group, topic = _group(b, t=4)
    one = _known_member(b, group, topic)
    has_nothing = _subscription(topic, owns=[])
    _classic_join(b, group, "nobody", has_nothing, "an id that it chose", version=9)
    reply = _heartbeat(b, group, "one", one[0], "one gets its assignment", TopicPartitions=one[1])
    _classic_leave(b, group, "nobody", "leaves")
    epoch = _await_next_epoch(b, group, "one", one[0], _assignment(reply))
    one = epoch, _assignment(_full_heartbeat(b, group, "one", epoch, [topic], _assignment(reply), "one is alone again"))
    requested = _classic_join(b, group, "", has_nothing, "a member of the classic protocol")
    member = requested["MemberId"]
    for note, more in (("another protocol type", {"ProtocolType": "connect"}), ("no protocol type", {"ProtocolType": ""}), ("a short session", {"SessionTimeoutMs": 5999}), ("no protocols", {"Protocols": []})):
        _classic_join(b, group, member, has_nothing, note, **more)
    joined = _classic_join(b, group, member, has_nothing, "with the assigned member id", name="range cooperative-sticky")
    generation = joined["GenerationId"]
    _describe_all(b, group, "with a member of each protocol")
    _classic_heartbeat(b, group, member, generation, "before the assignment")
    _classic_sync(b, group, member, generation, "nothing yet")
    _classic_sync(b, group, member, generation, "another protocol", ProtocolName="cooperative-sticky")
    _classic_sync(b, group, member, generation, "another protocol type", ProtocolType="connect")
    _classic_sync(b, group, member, generation + 1, "another generation")
    _classic_sync(b, group, "nobody", generation, "an unknown member")
    _classic_sync(b, group, "one", one[0], "of the consumer protocol")
    _classic_heartbeat(b, group, member, generation + 1, "another generation")
    _classic_heartbeat(b, group, "one", one[0], "of the consumer protocol")
    _classic_join(b, group, member, has_nothing, "no protocol that the others have", name="other")
    reply = _heartbeat(b, group, "one", one[0], "one gets its assignment", TopicPartitions=one[1])
    _heartbeat(b, group, "one", reply["MemberEpoch"], "one has revoked", TopicPartitions=_assignment(reply))
    _classic_heartbeat(b, group, member, generation, "it is free")
    joined = _classic_join(b, group, member, has_nothing, "joins again", name="range cooperative-sticky")
    generation = joined["GenerationId"]
    _classic_sync(b, group, member, generation, "its part")
    _classic_heartbeat(b, group, member, generation, "settled")
    _describe_all(b, group, "settled")
    for version in (8, 9):
        for at in (generation, generation - 1, generation + 1):
            b.check("OffsetCommit", version, {"GroupId": group, "MemberId": member, "GenerationIdOrMemberEpoch": at, "Topics": [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 1}]}]}, f"generation {at} of {generation}")
    _join(b, group, member, topic, note="changes its protocol")
    _describe_all(b, group, "both of the consumer protocol")
    _classic_heartbeat(b, group, member, generation, "of the protocol that it had")
    _classic_leave(b, group, member, "leaves as it came")
    _describe_all(b, group, "it left")


def classic_group_upgraded(b):
    for kind, owns in (("eager", None), ("cooperative", [])):
        group, topic = _group(b, f"g-{kind}", **{f"t-{kind}": 4})
        every = [(topic, [0, 1, 2, 3])]
        member, generation = _classic_member(b, group, _subscription(topic, owns=owns), _assigned(*every))
        b.check("OffsetCommit", 8, {"GroupId": group, "GenerationIdOrMemberEpoch": generation, "MemberId": member, "Topics": [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 7}]}]})
        _heartbeat(b, group, member, generation, "a heartbeat of the other protocol")
        _heartbeat(b, group, member, -1, "leaves by the other protocol")
        two = _join(b, group, "two", topic, note="by the consumer protocol")
        _describe_all(b, group, "upgraded")
        b.check("OffsetFetch", 7, {"GroupId": group, "Topics": None}, "kept")
        _heartbeat(b, group, "two", two["MemberEpoch"], "two waits")
        _classic_heartbeat(b, group, member, generation, "must rejoin")
        _classic_sync(b, group, member, generation, "must rejoin")
        again = _classic_join(b, group, member, _subscription(topic, owns=None if owns is None else every), "joins again")
        _classic_sync(b, group, member, again["GenerationId"], "what is left to it")
        _describe_all(b, group, "after the rejoin")
        if owns is not None:
            _classic_heartbeat(b, group, member, again["GenerationId"], "has given up nothing yet")
            again = _classic_join(b, group, member, _subscription(topic, owns=[(topic, [0, 1])]), "gave it up")
            _classic_sync(b, group, member, again["GenerationId"], "gave it up")
        _classic_heartbeat(b, group, member, again["GenerationId"], "settled")
        _heartbeat(b, group, "two", two["MemberEpoch"], "two gets its assignment")
        _describe_all(b, group, "both are settled")
        _heartbeat(b, group, "two", -1, "two leaves")
        _describe_all(b, group, "a classic group again")
        _classic_heartbeat(b, group, member, again["GenerationId"], "after two left")
        last = _classic_join(b, group, member, _subscription(topic, owns=owns), "joins again, alone")
        _classic_sync(b, group, member, last["GenerationId"], "alone", [(member, _assigned(*every))])
        _describe_all(b, group, "alone")
        b.check("OffsetFetch", 7, {"GroupId": group, "Topics": None}, "kept by the classic group")
        _classic_leave(b, group, member, "leaves")
        _join(b, group, "three", topic, note="a group that nobody is in")
        _describe_all(b, group, "a consumer group once more")
        _heartbeat(b, group, "three", -1, "leaves")
        _classic_join(b, group, "nobody", _subscription(topic), "an unknown member of an empty consumer group")
        requested = _classic_join(b, group, "", _subscription(topic), "an empty consumer group")
        _classic_join(b, group, requested["MemberId"], _subscription(topic), "an empty consumer group, with the assigned member id")
        _describe_all(b, group, "a classic group once more")


def upgrade_refused(b):
    group, topic = _group(b, t=2)
    variants = (("another protocol type", {"ProtocolType": "connect"}, b"any", _assigned()), ("user data in the assignment", {}, _subscription(topic), _assigned((topic, [0]), user_data=b"x")),
            ("an assignment that cannot be read", {}, _subscription(topic), b"\0\0yours"), ("an unknown topic", {}, _subscription(topic), _assigned((b.name("missing"), [0]), (topic, [0]))),
            ("an unknown partition", {}, _subscription(topic), _assigned((topic, [0, 9]))), ("nothing for a missing topic", {}, _subscription(topic, b.name("missing")), _assigned((topic, [1]))))
    for number, (note, more, subscription, assignment) in enumerate(variants):
        group = b.new_group(f"g{number}")
        requested = _classic_join(b, group, "", subscription, note, **more)
        joined = _classic_join(b, group, requested["MemberId"], subscription, f"{note}, with the assigned member id", **more)
        named = {"ProtocolType": more["ProtocolType"]} if more else {}
        _classic_sync(b, group, requested["MemberId"], joined["GenerationId"], note, [(requested["MemberId"], assignment)], **named)
        _join(b, group, "two", topic, note=note)
        _describe_all(b, group, note)


def static_members_change_protocol(b):
    group, topic = _group(b, t=2)
    member, generation = _classic_member(b, group, _subscription(topic, owns=[]), _assigned((topic, [0, 1])), GroupInstanceId="i")
    two = _join(b, group, "two", topic, note="as the instance", InstanceId="i")
    _describe_all(b, group, "upgraded in its place")
    _classic_heartbeat(b, group, member, generation, "the replaced one", GroupInstanceId="i")
    back = _classic_join(b, group, "", _subscription(topic, owns=[]), "the instance is back", GroupInstanceId="i")
    _describe_all(b, group, "downgraded in its place")
    _heartbeat(b, group, "two", two["MemberEpoch"], "the one in its place", InstanceId="i")
    _classic_heartbeat(b, group, back["MemberId"], back["GenerationId"], "is back", GroupInstanceId="i")
    _classic_sync(b, group, back["MemberId"], back["GenerationId"], "is back", GroupInstanceId="i")
    _classic_leave(b, group, "", "by its instance", "i")
    _describe_all(b, group, "nobody")
