"""An idempotent producer and a consumer with a fetch session, each with one request in flight."""

import sys
import time
from pathlib import Path
from typing import Any

TESTS = Path(__file__).resolve().parents[1]
sys.path.append(str(TESTS / "oracle"))

import batches  # noqa: E402
import codec  # noqa: E402
from members import round_trip  # noqa: E402
from wire import Wire  # noqa: E402

SCHEMAS = codec.load(TESTS.parents[1] / "protocol" / "schemas")
TOPIC = "orders"
TIMEOUT_S = 120


def connect(port: int) -> Wire:
    return Wire(f"127.0.0.1:{port}", SCHEMAS, TIMEOUT_S)


def create_topic(port: int, name: str, replicas: list[int]) -> None:
    assignment = {"PartitionIndex": 0, "BrokerIds": replicas}
    topic = {"Name": name, "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": [assignment]}
    response = round_trip(connect(port), "CreateTopics", 5, {"Topics": [topic], "timeoutMs": 30_000})
    assert response["Topics"][0]["ErrorCode"] == 0, response


class Producer:
    def __init__(self, port: int, value_bytes: int, topic: str = TOPIC) -> None:
        self._topic = topic
        self._wire = connect(port)
        self._records = batches.records((None, b"v" * value_bytes))
        self._id = round_trip(self._wire, "InitProducerId", 4, {"TransactionalId": None})["ProducerId"]
        self._sequence = 0

    def produce(self) -> int:
        """Returns the record's offset."""
        now_ms = time.time_ns() // 1_000_000
        batch = batches.batch(
            self._records, base_timestamp=now_ms, producer_id=self._id, producer_epoch=0, base_sequence=self._sequence
        )
        self._sequence += 1
        topic = {"Name": self._topic, "PartitionData": [{"Index": 0, "Records": batch}]}
        response = round_trip(self._wire, "Produce", 11, {"Acks": -1, "TimeoutMs": 30_000, "TopicData": [topic]})
        outcome = response["Responses"][0]["PartitionResponses"][0]
        assert outcome["ErrorCode"] == 0, outcome
        return int(outcome["BaseOffset"])


class Consumer:
    def __init__(self, port: int, offset: int) -> None:
        self._wire = connect(port)
        self._offset = offset
        self._session = {"SessionId": 0, "SessionEpoch": 0}

    def fetch(self) -> None:
        partition = {"Partition": 0, "FetchOffset": self._offset, "PartitionMaxBytes": 1 << 20}
        topics = [{"Topic": TOPIC, "Partitions": [partition]}]
        self._wire.request("Fetch", 12, {"MaxWaitMs": 30_000, "MinBytes": 1, "Topics": topics, **self._session})

    def receive(self) -> None:
        response: dict[str, Any] = self._wire.response("Fetch", 12)
        assert response["Responses"][0]["Partitions"][0]["Records"], response
        self._session = {"SessionId": response["SessionId"], "SessionEpoch": self._session["SessionEpoch"] + 1}
        self._offset += 1
