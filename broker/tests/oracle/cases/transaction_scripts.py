"""Replays the transaction coordinator's test scripts (SCRIPTS) over the wire. Both brokers must match them.

Transient errors are retried, and a script stops where it advances the clock; see transaction_timeouts.py.
Epoch exhaustion is in taken_over.py.
"""
import pathlib

from cases.transactions import _check_when_ready

SCRIPTS = pathlib.Path(__file__).parents[3] / "cluster/tests/scripts/transactions"
ERRORS = {0: "NONE", 47: "INVALID_PRODUCER_EPOCH", 48: "INVALID_TXN_STATE", 49: "INVALID_PRODUCER_ID_MAPPING", 50: "INVALID_TRANSACTION_TIMEOUT", 90: "PRODUCER_FENCED", 120: "TRANSACTION_ABORTABLE"}
RESPONSE_WORDS = {"is", "added:", "verified:", "ended:"}


def epochs(b):
    _Script(b, "epochs").run()


def introducing(b):
    _Script(b, "introducing").run()


def kept_epoch(b):
    _Script(b, "kept_epoch").run()


def restart(b):
    """A restart changes no response, so the script's restarts are skipped."""
    _Script(b, "restart").run()


def _read(name):
    """Returns the words of each command, with its immediate or delayed response."""
    commands = []
    for line in (SCRIPTS / f"{name}.txt").read_text().splitlines():
        words = line.split()
        if line.startswith("> +"):
            break
        if line.startswith("> epoch"):
            # The producer of the previous command has this epoch by now.
            commands[-1] = (words[1:], commands[-1][1])
        elif line.startswith("> "):
            commands.append((words[1:], []))
        elif len(words) > 1 and words[1] in RESPONSE_WORDS:
            next(response for command, response in commands if command[0] == words[0] and not response).extend(words[1:])
    return [(command, " ".join(response)) for command, response in commands if response and "CONCURRENT_TRANSACTIONS" not in response]


class _Script:
    def __init__(self, b, name, is_kept=False):
        """With `is_kept`, the transactional ids already exist under their names in the script."""
        self.b, self.script, self.named = b, name, str if is_kept else b.name
        # Maps the script's producer ids to the real ones.
        self.producers = {}
        for topic in "tu":
            b.topic(topic, 4)

    def run(self):
        for command, wanted in _read(self.script):
            _, verb, name, *words = command if command[0] != "epoch" else ["", *command]
            id = self.named(name)
            self.b.until(lambda: self.b.call("FindCoordinator", 3, {"Key": id, "KeyType": 1})["ErrorCode"] == 0)
            response = getattr(self, verb)(" ".join(command), id, words, wanted)
            if response != wanted:
                raise AssertionError(f"{' '.join(command)}: {response}, the script expects {wanted}")
            # Wait for the markers, which the script writes between commands.
            self.b.until(lambda: "Prepare" not in self.state(id)["TransactionState"])

    def state(self, id):
        return self.b.call("DescribeTransactions", 0, {"TransactionalIds": [id]})["TransactionStates"][0]

    def epoch(self, label, id, words, wanted):
        found = self.state(id)
        if found["ProducerEpoch"] != int(words[0]):
            raise AssertionError(f"{label}: {found}")
        self.producers[int(wanted.split()[-1].split("/")[0])] = found["ProducerId"]
        return wanted

    def init(self, label, id, words, wanted):
        options = dict(word.split("=") for word in words)
        body = {"TransactionalId": id, "TransactionTimeoutMs": int(options.get("timeout", 60)) * 1000}
        if "as" in options:
            body |= self.producer(options["as"])
        return f"is {self.format_producer(_check_when_ready(self.b, 'InitProducerId', 5, body, label), wanted)}"

    def end(self, label, id, words, wanted):
        body = {"TransactionalId": id, **self.producer(words[0]), "Committed": words[1] == "commit"}
        made = _check_when_ready(self.b, "EndTxn", 4 if "v1" in words else 5, body, label)
        # Under the old protocol, the response has no epoch.
        return f"ended: {words[0] if 'v1' in words and not made['ErrorCode'] else self.format_producer(made, wanted)}"

    def add(self, label, id, words, wanted, is_verify=False):
        places = [place.split("-") for place in words[1:] if place != "v1"]
        topics = [{"Name": self.b.name(topic), "Partitions": [int(index) for of, index in places if of == topic]} for topic in sorted({topic for topic, _ in places})]
        body = {"TransactionalId": id, **self.producer(words[0]), "Topics": topics}
        if "v1" in words:
            made = _check_when_ready(self.b, "AddPartitionsToTxn", 3, {f"V3AndBelow{key}": value for key, value in body.items()}, label)["ResultsByTopicV3AndBelow"]
        else:
            made = _check_when_ready(self.b, "AddPartitionsToTxn", 5, {"Transactions": [{**body, "VerifyOnly": is_verify}]}, label)["ResultsByTransaction"][0]["TopicResults"]
        parts = sorted((topic["Name"], part["PartitionIndex"], ERRORS[part["PartitionErrorCode"]]) for topic in made for part in topic["ResultsByPartition"])
        errors = [error for _, _, error in parts]
        return f"verified: {', '.join(errors)}" if is_verify else f"added: {', '.join(sorted(set(errors)))}"

    def verify(self, label, id, words, wanted):
        return self.add(label, id, words, wanted, True)

    def producer(self, text):
        id, epoch = map(int, text.split("/"))
        return {"ProducerId": self.producers.get(id, id), "ProducerEpoch": epoch}

    def format_producer(self, made, wanted):
        """Formats a response as the script does. A new producer id is mapped to the script's new one."""
        if made["ErrorCode"]:
            return ERRORS[made["ErrorCode"]]
        if made["ProducerId"] not in self.producers.values() and "/" in wanted:
            self.producers.setdefault(int(wanted.split()[-1].split("/")[0]), made["ProducerId"])
        known = {real: id for id, real in self.producers.items()}
        return f"{known.get(made['ProducerId'])}/{made['ProducerEpoch']}"
