"""Checks, record batches and a broker for the benchmarks that are written in Python."""

import http.client
import json
import os
import socket
import struct
import subprocess
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path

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


class Broker:
    def __init__(self, binary, directory):
        self.binary, self.data, self.log = binary, directory / "data", directory / "log"
        self.process = self.cluster_id = None
        with ExitStack() as held:
            self.ports = {
                name: held.enter_context(socket.create_server((HOST, 0))).getsockname()[1]
                for name in ("kafka", "metrics", "registry", "rest")
            }

    def address(self, name):
        return f"{HOST}:{self.ports[name]}"

    def connect(self, name):
        connection = socket.create_connection((HOST, self.ports[name]), TIMEOUT_S)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return connection

    def start(self, *settings):
        command = [self.binary, "start", "--dev", "--shards", "1", "--data-dir", self.data]
        command += ["--listen", self.address("kafka"), "--http", self.address("metrics")]
        command += ["--set", f"schema_registry_listen={self.address('registry')}"]
        command += ["--set", f"rest_listen={self.address('rest')}"]
        command += [f"--set={it}" for it in settings]
        with self.log.open("w") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        wait_until("the broker listens", self.is_listening)
        self.cluster_id = json.loads(self.http("rest", "/v3/clusters"))["data"][0]["cluster_id"]

    def is_listening(self):
        require(self.process.poll() is None, f"the broker exited:\n{self.log.read_text()}")
        try:
            for name in self.ports:
                self.connect(name).close()
        except ConnectionRefusedError:
            return False
        return True

    def stop(self):
        self.process.terminate()
        require(self.process.wait(TIMEOUT_S) == 0, f"the broker failed:\n{self.log.read_text()}")

    def close(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def run(self, *arguments, stdin=""):
        command = [self.binary, *arguments, "--bootstrap", self.address("kafka")]
        done = subprocess.run(command, input=stdin, text=True, capture_output=True, timeout=TIMEOUT_S)
        require(done.returncode == 0, done.stderr)

    def http(self, name, path, body=None):
        with closing(http.client.HTTPConnection(self.address(name), timeout=TIMEOUT_S)) as connection:
            connection.request("POST" if body else "GET", path, body, {"Content-Type": "application/json"})
            response = connection.getresponse()
            text = response.read().decode()
        require(response.status == 200, f"{path}: {text}")
        return text

    def produced_records(self):
        lines = self.http("metrics", "/metrics").splitlines()
        return sum(int(it.split()[-1]) for it in lines if it.startswith("millstream_produced_records_total"))

    def cpu_seconds(self):
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
