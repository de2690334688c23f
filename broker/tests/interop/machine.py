#!/usr/bin/env python3
"""The broker keeps working on a constrained or unusual host: full disks, a file system without a size,
overlayfs, and a thread limit.

  machine.py DIR PORT COMMAND ...

`COMMAND ... DIR PORT` starts the broker on DIR/data and prints its pid, like broker.sh start. Run as root
under `unshare --mount --pid`, so that mounts and brokers end with this program. Checks that the host does not
allow are skipped.
"""
import os
import pathlib
import signal
import subprocess
import sys
import threading
import time

sys.path.insert(0, str(pathlib.Path(__file__).parent / "python"))

from kill_nine import Broker
from scenario import assert_equal
from swap import Client

DISK_BYTES = 512 << 20
PARTITIONS = 8
# Enough to start with on one core.
THREADS_MAX = 15
# An unused uid. Process limits do not apply to root.
USER = 61234
AS_USER = ("setpriv", f"--reuid={USER}", "--clear-groups")


class NotAllowed(Exception):
    """The reason why a check cannot run on this host."""


def need(*command):
    try:
        subprocess.run(command, check=True, capture_output=True, text=True)
    except FileNotFoundError:
        raise NotAllowed(f"no {command[0]} here") from None
    except subprocess.CalledProcessError as error:
        raise NotAllowed(error.stderr.strip()) from None


class BrokerDir:
    """The directory of a broker's data and log file, optionally on its own file system."""

    def __init__(self, directory, port, command):
        self.directory, self.port = directory, port
        self.broker = Broker(command, str(directory), port)
        directory.mkdir(parents=True)

    def start(self):
        self.broker.start()
        return Client(f"127.0.0.1:{self.port}")

    def on_disk(self, *make):
        image = self.directory.with_suffix(".image")
        with open(image, "wb") as file:
            file.truncate(DISK_BYTES)
        need(*make, image)
        need("mount", "-o", "loop", image, self.directory)


def use_up_blocks(directory):
    """Fills the file system with an unrelated file."""
    others, size = directory / "others", 0
    with open(others, "wb") as file:
        for step in (64 << 20, 1 << 20, 4096):
            try:
                while True:
                    os.posix_fallocate(file.fileno(), size, step)
                    size += step
            except OSError:
                pass
    return others


def use_up_inodes(directory):
    try:
        for number in range(DISK_BYTES >> 12):
            (directory / f"other-{number}").touch()
    except OSError:
        return
    raise AssertionError("there is an inode for every file")


def starts_on_full_disk(site, use_up, *make):
    """The broker must start, because deleting topics is the way to free space."""
    site.on_disk(*make)
    client = site.start()
    client.create("large")
    client.create("later")
    client.write(client.producer(), "large", [(0, None, os.urandom(900_000)) for _ in range(20)])
    site.broker.stop()
    use_up(site.directory)
    site.start()
    site.broker.kill()
    client = site.start()
    client.admin.delete_topics(["large"])["large"].result(30)
    client.write(client.producer(), "later", [(0, None, b"there is free space again")])


def recovers_from_full_disk(site, *make):
    """With copy-on-write, even overwriting data needs free space: on XFS after a reflink copy, on btrfs
    always.
    """
    site.on_disk(*make)
    client = site.start()
    client.create("orders", PARTITIONS)
    producer = client.producer()
    for _ in range(20):
        client.write(producer, "orders", [(at, None, b"before") for at in range(PARTITIONS)])
    need("cp", "-r", "--reflink=always", site.directory / "data", site.directory / "backup")
    others, meanwhile = use_up_blocks(site.directory), 0
    free_space = threading.Timer(5, subprocess.run, (["sh", "-c", f"truncate -s 0 {others} && sync -f {others}"],))
    free_space.start()
    while free_space.is_alive():
        client.write(producer, "orders", [(at, None, b"meanwhile") for at in range(PARTITIONS)])
        meanwhile += 1
    assert_equal([[value for _, _, value in records] for records in client.read("orders", PARTITIONS)], [[b"before"] * 20 + [b"meanwhile"] * meanwhile] * PARTITIONS, "orders")


def takes_records_without_size(site):
    need("mount", "-t", "tmpfs", "-o", "size=0", "tmpfs", site.directory)
    assert_equal(os.statvfs(site.directory).f_blocks, 0, "blocks in all")
    client = site.start()
    client.create("orders")
    time.sleep(2)  # By then each core has checked the free space.
    client.write(client.producer(), "orders", [(0, None, b"x")])


def deletes_topic_of_lower_layer(site):
    """The topic is in a container image's layer, whose directories overlayfs cannot rename."""
    client = site.start()
    client.create("seeded", 2)
    client.write(client.producer(), "seeded", [(0, None, b"old"), (1, None, b"old")])
    site.broker.stop()
    layers = site.directory / "layers"
    layers.mkdir()
    need("mount", "-t", "tmpfs", "tmpfs", layers)
    for name in ("upper", "work"):
        (layers / name).mkdir()
    (site.directory / "data").rename(site.directory / "image")
    (site.directory / "data").mkdir()
    need("mount", "-t", "overlay", "overlay", "-o", f"redirect_dir=off,lowerdir={site.directory}/image,upperdir={layers}/upper,workdir={layers}/work", site.directory / "data")
    client = site.start()
    client.admin.delete_topics(["seeded"])["seeded"].result(30)
    client.create("seeded", 2)
    client.write(client.producer(), "seeded", [(0, None, b"new")])
    assert_equal(client.read("seeded", 2), [[(0, None, b"new")], []], "the topic that was recreated")


def takes_records_with_few_threads(site):
    """At any thread limit, the broker either refuses to start and names the limit, or serves records."""
    need(*AS_USER, "true")
    data, binary, wrapper = (site.directory / name for name in ("data", "binary", "wrapper"))
    data.mkdir()
    os.chown(data, USER, -1)
    binary.touch()
    need("mount", "--bind", os.environ["MILLSTREAM_BIN"], binary)
    wrapper.write_text(f'#!/bin/sh\nexec {" ".join(AS_USER)} prlimit --nproc=$THREADS {binary} "$@"\n')
    wrapper.chmod(0o755)
    command, served = site.broker.command, 0
    for threads in range(1, THREADS_MAX + 1):
        site.broker.command = ["env", f"MILLSTREAM_BIN={wrapper}", f"THREADS={threads}", *command]
        try:
            client = site.start()
        except subprocess.CalledProcessError as refused:
            assert_equal(("ulimit -u" in refused.stderr, served), (True, 0), f"{threads} threads: {refused.stderr[-300:]}")
            continue
        client.create(f"of-{threads}", PARTITIONS)
        client.write(client.producer(), f"of-{threads}", [(at, None, bytes(900_000)) for at in range(PARTITIONS)])
        site.broker.kill()
        served += 1
    assert_equal(served > 0, True, f"started with {THREADS_MAX} threads")


EXT4, XFS, BTRFS = ("mkfs.ext4", "-q", "-F", "-m", "0"), ("mkfs.xfs", "-q"), ("mkfs.btrfs", "-q")
CHECKS = [
    ("a full disk does not keep the broker from starting, ext4", starts_on_full_disk, use_up_blocks, *EXT4),
    ("a full disk does not keep the broker from starting, XFS", starts_on_full_disk, use_up_blocks, *XFS),
    ("a full disk does not keep the broker from starting, btrfs", starts_on_full_disk, use_up_blocks, *BTRFS),
    ("a disk without inodes does not keep the broker from starting", starts_on_full_disk, use_up_inodes, *EXT4, "-N", "500"),
    ("a disk that was full for a moment accepts records again, XFS after a backup", recovers_from_full_disk, *XFS),
    ("a disk that was full for a moment accepts records again, btrfs after a backup", recovers_from_full_disk, *BTRFS),
    ("a file system that reports no size accepts records", takes_records_without_size),
    ("a topic of a container's image can be deleted and recreated", deletes_topic_of_lower_layer),
    ("a broker that can start no more threads accepts records", takes_records_with_few_threads),
]


def main():
    # PID 1 of a namespace ignores SIGTERM without a handler.
    signal.signal(signal.SIGTERM, lambda *_: os._exit(1))
    directory, port, command, failed = pathlib.Path(sys.argv[1]), int(sys.argv[2]), sys.argv[3:], 0
    for number, (name, run, *how) in enumerate(CHECKS):
        site, started_at = BrokerDir(directory / str(number), port, command), time.monotonic()
        try:
            run(site, *how)
            print(f"ok   machine: {name} ({time.monotonic() - started_at:.1f} s)", flush=True)
        except NotAllowed as why:
            print(f"skip machine: {name}: {why}", flush=True)
        except Exception as error:
            failed += 1
            print(f"FAIL machine: {name}: {type(error).__name__} {(getattr(error, 'stderr', None) or str(error))[-600:]}".replace("\n", " "), flush=True)
        if site.broker.pid:
            site.broker.kill()
    os._exit(failed != 0)


if __name__ == "__main__":
    main()
