"""The files of a shared node, by which its users and its keeper find each other.

Only locks tell who is alive. The system releases them when a process ends, however it does, so no
file is ever stale and no process id is trusted:

* `users.lock`: each user holds it shared, and forked processes inherit that. Whoever holds it
  exclusively knows that there is no user, and tells the keeper by this to end the node.
* `node.lock`: held by the keeper and its node, until both have ended.
* `address.json`: counts only while the keeper locks it, which it does while the node serves.

A cleaner of old files may delete a locked file. So the directory itself is locked like
`users.lock`, and `journal` like `node.lock`.
"""

import json
import os
import shlex
import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from cluster.errors import ConfigError
from cluster.unix import IS_UNIX

if IS_UNIX:
    import fcntl

USERS_LOCK: Final = "users.lock"
NODE_LOCK: Final = "node.lock"
ADDRESS: Final = "address.json"
JOURNAL: Final = "journal"
LOG: Final = "node.log"
TOKEN: Final = "client.token"  # noqa: S105 - the name of the file
SECRET: Final = "node.secret"  # noqa: S105 - as above
IDENTITIES: Final = "identities.toml"

_OWN: Final = (USERS_LOCK, NODE_LOCK, ADDRESS, LOG, TOKEN, SECRET, IDENTITIES)
_KNOWN: Final = (*_OWN, "lost+found")

LAYOUT: Final = 1
"""Version of these files and rules. Releases with the same one can use each other's node."""

POLL_S: Final = 0.02
"""Pause between two attempts at a lock. Waiting in `flock` has no deadline, and blocks gevent."""

_ADDRESS_BYTES_MAX: Final = 1 << 16


def check(directory: Path) -> None:
    """Check that the directory is for this user's node alone.

    Rights that others were given, as by `fsGroup` of Kubernetes, are taken back.

    Raises:
        ConfigError: it is not.
        OSError: it cannot be read.
    """
    found = directory.stat()
    if not stat.S_ISDIR(found.st_mode):
        raise ConfigError(f"{directory} is a file, not a directory")
    if found.st_uid != os.geteuid():
        raise ConfigError(
            f"{directory} belongs to user {found.st_uid}, and this is user {os.geteuid()}: run as "
            "that user, or give each user a directory"
        )
    names = sorted(each.name for each in directory.iterdir())
    foreign = [name for name in names if name not in _KNOWN and not name.startswith(".")]
    journal_files = directory.glob(f"{JOURNAL}/*")
    is_journal_ours = all(each.name.startswith((JOURNAL, "lock")) for each in journal_files)
    if is_journal_ours:
        foreign = [name for name in foreign if name != JOURNAL or (directory / name).is_file()]
    was_used_by_node = JOURNAL in names and (USERS_LOCK in names or IDENTITIES in names)
    if foreign and not was_used_by_node:
        raise ConfigError(f"{directory} has other files, such as {foreign[0]!r}: name an empty one")
    if found.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        is_public = found.st_mode & stat.S_IWOTH and JOURNAL not in names  # such as an empty /tmp
        if is_public or any(each.st_uid != found.st_uid for _, each in own_files(directory)):
            mend = f"chmod go-w {shlex.quote(str(directory))}"
            raise ConfigError(f"other users can change {directory}: {mend}")
        directory.chmod(0o700)


def own_files(directory: Path) -> Iterator[tuple[Path, os.stat_result]]:
    """Yield the files of node and keeper that exist, each with its status."""
    for path in (*(directory / name for name in (*_OWN, JOURNAL)), *directory.glob(f"{JOURNAL}/*")):
        with suppress(FileNotFoundError):
            yield path, path.lstat()


def open_lock(path: Path) -> int:
    """Open a directory or file for `try_lock`; a file is created if there is none."""
    is_file = path.name in {USERS_LOCK, NODE_LOCK}
    return os.open(path, os.O_RDWR | os.O_CREAT if is_file else os.O_RDONLY, 0o600)


def try_lock(kind: int, *descriptors: int) -> bool:
    """Lock each descriptor with `fcntl.LOCK_SH` or `LOCK_EX`; False at the first that is busy."""
    try:
        for each in descriptors:
            fcntl.flock(each, kind | fcntl.LOCK_NB)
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
    try:
        os.lockf(descriptor, os.F_TLOCK, 0)  # unlike `flock`, others can test it without taking it
        with open(descriptor, "w", encoding="utf-8", closefd=False) as file:
            file.write(text)
        beside.replace(path)
    except OSError:  # on a full disk, the keeper tries again and again
        os.close(descriptor)
        raise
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
            except BlockingIOError, PermissionError:
                serves = True
            published = json.loads(file.read(_ADDRESS_BYTES_MAX))
    except FileNotFoundError, ValueError:  # a power cut may have left half of it
        return {}, False
    if not isinstance(published, dict) or "layout" not in published:
        return {}, False
    if published["layout"] != LAYOUT:
        raise ConfigError(
            f"{directory} belongs to release {published.get('release')} of HyperCache: use that "
            "release, or another directory"
        )
    return published, serves
