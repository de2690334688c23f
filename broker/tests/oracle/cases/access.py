"""Authorization: the ACL APIs, and every API with each subset of the permissions that it requires.

Clients do not authenticate here. They connect from different loopback addresses, each with its own ACLs.
"""
import time

from batches import batch, idempotent
from cases.consumer_groups import _subscription
from session import fetch_body, produce_body
from shares import ACCEPT, Queue, group_requests, state_requests
from streams import join_body, subtopology

SETTINGS = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer allow.everyone.if.no.acl.found=true super.users=User:admin"

TOPIC, GROUP, CLUSTER, TRANSACTION, TOKEN, USER = range(2, 8)
ALL, READ, WRITE, CREATE, DELETE, ALTER, DESCRIBE, CLUSTER_ACTION, DESCRIBE_CONFIGS, ALTER_CONFIGS, IDEMPOTENT_WRITE = range(2, 13)
LITERAL, PREFIXED, DENY, ALLOW = 3, 4, 2, 3
# Kafka responds once the controller has committed a change; the broker applies it slightly later.
PROPAGATION_S = 1.2
# The source address of setup requests.
ADMIN_HOST = "127.0.0.1"


def _acl(kind, name, operation, host="*", principal="User:*", permission=ALLOW, pattern=LITERAL):
    return {"ResourceType": kind, "ResourceName": name, "ResourcePatternType": pattern, "Principal": principal, "Host": host, "Operation": operation, "PermissionType": permission}


def _grant(b, *acls):
    """Allows ADMIN_HOST everything and creates `acls`, in one request: the first cluster ACL denies all
    others.
    """
    # CIDR hosts need the newest metadata version.
    b.call("UpdateFeatures", 1, {"timeoutMs": 10000, "FeatureUpdates": [{"Feature": "metadata.version", "MaxVersionLevel": 33, "UpgradeType": 1}]})
    names = ((CLUSTER, "kafka-cluster"), (TOPIC, "*"), (GROUP, "*"), (TRANSACTION, "*"), (TOKEN, "*"), (USER, "*"))
    made = b.call("CreateAcls", 3, {"Creations": [_acl(kind, name, ALL, ADMIN_HOST) for kind, name in names] + list(acls)})
    if any(result["ErrorCode"] for result in made["Results"]):
        raise RuntimeError(made)
    time.sleep(PROPAGATION_S)


def _filter(**more):
    return {"ResourceTypeFilter": 1, "ResourceNameFilter": None, "PatternTypeFilter": 1, "PrincipalFilter": None, "HostFilter": None, "Operation": 1, "PermissionType": 1, **more}


def _in_order(response):
    """The ACLs of a resource come in arbitrary order."""
    key = lambda acl: [str(acl[name]) for name in sorted(acl)]
    for resource in response.get("Resources", []):
        resource["Acls"].sort(key=key)
    for found in response.get("FilterResults", []):
        found["MatchingAcls"].sort(key=key)
    return {**response, "Resources": sorted(response["Resources"], key=lambda it: (it["ResourceType"], it["ResourceName"], it["PatternType"]))} if "Resources" in response else response


def acls(b):
    _grant(b)
    topic, prefix = b.name("t"), b.name("")
    alice, bob = f"User:{b.name('alice')}", f"User:{b.name('bob')}"
    for version in (1, 2, 3):
        wanted = [_acl(TOPIC, topic, READ, principal=alice), _acl(TOPIC, topic, READ, principal=alice), _acl(TOPIC, prefix, WRITE, principal=bob, pattern=PREFIXED), _acl(GROUP, topic, ALL, "10.0.0.1", alice, DENY)]
        b.check("CreateAcls", version, {"Creations": wanted}, "created")
        b.check("CreateAcls", version, {"Creations": wanted[:1]}, "again")
        time.sleep(PROPAGATION_S)
        for note, more in (("of alice", {"PrincipalFilter": alice}), ("of bob", {"PrincipalFilter": bob}), ("by name", {"ResourceNameFilter": topic}), ("literal", {"ResourceNameFilter": topic, "PatternTypeFilter": 3}),
                           ("that concern a topic", {"ResourceNameFilter": topic, "PatternTypeFilter": 2, "ResourceTypeFilter": TOPIC}), ("denials", {"PrincipalFilter": alice, "PermissionType": DENY}),
                           ("of a host", {"HostFilter": "10.0.0.1"}), ("of an operation", {"PrincipalFilter": bob, "Operation": WRITE}), ("of nobody", {"PrincipalFilter": "User:nobody"}),
                           ("an unknown type", {"ResourceTypeFilter": 9}), ("type 0", {"ResourceTypeFilter": 0}), ("pattern 0", {"PatternTypeFilter": 0}), ("operation 0", {"Operation": 0}), ("permission 0", {"PermissionType": 0})):
            b.check("DescribeAcls", version, _filter(**more), note, pick=_in_order)
        b.check("DeleteAcls", version, {"Filters": [_filter(PrincipalFilter=alice), _filter(ResourceNameFilter=topic), _filter(ResourceTypeFilter=9), _filter(Operation=99)]}, "deleted", pick=_in_order)
        b.check("DeleteAcls", version, {"Filters": [_filter(PrincipalFilter=alice), _filter(PrincipalFilter=bob)]}, "what is left", pick=_in_order)
        for note, more in (("type 0", {"ResourceTypeFilter": 0}), ("pattern 0", {"PatternTypeFilter": 0}), ("operation 0", {"Operation": 0}), ("permission 0", {"PermissionType": 0})):
            b.check("DeleteAcls", version, {"Filters": [_filter(PrincipalFilter="User:nobody", **more)]}, note)
        time.sleep(PROPAGATION_S)


def invalid_acls(b):
    _grant(b)
    good = _acl(TOPIC, b.name("t"), READ, principal=f"User:{b.name('x')}")
    b.compare_messages = True
    for field, values in (("ResourceType", (0, 1, 9)), ("ResourcePatternType", (0, 1, 2, 9)), ("Operation", (0, 1, 99)), ("PermissionType", (0, 1, 9)), ("ResourceName", ("",)), ("Principal", ("", "x", ":x", "User:")),
                          ("Host", ("", "nowhere", "10.0.0.0/8", "10.0.0.1/8", "010.0.0.0/08", "10.0.0.0/33", "10.0.0.256/8", "10.0.0/8", "10.0.0.0/+8", "10.0.0.0/8/8", "a/b", "/8", "::1", "fe80::/10", "::/0", "::1/129", "::1/-1", "::1/x", ":/8", "::ffff:1.2.3.4/120", "1::2::3/64"))):
        for value in values:
            b.check("CreateAcls", 3, {"Creations": [{**good, field: value}]}, f"{field} {value!r}")
    b.check("CreateAcls", 3, {"Creations": [_acl(CLUSTER, "other", READ), good]}, "another cluster")
    b.check("CreateAcls", 3, {"Creations": [{**good, "Operation": 1}, good]}, "one that only filters have")
    b.check("CreateAcls", 3, {"Creations": []}, "none")
    b.check("DeleteAcls", 3, {"Filters": []}, "none")


# Returns for each API: its name, a version, a function that builds a request body, and the relevant
# permissions (operation, resource type, name). The function's argument `n` is unique for each caller.
def _apis(b):
    topic, other = b.topic("t"), b.name("missing")
    group, transaction = b.new_group("g"), b.name("tx")
    application = b.new_group("application")
    b.call("StreamsGroupHeartbeat", 1, join_body(application, "m", [subtopology("0", [topic])]))
    b.call("StreamsGroupHeartbeat", 1, {"GroupId": application, "MemberId": "m", "MemberEpoch": -1})
    b.producer_id()
    b.until(lambda: b.call("FindCoordinator", 3, {"Key": transaction, "KeyType": 1})["ErrorCode"] == 0)
    topic_id, unknown_id = b.topic_id(topic), "AAAAAAAAAAAAAAAAAAAABQ"
    transactional = idempotent(1, 0, 0, flags=16)
    of_topic = [{"Name": topic, "Partitions": [{"PartitionIndex": 0}]}]
    cluster = lambda operation: (operation, CLUSTER, "kafka-cluster")
    offsets = lambda *names: [{"Name": name, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 1, "CommittedMetadata": ""}]} for name in names]
    member = {"GroupId": group, "MemberId": "nobody"}
    same = lambda body: lambda n: body

    def made(n):
        return b.topic(f"d{n}")

    def made_by_id(n):
        return b.topic_id(b.topic(f"i{n}"))

    return [
        ("Produce", 9, same(produce_body(topic, batch())), [(WRITE, TOPIC, topic)]),
        ("Produce", 9, same(produce_body(other, batch())), [(WRITE, TOPIC, other)]),
        ("Produce", 13, same(produce_body(topic_id, batch(), by_id=True)), [(WRITE, TOPIC, topic)]),
        ("Produce", 13, same(produce_body(unknown_id, batch(), by_id=True)), [(WRITE, TOPIC, topic)]),
        ("Produce", 9, same(produce_body(topic, transactional, TransactionalId=transaction)), [(WRITE, TOPIC, topic), (WRITE, TRANSACTION, transaction)]),
        ("Fetch", 12, same(fetch_body(topic)), [(READ, TOPIC, topic)]),
        ("Fetch", 12, same(fetch_body(other)), [(READ, TOPIC, other)]),
        ("Fetch", 15, same(fetch_body(topic_id, by_id=True)), [(READ, TOPIC, topic)]),
        ("Fetch", 15, same(fetch_body(unknown_id, by_id=True)), [(READ, TOPIC, topic)]),
        ("Fetch", 12, same(fetch_body(topic, ReplicaId=7)), [cluster(CLUSTER_ACTION), (READ, TOPIC, topic)]),
        ("ListOffsets", 7, same({"ReplicaId": -1, "Topics": [{"Name": name, "Partitions": [{"PartitionIndex": 0, "Timestamp": -1}]} for name in (topic, other)]}), [(DESCRIBE, TOPIC, topic), (READ, TOPIC, other)]),
        ("Metadata", 9, same({"Topics": [{"Name": topic}, {"Name": other}], "AllowAutoTopicCreation": False, "IncludeTopicAuthorizedOperations": True, "IncludeClusterAuthorizedOperations": True}), [(DESCRIBE, TOPIC, topic), (WRITE, TOPIC, other), cluster(DESCRIBE)]),
        ("Metadata", 12, same({"Topics": [{"TopicId": topic_id, "Name": None}, {"TopicId": unknown_id, "Name": None}], "AllowAutoTopicCreation": False, "IncludeTopicAuthorizedOperations": True}), [(ALTER, TOPIC, topic)]),
        ("Metadata", 9, lambda n: {"Topics": [{"Name": b.name(f"new{n}")}], "AllowAutoTopicCreation": True}, [(DESCRIBE, TOPIC, "*"), (CREATE, TOPIC, "*"), cluster(CREATE)]),
        ("OffsetCommit", 8, same({"GroupId": group, "MemberId": "", "GenerationIdOrMemberEpoch": -1, "Topics": offsets(topic, other)}), [(READ, GROUP, group), (READ, TOPIC, topic), (READ, TOPIC, other)]),
        ("OffsetCommit", 10, same({"GroupId": group, "MemberId": "", "GenerationIdOrMemberEpoch": -1, "Topics": [{**offsets("")[0], "TopicId": id} for id in (topic_id, unknown_id)]}), [(READ, GROUP, group), (READ, TOPIC, topic)]),
        ("OffsetFetch", 7, same({"GroupId": group, "Topics": [{"Name": name, "PartitionIndexes": [0]} for name in (topic, other)]}), [(DESCRIBE, GROUP, group), (DESCRIBE, TOPIC, topic), (DESCRIBE, TOPIC, other)]),
        ("OffsetFetch", 8, same({"Groups": [{"GroupId": group, "Topics": None}]}), [(READ, GROUP, group), (DESCRIBE, TOPIC, topic)]),
        ("FindCoordinator", 3, same({"Key": group, "KeyType": 0}), [(DESCRIBE, GROUP, group)]),
        ("FindCoordinator", 4, same({"CoordinatorKeys": [group, b.name("g2")], "KeyType": 0}), [(DESCRIBE, GROUP, group)]),
        ("FindCoordinator", 4, same({"CoordinatorKeys": [transaction], "KeyType": 1}), [(DESCRIBE, TRANSACTION, transaction)]),
        ("JoinGroup", 9, same({**member, "SessionTimeoutMs": 10000, "RebalanceTimeoutMs": 10000, "ProtocolType": "consumer", "Protocols": [{"Name": "range", "Metadata": _subscription(topic)}]}), [(READ, GROUP, group)]),
        ("SyncGroup", 5, same({**member, "GenerationId": 1, "ProtocolType": "consumer", "ProtocolName": "range"}), [(READ, GROUP, group)]),
        ("Heartbeat", 4, same({**member, "GenerationId": 1}), [(READ, GROUP, group)]),
        ("LeaveGroup", 5, same({"GroupId": group, "Members": [{"MemberId": "nobody"}]}), [(READ, GROUP, group)]),
        ("DescribeGroups", 5, same({"Groups": [group], "IncludeAuthorizedOperations": True}), [(DESCRIBE, GROUP, group), (DELETE, GROUP, group)]),
        ("ListGroups", 4, same({}), [cluster(DESCRIBE), (DESCRIBE, GROUP, group)]),
        ("CreateTopics", 7, lambda n: {"Topics": [{"Name": b.name(f"c{n}"), "NumPartitions": 1, "ReplicationFactor": 1}], "timeoutMs": 10000}, [cluster(CREATE), (CREATE, TOPIC, "*"), (DESCRIBE_CONFIGS, TOPIC, "*")]),
        ("CreateTopics", 7, same({"Topics": [{"Name": topic, "NumPartitions": 1, "ReplicationFactor": 1}], "timeoutMs": 10000}), [(CREATE, TOPIC, topic)]),
        ("DeleteTopics", 5, lambda n: {"TopicNames": [made(n), b.name("missing")], "TimeoutMs": 10000}, [cluster(DELETE), (DELETE, TOPIC, "*"), (DESCRIBE, TOPIC, "*")]),
        ("DeleteTopics", 6, lambda n: {"Topics": [{"Name": None, "TopicId": made_by_id(n)}, {"Name": None, "TopicId": unknown_id}], "TimeoutMs": 10000}, [(DELETE, TOPIC, "*"), (DESCRIBE, TOPIC, "*")]),
        ("DeleteRecords", 2, same({"Topics": [{"Name": name, "Partitions": [{"PartitionIndex": 0, "Offset": 0}]} for name in (topic, other)], "TimeoutMs": 10000}), [(DELETE, TOPIC, topic), (DELETE, TOPIC, other)]),
        ("InitProducerId", 4, same({"TransactionalId": None, "TransactionTimeoutMs": 60000}), [cluster(IDEMPOTENT_WRITE), (WRITE, TOPIC, topic), (READ, TOPIC, topic)]),
        ("InitProducerId", 4, same({"TransactionalId": transaction, "TransactionTimeoutMs": 60000}), [(WRITE, TRANSACTION, transaction)]),
        ("OffsetForLeaderEpoch", 4, same({"ReplicaId": -1, "Topics": [{"Topic": name, "Partitions": [{"Partition": 0, "CurrentLeaderEpoch": -1, "LeaderEpoch": 0}]} for name in (topic, other)]}), [cluster(CLUSTER_ACTION), (DESCRIBE, TOPIC, topic)]),
        ("AddPartitionsToTxn", 3, same({"V3AndBelowTransactionalId": transaction, "V3AndBelowProducerId": 1, "V3AndBelowProducerEpoch": 0, "V3AndBelowTopics": [{"Name": name, "Partitions": [0]} for name in (topic, other)]}), [(WRITE, TRANSACTION, transaction), (WRITE, TOPIC, topic)]),
        ("AddPartitionsToTxn", 4, same({"Transactions": [{"TransactionalId": transaction, "ProducerId": 1, "ProducerEpoch": 0, "VerifyOnly": True, "Topics": [{"Name": topic, "Partitions": [0]}]}]}), [cluster(CLUSTER_ACTION)]),
        ("AddOffsetsToTxn", 3, same({"TransactionalId": transaction, "ProducerId": 1, "ProducerEpoch": 0, "GroupId": group}), [(WRITE, TRANSACTION, transaction), (READ, GROUP, group)]),
        ("EndTxn", 3, same({"TransactionalId": transaction, "ProducerId": 1, "ProducerEpoch": 0, "Committed": False}), [(WRITE, TRANSACTION, transaction)]),
        ("WriteTxnMarkers", 1, same({"Markers": [{"ProducerId": 1, "ProducerEpoch": 0, "TransactionResult": False, "CoordinatorEpoch": 0, "Topics": [{"Name": other, "PartitionIndexes": [0]}]}]}), [cluster(ALTER), cluster(CLUSTER_ACTION)]),
        ("TxnOffsetCommit", 3, same({"TransactionalId": transaction, "GroupId": group, "ProducerId": 1, "ProducerEpoch": 0, "Topics": offsets(other)}), [(WRITE, TRANSACTION, transaction), (READ, GROUP, group), (READ, TOPIC, other)]),
        ("DescribeAcls", 3, same(_filter(PrincipalFilter="User:nobody")), [cluster(DESCRIBE)]),
        ("CreateAcls", 3, same({"Creations": [_acl(TOPIC, b.name("x"), READ, principal="User:x")]}), [cluster(ALTER)]),
        ("DeleteAcls", 3, same({"Filters": [_filter(PrincipalFilter="User:nobody")]}), [cluster(ALTER)]),
        ("DescribeConfigs", 4, same({"Resources": [{"ResourceType": kind, "ResourceName": name, "ConfigurationKeys": ["none"]} for kind, name in ((2, topic), (2, other), (32, group), (4, ""), (16, "m"))]}), [(DESCRIBE_CONFIGS, TOPIC, topic), (ALTER_CONFIGS, GROUP, group), cluster(DESCRIBE_CONFIGS)]),
        ("AlterConfigs", 2, same({"Resources": [{"ResourceType": kind, "ResourceName": name, "Configs": []} for kind, name in ((2, topic), (2, other), (32, group), (4, ""))], "ValidateOnly": True}), [(ALTER_CONFIGS, TOPIC, topic), (ALTER_CONFIGS, GROUP, group), cluster(ALTER_CONFIGS)]),
        ("IncrementalAlterConfigs", 1, same({"Resources": [{"ResourceType": kind, "ResourceName": name, "Configs": []} for kind, name in ((2, topic), (2, other), (32, group), (4, ""))], "ValidateOnly": True}), [(ALTER_CONFIGS, TOPIC, topic), (ALTER_CONFIGS, GROUP, group), cluster(ALTER_CONFIGS)]),
        ("AlterReplicaLogDirs", 2, same({"Dirs": [{"Path": "/none", "Topics": [{"Name": topic, "Partitions": [0]}]}]}), [cluster(ALTER)]),
        ("DescribeLogDirs", 4, same({"Topics": []}), [cluster(DESCRIBE)]),
        ("CreatePartitions", 3, same({"Topics": [{"Name": name, "Count": 1, "Assignments": None} for name in (topic, other)], "TimeoutMs": 10000, "ValidateOnly": True}), [(ALTER, TOPIC, topic), (ALTER, TOPIC, other)]),
        ("DeleteGroups", 2, same({"GroupsNames": [b.name("none")]}), [(DELETE, GROUP, b.name("none"))]),
        ("ElectLeaders", 2, same({"ElectionType": 0, "TopicPartitions": [{"Topic": topic, "Partitions": [0]}], "TimeoutMs": 10000}), [cluster(ALTER)]),
        ("AlterPartitionReassignments", 0, same({"TimeoutMs": 10000, "Topics": [{"Name": other, "Partitions": [{"PartitionIndex": 0, "Replicas": None}]}]}), [cluster(ALTER)]),
        ("ListPartitionReassignments", 0, same({"TimeoutMs": 10000, "Topics": None}), [cluster(DESCRIBE)]),
        ("OffsetDelete", 0, same({"GroupId": group, "Topics": of_topic}), [(DELETE, GROUP, group), (READ, TOPIC, topic)]),
        ("DescribeClientQuotas", 1, same({"Components": [{"EntityType": "user", "MatchType": 0, "Match": "nobody"}], "Strict": False}), [cluster(DESCRIBE_CONFIGS)]),
        ("AlterClientQuotas", 1, same({"Entries": [{"Entity": [{"EntityType": "user", "EntityName": "x"}], "Ops": [{"Key": "producer_byte_rate", "Value": 1e9, "Remove": False}]}], "ValidateOnly": True}), [cluster(ALTER_CONFIGS)]),
        ("DescribeUserScramCredentials", 0, same({"Users": [{"Name": "nobody"}]}), [cluster(DESCRIBE)]),
        ("AlterUserScramCredentials", 0, same({"Deletions": [{"Name": "nobody", "Mechanism": 1}], "Upsertions": []}), [cluster(ALTER)]),
        ("DescribeQuorum", 0, same({"Topics": []}), [cluster(DESCRIBE)]),
        ("UpdateFeatures", 1, same({"timeoutMs": 10000, "FeatureUpdates": [{"Feature": "none", "MaxVersionLevel": 1, "UpgradeType": 1}], "ValidateOnly": True}), [cluster(ALTER)]),
        ("DescribeCluster", 0, same({"IncludeClusterAuthorizedOperations": True}), [cluster(DESCRIBE), cluster(CREATE)]),
        ("DescribeProducers", 0, same({"Topics": [{"Name": name, "PartitionIndexes": [0]} for name in (other, topic)]}), [(READ, TOPIC, other)]),
        ("UnregisterBroker", 0, same({"BrokerId": 99}), [cluster(ALTER)]),
        ("UnregisterController", 0, same({"ControllerId": 99}), [cluster(ALTER)]),
        ("DescribeTransactions", 0, same({"TransactionalIds": [b.name("none")]}), [(DESCRIBE, TRANSACTION, b.name("none"))]),
        ("ListTransactions", 0, same({}), [cluster(DESCRIBE), (DESCRIBE, TRANSACTION, transaction)]),
        ("ConsumerGroupHeartbeat", 1, same({"GroupId": group, "MemberId": "m", "MemberEpoch": 5, "SubscribedTopicNames": [topic]}), [(READ, GROUP, group), (DESCRIBE, TOPIC, topic)]),
        ("ConsumerGroupDescribe", 1, same({"GroupIds": [group], "IncludeAuthorizedOperations": True}), [(DESCRIBE, GROUP, group)]),
        ("StreamsGroupHeartbeat", 1, same({**join_body(group, "m", [subtopology("0", [topic])]), "MemberEpoch": 5}), [(READ, GROUP, group), (DESCRIBE, TOPIC, topic)]),
        ("StreamsGroupDescribe", 1, same({"GroupIds": [application], "IncludeAuthorizedOperations": True}), [(DESCRIBE, GROUP, application), (DESCRIBE, TOPIC, topic)]),
        ("StreamsGroupTopologyDescriptionUpdate", 0, same({**member, "TopologyDescription": {}}), [(READ, GROUP, group)]),
        ("ListConfigResources", 1, same({"ResourceTypes": [16]}), [cluster(DESCRIBE_CONFIGS)]),
        ("DescribeTopicPartitions", 0, same({"Topics": [{"Name": topic}, {"Name": other}], "ResponsePartitionLimit": 10, "Cursor": None}), [(DESCRIBE, TOPIC, topic), (READ, TOPIC, other)]),
    ]


def _errors(value):
    """Keeps only the error codes and what they refer to. Other cases compare the rest."""
    if isinstance(value, dict):
        kept = {name: _errors(inner) for name, inner in value.items()}
        return {name: inner for name, inner in kept.items() if inner not in (None, [], {}) and (isinstance(inner, (dict, list)) or name.endswith(("ErrorCode", "Operations", "Name", "TopicId", "GroupId", "Topic", "TransactionalId")))}
    if isinstance(value, list):
        return [_errors(inner) for inner in value if isinstance(inner, (dict, list))]
    return value


def every_api(b):
    _grant(b)
    apis = _apis(b)
    callers, granted = [], []
    for at, (name, version, body, permissions) in enumerate(apis):
        # No permission, each one alone, and all of them.
        parts = [[], *([permission] for permission in permissions), *([permissions] if len(permissions) > 1 else [])]
        for part, allowed in enumerate(parts):
            host = f"127.{1 + at}.0.{1 + part}"
            callers.append((host, name, version, body(f"{at}-{part}"), ", ".join(f"{operation} on {kind}" for operation, kind, _ in allowed) or "nothing"))
            granted += [_acl(kind, of, operation, host) for operation, kind, of in allowed]
    _grant(b, *granted)
    for host, name, version, body, allowed in callers:
        b.check(name, version, body, f"with {allowed}", wire=b.connect(source=host), pick=_errors)


def share_groups(b):
    """The requests of a share session depend on each other, so each caller sends those of every API."""
    _grant(b)
    callers = []
    for at, (on_group, on_topic) in enumerate(((None, READ), (DESCRIBE, None), (DESCRIBE, DESCRIBE), (READ, None), (READ, DESCRIBE), (READ, READ), (DELETE, DESCRIBE), (DELETE, READ))):
        q, host = Queue(b, f"q{at}"), f"127.199.0.{1 + at}"
        granted = [_acl(kind, name, operation, host) for kind, name, operation in ((GROUP, q.group, on_group), (TOPIC, q.topic, on_topic)) if operation]
        callers.append((q, host, granted, f"with {on_group} on the group and {on_topic} on the topic"))
    broker_host = "127.199.1.1"
    _grant(b, _acl(CLUSTER, "kafka-cluster", CLUSTER_ACTION, broker_host), *(acl for _, _, granted, _ in callers for acl in granted))
    for q, host, _, note in callers:
        q.fill(2)
        one = q.consumer()
        one.wire = wire = b.connect(source=host)
        one.acquire(note)
        one.acknowledge(note, (0, 0, ACCEPT))
        one.fetch(note, (1, 1, ACCEPT))
        member = {"GroupId": q.group, "MemberId": "a"}
        b.call("ShareGroupHeartbeat", 1, {**member, "SubscribedTopicNames": [q.topic]})
        b.check("ShareGroupDescribe", 1, {"GroupIds": [q.group]}, f"a member, {note}", wire=wire, pick=_errors)
        b.call("ShareGroupHeartbeat", 1, {**member, "MemberEpoch": -1})
        named = {"Groups": [{"GroupId": q.group, "Topics": [{"TopicName": q.topic, "Partitions": [0]}]}]}
        for request in (("DescribeShareGroupOffsets", 0, named), *group_requests(q.group, q.topic), ("DeleteGroups", 2, {"GroupsNames": [q.group]})):
            b.check(*request, note, wire=wire, pick=_errors)
    for note, source in (("as a consumer", host), ("as a broker", broker_host)):
        for request in (("FindCoordinator", 6, {"KeyType": 2, "CoordinatorKeys": [f"{q.group}:{q.topic_id}:0"]}), *state_requests(q.group, q.topic_id)):
            b.check(*request, note, wire=b.connect(source=source), pick=_errors)


def patterns(b):
    """Which ACLs match a topic."""
    topic = b.topic("topic")
    host = lambda at: f"127.200.0.{at}"
    one = lambda at, **more: _acl(TOPIC, more.pop("name", topic), more.pop("operation", READ), host(at), **more)
    _grant(b, one(1, name=topic[:-2], pattern=PREFIXED), one(2, name=topic + "x", pattern=PREFIXED), one(3, name="*"), one(4, name="*", pattern=PREFIXED), one(5), one(5, permission=DENY), one(6, name="*"), one(6, name=topic[:3], pattern=PREFIXED, permission=DENY),
          one(7), one(7, permission=DENY, operation=DESCRIBE), one(8, permission=DENY), one(8, operation=WRITE), one(9, operation=ALL), one(9, operation=ALL, permission=DENY, principal="User:other"), one(10, principal="User:ANONYMOUS"),
          one(11, principal="Group:ANONYMOUS"), _acl(TOPIC, topic, READ, "127.201.0.0/16"), _acl(TOPIC, topic, READ, "127.202.0.0/16", permission=DENY), _acl(TOPIC, topic, READ, "127.202.0.1"))
    for from_ in (*map(host, range(1, 13)), "127.201.7.7", "127.202.0.1", "127.203.0.1"):
        wire = b.connect(source=from_)
        b.check("Fetch", 12, fetch_body(topic), f"from {from_}", wire=wire, pick=_errors)
        b.check("Metadata", 9, {"Topics": [{"Name": topic}], "IncludeTopicAuthorizedOperations": True}, f"from {from_}", wire=wire, pick=_errors)
