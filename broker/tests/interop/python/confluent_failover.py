"""An application for failover.py, which describes its arguments and output."""
import itertools
import sys
import time

from confluent_kafka import Consumer, Producer

TUNED = {"socket.timeout.ms": 1500, "socket.connection.setup.timeout.ms": 1000, "topic.metadata.refresh.interval.ms": 500, "metadata.max.age.ms": 900_000, "retry.backoff.max.ms": 200}

address, topic, mode = sys.argv[1:]
settings = {"bootstrap.servers": address, **(TUNED if mode == "tuned" else {})}
producer = Producer({**settings, "enable.idempotence": True})
consumer = Consumer({**settings, "group.id": topic, "auto.offset.reset": "earliest"})
consumer.subscribe([topic])
for number in itertools.count():
    for partition in range(3):
        producer.produce(topic, str(number), partition=partition)
    producer.poll(0)
    until = time.monotonic() + 0.1
    while (left := until - time.monotonic()) > 0.001:
        if (message := consumer.poll(left)) and not message.error():
            print(message.partition(), message.offset(), message.value().decode(), flush=True)
