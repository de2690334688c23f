"""Finds out when a partition accepts writes, independently of a client library's metadata refresh."""
import itertools
import socket
import struct
import threading
import time

from kafka.record import MemoryRecordsBuilder

TIMEOUT_S, INTERVAL_S = 0.5, 0.005


def produce_request(topic, partition):
    """Produce 3 with acks=all and one record."""
    batch = MemoryRecordsBuilder(2, 0, 1000)
    batch.append(int(time.time() * 1000), None, b"x")
    batch.close()
    name, records = topic.encode(), bytes(batch.buffer())
    body = struct.pack(">hhihhhiih", 0, 3, 0, 0, -1, -1, int(TIMEOUT_S * 1000), 1, len(name)) + name + struct.pack(">iii", 1, partition, len(records)) + records
    return struct.pack(">i", len(body)) + body


class WriteProbe(threading.Thread):
    """Writes to one partition continuously, and tries the next broker after any error."""

    def __init__(self, addresses, topic, partition):
        super().__init__(daemon=True)
        self.addresses, self.request, self.connections = addresses, produce_request(topic, partition), {}
        self.is_stopping, self.acknowledged_at = False, []

    def accepts(self, address):
        try:
            if address not in self.connections:
                self.connections[address] = socket.create_connection(address, TIMEOUT_S)
            self.connections[address].sendall(self.request)
            # The error code is followed by the offset, the log append time and the throttle time.
            return struct.unpack(">h", self.connections[address].recv(4096)[-22:-20]) == (0,)
        except (OSError, struct.error):
            self.connections.pop(address, None)
            return False

    def is_writable(self):
        return any(map(self.accepts, self.addresses))

    def run(self):
        for address in itertools.cycle(self.addresses):
            while not self.is_stopping and self.accepts(address):
                self.acknowledged_at.append(time.monotonic())
                time.sleep(INTERVAL_S)
            if self.is_stopping:
                return
            time.sleep(INTERVAL_S)

    def longest_pause(self):
        return max(later - earlier for earlier, later in itertools.pairwise(self.acknowledged_at))
