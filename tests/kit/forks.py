"""Tests that fork while trio runs."""

import os
import signal
from collections.abc import Awaitable, Callable

import trio


def run_and_fork(main: Callable[[], Awaitable[None]]) -> None:
    """Run a function; a child that it has forked never continues with the tests, however it
    ends.
    """
    parent = os.getpid()
    try:
        trio.run(main)
    finally:
        if os.getpid() != parent:
            os.kill(os.getpid(), signal.SIGKILL)
