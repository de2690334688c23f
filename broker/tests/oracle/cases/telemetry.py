"""GetTelemetrySubscriptions and PushTelemetry. Without a plugin, Kafka serves them but does not advertise
them.
"""
import base64
import gzip
import hashlib
import time

CLIENT_METRICS = 16
SET, DELETE = range(2)


def _instance(b, text):
    """A client instance id that is the same for both brokers."""
    return base64.urlsafe_b64encode(hashlib.md5(f"{b.prefix}{text}".encode()).digest()).decode()[:22]


def _subscribe(b, name, instance, **settings):
    """Sets a subscription and waits until the broker has applied it."""
    wanted = {"match": f"client_instance_id={instance}", **{key.replace("_", "."): value for key, value in settings.items()}}
    changes = [{"Name": key, "ConfigOperation": DELETE if value is None else SET, "Value": value} for key, value in wanted.items()]
    b.call("IncrementalAlterConfigs", 1, {"Resources": [{"ResourceType": CLIENT_METRICS, "ResourceName": b.name(name), "Configs": changes}]})
    time.sleep(0.5)


def _get(b, instance, note, **how):
    return b.check("GetTelemetrySubscriptions", 0, {"ClientInstanceId": instance}, note, **how)


def _push(b, instance, subscription, note, metrics=b"", codec=0, last=False):
    body = {"ClientInstanceId": instance, "SubscriptionId": subscription, "Terminating": last, "CompressionType": codec, "Metrics": metrics}
    return b.check("PushTelemetry", 0, body, note)


def subscriptions(b):
    someone = _instance(b, "someone")
    _get(b, someone, "nothing wanted")
    _get(b, someone, "again")
    _subscribe(b, "one", someone, metrics="org.apache.kafka.producer.", interval_ms="5000")
    _get(b, someone, "something wanted")
    _get(b, someone, "again, too soon")
    _subscribe(b, "two", someone, metrics="*", interval_ms="200")
    _get(b, someone, "all wanted")
    time.sleep(0.3)
    _get(b, someone, "in time")
    _subscribe(b, "two", someone, metrics=None, interval_ms="3600000")
    _get(b, someone, "no more")
    _get(b, _instance(b, "other"), "another client")
    _get(b, "AAAAAAAAAAAAAAAAAAAAAQ", "a reserved id")
    # The broker generates an id.
    generated = ("ClientInstanceId", "SubscriptionId")
    _get(b, None, "a new client", pick=lambda response: {**response, **{key: bool(response[key]) for key in generated}})


def patterns(b):
    for at, pattern in enumerate(("client_id=oracle", "client_id=orac.*", "client_id=ora", "client_software_name=unknown", "client_software_version=unknown", "client_source_address=127.0.0.1",
                                  "client_id=nobody,client_id=oracle", "client_id=oracle,client_software_name=other", "client_id=(oracle|other)")):
        someone = _instance(b, f"someone {at}")
        _subscribe(b, f"s{at}", f"{someone},{pattern}", metrics="a.")
        _get(b, someone, pattern)


def pushes(b):
    for note, instance in (("no id", None), ("a reserved id", "AAAAAAAAAAAAAAAAAAAAAQ")):
        _push(b, instance, 0, note)
    someone = _instance(b, "someone")
    _subscribe(b, "one", someone, metrics="*", interval_ms="300")
    _push(b, someone, 7, "without a subscription")
    wanted = _get(b, someone, "subscribed")["SubscriptionId"]
    time.sleep(0.4)
    _push(b, someone, wanted, "nothing")
    _push(b, someone, wanted, "too soon")
    for note, more in (("a codec that there is not", {"codec": 9}), ("too much", {"metrics": bytes((1 << 20) + 1)}), ("no gzip", {"metrics": b"no gzip", "codec": 1}),
                       ("nothing, packed", {"metrics": gzip.compress(b""), "codec": 1}), ("another subscription", {"subscription": wanted ^ 1})):
        time.sleep(0.4)
        _push(b, someone, **{"subscription": wanted, "note": note, **more})
    _get(b, someone, "after that")
    _push(b, someone, wanted, "the last", last=True)
    _push(b, someone, wanted, "one more")


def listed(b):
    mine = lambda response: {**response, "ConfigResources": [it for it in response["ConfigResources"] if it["ResourceName"].startswith(b.prefix)]}
    for note, value in (("set", "5000"), ("unset", None)):
        changes = [{"Name": "interval.ms", "ConfigOperation": SET if value else DELETE, "Value": value}]
        b.check("IncrementalAlterConfigs", 1, {"Resources": [{"ResourceType": CLIENT_METRICS, "ResourceName": b.name("s"), "Configs": changes}]}, note)
        time.sleep(0.3)
        b.check("ListConfigResources", 0, {}, f"when {note}, the first version", pick=mine)
        b.check("ListConfigResources", 1, {"ResourceTypes": [CLIENT_METRICS]}, f"when {note}", pick=mine)
