"""SASL: the handshake, PLAIN and SCRAM in and out of order, re-authentication and delegation tokens."""
import base64
import hashlib
import hmac
import time

# SETTINGS is split at spaces, so JAAS comments separate the words.
_PLAIN = 'org.apache.kafka.common.security.plain.PlainLoginModule/**/required/**/username="admin"/**/password="a"/**/user_admin="a"/**/user_alice="x"/**/user_bob="y";'
SETTINGS = " ".join((
    "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT", "inter.broker.listener.name=PLAINTEXT", "sasl.mechanism.inter.broker.protocol=PLAIN",
    "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512", f"listener.name.plaintext.plain.sasl.jaas.config={_PLAIN}",
    "listener.name.plaintext.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule/**/required;",
    "listener.name.plaintext.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule/**/required;",
    "delegation.token.secret.key=secret"))


def _handshake(b, wire, mechanism, version=1, note=""):
    return b.check("SaslHandshake", version, {"Mechanism": mechanism}, f"{mechanism} {note}".strip(), wire=wire)


def _authenticate(b, wire, message, note, version=2, pick=None):
    return b.check("SaslAuthenticate", version, {"AuthBytes": message}, note, wire=wire, pick=pick)


def _authenticated(b, user="alice", password="x"):
    """Returns an authenticated connection. These requests are not compared."""
    wire = b.connect(5)
    for name, version, body in (("SaslHandshake", 1, {"Mechanism": "PLAIN"}), ("SaslAuthenticate", 2, {"AuthBytes": f"\0{user}\0{password}".encode()})):
        wire.request(name, version, body)
        response = wire.response(name, version)
        if isinstance(response, str) or response["ErrorCode"]:
            raise RuntimeError(f"{user}: {response}")
    return wire


def handshake(b):
    for version in (0, 1):
        _handshake(b, b.connect(3), "PLAIN", version)
    for mechanism in ("GSSAPI", "plain", "", "OTHER"):
        wire = b.connect(3)
        _handshake(b, wire, mechanism)
        _handshake(b, wire, "PLAIN", note="after it")
    wire = b.connect(3)
    b.check("ApiVersions", 0, {}, "first", wire=wire, pick=lambda response: response["ErrorCode"])
    _handshake(b, wire, "PLAIN", note="after versions")
    b.check("Metadata", 1, {"Topics": []}, "before the handshake", wire=b.connect(3))


def plain(b):
    b.compare_messages = True
    for note, message in (("right", b"\0alice\0x"), ("right, for itself", b"alice\0alice\0x"), ("for another", b"bob\0alice\0x"), ("wrong password", b"\0alice\0y"), ("unknown user", b"\0eve\0x"),
                          ("no password", b"\0alice\0"), ("no user", b"\0\0x"), ("too short", b"\0alice"), ("too long", b"\0alice\0x\0"), ("nothing", b"")):
        for version in (0, 2):
            wire = b.connect(3)
            _handshake(b, wire, "PLAIN")
            _authenticate(b, wire, message, note, version)
            b.check("Metadata", 1, {"Topics": []}, f"after {note}", wire=wire, pick=lambda response: "served")


def raw_sasl_tokens(b):
    for note, message in (("right", b"\0alice\0x"), ("wrong", b"\0alice\0y")):
        wire = b.connect(3)
        _handshake(b, wire, "PLAIN", 0)
        wire.send_frame(message)
        length = wire.receive()
        b.record(f"a bare message, {note}", message.hex(), length if isinstance(length, str) else "a response") if note == "wrong" else None
        b.check("Metadata", 1, {"Topics": []}, f"after it, {note}", wire=wire, pick=lambda response: "served") if note == "right" else None


def reauthentication(b):
    b.compare_messages = True
    wire = _authenticated(b)
    _authenticate(b, wire, b"\0alice\0x", "after authentication")
    _handshake(b, wire, "PLAIN", note="again")
    _authenticate(b, wire, b"\0alice\0x", "again")
    _handshake(b, wire, "PLAIN", note="too soon")
    time.sleep(1.1)
    _handshake(b, wire, "PLAIN", note="in time")
    _authenticate(b, wire, b"\0bob\0y", "another user")
    wire = _authenticated(b)
    _handshake(b, wire, "SCRAM-SHA-256", note="another mechanism")
    _authenticate(b, wire, b"n,,n=alice,r=x", "another mechanism")


def _scram(b, wire, kind, user, password, note, extension="", nonce=lambda it: it, proof=lambda it: it):
    """The server's first message is random, so only its structure is compared."""
    _handshake(b, wire, f"SCRAM-SHA-{kind[3:]}", note=note)
    digest = getattr(hashlib, kind)
    keyed = lambda key, text: hmac.new(key, text, digest).digest()
    first = f"n={user},r=oracle{extension}"
    shape = lambda response: {**response, "AuthBytes": [part[:2] for part in response["AuthBytes"].decode().split(",")], "SessionLifetimeMs": round(response["SessionLifetimeMs"] / 60_000)}
    response = _authenticate(b, wire, f"n,,{first}".encode(), f"{note}: first", pick=shape)
    if isinstance(response, str) or response["ErrorCode"]:
        return
    challenge = response["AuthBytes"].decode()
    fields = dict(part.split("=", 1) for part in challenge.split(","))
    salted = hashlib.pbkdf2_hmac(kind, password.encode(), base64.b64decode(fields["s"]), int(fields["i"]))
    key = keyed(salted, b"Client Key")
    last = f"c=biws,r={nonce(fields['r'])}"
    signature = keyed(digest(key).digest(), f"{first},{challenge},{last}".encode())
    signed = base64.b64encode(proof(bytes(one ^ other for one, other in zip(key, signature)))).decode()
    _authenticate(b, wire, f"{last},p={signed}".encode(), f"{note}: last", pick=shape)


def _add_user(b, wire, name, mechanism, password):
    salt = b"some salt"
    salted = hashlib.pbkdf2_hmac({1: "sha256", 2: "sha512"}[mechanism], password.encode(), salt, 4096)
    upsertion = {"Name": name, "Mechanism": mechanism, "Iterations": 4096, "Salt": salt, "SaltedPassword": salted}
    b.check("AlterUserScramCredentials", 0, {"Deletions": [], "Upsertions": [upsertion]}, f"{mechanism}", wire=wire, pick=lambda response: [it["ErrorCode"] for it in response["Results"]])
    # Kafka applies the credential slightly later.
    time.sleep(1.2)


def scram(b):
    b.compare_messages = True
    admin = _authenticated(b, "admin", "a")
    name = b.name("carol")
    for mechanism, kind in ((1, "sha256"), (2, "sha512")):
        _add_user(b, admin, name, mechanism, "pass")
        _scram(b, b.connect(3), kind, name, "pass", "right")
        _scram(b, b.connect(3), kind, name, "word", "wrong")
        _scram(b, b.connect(3), kind, name, "pass", "an extension", ",some=thing")
        _scram(b, b.connect(3), kind, name, "pass", "another nonce", nonce=lambda it: "other")
        _scram(b, b.connect(3), kind, name, "pass", "a short proof", proof=lambda it: it[:-1])
    for note, message in (("nothing", b""), ("a channel", b"y,,n=a,r=x"), ("no nonce", b"n,,n=a"), ("for another", f"n,a=bob,n={name},r=x".encode())):
        wire = b.connect(3)
        _handshake(b, wire, "SCRAM-SHA-256", note=note)
        _authenticate(b, wire, message, note)


def tokens(b):
    alice, bob = _authenticated(b), _authenticated(b, "bob", "y")
    known = {}

    def normalized(response):
        """Replaces random values and timestamps by comparable ones."""
        return {**response, "TokenId": bool(response["TokenId"]), "Hmac": len(response["Hmac"]),
                **{key: round((response[key] - response["IssueTimestampMs"]) / 1000) for key in ("ExpiryTimestampMs", "MaxTimestampMs")}, "IssueTimestampMs": response["IssueTimestampMs"] > 0}

    for version in (1, 2, 3):
        body = {"Renewers": [{"PrincipalType": "User", "PrincipalName": "bob"}], "MaxLifetimeMs": -1}
        known[version] = b.check("CreateDelegationToken", version, body, wire=alice, pick=normalized)
    b.check("CreateDelegationToken", 2, {"Renewers": [], "MaxLifetimeMs": 5000}, "for a moment", wire=alice, pick=normalized)
    b.check("CreateDelegationToken", 2, {"Renewers": [{"PrincipalType": "Group", "PrincipalName": "x"}], "MaxLifetimeMs": -1}, "for a group", wire=alice, pick=lambda response: response["ErrorCode"])

    def is_described(hmac):
        """Kafka applies a token change slightly after responding."""
        alice.request("DescribeDelegationToken", 2, {"Owners": None})
        return any(it["Hmac"] == hmac for it in alice.response("DescribeDelegationToken", 2)["Tokens"])

    b.until(lambda: is_described(known[3]["Hmac"]))
    code = lambda response: response["ErrorCode"]
    for version in (1, 2):
        token = known[version]["Hmac"]
        for note, wire in (("its owner", alice), ("who may renew it", bob)):
            b.check("RenewDelegationToken", version, {"Hmac": token, "RenewPeriodMs": 60000}, note, wire=wire, pick=code)
        b.check("ExpireDelegationToken", version, {"Hmac": token, "ExpiryTimePeriodMs": 30000}, "later", wire=alice, pick=code)
        b.check("ExpireDelegationToken", version, {"Hmac": token, "ExpiryTimePeriodMs": -1}, "now", wire=alice, pick=code)
        b.until(lambda: not is_described(token))
        time.sleep(0.5)
        b.check("ExpireDelegationToken", version, {"Hmac": token, "ExpiryTimePeriodMs": -1}, "twice", wire=alice, pick=code)
        b.check("RenewDelegationToken", version, {"Hmac": b"other", "RenewPeriodMs": -1}, "unknown", wire=alice, pick=code)
    left = known[3]
    mine = lambda response: [response["ErrorCode"], [it["PrincipalName"] for it in response["Tokens"] if it["Hmac"] == left["Hmac"]]]
    for version in (1, 2, 3):
        for note, owners in (("all", None), ("nobody's", []), ("alice's", [{"PrincipalType": "User", "PrincipalName": "alice"}]), ("eve's", [{"PrincipalType": "User", "PrincipalName": "eve"}])):
            b.check("DescribeDelegationToken", version, {"Owners": owners}, note, wire=alice, pick=mine)
    password = base64.b64encode(left["Hmac"]).decode()
    for kind in ("sha256", "sha512"):
        _scram(b, b.connect(3), kind, left["TokenId"], password, "a token", ",tokenauth=true")
    wire = b.connect(3)
    _scram(b, wire, "sha256", left["TokenId"], password, "a token for a token", ",tokenauth=true")
    b.check("CreateDelegationToken", 2, {"Renewers": [], "MaxLifetimeMs": -1}, "by a token", wire=wire, pick=code)
