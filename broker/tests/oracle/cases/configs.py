"""DescribeConfigs, AlterConfigs, IncrementalAlterConfigs and ListConfigResources, for all resource types."""
import time

from batches import batch, record, records
from session import fetch_body, produce_body
from shares import set_share_version

TOPIC, BROKER, LOGGER, CLIENT_METRICS, GROUP = 2, 4, 8, 16, 32
SET, DELETE, APPEND, SUBTRACT = range(4)


def _describe(b, version, kind, name, keys=None, note="", **more):
    body = {"Resources": [{"ResourceType": kind, "ResourceName": name, "ConfigurationKeys": keys}], **more}
    return b.check("DescribeConfigs", version, body, note)


def topics(b):
    topic = b.topic("t", cleanup_policy="compact,delete", retention_ms=1234, max_message_bytes=5000)
    for version in range(1, 5):
        _describe(b, version, TOPIC, topic)
        _describe(b, version, TOPIC, topic, IncludeSynonyms=True, note="with synonyms")
        _describe(b, version, TOPIC, topic, IncludeSynonyms=True, IncludeDocumentation=True, note="with documentation")
        _describe(b, version, TOPIC, topic, ["retention.ms", "no.such.config", "retention.ms"], note="some keys")
        _describe(b, version, TOPIC, topic, [], note="no keys")
        _describe(b, version, TOPIC, b.name("missing"), note="unknown")
        _describe(b, version, TOPIC, "a b", note="a bad name")
        _describe(b, version, TOPIC, "", note="no name")


def brokers(b):
    keys = ["num.partitions", "log.retention.ms", "log.retention.minutes", "log.retention.hours", "auto.create.topics.enable", "message.max.bytes", "log.segment.bytes",
            "min.insync.replicas", "compression.type", "log.cleanup.policy", "default.replication.factor", "num.io.threads", "ssl.keystore.password", "no.such.config"]
    for version in (1, 3, 4):
        _describe(b, version, BROKER, str(b.broker.node_id), keys, note="some keys")
        _describe(b, version, BROKER, str(b.broker.node_id), keys, note="with synonyms", IncludeSynonyms=True)
        _describe(b, version, BROKER, "", note="cluster defaults")
        for name in ("4711", "abc", "-1"):
            _describe(b, version, BROKER, name, note=f"broker {name}")


def brokers_whole(b):
    _describe(b, 4, BROKER, str(b.broker.node_id))


def resource_types(b):
    for kind in (0, 1, 3, 5, 8, 16, 32, 33, 64, 127, -1):
        _describe(b, 4, kind, "x", note=f"type {kind}")
    topic = b.topic()
    resource = {"ResourceType": TOPIC, "ResourceName": topic, "ConfigurationKeys": ["retention.ms"]}
    b.check("DescribeConfigs", 4, {"Resources": [resource, resource]}, "a resource twice")
    b.check("DescribeConfigs", 4, {"Resources": []}, "none")


def _alter(b, version, name, *changes, kind=TOPIC, note="", **more):
    ops = [{"Name": key, "ConfigOperation": op, "Value": value} for key, op, value in changes]
    return b.check("IncrementalAlterConfigs", version, {"Resources": [{"ResourceType": kind, "ResourceName": name, "Configs": ops}], **more}, note or str(changes))


def _replace(b, version, name, *configs, kind=TOPIC, note="", **more):
    pairs = [{"Name": key, "Value": value} for key, value in configs]
    return b.check("AlterConfigs", version, {"Resources": [{"ResourceType": kind, "ResourceName": name, "Configs": pairs}], **more}, note or str(configs))


def _describe_later(b, kind, name, keys, note="then"):
    """Describes configs after the broker has had time to apply a change."""
    time.sleep(0.2)
    _describe(b, 4, kind, name, keys, IncludeSynonyms=True, note=note)


def incremental(b):
    topic = b.topic("t", cleanup_policy="compact")
    for version in (0, 1):
        for change in (("retention.ms", SET, "77"), ("retention.ms", SET, "77"), ("retention.ms", DELETE, None), ("retention.ms", DELETE, "77"), ("retention.ms", APPEND, "5"),
                       ("retention.ms", SUBTRACT, "5"), ("retention.ms", SET, None), ("retention.ms", APPEND, None), ("retention.ms", SET, "abc"), ("retention.ms", SET, ""),
                       ("cleanup.policy", APPEND, "delete"), ("cleanup.policy", APPEND, "delete"), ("cleanup.policy", SUBTRACT, "compact"), ("cleanup.policy", SUBTRACT, "nothing"),
                       ("no.such.config", SET, "1"), ("no.such.config", DELETE, None), ("no.such.config", APPEND, "1"), ("", SET, "1"), ("", DELETE, None), ("min.insync.replicas", SET, "9")):
            _alter(b, version, topic, change)
        for operation in (9, 4, -1, 127):
            _alter(b, version, topic, ("retention.ms", operation, "5"), note=f"operation {operation}")
        _alter(b, version, topic, ("retention.ms", SET, "1"), ("retention.ms", DELETE, None), note="a key twice")
        _alter(b, version, topic, ("retention.ms", SET, "1"), ("retention.ms", SET, None), note="a key twice, once null")
        _alter(b, version, topic, note="no change")
        _alter(b, version, topic, ("retention.ms", SET, "99"), ValidateOnly=True, note="validate only")
        _alter(b, version, topic, ("retention.ms", SET, "x"), ValidateOnly=True, note="validate only, bad")
        _alter(b, version, topic, ("retention.ms", SET, "x"), ("no.such.config", SET, "1"), note="a bad value and an unknown name")
        _alter(b, version, topic, ("segment.bytes", SET, "x"), ("retention.bytes", SET, "x"), ("max.message.bytes", SET, "7"), note="two bad values")
        _alter(b, version, topic, ("segment.ms", SET, "9"), ("retention.bytes", SET, "9"), ("cleanup.policy", DELETE, None), note="three at once")
        _describe_later(b, TOPIC, topic, ["retention.ms", "cleanup.policy", "min.insync.replicas", "segment.ms", "retention.bytes", "max.message.bytes"])


def incremental_names(b):
    names = [b.name("missing"), "", "a b", "x" * 249, "x" * 250, ".", "..", "a/b", "__cluster_metadata"]
    for name in names:
        for changes in ([], [("retention.ms", SET, "1")], [("retention.ms", SET, "x")], [("no.such.config", SET, "1")], [("retention.ms", APPEND, "1")], [("retention.ms", DELETE, None)]):
            _alter(b, 1, name, *changes, note=f"{name[:20]!r} {changes}")
        _alter(b, 1, name, ("retention.ms", SET, "1"), ValidateOnly=True, note=f"{name[:20]!r} validate only")
        _replace(b, 2, name, note=f"{name[:20]!r} nothing")
        _replace(b, 2, name, ("retention.ms", "1"), note=f"{name[:20]!r}")


def kinds(b):
    for kind in (0, 1, 3, 5, 33, 64, 99, 127, -1):
        for name in ("x", ""):
            _alter(b, 1, name, ("a", SET, "1"), kind=kind, note=f"type {kind} {name!r}")
            _alter(b, 1, name, kind=kind, note=f"type {kind} {name!r} no change")
            _alter(b, 1, name, ("a", SET, None), kind=kind, note=f"type {kind} {name!r} null")
            _replace(b, 2, name, ("a", "1"), kind=kind, note=f"type {kind} {name!r}")


def client_metrics(b):
    """Valid and invalid values of each setting."""
    name = b.name("m")
    for version in range(1, 5):
        _describe(b, version, CLIENT_METRICS, name, note="nothing set")
    _describe(b, 4, CLIENT_METRICS, "", note="no name")
    values = {"interval.ms": ("100", "99", "3600000", "3600001", "5000", "x", "", " 7000 ", "2147483648"), "metrics": ("*", "", "a.,b.", "a.,a.", "a.,,b.", ",", " a. , b. "),
              "match": ("", "client_id=a", "client_id", "client_id=", "=a", "id=a", "client_id=a=b", "client_id=(", "client_id=a,client_id=b", "client_id=a,,", " client_id = a ", "client_source_port=1")}
    for key, texts in values.items():
        for text in texts:
            _alter(b, 1, name, (key, SET, text), kind=CLIENT_METRICS, note=f"{key}={text!r}")
            _alter(b, 1, name, (key, SET, text), kind=CLIENT_METRICS, ValidateOnly=True, note=f"{key}={text!r} validate only")
            _replace(b, 2, name, (key, text), kind=CLIENT_METRICS, note=f"{key}={text!r}")
            _describe_later(b, CLIENT_METRICS, name, None, note=f"then {key}={text!r}")
    for change in (("interval.ms", APPEND, "1"), ("metrics", APPEND, "c."), ("metrics", SUBTRACT, "b."), ("match", APPEND, "client_id=x"), ("metrics", DELETE, None), ("no.such.config", SET, "1"),
                   ("no.such.config", DELETE, None), ("no.such.config", APPEND, "1"), ("metrics", SET, None), ("", SET, "1")):
        _alter(b, 1, name, change, kind=CLIENT_METRICS)
        _describe_later(b, CLIENT_METRICS, name, None, note=f"then {change}")
    for changes in ([("interval.ms", SET, "1"), ("match", SET, "x")], [("interval.ms", SET, "x"), ("match", SET, "x")], [("metrics", SET, "a."), ("no.such.config", SET, "1")], []):
        _alter(b, 1, name, *changes, kind=CLIENT_METRICS)
        _alter(b, 1, "", *changes, kind=CLIENT_METRICS, note=f"without a name {changes}")
    _replace(b, 2, name, kind=CLIENT_METRICS, note="all back to their defaults")
    _describe_later(b, CLIENT_METRICS, name, None, note="in the end")


def loggers(b):
    """Uses only the root logger, which every broker has."""
    me = str(b.broker.node_id)

    def then(note):
        """The other loggers differ between the implementations."""
        only_root = lambda response: {**response, "Results": [{**found, "Configs": [it for it in found["Configs"] if it["Name"] == "root"]} for found in response["Results"]]}
        b.check("DescribeConfigs", 4, {"Resources": [{"ResourceType": LOGGER, "ResourceName": me, "ConfigurationKeys": None}], "IncludeSynonyms": True}, note, pick=only_root)

    for change in [("root", SET, level) for level in ("DEBUG", "WARN", "TRACE", "ERROR", "info", "ALL", "OFF", "", "INFO")] + [("root", DELETE, None), ("root", APPEND, "INFO"), ("root", SUBTRACT, "INFO"),
                   ("no.such.logger", SET, "INFO"), ("no.such.logger", SET, "x"), ("no.such.logger", DELETE, None), ("root", SET, None)]:
        _alter(b, 1, me, change, kind=LOGGER, ValidateOnly=True, note=f"{change} validate only")
        _alter(b, 1, me, change, kind=LOGGER)
        then(f"then {change}")
    _alter(b, 1, me, ("root", SET, "ERROR"), ("no.such.logger", SET, "INFO"), kind=LOGGER, note="one of two")
    _alter(b, 1, me, ("root", SET, "ERROR"), ("root", SET, "INFO"), kind=LOGGER, note="one twice")
    _alter(b, 1, me, kind=LOGGER, note="nothing")
    then("in the end")
    _replace(b, 2, me, ("root", "INFO"), kind=LOGGER, note="all at once")
    for name in ("4711", "x", ""):
        _alter(b, 1, name, ("root", SET, "INFO"), kind=LOGGER, note=f"loggers of {name!r}")
        _describe(b, 4, LOGGER, name, note=f"loggers of {name!r}")
    b.check("ListConfigResources", 1, {"ResourceTypes": [LOGGER]}, "listed", pick=lambda response: {**response, "ConfigResources": sorted(it["ResourceType"] for it in response["ConfigResources"])})


def lists(b):
    topic = b.topic("t")
    policy, throttled = "cleanup.policy", "leader.replication.throttled.replicas"
    for key, start in ((policy, None), (policy, "compact"), (policy, "compact,delete"), (policy, ""), (throttled, None), (throttled, "0:1"), (throttled, "0:1,1:1,2:2"), (throttled, "*")):
        for op in (APPEND, SUBTRACT):
            values = ("compact", "delete", "compact,delete", " delete", "delete,delete", "nothing", "", ",", "compact,") if key == policy else ("0:1", "1:1,2:2", "0:1,0:1", "*", "x", "", ",", " 0:1", "3:3,,4:4")
            for value in values:
                _alter(b, 1, topic, (key, DELETE, None) if start is None else (key, SET, start), note=f"{key} starts as {start}")
                _alter(b, 1, topic, (key, op, value), note=f"{key} {start} {op} {value!r}")
                _describe_later(b, TOPIC, topic, [key], note=f"then {key} {start} {op} {value!r}")


def whole(b):
    topic = b.topic("t", retention_ms=5)
    for version in range(3):
        for configs in ([("max.message.bytes", "4000")], [], [("retention.ms", None)], [("retention.ms", "abc")], [("no.such.config", "1")], [("retention.ms", "1"), ("retention.ms", "2")],
                        [("retention.ms", "1"), ("retention.ms", None)], [("no.such.config", None)], [("max.message.bytes", "4000"), ("segment.ms", "7"), ("cleanup.policy", "compact")],
                        [("segment.ms", "8")], [("min.compaction.lag.ms", "6"), ("max.compaction.lag.ms", "5")], [("", "1")]):
            _replace(b, version, topic, *configs)
            _replace(b, version, topic, *configs, ValidateOnly=True, note=f"{configs} validate only")
            _describe_later(b, TOPIC, topic, ["retention.ms", "max.message.bytes", "segment.ms", "cleanup.policy"])


def several(b):
    one, other = b.topic("one"), b.topic("other")
    good, bad = {"Name": "retention.ms", "ConfigOperation": SET, "Value": "5"}, {"Name": "retention.ms", "ConfigOperation": SET, "Value": "x"}

    def alter(note, *resources, validate=False):
        body = [{"ResourceType": kind, "ResourceName": name, "Configs": changes} for kind, name, changes in resources]
        b.check("IncrementalAlterConfigs", 1, {"Resources": body, "ValidateOnly": validate}, note, ordered=True)
        for resource in body:
            resource["Configs"] = [{"Name": change["Name"], "Value": change["Value"]} for change in resource["Configs"]]
        if len({(kind, name) for kind, name, _ in resources}) == len(resources):
            b.check("AlterConfigs", 2, {"Resources": body, "ValidateOnly": validate}, note, ordered=True)

    alter("none")
    alter("two", (TOPIC, one, [good]), (TOPIC, other, [good]))
    alter("one of two", (TOPIC, one, [good]), (TOPIC, other, [bad]))
    alter("the other of two", (TOPIC, one, [bad]), (TOPIC, other, [good]))
    alter("of all kinds", (TOPIC, one, [good]), (99, "x", []), (TOPIC, b.name("missing"), [good]), (GROUP, b.name("g"), []), (BROKER, "abc", []), (TOPIC, other, []), validate=True)
    alter("one twice", (TOPIC, one, [good]), (TOPIC, other, [good]), (TOPIC, one, [bad]))
    alter("one three times", (TOPIC, one, [good]), (TOPIC, one, [good]), (TOPIC, one, [good]))
    alter("the same name of two kinds", (TOPIC, one, [good]), (GROUP, one, []))
    _describe_later(b, TOPIC, one, ["retention.ms"])


def too_many(b):
    for count in (5000, 5001):
        groups = [{"ResourceType": GROUP, "ResourceName": b.name(f"g{at}"), "Configs": [
            {"Name": "consumer.session.timeout.ms", "ConfigOperation": SET, "Value": "50000"}, {"Name": "consumer.heartbeat.interval.ms", "ConfigOperation": SET, "Value": "6000"}]} for at in range(count)]
        groups.append({"ResourceType": 99, "ResourceName": "", "Configs": []})
        b.check("IncrementalAlterConfigs", 1, {"Resources": groups, "ValidateOnly": True}, f"{count} groups", timeout=30)


NUMBERS = ("abc", "", "-2", "-1", "0", "1", "5", "100", " 1048576 ", "2147483648", "9223372036854775808", "1.5")
WORDS = {"cleanup.policy": ("delete", "compact", "compact,delete", "", "delete,delete", "delete,,compact", "nothing", " delete , compact "),
         "compression.type": ("producer", "gzip", "uncompressed", "GZIP", "none", "", " lz4"), "message.timestamp.type": ("CreateTime", "LogAppendTime", "logappendtime", ""),
         "min.cleanable.dirty.ratio": ("0", "1", "1.5", "-0.1", "x", "1e-1", "NaN", ".5"), "leader.replication.throttled.replicas": ("*", "0:1", "0:1,1:x", "*,0:1", "", "x"),
         "follower.replication.throttled.replicas": ("*", "0:1", "", "x"), "preallocate": ("true", "TRUE", "yes", "", "0"), "unclean.leader.election.enable": ("true", "false", "no"),
         "compression.gzip.level": ("-1", "0", "1", "9", "10", "x"), "compression.lz4.level": ("0", "1", "17", "18"), "compression.zstd.level": ("-131073", "-131072", "22", "23")}
TOPIC_NUMBERS = ("segment.bytes segment.ms segment.jitter.ms segment.index.bytes flush.messages flush.ms retention.bytes retention.ms max.message.bytes index.interval.bytes delete.retention.ms "
                 "min.compaction.lag.ms max.compaction.lag.ms file.delete.delay.ms min.insync.replicas message.timestamp.before.max.ms message.timestamp.after.max.ms "
                 "local.retention.ms local.retention.bytes").split()


def topic_values(b):
    """Valid and invalid values of every topic setting."""
    topic = b.topic()
    for key, values in [(key, NUMBERS) for key in TOPIC_NUMBERS] + list(WORDS.items()) + [("remote.storage.enable", ("false", "true", "x")), ("internal.segment.bytes", ("100", "x"))]:
        for value in values:
            _alter(b, 1, topic, (key, SET, value), note=f"{key}={value!r}")
        _describe_later(b, TOPIC, topic, [key], note=f"then {key}")
        _alter(b, 1, topic, (key, DELETE, None), note=f"without {key}")
    _describe_later(b, TOPIC, topic, None, note="in the end")


GROUP_NUMBERS = ("abc", "", "-1", "0", "1", "4999", "5000", "15000", "15001", "44999", "45000", "60000", "60001", " 50000 ", "2147483648")


def groups(b):
    group = b.name("g")
    _describe(b, 4, GROUP, group, IncludeSynonyms=True, note="before")
    for key in ("consumer.session.timeout.ms", "consumer.heartbeat.interval.ms", "consumer.assignment.interval.ms"):
        for value in GROUP_NUMBERS:
            _alter(b, 1, group, (key, SET, value), kind=GROUP, note=f"{key}={value!r}")
        _alter(b, 1, group, (key, APPEND, "50000"), kind=GROUP, note=f"append to {key}")
        _describe_later(b, GROUP, group, None, note=f"then {key}")
    for changes in ([("no.such.config", SET, "1")], [("no.such.config", DELETE, None)], [("consumer.session.timeout.ms", SET, "x"), ("no.such.config", SET, "1")], [],
                    [("consumer.session.timeout.ms", SET, "1"), ("consumer.heartbeat.interval.ms", SET, "1")], [("consumer.session.timeout.ms", SET, None)],
                    [("consumer.session.timeout.ms", 7, "50000")], [("consumer.session.timeout.ms", SET, "50000"), ("consumer.session.timeout.ms", SET, "50000")],
                    [("consumer.session.timeout.ms", DELETE, None), ("consumer.heartbeat.interval.ms", SET, "6000")]):
        _alter(b, 1, group, *changes, kind=GROUP)
        _alter(b, 0, group, *changes, kind=GROUP, ValidateOnly=True, note=f"{changes} validate only")
    _describe_later(b, GROUP, group, None)
    for version in range(1, 5):
        _describe(b, version, GROUP, group, IncludeSynonyms=True, IncludeDocumentation=True)
    _describe_later(b, GROUP, group, ["consumer.heartbeat.interval.ms", "no.such.config"], note="some keys")
    _describe(b, 4, GROUP, "", note="no name")
    for name in ("a b/\u00fc", "x" * 300, "__g", "."):
        _alter(b, 1, name, ("consumer.session.timeout.ms", SET, "50000"), kind=GROUP, ValidateOnly=True, note=f"group {name[:9]!r}")
    _alter(b, 1, "", ("consumer.session.timeout.ms", SET, "50000"), kind=GROUP, note="no name")
    for configs in ([("consumer.session.timeout.ms", "55000")], [("consumer.session.timeout.ms", "1")], [("no.such.config", "1")], [("consumer.session.timeout.ms", None)], []):
        _replace(b, 2, group, *configs, kind=GROUP)
        _describe_later(b, GROUP, group, None, note=f"then {configs}")


def groups_of_other_protocols(b):
    """Invalid values of share and streams group settings, and their defaults, which change nothing."""
    group = b.name("g")
    wrong = {"share.session.timeout.ms": ("x", "0", "44999", "60001"), "share.heartbeat.interval.ms": ("x", "0", "4999", "15001"), "share.record.lock.duration.ms": ("x", "999", "14999", "60001"),
             "share.delivery.count.limit": ("x", "1", "11"), "share.partition.max.record.locks": ("x", "99", "4001"), "share.auto.offset.reset": ("", "none", "Latest", "by_duration:x", "by_duration:-PT1H"),
             "share.isolation.level": ("", "READ_COMMITTED", "x"), "share.renew.acknowledge.enable": ("", "yes"), "share.assignment.interval.ms": ("x", "-1", "15001"),
             "streams.session.timeout.ms": ("x", "0", "44999", "60001"), "streams.heartbeat.interval.ms": ("x", "0", "4999", "15001"), "streams.num.standby.replicas": ("x", "-1", "3"),
             "streams.initial.rebalance.delay.ms": ("x", "-1"), "streams.assignment.interval.ms": ("x", "-1", "15001")}
    for key, values in wrong.items():
        for value in values:
            _alter(b, 1, group, (key, SET, value), kind=GROUP, note=f"{key}={value!r}")
        _alter(b, 1, group, (key, APPEND, "1"), kind=GROUP, note=f"append to {key}")
        _alter(b, 1, group, (key, DELETE, None), kind=GROUP, note=f"without {key}")
    everything = [(key, SET, "x") for key in wrong] + [("consumer.session.timeout.ms", SET, "x")]
    _alter(b, 1, group, *everything, kind=GROUP, note="all wrong")
    for key, value in (("share.session.timeout.ms", "45000"), ("share.auto.offset.reset", "latest"), ("streams.num.standby.replicas", "0")):
        _alter(b, 1, group, (key, SET, value), kind=GROUP, note=f"{key}={value!r}")
    _describe_later(b, GROUP, group, None)


def share_and_streams_groups(b):
    set_share_version(b, 2)
    group = b.name("g")
    settings = {"share.session.timeout.ms": "50000", "share.auto.offset.reset": "by_duration:PT1H", "share.isolation.level": "read_committed", "share.record.lock.duration.ms": "15000",
                "share.delivery.count.limit": "10", "share.partition.max.record.locks": "100", "share.renew.acknowledge.enable": "FALSE", "errors.deadletterqueue.topic.name": "dlq.orders",
                "errors.deadletterqueue.copy.record.enable": "true", "streams.num.standby.replicas": "1", "streams.heartbeat.interval.ms": "6000"}
    for key, value in settings.items():
        _alter(b, 1, group, (key, SET, value), kind=GROUP, note=f"{key}={value!r}")
    _describe_later(b, GROUP, group, None)
    for key, values in (("errors.deadletterqueue.topic.name", ("", "orders", "__orders", "dlq.a b")),
                        ("share.auto.offset.reset", ("by_duration", *(f"by_duration:{it}" for it in ("", "P", "PT", "P1D", "pt0.5s", "P1W", "PT0S", "P1DT-1H", "PT1M1H"))))):
        for value in values:
            _replace(b, 2, group, (key, value), kind=GROUP, note=f"{key}={value!r}")


def brokers_changed(b):
    """Per-broker and cluster-wide defaults of topic settings. Restores them at the end."""
    topic, me = b.topic("t"), str(b.broker.node_id)
    sets = (("message.max.bytes", "5000"), ("message.max.bytes", "5000"), ("message.max.bytes", "x"), ("message.max.bytes", "-1"), ("message.max.bytes", None), ("log.segment.bytes", "5"),
            ("log.segment.bytes", "2000000"), ("log.index.interval.bytes", "100"), ("log.message.timestamp.type", "LogAppendTime"), ("log.message.timestamp.type", "x"),
            ("compression.type", "gzip"), ("compression.type", "x"), ("log.roll.ms", "0"), ("log.roll.ms", "100000"), ("log.roll.jitter.ms", "-1"), ("log.roll.jitter.ms", "5"),
            ("log.retention.ms", "0"), ("log.retention.ms", "x"), ("log.retention.ms", "-1"), ("log.retention.ms", "5000000"), ("log.retention.bytes", "100000000"),
            ("num.partitions", "5"), ("log.retention.hours", "5"), ("log.roll.hours", "5"), ("node.id", "5"))
    for name, other in ((me, ""), ("", me)):
        for key, value in sets:
            _alter(b, 1, name, (key, SET, value), kind=BROKER, note=f"{name!r} {key}={value!r}")
        keys = sorted({key for key, _ in sets if key != "node.id"})
        _describe_later(b, BROKER, name, keys, note=f"then {name!r}")
        _describe_later(b, BROKER, other, keys, note=f"then {other!r}")
        _describe_later(b, TOPIC, topic, None, note="then the topic")
        for change in (("message.max.bytes", APPEND, "5"), ("message.max.bytes", SUBTRACT, "5"), ("message.max.bytes", 7, "5"), ("num.partitions", DELETE, None), ("no.such.config", DELETE, None)):
            _alter(b, 1, name, change, kind=BROKER, note=f"{name!r} {change}")
        _alter(b, 1, name, ("message.max.bytes", SET, "1"), ("message.max.bytes", SET, "2"), kind=BROKER, note=f"{name!r} a key twice")
        _alter(b, 1, name, ("message.max.bytes", SET, "7000"), kind=BROKER, ValidateOnly=True, note=f"{name!r} validate only")
        _alter(b, 1, name, kind=BROKER, note=f"{name!r} no change")
        for key in keys:
            _alter(b, 1, name, (key, DELETE, None), kind=BROKER, note=f"{name!r} without {key}")
    for name in ("4711", "-1", "abc", " 1", "1.0", "2147483648"):
        _alter(b, 1, name, ("message.max.bytes", SET, "5"), kind=BROKER, note=f"broker {name!r}")
        _alter(b, 1, name, ("message.max.bytes", SET, None), kind=BROKER, note=f"broker {name!r} null")
        _replace(b, 2, name, ("message.max.bytes", "5"), kind=BROKER, note=f"broker {name!r}")
    _describe_later(b, BROKER, "", None, note="in the end")
    _describe_later(b, TOPIC, topic, None, note="in the end")


def brokers_replaced(b):
    me, replicas = str(b.broker.node_id), ("min.insync.replicas", "1")
    for name in (me, ""):
        for configs in ([("message.max.bytes", "5000")], [("message.max.bytes", "5000"), replicas], [replicas], [("message.max.bytes", "x")], [("num.partitions", "5")], [("message.max.bytes", None)],
                        [("message.max.bytes", "1"), ("message.max.bytes", "1")], []):
            _replace(b, 2, name, *configs, kind=BROKER, note=f"{name!r} {configs}")
            _replace(b, 0, name, *configs, kind=BROKER, ValidateOnly=True, note=f"{name!r} {configs} validate only")
        _describe_later(b, BROKER, name, ["message.max.bytes", "min.insync.replicas"])
        for change in (("min.insync.replicas", SET, "2"), ("min.insync.replicas", SET, "x"), ("min.insync.replicas", SET, "0"), ("min.insync.replicas", DELETE, None), ("min.insync.replicas", SET, "1")):
            _alter(b, 1, name, change, kind=BROKER, note=f"{name!r} {change}")
        _alter(b, 1, name, ("message.max.bytes", DELETE, None), kind=BROKER, note=f"{name!r} without message.max.bytes")
    _describe_later(b, BROKER, "", None, note="in the end")


CLEANER = {"log.cleaner.backoff.ms": ("5000", "-1", "x", "", "1.5", "9223372036854775808", " 20000 "), "log.cleaner.dedupe.buffer.size": ("67108864", "1048576", "0", "-5", "x", "1048577"),
           "log.cleaner.io.buffer.load.factor": ("0.5", "x", "", ".7"), "log.cleaner.io.max.bytes.per.second": ("x", "", "1e7", "50000000")}
INTERVAL = "group.consumer.assignment.interval.ms"


def brokers_live(b):
    """Dynamic broker settings, per broker and cluster-wide. Restores them at the end."""
    group, me = b.name("g"), str(b.broker.node_id)
    sets = {**CLEANER, INTERVAL: ("0", "500", "15001", "-1", "x", "2147483648", "15000")}
    for name, other in ((me, ""), ("", me)):
        for key, values in sets.items():
            for value in values:
                _alter(b, 1, name, (key, SET, value), kind=BROKER, note=f"{name!r} {key}={value!r}")
            _alter(b, 1, name, (key, APPEND, "5"), kind=BROKER, note=f"{name!r} append to {key}")
            _alter(b, 1, name, (key, SET, None), kind=BROKER, note=f"{name!r} {key} null")
        _describe_later(b, BROKER, name, list(sets), note=f"then {name!r}")
        _describe_later(b, BROKER, other, list(sets), note=f"then {other!r}")
        _describe_later(b, GROUP, group, None, note="then the group")
        _alter(b, 1, name, ("log.cleaner.backoff.ms", SET, "x"), (INTERVAL, SET, "15001"), ("log.cleaner.dedupe.buffer.size", SET, "5"), kind=BROKER, note=f"{name!r} three bad values")
        _alter(b, 1, name, ("log.cleaner.backoff.ms", SET, "7000"), (INTERVAL, SET, "15001"), kind=BROKER, note=f"{name!r} a good and a bad value")
        for key in sets:
            _alter(b, 1, name, (key, DELETE, None), kind=BROKER, note=f"{name!r} without {key}")
    for key, values in (("log.cleaner.io.max.bytes.per.second", ("0", "-1", "NaN", "1e400")), ("log.cleaner.io.buffer.load.factor", ("0", "-1", "2", "NaN")),
                        ("log.cleaner.dedupe.buffer.size", ("9223372036854775807",)), ("log.cleaner.backoff.ms", ("9223372036854775807",))):
        for value in values:
            _alter(b, 1, "", (key, SET, value), kind=BROKER, ValidateOnly=True, note=f"validate {key}={value!r}")
    _describe_later(b, BROKER, me, list(sets), note="in the end")


def brokers_live_replaced(b):
    group, me = b.name("g"), str(b.broker.node_id)
    replicas = ("min.insync.replicas", "1")
    for name in (me, ""):
        kept = [replicas] if name == "" else []
        for configs in ([("log.cleaner.backoff.ms", "5000")], [("log.cleaner.backoff.ms", "x")], [(INTERVAL, "700"), ("log.cleaner.backoff.ms", "6000")], [(INTERVAL, "15001")], [(INTERVAL, None)], []):
            _replace(b, 2, name, *configs, *kept, kind=BROKER, note=f"{name!r} {configs}")
            _replace(b, 0, name, *configs, *kept, kind=BROKER, ValidateOnly=True, note=f"{name!r} {configs} validate only")
            _describe_later(b, BROKER, name, [INTERVAL, "log.cleaner.backoff.ms"])
    _alter(b, 1, "", (INTERVAL, SET, "700"), kind=BROKER)
    _alter(b, 1, me, (INTERVAL, SET, "800"), kind=BROKER)
    _alter(b, 1, group, ("consumer.assignment.interval.ms", SET, "900"), kind=GROUP)
    for kind, name, key in ((GROUP, group, "consumer.assignment.interval.ms"), (BROKER, me, INTERVAL), (BROKER, "", INTERVAL)):
        _describe_later(b, GROUP, group, None, note=f"before {name!r}")
        _describe_later(b, BROKER, me, [INTERVAL], note=f"broker before {name!r}")
        _alter(b, 1, name, (key, DELETE, None), kind=kind, note=f"{name!r} without it")
    # The per-broker value overrides the cluster-wide one, and the effective value is validated. Kafka applies
    # a change slightly later.
    for name, op, value in ((me, SET, "800"), ("", SET, "20000"), (me, DELETE, None), (me, SET, "900"), ("", SET, "30000"), ("", DELETE, None), (me, DELETE, None)):
        _alter(b, 1, name, (INTERVAL, op, value), kind=BROKER, note=f"{name!r} {op} {value}")
        time.sleep(0.3)
        _describe_later(b, BROKER, me, [INTERVAL], note=f"then {name!r} {op} {value}")


def brokers_without_effect(b):
    """Settings that Millstream ignores but still stores and describes. Restores them at the end."""
    me = str(b.broker.node_id)
    sets = {"num.io.threads": "9", "log.cleaner.threads": "2", "log.cleaner.io.buffer.size": "600000", "log.flush.interval.messages": "1234", "log.flush.interval.ms": "5000",
            "unclean.leader.election.enable": "true", "transaction.partition.verification.enable": "false", "leader.replication.throttled.rate": "1000000"}
    for name in (me, ""):
        for key, value in sets.items():
            _alter(b, 1, name, (key, SET, "x"), kind=BROKER, note=f"{name!r} {key}=x")
            _alter(b, 1, name, (key, SET, value), kind=BROKER, note=f"{name!r} {key}={value}")
        _describe_later(b, BROKER, name, list(sets), note=f"then {name!r}")
        _alter(b, 1, name, *((key, DELETE, None) for key in sets), kind=BROKER, note=f"{name!r} without them")
        _describe_later(b, BROKER, name, list(sets), note=f"in the end {name!r}")


def brokers_not_changeable(b):
    """Kafka stores unknown names, for its plugins."""
    _alter(b, 1, "", ("no.such.config", SET, "1"), kind=BROKER, ValidateOnly=True, note="no.such.config=1")
    _replace(b, 2, str(b.broker.node_id), ("no.such.config", "1"), kind=BROKER, ValidateOnly=True, note="no.such.config=1")
    for key in ("num.partitions", "no.such.config"):
        _alter(b, 1, "", (key, APPEND, "1"), kind=BROKER, ValidateOnly=True, note=f"append to {key}")


def applied_to_produce(b):
    """A changed setting applies to the next request."""
    topic = b.topic("t")
    now = int(time.time() * 1000)                       # Older records would roll a segment, where Kafka's fetches end.
    plain, keyless = batch(records((b"key", b"value")), base_timestamp=now), batch([record(key=None)], base_timestamp=now)
    big, older = batch(records((b"key", b"v" * 3000)), base_timestamp=now), batch(base_timestamp=now - 100_000)

    def produced(note):
        time.sleep(0.4)
        for name, raw in (("plain", plain), ("keyless", keyless), ("big", big), ("older", older)):
            b.check("Produce", 8, produce_body(topic, raw), f"{name} {note}")

    produced("at first")
    for key, value in (("max.message.bytes", "1000"), ("max.message.bytes", None), ("cleanup.policy", "compact"), ("cleanup.policy", None), ("message.timestamp.type", "LogAppendTime"),
                       ("compression.type", "gzip"), ("message.timestamp.type", None), ("compression.type", None), ("message.timestamp.before.max.ms", "60000"), ("message.timestamp.before.max.ms", None)):
        _alter(b, 1, topic, (key, SET if value else DELETE, value))
        produced(f"{key}={value}")
    b.check("Fetch", 11, fetch_body(topic), "what is stored")
    for name, key in ((str(b.broker.node_id), "message.max.bytes"), ("", "message.max.bytes")):
        _alter(b, 1, name, (key, SET, "1000"), kind=BROKER, note=f"{key} of {name!r}")
        produced(f"{key} of {name!r}")
        _alter(b, 1, name, (key, DELETE, None), kind=BROKER, note=f"{key} of {name!r} no more")
        produced(f"{key} of {name!r} no more")


def deleted_with_its_topic(b):
    topic = b.topic("t", retention_ms=5)
    _alter(b, 1, topic, ("segment.ms", SET, "5"))
    b.check("DeleteTopics", 5, {"TopicNames": [topic], "TimeoutMs": 10000})
    b.await_deletion(topic)
    b.topic("t", retention_ms=-1)
    _describe_later(b, TOPIC, topic, None, note="recreated")


def resources(b):
    b.topic("a")
    b.topic("b")
    _alter(b, 1, b.name("set"), ("consumer.session.timeout.ms", SET, "50000"), kind=GROUP)
    _alter(b, 1, b.name("unset"), ("consumer.session.timeout.ms", SET, "50000"), kind=GROUP)
    _alter(b, 1, b.name("unset"), ("consumer.session.timeout.ms", DELETE, None), kind=GROUP)
    time.sleep(0.2)

    def mine(response):
        found = response["ConfigResources"]
        return {**response, "ConfigResources": [it for it in found if it["ResourceName"].startswith(b.prefix) or it.get("ResourceType") == BROKER]}

    b.check("ListConfigResources", 0, {}, "the first version", pick=mine)
    for kinds in ([TOPIC], [BROKER], [CLIENT_METRICS], [GROUP], [TOPIC, GROUP, TOPIC], [BROKER, TOPIC], [0], [64], [TOPIC, 64], [-1], []):
        b.check("ListConfigResources", 1, {"ResourceTypes": kinds}, str(kinds), pick=mine)
