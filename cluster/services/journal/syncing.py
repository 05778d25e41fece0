"""Makes files and their names survive a power cut."""

import errno
import os
from pathlib import Path

from cluster.unix import IS_UNIX

if IS_UNIX:
    import fcntl

REFUSALS = frozenset((errno.EINVAL, errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY))
"""The errors by which a file system says that it does not offer a kind of sync."""


def sync_file(descriptor: int) -> None:
    """Wait until everything written to an open file is on the medium.

    On macOS `fsync` only reaches the cache of the drive, so `F_FULLFSYNC` is used wherever the
    file system offers it.

    Raises:
        OSError: the data may not be on the medium.
    """
    full_sync: int | None = getattr(fcntl, "F_FULLFSYNC", None)
    if full_sync is not None:
        try:
            fcntl.fcntl(descriptor, full_sync)
        except OSError as error:
            if error.errno not in REFUSALS:  # `fsync` could succeed now, and hide the loss
                raise
        else:
            return
    os.fsync(descriptor)


def open_synced(path: str) -> int:
    """Open an existing file for `write_synced`."""
    return os.open(path, os.O_WRONLY | os.O_DSYNC)


def write_synced(descriptor: int, content: bytes, at: int) -> None:
    """Write at an offset, and wait until these bytes, but no others, are on the medium."""
    written = os.pwrite(descriptor, content, at)
    while written < len(content):
        written += os.pwrite(descriptor, content[written:], at + written)
    if hasattr(fcntl, "F_FULLFSYNC"):  # on macOS, `O_DSYNC` only reaches the cache of the drive
        sync_file(descriptor)


def sync_directory(path: Path) -> None:
    """Wait until the names that were created, renamed or deleted in a directory are on the medium.

    Some network file systems cannot sync directories. There it does nothing.

    Raises:
        OSError: the directory cannot be opened, or the names may not be on the medium.
    """
    try:
        descriptor = os.open(path, os.O_RDONLY)
    except PermissionError:  # a user may be allowed to create files in it, but not to list them
        os.sync()
        return
    try:
        sync_file(descriptor)
    except OSError as error:
        if error.errno not in REFUSALS:
            raise
    finally:
        os.close(descriptor)
