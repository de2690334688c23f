#!/usr/bin/env python3
"""Tests the notifications to systemd, including that they stop while one core is stuck."""
import ctypes
import os
import pathlib
import socket
import tempfile
import time

from broker import Broker, get
from checks import NotAllowed, check

PING_INTERVAL_S = 0.5
# Constants of ptrace(2) and waitpid(2).
SEIZE, INTERRUPT, DETACH, ALL_CHILDREN = 0x4206, 0x4207, 17, 0x40000000


class Systemd:
    """systemd's side of the sd_notify protocol."""

    def __init__(self):
        self.path = f"{tempfile.mkdtemp(prefix='notify-')}/socket"
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.bind(self.path)

    def command(self, binary):
        """WATCHDOG_PID must be the broker's pid, which `exec` preserves."""
        variables = f"NOTIFY_SOCKET={self.path} WATCHDOG_USEC={int(4e6 * PING_INTERVAL_S)} WATCHDOG_PID=$$"
        return "sh", "-c", f'{variables} exec "$@"', "sh", binary

    def receives(self, word, within_s):
        """Whether this notification arrives in time. Others are ignored."""
        end = time.monotonic() + within_s
        while (left := end - time.monotonic()) > 0:
            self.socket.settimeout(left)
            try:
                if word in self.socket.recv(4096).decode().split():
                    return True
            except TimeoutError:
                pass
        return False

    def drain(self):
        self.socket.settimeout(0)
        try:
            while self.socket.recv(4096):
                pass
        except BlockingIOError:
            pass


class Stuck:
    """Suspends a thread for the duration of a `with` block."""

    def __init__(self, pid, name):
        tasks = pathlib.Path(f"/proc/{pid}/task")
        self.thread = next(int(task.name) for task in tasks.iterdir() if (task / "comm").read_text().strip() == name)
        self.libc = ctypes.CDLL(None, use_errno=True)

    def _trace(self, request):
        if self.libc.ptrace(request, self.thread, None, None) == -1:
            raise NotAllowed(f"ptrace: {os.strerror(ctypes.get_errno())}")

    def __enter__(self):
        self._trace(SEIZE)
        self._trace(INTERRUPT)
        os.waitpid(self.thread, ALL_CHILDREN)

    def __exit__(self, *_):
        self._trace(DETACH)


def stuck_core():
    """Watchdog pings stop while a core is stuck, and /livez and /metrics show it."""
    systemd = Systemd()
    with Broker("--shards", "2", command=systemd.command(os.environ["MILLSTREAM_BIN"])) as broker:
        assert systemd.receives("READY=1", 10)
        assert systemd.receives("WATCHDOG=1", 10)
        with Stuck(broker.process.pid, "core-1"):
            time.sleep(PING_INTERVAL_S)
            systemd.drain()
            assert not systemd.receives("WATCHDOG=1", 4 * PING_INTERVAL_S), "a stuck core is hidden"
            assert get(f"{broker.http}/livez") == (503, "core 1 does not respond\n")
            started = time.monotonic()
            _, metrics = get(f"{broker.http}/metrics")
            # The alert MillstreamCoreStuck counts on this.
            assert 5 <= time.monotonic() - started < 8, time.monotonic() - started
            assert 'core="0"' in metrics and 'core="1"' not in metrics
        assert systemd.receives("WATCHDOG=1", 10)
        assert get(f"{broker.http}/readyz") == (200, "ok\n")
        assert broker.stop() == 0, broker.output()
        assert systemd.receives("STOPPING=1", 10)


check("watchdog", stuck_core)
