#!/usr/bin/env python3
"""Copies records in transactions with kafka-python: transformer.py HOST:PORT INPUT OUTPUT. See transform.py.
"""
import contextlib
import logging
import signal
import sys
import threading

from kafka import KafkaConsumer, KafkaProducer
from kafka.errors import KafkaError, KafkaTimeoutError
from kafka.structs import OffsetAndMetadata

stopping = threading.Event()
# kafka-python 3.0.12 drops a request to a coordinator that has just gone down (`_maybe_send_pending_request`
# in producer/sender.py), and then waits for its response forever.
TIMEOUT_S = 3


def main():
    logging.disable()
    signal.signal(signal.SIGALRM, give_up)
    threading.Thread(target=lambda: (sys.stdin.read(), stopping.set()), daemon=True).start()
    address, source, target = sys.argv[1:]
    while not stopping.is_set():
        try:
            with contextlib.ExitStack() as closing:
                work(closing, address, source, target)
        except KafkaError as error:
            print("restarting", repr(error).replace("\n", " "), flush=True)


def work(closing, address, source, target):
    settings = {"bootstrap_servers": address, "reconnect_backoff_max_ms": 200, "metrics_enabled": False}
    producer = KafkaProducer(transactional_id=target, **settings)
    closing.callback(producer.close, timeout=0)
    producer.init_transactions()
    consumer = KafkaConsumer(source, group_id=target, group_instance_id=target, isolation_level="read_committed", enable_auto_commit=False, auto_offset_reset="earliest", **settings)
    closing.callback(consumer.close)
    # See member.py.
    consumer.partitions_for_topic(source)
    closing.callback(signal.alarm, 0)
    at = 0
    while not stopping.is_set():
        at += 1
        signal.alarm(TIMEOUT_S)
        copy(producer, consumer, target, at % 10 != 0)


def give_up(*_):
    raise KafkaTimeoutError(f"no response for {TIMEOUT_S} s")


def copy(producer, consumer, target, commits):
    batches = consumer.poll(100, max_records=500)
    if not batches:
        return
    producer.begin_transaction()
    for place, records in batches.items():
        for record in records:
            producer.send(target, record.value, partition=place.partition)
    offsets = {place: OffsetAndMetadata(records[-1].offset + 1, "", -1) for place, records in batches.items()}
    producer.send_offsets_to_transaction(offsets, consumer.group_metadata())
    if commits:
        producer.commit_transaction()
        print("committed", flush=True)
    else:
        producer.abort_transaction()
        # Rewind, so that the aborted records are read again.
        for place in batches:
            consumer.seek(place, consumer.committed(place) or 0)


main()
