"""Ends the processes of a launcher that died without ending them (SIGKILL, a lost terminal).

It reads `+PID` and `-PID` lines from its launcher on standard input. At the end of the input it
kills every process that is still listed, and exits. On systems with process file descriptors, it
cannot hit another process that has got the same pid. It runs as a script (`python -I
launch/guard.py`), imports only the standard library, and is not part of the cluster.
"""

import contextlib
import os
import signal
import sys
from collections.abc import Iterable


def guard(lines: Iterable[str]) -> None:
    """Read all lines, then kill the processes that are still listed."""
    watched: dict[int, int | None] = {}
    for line in lines:
        pid = int(line[1:])
        if line[0] == "+":
            with contextlib.suppress(ProcessLookupError):
                watched[pid] = _descriptor(pid)
        else:
            descriptor = watched.pop(pid, None)
            if descriptor is not None:
                os.close(descriptor)
    for pid, descriptor in watched.items():
        with contextlib.suppress(ProcessLookupError):
            _kill(pid, descriptor)


def _descriptor(pid: int) -> int | None:
    return os.pidfd_open(pid) if hasattr(os, "pidfd_open") else None


def _kill(pid: int, descriptor: int | None) -> None:
    if descriptor is not None:
        signal.pidfd_send_signal(descriptor, signal.SIGKILL)
    else:
        os.kill(pid, signal.SIGKILL)


if __name__ == "__main__":
    guard(sys.stdin)
