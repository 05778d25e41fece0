"""The files of a shared node, by which its users and its keeper find each other.

Only locks tell who is alive. The system releases them when a process ends, however it does, so no
file is ever stale and no process id is trusted:

* `users.lock`: each user holds it shared, and forked processes inherit that. Whoever holds it
  exclusively knows that there is no user, and tells the keeper by this to end the node.
* `node.lock`: held by the keeper and its node, until both have ended.
* `address.json`: counts only while the keeper locks it, which it does while the node serves.
"""

import fcntl
import json
import os
import stat
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from cluster.errors import ConfigError

USERS_LOCK: Final = "users.lock"
NODE_LOCK: Final = "node.lock"
ADDRESS: Final = "address.json"
JOURNAL: Final = "journal"
LOG: Final = "node.log"
TOKEN: Final = "client.token"  # noqa: S105 - the name of the file
SECRET: Final = "node.secret"  # noqa: S105 - as above
IDENTITIES: Final = "identities.toml"

_KNOWN: Final = (USERS_LOCK, NODE_LOCK, ADDRESS, LOG, TOKEN, SECRET, IDENTITIES, "lost+found")

LAYOUT: Final = 1
"""Version of these files and rules. Releases with the same one can use each other's node."""

POLL_S: Final = 0.02
"""Pause between two attempts at a lock. Waiting in `flock` has no deadline, and blocks gevent."""

_ADDRESS_BYTES_MAX: Final = 1 << 16


def prepare(directory: Path) -> None:
    """Create the directory if there is none, and check that it is for this user's node alone.

    Raises:
        ConfigError: it is not.
        OSError: it cannot be created or read.
    """
    with suppress(FileExistsError):
        directory.mkdir(0o700, parents=True)
    found = directory.stat()
    if not stat.S_ISDIR(found.st_mode):
        raise ConfigError(f"{directory} is a file, not a directory")
    if found.st_uid != os.geteuid():
        raise ConfigError(
            f"{directory} belongs to user {found.st_uid}, and this is user {os.geteuid()}: run as "
            "that user, or give each user a directory"
        )
    if found.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        raise ConfigError(f"other users can change {directory}: chmod go-w {directory}")
    names = sorted(each.name for each in directory.iterdir())
    foreign = [name for name in names if name not in _KNOWN and not name.startswith(".")]
    if foreign and not (JOURNAL in names and {USERS_LOCK, IDENTITIES} & {*names}):
        raise ConfigError(f"{directory} has other files, such as {foreign[0]!r}: name an empty one")


def open_lock(path: Path) -> int:
    """Open a file for `try_lock`; it is created if there is none."""
    return os.open(path, os.O_RDWR | os.O_CREAT, 0o600)


def try_lock(descriptor: int, kind: int) -> bool:
    """Take `fcntl.LOCK_SH` or `LOCK_EX` if that is possible now; returns whether it was."""
    try:
        fcntl.flock(descriptor, kind | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def is_at(descriptor: int, path: Path) -> bool:
    """Whether a descriptor is still open, and its file was neither deleted nor replaced."""
    try:
        return os.path.samestat(os.fstat(descriptor), path.stat())
    except OSError:
        return False


def write_private(path: Path, text: str) -> int:
    """Replace a file in one step by one that only this user can read.

    Returns:
        Its descriptor. Until that is closed, the file is locked for `read_address`.
    """
    beside = path.with_name(f".{path.name}.new")
    beside.unlink(missing_ok=True)
    descriptor = os.open(beside, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
    os.lockf(descriptor, os.F_TLOCK, 0)  # unlike `flock`, others can test it without taking it
    with open(descriptor, "w", encoding="utf-8", closefd=False) as file:
        file.write(text)
    beside.replace(path)
    return descriptor


def read_address(directory: Path) -> tuple[dict[str, Any], bool]:
    """Return what a keeper has last written about its node, and whether that node serves now.

    Raises:
        ConfigError: the directory belongs to a release with another layout.
    """
    try:
        with (directory / ADDRESS).open("rb") as file:
            serves = False
            try:
                os.lockf(file.fileno(), os.F_TEST, 0)
            except (BlockingIOError, PermissionError):
                serves = True
            said = json.loads(file.read(_ADDRESS_BYTES_MAX))
    except (FileNotFoundError, ValueError):  # a power cut may have left half of it
        return {}, False
    if not isinstance(said, dict) or "layout" not in said:
        return {}, False
    if said["layout"] != LAYOUT:
        raise ConfigError(
            f"{directory} belongs to release {said.get('release')} of HyperCache: use that "
            "release, or another directory"
        )
    return said, serves
