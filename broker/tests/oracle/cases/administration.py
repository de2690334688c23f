"""Admin APIs: features, the quorum, elections, quotas, SCRAM credentials, producers and unregistration."""
import time

from batches import idempotent
from cases.metadata import BAD_NAMES
from codec import ZERO_ID


# Kafka responds once the controller has committed a change; the broker applies it slightly later.
PROPAGATION_S = 0.3


def _user(name, kind="user"):
    return {"EntityType": kind, "EntityName": name}


def _limit(key, value=None):
    return {"Key": key, "Value": value or 0.0, "Remove": value is None}


def _quota(b, version, *entries, note="", validate_only=False):
    entries = [{"Entity": list(entity), "Ops": list(ops)} for entity, ops in entries]
    b.check("AlterClientQuotas", version, {"Entries": entries, "ValidateOnly": validate_only}, note)
    if not validate_only:
        time.sleep(PROPAGATION_S)


def _quotas(b, version, *parts, strict=False, note=""):
    components = [{"EntityType": kind, "MatchType": how, "Match": name} for kind, how, name in parts]
    b.check("DescribeClientQuotas", version, {"Components": components, "Strict": strict}, note)


def quotas(b):
    alice, bob, app = _user(b.name("alice")), _user(b.name("bob")), _user(b.name("app"), "client-id")
    for version in (0, 1):
        _quota(b, version, ([alice], [_limit("producer_byte_rate", 1000.0), _limit("request_percentage", 12.5)]),
               ([alice, app], [_limit("consumer_byte_rate", 5.0)]), ([bob], [_limit("controller_mutation_rate", 0.5)]), note="set")
        for strict in (False, True):
            _quotas(b, version, ("user", 0, b.name("alice")), strict=strict, note=f"alice, strict {strict}")
            _quotas(b, version, ("user", 0, b.name("alice")), ("client-id", 2, None), strict=strict, note=f"alice and any client, strict {strict}")
            _quotas(b, version, ("client-id", 0, b.name("app")), strict=strict, note=f"app, strict {strict}")
        _quota(b, version, ([alice], [_limit("producer_byte_rate", 7.0)]), note="tried", validate_only=True)
        _quota(b, version, ([alice], [_limit("producer_byte_rate"), _limit("consumer_byte_rate")]), note="removed")
        _quotas(b, version, ("user", 0, b.name("alice")), note="what is left")
        _quota(b, version, ([alice], [_limit("request_percentage")]), ([alice, app], [_limit("consumer_byte_rate")]), ([bob], [_limit("controller_mutation_rate")]), note="all removed")
        _quotas(b, version, ("user", 0, b.name("alice")), note="nothing is left")


def quotas_refused(b):
    user = _user(b.name("u"))
    rate = [_limit("producer_byte_rate", 1.0)]
    for version in (0, 1):
        for note, entity, ops in (
            ("nobody", [], rate), ("an empty name", [_user("")], rate), ("an unknown kind", [_user("x", "group")], rate), ("user and address", [user, _user("10.0.0.1", "ip")], rate),
            ("a kind twice", [user, _user(b.name("v"))], []), ("no changes", [user], []),
            ("an address's limit", [user], [_limit("connection_creation_rate", 1.0)]), ("an unknown limit", [user], [_limit("bytes", 1.0)]), ("an unknown limit removed", [user], [_limit("bytes")]),
            ("a fraction", [user], [_limit("producer_byte_rate", 1.5)]), ("too large", [user], [_limit("producer_byte_rate", 1e30)]), ("negative", [user], [_limit("producer_byte_rate", -4.0)]),
            ("a limit twice", [user], rate * 2), ("a limit of clients for an address", [_user("10.0.0.2", "ip")], rate), ("not an address", [_user("no such host", "ip")], [_limit("connection_creation_rate", 1.0)]),
            ("too many connections", [_user("10.0.0.2", "ip")], [_limit("connection_creation_rate", 3e10)]),
        ):
            _quota(b, version, (entity, ops), note=note, validate_only=True)
        _quota(b, version, ([user], rate), ([user], rate), note="twice", validate_only=True)
        for note, parts in (
            ("an empty kind", [("", 0, "x")]), ("an unknown kind", [("group", 0, "x")]), ("a kind twice", [("user", 0, "x"), ("user", 2, None)]), ("exactly nothing", [("user", 0, None)]),
            ("everybody else with a name", [("user", 1, "x")]), ("any with a name", [("user", 2, "x")]), ("an unknown match type", [("user", 9, None)]), ("user and address", [("user", 2, None), ("ip", 2, None)]),
        ):
            _quotas(b, version, *parts, note=note)
        _quotas(b, version, strict=True, note="nothing, strictly")


def _password(name, mechanism=1, iterations=4096):
    return {"Name": name, "Mechanism": mechanism, "Iterations": iterations, "Salt": b"salt", "SaltedPassword": b"p" * 32}


def _deletion(name, mechanism=1):
    return {"Name": name, "Mechanism": mechanism}


def passwords(b):
    alice, bob = b.name("alice"), b.name("bob")

    def alter(note, new=(), deletions=()):
        b.check("AlterUserScramCredentials", 0, {"Upsertions": list(new), "Deletions": list(deletions)}, note)
        time.sleep(PROPAGATION_S)

    def describe(*names, note=""):
        b.check("DescribeUserScramCredentials", 0, {"Users": [{"Name": name} for name in names]}, note)

    alter("two users", [_password(alice), _password(bob, 2, 16384)])
    alter("another kind", [_password(alice, 2, 5000)])
    describe(alice, bob)
    describe(alice, alice, b.name("nobody"), note="twice, and nobody")
    alter("refused", [_password(alice, iterations=4095), _password(bob, iterations=16385), _password(""), _password(b.name("x"), 0), _password(b.name("y"), 3)], [_deletion(b.name("z")), _deletion(bob, 1)])
    alter("twice", [_password(alice), _password(alice, 2)], [_deletion(bob, 2), _deletion(bob, 2)])
    alter("changed and deleted", [_password(alice)], [_deletion(alice)])
    alter("deleted", deletions=[_deletion(alice), _deletion(bob, 2)])
    describe(alice, bob, note="after deletion")
    alter("the rest", deletions=[_deletion(alice, 2)])


def quorum(b):
    def pick(response):
        # Log end offsets, timestamps and the voter's listeners differ between brokers.
        for topic in response["Topics"]:
            for partition in topic["Partitions"]:
                partition["HighWatermark"], partition["LeaderEpoch"] = partition["HighWatermark"] > 0, partition["LeaderEpoch"] > 0
                for voter in partition["CurrentVoters"]:
                    if "ReplicaDirectoryId" in voter:
                        voter["ReplicaDirectoryId"] = voter["ReplicaDirectoryId"] != ZERO_ID
                    voter.update({name: voter[name] not in (0, -1) for name in ("LogEndOffset", "LastFetchTimestamp", "LastCaughtUpTimestamp") if name in voter})
        for node in response.get("Nodes", []):
            node["Listeners"] = bool(node["Listeners"])
        return response

    for version in range(3):
        for note, topics in (
            ("the metadata log", [("__cluster_metadata", [0])]), ("another partition", [("__cluster_metadata", [1])]), ("two partitions", [("__cluster_metadata", [0, 1])]),
            ("another topic", [("nah", [0])]), ("two topics", [("__cluster_metadata", [0]), ("nah", [0])]), ("nothing", []), ("no partitions", [("__cluster_metadata", [])]),
        ):
            topics = [{"TopicName": name, "Partitions": [{"PartitionIndex": at} for at in partitions]} for name, partitions in topics]
            b.check("DescribeQuorum", version, {"Topics": topics}, note, pick=pick)


def elections(b):
    topic = b.topic("t", 2)
    for version in range(3):
        for kind in (0, 1) if version else (0,):
            body = {"ElectionType": kind, "TopicPartitions": [{"Topic": topic, "Partitions": [0, 1, 9]}, {"Topic": b.name("nah"), "Partitions": [0]}], "TimeoutMs": 5000}
            b.check("ElectLeaders", version, body, f"type {kind}")
            b.check("ElectLeaders", version, {"ElectionType": kind, "TopicPartitions": None, "TimeoutMs": 5000}, f"all, type {kind}",
                  pick=lambda response: {**response, "ReplicaElectionResults": [it for it in response["ReplicaElectionResults"] if it["PartitionResult"]]})
            b.check("ElectLeaders", version, {"ElectionType": kind, "TopicPartitions": [], "TimeoutMs": 5000}, f"none, type {kind}")
        if version:
            b.check("ElectLeaders", version, {"ElectionType": 5, "TopicPartitions": [{"Topic": topic, "Partitions": [0]}], "TimeoutMs": 5000}, "type 5")


def features(b):
    """Only validates updates, because other cases depend on the feature levels."""
    b.compare_messages = True

    def update(note, *updates):
        wanted = [{"Feature": name, "MaxVersionLevel": level, "UpgradeType": how} for name, level, how in updates]
        for version in (1, 2):
            b.check("UpdateFeatures", version, {"timeoutMs": 5000, "FeatureUpdates": wanted, "ValidateOnly": True}, note)

    for name in ("group.version", "transaction.version", "eligible.leader.replicas.version", "streams.version", "kraft.version"):
        for level in (-1, 0, 1, 3):
            for how in (0, 1, 2, 3, 4):
                update(f"{name} to {level}, upgrade type {how}", (name, level, how))
    for level in (6, 7, 22, 35, 99):
        for how in (1, 2, 3):
            update(f"metadata.version to {level}, upgrade type {how}", ("metadata.version", level, how))
    update("unknown", ("no.such", 1, 1))
    update("unknown, level 0", ("no.such", 0, 1))
    update("nothing")
    update("two", ("group.version", 1, 1), ("transaction.version", 1, 2))
    update("one of two", ("group.version", 1, 1), ("transaction.version", 9, 1))
    b.check("UpdateFeatures", 0, {"timeoutMs": 5000, "FeatureUpdates": [{"Feature": "group.version", "MaxVersionLevel": 1, "AllowDowngrade": True}]}, "as it is")
    b.check("UpdateFeatures", 0, {"timeoutMs": 5000, "FeatureUpdates": [{"Feature": "group.version", "MaxVersionLevel": 9}]}, "too high")


def producers(b):
    topic = b.topic("t", 2)
    requested = [{"Name": topic, "PartitionIndexes": [0, 1, 7, -1]}, {"Name": b.name("nah"), "PartitionIndexes": [0]}]
    b.check("DescribeProducers", 0, {"Topics": requested}, "nobody has written")
    b.check("DescribeProducers", 0, {"Topics": []}, "nothing")
    first, second = b.producer_id(), b.producer_id()
    for producer, sequence, count in ((first, 0, 3), (first, 3, 2), (second, 0, 1)):
        b.fill(topic, idempotent(producer, 0, sequence, count))
    b.check("DescribeProducers", 0, {"Topics": [{"Name": topic, "PartitionIndexes": [0, 1]}]}, "two have written")
    for name in BAD_NAMES:
        b.check("DescribeProducers", 0, {"Topics": [{"Name": name, "PartitionIndexes": [0]}]}, repr(name[:10]))


def unregistered(b):
    for broker in (4711, -1):
        b.check("UnregisterBroker", 0, {"BrokerId": broker}, f"broker {broker}")
    for controller in (4711, -1):
        b.check("UnregisterController", 0, {"ControllerId": controller}, f"controller {controller}")
