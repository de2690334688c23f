"""Checks and record batches for the benchmarks that are written in Python."""

import struct
import sys
import time

HOST, TIMEOUT_S = "127.0.0.1", 60


def require(condition, problem):
    if not condition:
        sys.exit(f"the run is invalid: {problem}")


def wait_until(what, condition, timeout_s=TIMEOUT_S):
    deadline = time.monotonic() + timeout_s
    while not condition():
        require(time.monotonic() < deadline, f"timed out waiting until {what}")
        time.sleep(0.005)


def varint(number):
    rest, out = (number << 1) ^ (number >> 63), bytearray()
    while rest >= 0x80:
        out.append(rest & 0x7F | 0x80)
        rest >>= 7
    return bytes(out + bytes([rest]))


def sized(data):
    return varint(len(data)) + data


def crc_entry(value):
    for _ in range(8):
        value = value >> 1 ^ (0x82F63B78 if value & 1 else 0)
    return value


CRC_TABLE = [crc_entry(byte) for byte in range(256)]


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc = CRC_TABLE[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def record_batch(values):
    now_ms = int(time.time() * 1000)
    body = struct.pack(">hiqqqhii", 0, len(values) - 1, now_ms, now_ms, -1, -1, -1, len(values))
    body += b"".join(sized(b"\0\0" + varint(i) + varint(-1) + sized(v) + b"\0") for i, v in enumerate(values))
    return struct.pack(">qiibI", 0, len(body) + 9, -1, 2, crc32c(body)) + body
