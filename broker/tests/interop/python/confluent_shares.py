"""librdkafka's share consumer, which sends version 1 of the share APIs: confluent_shares.py HOST:PORT"""
import sys
import uuid

from confluent_kafka import AcknowledgeType, Producer, ShareConsumer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

from scenario import Report, assert_equal, eventually

RECORDS, PARTITIONS = 300, 3
FIRST_OUTCOMES = (AcknowledgeType.ACCEPT, AcknowledgeType.RELEASE, AcknowledgeType.REJECT, AcknowledgeType.ACCEPT)


def filled_queue(connection):
    """Creates a topic, and a group of the same name that reads it from the start."""
    admin, name = AdminClient(connection), f"shares-{uuid.uuid4().hex[:8]}"
    group = ConfigResource("group", name, incremental_configs=[ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET)])
    admin.incremental_alter_configs([group])[group].result(30)
    admin.create_topics([NewTopic(name, PARTITIONS, 1)])[name].result(30)
    producer = Producer({**connection, "compression.type": "zstd"})
    for number in range(RECORDS):
        producer.produce(name, b"%d" % number, partition=number % PARTITIONS)
    assert_equal(producer.flush(60), 0, "unacknowledged records")
    return name


def only_released_records_return(connection):
    name, deliveries = filled_queue(connection), []
    outcome = lambda number: FIRST_OUTCOMES[number % len(FIRST_OUTCOMES)]
    wanted = [(number, count) for number in range(RECORDS) for count in (1, 2) if count == 1 or outcome(number) == AcknowledgeType.RELEASE]
    with ShareConsumer({**connection, "group.id": name, "share.acknowledgement.mode": "explicit"}) as consumer:
        consumer.subscribe([name])

        def work():
            for message in consumer.poll(0.5):
                number, count = int(message.value()), message.delivery_count()
                deliveries.append((number, count))
                consumer.acknowledge(message, outcome(number) if count == 1 else AcknowledgeType.ACCEPT)
            assert_equal([error for error in consumer.commit_sync().values() if error], [], "errors of the commit")
            return sorted(deliveries)
        eventually(work, wanted, "deliveries")
        assert_equal(work(), wanted, "deliveries after one more poll")


if __name__ == "__main__":
    report = Report("confluent-shares")
    report.check("only released records are delivered again", lambda: only_released_records_return({"bootstrap.servers": sys.argv[1]}))
    sys.exit(report.failed != 0)
