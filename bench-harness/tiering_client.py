"""The Kafka requests of tiering.py. Each names one partition, so its response's fields have fixed positions."""

import base64
import random
import socket
import struct
import time

from scripting import HOST, TIMEOUT_S, require

PRODUCE, FETCH, LIST_OFFSETS, METADATA = range(4)
LATEST, EARLIEST_LOCAL, LATEST_TIERED = -1, -4, -5
FETCH_BYTES, IN_FLIGHT = 1 << 20, 64


def one_topic(topic):
    return struct.pack(">ih", 1, len(topic)) + topic.encode()


def compact_string(text):
    return bytes([len(text) + 1]) + text.encode()


def segment_records(topic, topic_id, offset):
    """The values in __remote_log_metadata that start and finish the copy of a segment with one record."""
    now_ms = int(time.time() * 1000)
    partition = compact_string(topic) + base64.urlsafe_b64decode(topic_id + "==") + bytes(5)
    segment_id = partition + random.randbytes(16) + b"\0"
    started = struct.pack(">qqiqqbiqxixxx", offset, offset, 1, now_ms, now_ms, 2, 0, offset, 100)
    return b"\1\0\0" + segment_id + started, b"\1\1\0" + segment_id + struct.pack(">iqxbx", 1, now_ms, 1)


class Client:
    def __init__(self, port):
        self.socket = socket.create_connection((HOST, port), TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.responses, self.buffer = self.socket.makefile("rb"), memoryview(bytearray())

    def close(self):
        self.responses.close()
        self.socket.close()

    def send(self, api, version, body):
        self.socket.sendall(struct.pack(">ihhih", len(body) + 10, api, version, 0, -1) + body)

    def receive(self):
        """Returns what follows the correlation id. It is valid until the next call."""
        (size,) = struct.unpack(">i", self.responses.read(4))
        if size > len(self.buffer):
            self.buffer = memoryview(bytearray(size))
        require(self.responses.readinto(self.buffer[:size]) == size, "the broker closed the connection")
        return self.buffer[4:size]

    def send_produce(self, topic, partition, batch):
        head = struct.pack(">hhi", -1, -1, TIMEOUT_S * 1000) + one_topic(topic)
        self.send(PRODUCE, 3, head + struct.pack(">iii", 1, partition, len(batch)) + batch)

    def receive_produce(self, topic):
        (error,) = struct.unpack_from(">h", self.receive(), 14 + len(topic))
        require(error == 0, f"producing to {topic} failed with error {error}")

    def produce(self, topic, partition, batches):
        sent = 0
        for sent, batch in enumerate(batches, 1):
            if sent > IN_FLIGHT:
                self.receive_produce(topic)
            self.send_produce(topic, partition, batch)
        for _ in range(min(sent, IN_FLIGHT)):
            self.receive_produce(topic)

    def consume(self, topic, offset, end):
        """Checks that the offsets are consecutive, and returns the size of the batches."""
        head = struct.pack(">iiiib", -1, 500, 1, FETCH_BYTES, 0) + one_topic(topic)
        total, deadline = 0, time.monotonic() + TIMEOUT_S
        while offset < end:
            require(time.monotonic() < deadline, f"the consumer is still at offset {offset}")
            self.send(FETCH, 4, head + struct.pack(">iiqi", 1, 0, offset, FETCH_BYTES))
            response, at = self.receive(), 44 + len(topic)
            (error,) = struct.unpack_from(">h", response, 18 + len(topic))
            require(error == 0, f"fetching offset {offset} failed with error {error}")
            while at < len(response) and offset < end:
                base_offset, length, last_delta = struct.unpack_from(">qi11xi", response, at)
                at, total = at + 12 + length, total + 12 + length
                require(base_offset == offset and at <= len(response), f"no complete batch at offset {offset}")
                offset += last_delta + 1
        return total

    def list_offset(self, topic, timestamp):
        """Returns None after an error."""
        head = struct.pack(">xibb", -1, 0, 2) + compact_string(topic)
        self.send(LIST_OFFSETS, 9, head + struct.pack(">biiqxxx", 2, 0, -1, timestamp))
        error, _, offset = struct.unpack_from(">hqq", self.receive(), 12 + len(topic))
        return None if error else offset

    def isr_size(self, topic):
        self.send(METADATA, 1, one_topic(topic))
        partitions = bytes(self.receive()).rpartition(topic.encode())[2]
        (replicas,) = struct.unpack_from(">i", partitions, 15)
        return struct.unpack_from(">i", partitions, 19 + 4 * replicas)[0]
