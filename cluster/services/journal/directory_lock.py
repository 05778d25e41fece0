"""Keeps a data directory for one process, even if the directory is moved or deleted.

**Invariant.** A node touches only the directory that is at its path, and only while it holds the
`lock` file there. So a restart finds everything that was acknowledged.

Example: the directory of n1 is moved away, and its writes fail. Someone creates the directory
again. A second node is refused, because n1 has also reserved the path. n1 locks the new directory
at its next access, misses its segments, and saves everything again.
"""

import errno
import os
import re
import socket
import threading
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

import xxhash

from cluster.unix import IS_UNIX

if IS_UNIX:
    import fcntl

SEGMENT_NAME: Final = re.compile(r"(?P<series>journal|ordered-[0-9]{2})-(?P<number>[0-9]{10})")
"""The name of a segment. Quarantined ones also have a suffix."""

_IN_USE: Final = "the directory is used by another process"
_GONE: Final = "the directory was deleted or moved"


class DirectoryLock:
    """The lock of a directory and its path, until `close`. Methods raise `OSError`."""

    def __init__(self, path: Path) -> None:
        self._path: Final = path
        self._lock_path: Final = f"{path}/lock"
        self._relocking: Final = threading.Lock()
        """Each series has its own threads, and a second `flock` would look like another process."""
        with ExitStack() as held:
            self._file = held.enter_context(ExitStack())
            self._reserve_path(held)
            self._lock()
            self.close: Final = held.pop_all().close

    def _reserve_path(self, held: ExitStack) -> None:
        """On Linux, bind an abstract socket named after the path. It accepts no connections."""
        try:
            mounts = Path("/proc/self/ns/mnt").stat().st_ino  # containers use the same paths
            name = xxhash.xxh3_128_hexdigest(bytes(self._path.resolve()))
            held.enter_context(socket.socket(socket.AF_UNIX)).bind(f"\0hypercache/{mounts}/{name}")
        except OSError as error:  # without a reservation, the first to lock a new directory gets it
            if error.errno == errno.EADDRINUSE:
                raise OSError(errno.EBUSY, _IN_USE) from None

    def _lock(self) -> None:
        with ExitStack() as opened:
            file = os.open(self._lock_path, os.O_RDWR | os.O_CREAT, 0o600)
            opened.callback(os.close, file)
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError, PermissionError:
                raise OSError(errno.EBUSY, _IN_USE) from None
            self._directory, self._locked = self._path.stat(), os.fstat(file)
            self._file.close()
            self._file.push(opened.pop_all())

    def _is_in_place(self) -> bool:
        with suppress(FileNotFoundError, NotADirectoryError):
            return os.path.samestat(self._locked, os.stat(self._lock_path))  # noqa: PTH116 - faster
        return False

    def check_in_place(self) -> None:
        """Check that the locked file is still at its path, without locking a new one."""
        if not self._is_in_place():
            raise OSError(errno.ENOTDIR, _GONE)

    def confirm(self) -> None:
        """Check that the locked file is still at its path, and lock a new one if it is not."""
        if not self._is_in_place():
            with self._relocking:
                if not self._is_in_place():
                    self._lock_again()

    def _lock_again(self) -> None:
        if not self._path.is_dir():
            raise OSError(errno.ENOTDIR, _GONE)
        is_replaced = not os.path.samestat(self._directory, self._path.stat())
        if is_replaced and any(SEGMENT_NAME.fullmatch(x.name) for x in self._path.iterdir()):
            raise OSError(errno.ENOTEMPTY, "the directory was replaced by one with another journal")
        self._lock()
