#!/usr/bin/env python3
"""Copies records in transactions with librdkafka: confluent_transformer.py HOST:PORT INPUT OUTPUT.

See transform.py. The consumer assigns its partitions by hand, so the offsets are committed without a member id.
"""

import contextlib
import itertools
import sys
import threading

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

TIMEOUT_S = 20
stopping = threading.Event()


def main():
    threading.Thread(target=lambda: (sys.stdin.read(), stopping.set()), daemon=True).start()
    address, source, target = sys.argv[1:]
    settings = {
        "bootstrap.servers": address,
        # After it bootstraps again, librdkafka 2.16 hangs in `send_offsets_to_transaction`, with Kafka too.
        "metadata.recovery.strategy": "none",
        "retry.backoff.ms": 20,
        "retry.backoff.max.ms": 50,
        "reconnect.backoff.ms": 20,
        "reconnect.backoff.max.ms": 50,
    }
    while not stopping.is_set():
        try:
            work(settings, source, target)
        except KafkaException as error:
            print("restarting", error, flush=True)


def work(settings, source, target):
    producer = Producer({**settings, "transactional.id": target, "linger.ms": 0})
    producer.init_transactions(TIMEOUT_S)
    reading = {"group.id": target, "enable.auto.commit": False, "auto.offset.reset": "earliest"}
    with contextlib.closing(Consumer({**settings, **reading})) as consumer:
        partitions = consumer.list_topics(source, TIMEOUT_S).topics[source].partitions
        places = [TopicPartition(source, partition) for partition in partitions]
        consumer.assign(consumer.committed(places, TIMEOUT_S))
        transactions = itertools.count(1)
        while not stopping.is_set():
            if not (records := [it for it in consumer.consume(500, 0.05) if not it.error()]):
                continue
            copy(producer, consumer, records, target)
            if next(transactions) % 10:
                producer.commit_transaction(TIMEOUT_S)
                print("committed", flush=True)
            else:
                producer.flush(TIMEOUT_S)
                producer.abort_transaction(TIMEOUT_S)
                # Rewind, so that the aborted records are read again.
                consumer.assign(consumer.committed(places, TIMEOUT_S))


def copy(producer, consumer, records, target):
    producer.begin_transaction()
    for record in records:
        producer.produce(target, record.value(), partition=record.partition())
    offsets = {it.partition(): TopicPartition(it.topic(), it.partition(), it.offset() + 1) for it in records}
    producer.send_offsets_to_transaction(list(offsets.values()), consumer.consumer_group_metadata(), TIMEOUT_S)


main()
