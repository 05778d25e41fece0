"""Runs a node whose machine or code has a defect that the node itself knows nothing about.

    python faulty_node.py [--defect NAME]... [--behind SECONDS] [--open-files N]
        --switches PREFIX NODE_OPTIONS...

A defect is active while the file `PREFIX.NAME` exists. Unlike `--chaos`, it leaves no fault record.
`PREFIX.syncs` gets the wall-clock start and the duration of each sync.
"""

import argparse
import errno
import fcntl
import os
import resource
import runpy
import sys
import time
from functools import partial
from pathlib import Path

import trio

SLOW_SYNC_S = 0.08


def stuck_ordered(is_active):
    from cluster.redis.ordered.actor import OrderedActor  # noqa: PLC0415 - after the clock is set

    receive = OrderedActor.receive

    async def receive_or_hang(self, ctx, message):
        while is_active():  # noqa: ASYNC110 - the switch is a file
            await trio.sleep(0.1)
        receive(self, ctx, message)

    OrderedActor.never_waits = False
    OrderedActor.receive = receive_or_hang


def crashing_replicator(is_active):
    from cluster.services.replicator.replicator import Replicator  # noqa: PLC0415 - as above

    receive = Replicator.receive

    def receive_or_crash(self, ctx, message):
        if is_active():
            raise ZeroDivisionError("division by zero")
        receive(self, ctx, message)

    Replicator.receive = receive_or_crash


def slow_disk(is_active):
    _before_each_sync(is_active, lambda: time.sleep(SLOW_SYNC_S))


def hanging_disk(is_active):
    def hang():
        while is_active():
            time.sleep(0.1)

    _before_each_sync(is_active, hang)


def failing_disk(is_active):
    def fail():
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    _before_each_sync(is_active, fail)


def _around_each_sync(around):
    """Wrap the calls that wait for the disk. The journal's only `pwrite` is synchronous."""
    os.fsync, os.pwrite = partial(around, os.fsync), partial(around, os.pwrite)


def _before_each_sync(is_active, disturb):
    def disturbed(sync, *arguments):
        if is_active():
            disturb()
        return sync(*arguments)

    _around_each_sync(disturbed)


def log_syncs(path):
    log = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND)

    def logged(sync, *arguments):
        since_s = time.time()
        result = sync(*arguments)
        os.write(log, f"{since_s} {time.time() - since_s}\n".encode())
        return result

    _around_each_sync(logged)
    vars(fcntl).pop("F_FULLFSYNC", None)


def set_clock_back(seconds):
    time_ns = time.time_ns
    time.time_ns = lambda: time_ns() - seconds * 10**9
    time.time = lambda: time.time_ns() / 1e9


DEFECTS = {
    each.__name__: each
    for each in (stuck_ordered, crashing_replicator, slow_disk, hanging_disk, failing_disk)
}


def main():
    parser = argparse.ArgumentParser(allow_abbrev=False)
    parser.add_argument("--defect", choices=DEFECTS, action="append", default=[])
    parser.add_argument("--behind", type=int)
    parser.add_argument("--open-files", type=int)
    parser.add_argument("--switches", required=True)
    arguments, sys.argv[1:] = parser.parse_known_args()
    if arguments.behind:
        set_clock_back(arguments.behind)
    if arguments.open_files:
        resource.setrlimit(resource.RLIMIT_NOFILE, (arguments.open_files,) * 2)
    for name in arguments.defect:
        DEFECTS[name](Path(f"{arguments.switches}.{name}").exists)
    log_syncs(f"{arguments.switches}.syncs")
    runpy.run_module("cluster.node", run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    main()
