"""Stands by for one user of a shared node, and starts a keeper whenever there is none.

A keeper ends with the service that has started it, and fails once its release is deleted. This
process belongs to the service of its own user, and starts that user's release. A thread would not
do: programs fork, and are patched by gevent.

Its arguments are the path of `node.lock` and the keeper's command. It ends with its standard input,
which the user and its forks hold open. It runs as a script and imports little, to stay small.
"""

# ruff: noqa: PTH112, PTH120, PTH123, PTH208 - pathlib imports much

import fcntl
import os
import select
import signal
import sys

PAUSE_S, PAUSE_MAX_S = 1.0, 16.0
"""Between two looks; it doubles while no keeper stays."""


def part_from_user() -> None:
    """Keep nothing of a web server: neither its listening sockets nor its way with signals."""
    os.closerange(3, max(map(int, os.listdir("/dev/fd"))) + 1)
    for number in (signal.SIGCHLD, signal.SIGTERM, signal.SIGINT):
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    os.umask(0o077)


def _is_locked(path: str) -> bool:
    try:
        with open(path, "rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


def _stand_by(node_lock: str, *keeper: str) -> None:
    """Run the command `keeper` whenever no node runs, until the input ends or the folder goes."""
    standard_input = 0
    pause_s = PAUSE_S
    while True:
        readable, _, _ = select.select([standard_input], [], [], pause_s)
        if readable or not os.path.isdir(os.path.dirname(node_lock)):
            return
        if not _is_locked(node_lock):
            os.spawnv(os.P_WAIT, keeper[0], keeper)  # noqa: S606 - it logs why no node starts
        pause_s = PAUSE_S if _is_locked(node_lock) else min(2 * pause_s, PAUSE_MAX_S)


if __name__ == "__main__":
    part_from_user()
    os.setsid()
    if not os.fork():
        for stream in (1, 2):
            os.dup2(os.open(os.devnull, os.O_WRONLY), stream)
        _stand_by(*sys.argv[1:])
