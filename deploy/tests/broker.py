"""Runs the binary under test, as a broker in a temporary directory or as a command."""
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import urllib.error
import urllib.request

BINARY = os.environ["MILLSTREAM_BIN"]
# The broker would read MILLSTREAM_ variables as settings.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("MILLSTREAM_")}
TIMEOUT_S = 30


def free_ports():
    for port in range(31000, 32000):
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        yield port
    raise AssertionError("all ports from 31000 to 31999 are taken")


def free_port():
    return next(free_ports())


def until(condition, what):
    """Waits until `condition` returns a true value, and returns that value."""
    end = time.monotonic() + TIMEOUT_S
    while time.monotonic() < end:
        found = condition()
        if found:
            return found
        time.sleep(0.05)
    raise AssertionError(f"not within {TIMEOUT_S} s: {what}")


def get(url, timeout=TIMEOUT_S):
    """Returns the status and body of a page. The status is None if the connection fails."""
    try:
        with urllib.request.urlopen(url, timeout=timeout) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except OSError:
        return None, ""


class Broker:
    """A broker that runs for the duration of a `with` block."""

    def __init__(self, *arguments, listen=True, environment=None, command=(BINARY,)):
        self.directory = pathlib.Path(tempfile.mkdtemp(prefix="broker-"))
        self.port = free_port()
        self.address = f"127.0.0.1:{self.port}"
        self.log = self.directory / "log"
        options = ["start", "--auto-format", "--data-dir", str(self.directory / "data"), "--http", "127.0.0.1:0", "--set", "pinning=off"]
        if listen:
            options += ["--listen", self.address]
        with open(self.log, "w") as log:
            self.process = subprocess.Popen([*command, *options, *arguments], env=ENVIRONMENT | (environment or {}), stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def __enter__(self):
        try:
            self.http = until(self._http, "the broker is up")
        except BaseException:
            self.__exit__()
            raise
        return self

    def _http(self):
        """Returns the HTTP address from the startup banner, once the broker accepts clients."""
        if self.process.poll() is not None:
            raise AssertionError(f"exited with {self.process.returncode}: {self.output()[-600:]}")
        lines = [line.split()[1] for line in self.output().splitlines() if line.startswith("  metrics ")]
        return lines[0].removesuffix("/metrics") if lines and "\nTry:" in self.output() else None

    def __exit__(self, *_):
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait()
        shutil.rmtree(self.directory, ignore_errors=True)

    def output(self):
        return self.log.read_text()

    def stop(self):
        self.process.send_signal(signal.SIGTERM)
        return self.process.wait(TIMEOUT_S)

    def run(self, *arguments, stdin=""):
        return run(*arguments, "--bootstrap", self.address, stdin=stdin)


def run(*arguments, stdin=""):
    """Returns the command's output, or raises an error if it fails."""
    done = subprocess.run([BINARY, *arguments], env=ENVIRONMENT, input=stdin, capture_output=True, text=True, timeout=2 * TIMEOUT_S)
    if done.returncode:
        raise AssertionError(f"millstream {' '.join(arguments)} exited with {done.returncode}: {done.stdout[-300:]}{done.stderr[-300:]}")
    return done.stdout
