"""Client quotas: throttle times, what a throttled client receives, and the muting of its connection."""
import time

from batches import batch, records
from cases.administration import _limit, _quota
from session import fetch_body, produce_body

# Bytes a second, averaged over ten seconds. Throttle times are only accurate to about half a second.
RATE = 1000.0


def _client(b, name, **limits):
    """A client id with these limits."""
    client = b.name(name)
    _quota(b, 1, ([{"EntityType": "client-id", "EntityName": client}], [_limit(key, value) for key, value in limits.items()]))
    return client


def _about(unit_ms):
    return lambda response: {**response, "ThrottleTimeMs": f"{response['ThrottleTimeMs'] // unit_ms} times {unit_ms} ms"}


def _check_throttle(b, client, name, version, body, note="", unit_ms=1000, wire=None):
    return b.check(name, version, body, note, wire=wire or b.connect(), pick=_about(unit_ms), client=client)


def _check_muted(b, wire, wait_ms):
    started = time.monotonic()
    wire.request("ApiVersions", 0, {})
    wire.response("ApiVersions", 0)
    b.timed(started, wait_ms)


def _of(size):
    return batch(records((b"k", b"x" * size)))


def produced(b):
    topic = b.topic()
    for version in (3, 5, 6, 9, 12):
        client, wire = _client(b, f"p{version}", producer_byte_rate=RATE), b.connect()
        _check_throttle(b, client, "Produce", version, produce_body(topic, _of(6200)), "within", wire=wire)
        _check_throttle(b, client, "Produce", version, produce_body(topic, _of(6200)), "beyond", wire=wire)
        _check_muted(b, wire, 2000)
    b.check("Fetch", 11, fetch_body(topic), "all of it is there")


def fetched(b):
    topic = b.topic()
    b.fill(topic, _of(6200))
    for version in (4, 7, 8, 12):
        client, wire = _client(b, f"f{version}", consumer_byte_rate=RATE), b.connect()
        more = {"SessionId": 0, "SessionEpoch": 0} if version >= 7 else {}
        found = _check_throttle(b, client, "Fetch", version, fetch_body(topic, **more), "within", wire=wire)
        if version >= 7:
            more = {"SessionId": found["SessionId"], "SessionEpoch": 1}
        _check_throttle(b, client, "Fetch", version, fetch_body(topic, **more), "beyond", wire=wire)
        _check_muted(b, wire, 2000)


def throttled_full_fetch_opens_no_session(b):
    topic = b.topic()
    b.fill(topic, _of(6200))
    client = _client(b, "f", consumer_byte_rate=RATE)
    for note in ("within", "beyond"):
        _check_throttle(b, client, "Fetch", 12, fetch_body(topic, SessionId=0, SessionEpoch=0), note)


def mutations(b):
    def create(client, version, name, count, note):
        topic = {"Name": b.name(name), "NumPartitions": count, "ReplicationFactor": 1, "Assignments": [], "Configs": []}
        pick = lambda response: {"ThrottleTimeMs": f"{response['ThrottleTimeMs'] // 10000} times 10 s", "Topics": [(topic["ErrorCode"], topic["ErrorMessage"]) for topic in response["Topics"]]}
        b.check("CreateTopics", version, {"Topics": [topic], "timeoutMs": 30000, "validateOnly": False}, note, wire=b.connect(), pick=pick, client=client)

    grown = b.topic("grown")
    for version in (5, 6, 7):
        client = _client(b, f"m{version}", controller_mutation_rate=0.1)
        create(client, version, f"a{version}", 3, "more than is left")
        create(client, version, f"b{version}", 2, "nothing is left")
    client = _client(b, "m", controller_mutation_rate=0.1)
    create(client, 7, "c", 4, "more than is left")
    time.sleep(0.3)
    for version, count in ((3, 2), (2, 2)):
        grow = {"Topics": [{"Name": grown, "Count": count, "Assignments": None}], "TimeoutMs": 30000, "ValidateOnly": False}
        _check_throttle(b, client, "CreatePartitions", version, grow, "nothing is left", 10000)
    for version in (5, 4):
        _check_throttle(b, client, "DeleteTopics", version, {"TopicNames": [b.name("c")], "TimeoutMs": 30000}, "nothing is left", 10000)


def request_percentage(b):
    client = _client(b, "t", request_percentage=1e-7)
    for name, versions, body in (
        ("ApiVersions", (0, 1, 2, 3, 4), {"ClientSoftwareName": "oracle", "ClientSoftwareVersion": "1"}),
        ("Metadata", (2, 3, 9, 12), {"Topics": []}),
        ("FindCoordinator", (0, 1, 3), {"Key": b.new_group("g"), "KeyType": 0}),
        ("ListGroups", (0, 1, 4), {}),
        ("DescribeClientQuotas", (0, 1), {"Components": [{"EntityType": "user", "MatchType": 0, "Match": b.name("nobody")}], "Strict": True}),
    ):
        for version in versions:
            throttle_time = lambda response: {"ThrottleTimeMs": response.get("ThrottleTimeMs")}
            b.check(name, version, body, wire=b.connect(), pick=throttle_time, client=client)
