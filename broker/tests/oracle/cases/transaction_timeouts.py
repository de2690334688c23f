"""Transactions that time out are aborted, and unused transactional ids expire."""
from cases.transactions import _Producer, _check_when_ready, _stored, _topic

SETTINGS = "transaction.abort.timed.out.transaction.cleanup.interval.ms=500 transaction.remove.expired.transaction.cleanup.interval.ms=500 transactional.id.expiration.ms=8000"


def _state(b, id):
    found = b.call("DescribeTransactions", 0, {"TransactionalIds": [id]})["TransactionStates"][0]
    return found["TransactionState"] if not found["ErrorCode"] else found["ErrorCode"]


def timed_out(b):
    for protocol in (2, 1):
        topic = _topic(b, f"t{protocol}")
        for note in ("writes", "adds", "commits", "aborts", "initializes", "initializes with its id and epoch"):
            one = _Producer(b, f"{protocol} {note}", protocol, timeout=1000)
            if protocol == 1:
                one.add(topic)
            one.write(topic)
            b.until(lambda: _state(b, one.name) == "CompleteAbort")
            one.described("timed out")
            known = {"ProducerId": one.id, "ProducerEpoch": one.epoch}
            if note == "writes":
                one.write(topic, note)
            elif note == "adds":
                one.add(topic, note, 3 if protocol == 1 else 5)
            elif note in ("commits", "aborts"):
                one.end(note == "commits", note)
            elif note == "initializes":
                one.init_producer_id(note)
            else:
                one.init_producer_id(note, **known)
            one.described(note)
        _stored(b, topic, "in the end")


def forgotten(b):
    topic = _topic(b)
    for protocol in (2, 1):
        unused, used, busy = (_Producer(b, f"{name}{protocol}", protocol, timeout=60000) for name in ("unused", "used", "busy"))
        for one in (used, busy):
            if protocol == 1:
                one.add(topic)
            one.write(topic)
        used.end(True)
        b.until(lambda: _state(b, unused.name) == _state(b, used.name) == 105, timeout=30, pause=0.2)
        busy.described("as long as a transaction is open")
        busy.end(True)
        for one in (unused, used):
            one.add(topic, "forgotten", 3)
            one.end(False, "forgotten")
            _check_when_ready(b, "InitProducerId", 5, {**one.me(), "TransactionTimeoutMs": 60000}, "with its id and epoch")
            one.init_producer_id("again")
