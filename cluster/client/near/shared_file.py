"""The memory-mapped file through which the processes of a host share a near cache.

Invariant: all live users of one identity map the same file, and none ever waits for another.

The file is `/dev/shm/hypercache-UID/DIGEST/RANDOM`. It is the only file in its directory, because
the directory is installed by a rename, which fails if the target is not empty. Every user holds a
shared lock on the file's first byte. Files without such a lock are removed whenever a process opens
or closes a cache.

A new user takes that lock and then gives the file a new random name. Suppose that process A finds
the file unused, and is stopped before removing it. B opens and renames it. When A resumes, its name
no longer exists, so B keeps the file. If A is faster, B's rename fails and B creates a new file.

Locks belong to open file descriptions, so the kernel releases those of a killed process.
"""

import errno
import functools
import hashlib
import mmap
import os
import stat
import struct
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from cluster.client.drivers import host
from cluster.client.drivers.at_exit import clean_up_after
from cluster.client.near.shared_table import LAYOUT, memory_size
from cluster.unix import IS_UNIX

if IS_UNIX:
    import fcntl

DIRECTORY: Final = Path("/dev/shm")  # noqa: S108 - only a private subdirectory is used
OPEN_ATTEMPTS: Final = 200
"""An attempt fails only if another process has just opened or removed the file."""
RESERVE_BYTES: Final = 16 * 1024 * 1024
"""A new file leaves this much free for other programs, or a quarter of a smaller file system."""

_BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")
_CLOCK_OFFSETS: Final = Path("/proc/self/timens_offsets")
_NETWORK: Final = Path("/proc/self/ns/net")
_IN_USE_AT: Final = 0
_FLOCK: Final = struct.Struct("hhqqi4x")  # type, whence, start, length, pid
# Python omits these constants if it was built with old kernel headers.
_F_OFD_GETLK: Final = 36
_F_OFD_SETLK: Final = 37


class SharedFile:
    """`TableMemory` backed by a file, which threads and forked children may share.

    Args:
        identity: processes share a file if they pass the same identity and size, and have the same
            user, boot, clock and network namespace. It may contain secrets, since only its digest
            is stored.
        size: the file size in bytes; see `memory_size`.
        directory: a memory-backed file system. Defaults to `DIRECTORY`.

    Raises:
        OSError: this is not Linux, there is not enough space, or the directory is not private.
    """

    def __init__(self, identity: bytes, size: int, directory: Path | None = None) -> None:
        if not _is_supported():
            raise OSError(errno.ENOTSUP, "a shared near cache requires Linux")
        size = memory_size(size)
        root = _private_directory(directory or DIRECTORY)
        home = root / _digest(identity, size)
        _remove_unused(root, keep=home)
        self._in_use: Final = [_join(home)]
        """The descriptor that keeps the file from being removed; empty after `close`."""
        self._lockers: Final[dict[int, _Descriptor]] = {}
        """One descriptor per process id, since an inherited one shares the parent's locks."""
        self._leave: Final = functools.partial(_leave, root, self._in_use, self._lockers)
        clean_up_after(self, self._leave)
        try:
            mapped = self._in_use[0].reopen()  # a mapping would keep the locks of its descriptor
            self.buffer: Final = _map(mapped, size)
        except OSError:
            self.close()
            raise

    def is_current(self) -> bool:
        """Whether the file is still usable; if not, the caller should open it again.

        It may have been deleted or truncated, or the process may have changed its user.
        """
        return any(
            status.st_nlink and status.st_size >= len(self.buffer) and status.st_uid == os.geteuid()
            for status in (os.fstat(each.number) for each in self._in_use)
        )

    def run_locked(self, at: int, change: Callable[[], bool]) -> bool:
        """See `TableMemory.run_locked`."""
        locker = self._lockers.get(host.process_id()) or self._new_locker()
        if locker is None:
            return False
        caller = object()
        try:
            if locker.holders.setdefault(at, caller) is not caller:
                return False
            try:
                locker.lock(at, fcntl.F_WRLCK)
            except BlockingIOError:
                return False
            return change()
        finally:
            if locker.holders.get(at) is caller:
                try:
                    locker.lock(at, fcntl.F_UNLCK)
                finally:  # a signal handler may raise as the system call returns
                    del locker.holders[at]

    def _new_locker(self) -> "_Descriptor | None":
        self._lockers.clear()
        try:
            return self._lockers.setdefault(host.process_id(), self._in_use[0].reopen())
        except IndexError, OSError:  # closed, out of descriptors, or running as another user
            return None

    def close(self) -> None:
        """Remove the file if this was its last user. Calls in other threads can still finish."""
        self._leave()


class _Descriptor:
    """A file descriptor that closes with its last reference, and thus never while in use."""

    def __init__(self, path: Path, flags: int = 0) -> None:
        self.number: Final = os.open(path, os.O_RDWR | flags, 0o600)
        self.holders: Final[dict[int, object]] = {}
        """The holder of each locked byte, because the kernel does not distinguish threads."""

    def __del__(self, close: Callable[[int], None] = os.close) -> None:
        # Not `weakref.finalize`, which stops working while the exit handlers run.
        if hasattr(self, "number"):
            close(self.number)

    def reopen(self) -> "_Descriptor":
        """Return a descriptor of the same file that has its own locks."""
        return _Descriptor(Path(f"/proc/self/fd/{self.number}"))

    def lock(self, at: int, kind: int) -> None:
        _gil_holding_fcntl()(self.number, _F_OFD_SETLK, _FLOCK.pack(kind, os.SEEK_SET, at, 1, 0))

    def is_locked(self, at: int) -> bool:
        wanted = _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, at, 1, 0)
        conflict: int = _FLOCK.unpack(fcntl.fcntl(self.number, _F_OFD_GETLK, wanted))[0]
        return conflict != fcntl.F_UNLCK


@functools.cache
def _gil_holding_fcntl() -> Callable[[int, int, bytes], object]:
    """Return an `fcntl` that keeps the GIL, for commands that never wait.

    The standard one releases it. Next to a busy thread, a poll would then lose 5 ms for each lock
    and unlock, and entries would lapse before it is applied.
    """
    try:
        import ctypes  # noqa: PLC0415 - some builds of Python lack it

        libc = ctypes.PyDLL(None, use_errno=True)
        function = getattr(libc, "fcntl64", None) or libc.fcntl  # `_FLOCK` has 64-bit offsets
    except ImportError, OSError, AttributeError:
        return fcntl.fcntl
    function.argtypes = ctypes.c_int, ctypes.c_int  # the third argument is variadic

    def call(descriptor: int, command: int, argument: bytes) -> None:
        if function(descriptor, command, argument) < 0:
            number = ctypes.get_errno()
            raise OSError(number, os.strerror(number))

    return call


def _is_supported() -> bool:
    return sys.platform == "linux"


def _map(file: _Descriptor, size: int) -> mmap.mmap:
    flags = mmap.MAP_SHARED
    if sys.platform == "linux":
        _check_space(file, size)
        # Touching an unallocated page on a full file system would raise SIGBUS.
        os.posix_fallocate(file.number, 0, size)
        flags |= mmap.MAP_POPULATE  # much cheaper than a fault per page during requests
    return mmap.mmap(file.number, size, flags)


def _check_space(file: _Descriptor, size: int) -> None:
    """Reject a file that leaves too little space, as a failed allocation briefly uses it all."""
    space = os.fstatvfs(file.number)  # first, since another process may be allocating this file
    missing = size - os.fstat(file.number).st_blocks * 512
    reserve = min(RESERVE_BYTES, space.f_blocks * space.f_frsize // 4)  # 0 without a size limit
    if missing > 0 and reserve and space.f_bavail * space.f_frsize < missing + reserve:
        raise OSError(errno.ENOSPC, f"{DIRECTORY} needs {size + reserve:,} free bytes")


def _private_directory(parent: Path) -> Path:
    root = parent / f"hypercache-{os.geteuid()}"
    root.mkdir(0o700, exist_ok=True)
    status = root.lstat()
    if not stat.S_ISDIR(status.st_mode) or status.st_uid != os.geteuid() or status.st_mode & 0o077:
        raise PermissionError(errno.EACCES, "not a private directory of this user", str(root))
    return root


def _digest(identity: bytes, size: int) -> str:
    """Return the name of a cache, whose users must agree on times and node addresses."""
    offsets = _CLOCK_OFFSETS.read_bytes() if _CLOCK_OFFSETS.exists() else b""
    network = _NETWORK.stat().st_ino if _NETWORK.exists() else 0
    parts = LAYOUT, size, _BOOT_ID.read_bytes(), offsets, network, identity
    return hashlib.sha256(repr(parts).encode()).hexdigest()


def _random_name() -> str:
    return host.entropy(16).hex()


def _join(home: Path) -> _Descriptor:
    """Open or create the file in a directory, and mark it as in use."""
    for _ in range(OPEN_ATTEMPTS):
        with suppress(FileNotFoundError):
            path = next(home.glob("*"), None) or _create(home)
            descriptor = _Descriptor(path, os.O_NOFOLLOW)
            descriptor.lock(_IN_USE_AT, fcntl.F_RDLCK)
            path.rename(home / _random_name())
            return descriptor
    raise OSError(errno.EBUSY, "the file was replaced during every attempt to open it", str(home))


def _create(home: Path) -> Path:
    """Create a directory with an empty file. If another process won, the path does not exist."""
    name = _random_name()
    draft = home.with_name(name)
    draft.mkdir(0o700)
    try:
        (draft / name).touch(0o600)
        draft.rename(home)
    except OSError as error:
        _remove_if_unused(draft)
        if error.errno not in (errno.ENOTEMPTY, errno.EEXIST):
            raise
    return home / name


def _leave(root: Path, in_use: list[_Descriptor], lockers: dict[int, _Descriptor]) -> None:
    in_use.clear()
    lockers.clear()
    with suppress(OSError):  # the directory was deleted, or the process has changed its user
        _remove_unused(root)


def _remove_unused(root: Path, keep: Path | None = None) -> None:
    for home in root.iterdir():
        if home != keep:
            _remove_if_unused(home)


def _remove_if_unused(home: Path) -> None:
    with suppress(OSError):  # still in use, or another process was faster
        for path in home.iterdir():
            if not _Descriptor(path, os.O_NOFOLLOW).is_locked(_IN_USE_AT):
                path.unlink()
        home.rmdir()
