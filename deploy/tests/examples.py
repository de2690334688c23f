#!/usr/bin/env python3
"""Runs the shell examples of the documentation: examples.py [PAGE ...]

Each page gets a scratch directory, a broker, and its own network and process namespaces. The examples thus
use the documented ports, cannot reach anything else, and leave no process behind. Only `online` blocks run
outside, beforehand. docs/internals/testing.md describes the convention. With BENCH_BIN, the flags in examples
of millstream-bench are checked too. OFFLINE=1 leaves out the pages with `online` blocks.
run.sh describes REQUIRE and DEPLOY_CACHE.
"""
import concurrent.futures
import fcntl
import os
import pathlib
import re
import select
import shlex
import socket
import struct
import subprocess
import sys
import tempfile
import time

import pages

ROOT = pathlib.Path(__file__).resolve().parents[2]
PAGES = ("README.md", "docs/**/*.md", "deploy/**/*.md")
BINARY = os.path.abspath(os.environ["MILLSTREAM_BIN"])
BENCH = os.environ.get("BENCH_BIN")
CACHE = pathlib.Path(os.environ.get("DEPLOY_CACHE") or ROOT / "target/deploy").resolve() / "examples"
USER_NAMESPACE = ["--map-root-user"] if os.geteuid() else []
ISOLATE = ["unshare", *USER_NAMESPACE, "--net", "--uts", "--pid", "--mount-proc", "--kill-child"]
# These are moved into the scratch directory.
DIRECTORIES = re.compile(r"(?<![\w./~}-])/(etc/millstream|var/lib/millstream|opt/kafka|disk\d)\b")
TIMEOUT_S = 60
ONLINE_TIMEOUT_S = 900
PAGES_AT_ONCE = 4

STOP_BROKER = """#!/bin/bash
if read -r pid < {state}/pid && kill -s "${{1:-TERM}}" "$pid"; then
  while grep -qs '^State:.[^Z]' /proc/"$pid"/task/*/status; do sleep 0.02; done
fi 2> /dev/null
"""

# `millstream start` replaces the running broker, and returns once the new one accepts clients.
MILLSTREAM = """#!/bin/bash
[ "$1" = start ] && [[ " $* " != *" --help "* ]] || exec {binary} "$@"
stop-broker
: > {state}/log
{binary} "$@" --default pinning=off >> {state}/log 2>&1 &
echo $! > {state}/pid
until grep -q '^Try:' {state}/log; do
  kill -0 $! 2> /dev/null || {{ cat {state}/log; wait $!; exit; }}
  sleep 0.02
done
cat {state}/log
"""

PLAIN_MILLSTREAM = """#!/bin/bash
exec {binary} "$@"
"""

BROKER = """millstream start --auto-format --data-dir {state}/data --listen 127.0.0.1:9092 --http 127.0.0.1:9644 \\
  --set schema_registry=true"""

CLUSTER = """MILLSTREAM_BIN={binary} {root}/deploy/cluster.sh {state}/cluster > {state}/cluster.log 2>&1 &
until grep -qs '^Try:' {state}/cluster.log; do
  kill -0 $! || {{ cat {state}/cluster.log; break; }}
  sleep 0.1
done
kill -0 $!
export MILLSTREAM_BOOTSTRAP=127.0.0.1:19092
export CLUSTER_ID=$(sed -n 's/^cluster.id=//p' {state}/cluster/1/meta.properties)
sed 's/^node.id=.*/node.id=4/; s/,controller$//; s/:19092,.*/:49092/; /^cluster_id=/d; /auto.join/d
  s|^log.dirs=.*|log.dirs=/var/lib/millstream|' \\
  {state}/cluster/1.properties > server.properties"""


class MissingTool(Exception):
    """A program that an `online` block needs is not installed."""


def toolchain_environment():
    """The caller's environment, which may select compilers and mirrors, with downloads and builds in CACHE."""
    # Cargo and rustup must find their files when HOME is a scratch directory.
    rust = {"CARGO_HOME": os.path.expanduser("~/.cargo"), "RUSTUP_HOME": os.path.expanduser("~/.rustup")}
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("MILLSTREAM_")}
    return rust | inherited | {
        "MAVEN_OPTS": f"{os.environ.get('MAVEN_OPTS', '')} -XX:TieredStopAtLevel=1 -Dmaven.repo.local={CACHE}/maven",
        "PIP_CACHE_DIR": f"{CACHE}/pip",
        "PIP_COMPILE": "0",
        "GOMODCACHE": f"{CACHE}/go/modules",
        "GOCACHE": f"{CACHE}/go/build",
        # The cache can be deleted, and its entries do not depend on the scratch directory's path.
        "GOFLAGS": "-modcacherw -trimpath",
        "CARGO_BUILD_BUILD_DIR": f"{CACHE}/cargo",
        "CARGO_INCREMENTAL": "0",
        "CARGO_PROFILE_DEV_DEBUG": "0",
        "RUSTC_WORKSPACE_WRAPPER": "",
    }


def relocated(text, scratch):
    return DIRECTORIES.sub(lambda found: f"{scratch}{found[0]}", text)


def write(file, scratch):
    path = scratch / "work" / relocated(re.sub("^~", str(scratch / "user"), file.name), scratch)
    assert path.resolve().is_relative_to(scratch), f"{file.name} is outside the scratch directory"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(relocated(file.text, scratch))
    path.chmod(0o600)


class Shell:
    """One bash, which runs the commands of a page in order."""

    def __init__(self, scratch, manages_broker, environment):
        self.manages_broker = manages_broker
        self.scratch, self.state, self.work = scratch, scratch / "state", scratch / "work"
        for directory in ("state/bin", "user", "etc/millstream", "var/lib", "opt/kafka/config"):
            (scratch / directory).mkdir(parents=True, exist_ok=True)
        self.paths = {"binary": shlex.quote(BINARY), "state": self.state, "root": shlex.quote(str(ROOT))}
        (self.state / "pid").touch()
        scripts = {"millstream": MILLSTREAM if manages_broker else PLAIN_MILLSTREAM, "stop-broker": STOP_BROKER}
        for name, script in scripts.items():
            (self.state / "bin" / name).write_text(script.format(**self.paths))
            (self.state / "bin" / name).chmod(0o755)
        environment = environment | {"PATH": f"{self.state}/bin:{os.environ['PATH']}", "HOME": str(scratch / "user")}
        self.bash = subprocess.Popen(
            ["bash", "-o", "pipefail"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1,
            cwd=self.work, env=environment | {"LANG": "C.UTF-8", "TMPDIR": str(self.state)},
        )

    def run(self, text):
        """Returns the status and the output. The trap catches failures before the last command of a list."""
        output = self.state / "output"
        output.unlink(missing_ok=True)
        self.bash.stdin.write(
            f"failure=0; trap 'failure=$?' ERR\n{{ {relocated(text, self.scratch)}\n}} < /dev/null > {output} 2>&1\n"
            "echo $(($? ? $? : failure))\n"
        )
        is_done = select.select([self.bash.stdout], [], [], TIMEOUT_S)[0]
        status = self.bash.stdout.readline().strip() if is_done else f"no result after {TIMEOUT_S} s"
        return status, output.read_text(errors="replace").replace(str(self.scratch), "")

    def check(self, command):
        text, expected = command.text, str(command.status)
        if command.runs_on:
            # The command passes if it is still running when `timeout` ends it.
            text, expected = f"timeout 1 bash -o pipefail -c {shlex.quote(text)}", "124"
        if self.manages_broker:
            # `start` returns by itself here.
            text = re.sub(r"(millstream start .*?) &( sleep \d+)?(?=\s*(#|$))", r"\1", text)
        status, output = self.run(text)
        where = f"line {command.line}: `{command.text.splitlines()[0]}`"
        assert status == expected, f"{where}: exit status {status}: {output[-700:]}"
        if command.output is not None:
            assert pages.matches(command.output, output), f"{where} printed something else:\n{output[:2000]}"


def run_page(page, scratch):
    """Runs inside the namespaces."""
    socket.sethostname("localhost")
    with socket.socket() as any_socket:
        set_flags, up = 0x8914, 1
        fcntl.ioctl(any_socket, set_flags, struct.pack("16sH22x", b"lo", up))
    # These nodes' ports are in the ephemeral range, so a client connection could take one first.
    pathlib.Path("/proc/sys/net/ipv4/ip_local_reserved_ports").write_text("39092-39093,49092")
    environment = toolchain_environment() if page.online else {}
    shell = Shell(scratch, manages_broker=page.fixture != "no broker", environment=environment)
    fixture = {"broker": BROKER, "cluster": CLUSTER, "no broker": "true"}[page.fixture]
    status, output = shell.run(fixture.format(**shell.paths))
    assert status == "0", f"the page's broker did not start: {output[-700:]}"
    for step in page.steps:
        write(step, scratch) if isinstance(step, pages.File) else shell.check(step)


def check_exempt(command):
    """A command that is not run must still name existing scripts, subcommands and flags."""
    words = shlex.split(command.text.replace("\\\n", " "), comments=True)
    while words and re.match(r"[A-Z_]+=", words[0]):
        words.pop(0)
    if words and re.match(r"\.?[\w-]+/", words[0]):
        assert (ROOT / words[0]).is_file(), f"line {command.line}: {words[0]} does not exist"
    binary = words and {"millstream": BINARY, "millstream-bench": BENCH}.get(words[0])
    if binary:
        end = next((at for at, word in enumerate(words) if word[:1] in "|&<>"), len(words))
        # The parser rejects what it does not know before it reaches --help. Placeholders are not values.
        done = subprocess.run([binary, *words[1:end], "--help"], capture_output=True, text=True)
        is_known = done.returncode == 0 or re.search(r"invalid value '\$?[A-Z_]+'", done.stderr)
        assert is_known, f"line {command.line}: {done.stderr[:300]}"


def check_online(command, scratch):
    """Runs outside the namespaces, in a bash of its own, and with the caller's configuration files."""
    done = subprocess.run(
        ["timeout", str(ONLINE_TIMEOUT_S), "bash", "-e", "-o", "pipefail", "-c", command.text],
        cwd=scratch / "work", env=toolchain_environment(),
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace",
    )
    where = f"line {command.line}: `{command.text.splitlines()[0]}`"
    if done.returncode == 127 and os.environ.get("REQUIRE") != "1":
        raise MissingTool(f"{where}: {done.stdout.strip()[-200:]}")
    assert done.returncode == 0, f"{where}: exit status {done.returncode}: {done.stdout[-700:]}"


def run_examples(page, path):
    with tempfile.TemporaryDirectory(prefix="example-") as directory:
        scratch = pathlib.Path(directory)
        (scratch / "work").mkdir()
        for step in page.online:
            write(step, scratch) if isinstance(step, pages.File) else check_online(step, scratch)
        command = [*ISOLATE, sys.executable, __file__, "--isolated", path, scratch]
        done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr.strip()


def check_page(path):
    """Returns the line to print, or None for a page without examples."""
    name, started = os.path.relpath(path, ROOT), time.monotonic()
    try:
        page = pages.parse(path.read_text(), ROOT)
        for command in page.exempt:
            check_exempt(command)
        count = sum(isinstance(step, pages.Command) and step.is_shown for step in page.online + page.steps)
        if count:
            run_examples(page, path)
    except MissingTool as error:
        return f"skip examples: {name}: {error}"
    except (AssertionError, pages.Mistake) as error:
        return f"FAIL examples: {name}: {error}"
    if count or page.exempt:
        seconds = time.monotonic() - started
        return f"ok   examples: {name}: {count} commands run, {len(page.exempt)} exempt ({seconds:.1f} s)"


# Pages that must fail, each with a part of the message.
WRONG_PAGES = [
    ("```sh\nmillstream topic describe missing && true\n```", "exit status 1"),
    ("```sh\nfalse; true\n```", "exit status 1"),
    ("```sh\ntrue  # exits with 1\n```", "exit status 0"),
    ("```console\n$ echo a b\na ... c\n```", "printed something else"),
    ("```\nmillstream topic list\n```", "looks like shell"),
    ("Run:\n\n    millstream topic list", "would not be run"),
    ("> ```sh\n> true\n> ```", "would not be run"),
    ("<!-- online -->\n```sh\nbash later.sh\n```\n<!-- file: later.sh -->\n```\nexit 3\n```", "exit status 3"),
    ("<!-- online -->\n```console\n$ true\n```", "must be tagged `sh`"),
    ("<!-- tested by: missing.sh -->\n```sh\ntrue\n```", "does not exist"),
    ("<!-- tested by: LICENSE -->\n```sh\ntrue\n```", "neither a script nor a page"),
    ("<!-- not run: too slow -->\n```sh\ntrue\n```", "WHAT CI LACKS"),
    ("<!-- not run: needs a disk -->\n```sh\nmillstream topic list --missing\n```", "--missing"),
]


def check_wrong_pages():
    with tempfile.NamedTemporaryFile("w", suffix=".md") as file:
        path = pathlib.Path(file.name)
        for text, message in WRONG_PAGES:
            path.write_text(text + "\n")
            result = check_page(path) or ""
            if not (result.startswith("FAIL") and message in result):
                return f"FAIL examples: {text!r} must fail with `{message}`: {result}"
    return "ok   examples: wrong examples are detected"


def main(arguments):
    if arguments[:1] == ["--isolated"]:
        path, scratch = map(pathlib.Path, arguments[1:])
        try:
            return run_page(pages.parse(path.read_text(), ROOT), scratch)
        except AssertionError as error:
            return str(error)
    probe = subprocess.run([*ISOLATE, "true"], capture_output=True, text=True)
    if probe.returncode:
        return print(f"skip examples: namespaces are not allowed here: {probe.stderr.strip()}")
    paths = [pathlib.Path(it).resolve() for it in arguments]
    paths = paths or [path for pattern in PAGES for path in sorted(ROOT.glob(pattern))]
    if os.environ.get("OFFLINE") == "1":
        paths = [path for path in paths if "\n<!-- online" not in path.read_text()]
    # The slow pages start first.
    paths.sort(key=lambda path: not re.search("\n<!-- (cluster|online)", path.read_text()))
    has_failed = False
    with concurrent.futures.ThreadPoolExecutor(PAGES_AT_ONCE) as pool:
        results = [pool.submit(check_page, path) for path in paths]
        results += [] if arguments else [pool.submit(check_wrong_pages)]
        for line in filter(None, (result.result() for result in results)):
            # run.sh shows one line per check.
            print(line if arguments else line.replace("\n", " | "), flush=True)
            has_failed |= line.startswith("FAIL")
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
