"""Looks at a shared node from outside, without becoming its user."""

import fcntl
import os
import signal
from contextlib import suppress

from cluster.errors import Timeout, Unavailable
from cluster.local import directory as files
from tests.kit.waiting import block_until


def once_back(read, key):
    """Read a key as soon as the client has found its node again; calls fail until then."""

    def attempt():
        with suppress(Timeout, Unavailable):
            return [read(key)]

    return block_until(attempt)[0]


def pids(directory):
    """Return the ids of `keeper` and `node`; empty while no node serves."""
    said, serves = files.read_address(directory)
    return said["pids"] if serves else {}


def has_ended(directory):
    """Whether neither keeper nor node is left."""
    with (directory / files.NODE_LOCK).open("a") as lock:
        return files.try_lock(fcntl.LOCK_EX, lock.fileno())


def end_what_is_left(directory):
    """After a failed test."""
    if (directory / files.NODE_LOCK).exists() and not has_ended(directory):
        for pid in pids(directory).values():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
