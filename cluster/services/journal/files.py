"""Where a journal is kept: numbered segments in a directory, or a simulated disk.

A directory has several *series* of segments: the journal, and the log of each ordered database.
Everything that may wait for a disk is done in a thread.
"""

import contextlib
import copy
import os
import shutil
import time
from collections.abc import Callable, Iterator
from functools import partial
from hashlib import shake_128
from pathlib import Path
from typing import Final, Protocol

import trio

from cluster.core.journal.disk_errors import disk_remedy
from cluster.core.journal.disk_space import DiskSpace
from cluster.core.journal.frames import Stored
from cluster.core.owners.memory_sizes import UNLIMITED_BYTES
from cluster.errors import ConfigError
from cluster.services.journal.appender import Appender, FileAppender, needing_a_thread
from cluster.services.journal.directory_lock import SEGMENT_NAME, DirectoryLock
from cluster.services.journal.new_directory import create_directory
from cluster.services.journal.paged_file import PIECE_BYTES, PagedFile
from cluster.services.journal.syncing import open_synced, sync_directory, sync_file
from cluster.unix import require_unix

JOURNAL: Final = "journal"
"""The name of the journal's own series."""
OLD: Final = ".old"
"""The suffix of quarantined files."""
DAMAGED: Final = ".damaged"
"""The suffix of the segments that a node stopped using because of damage."""
VOID: Final = ".void"
"""The ending of the journal of void replicas, until the node has been refilled."""
HISTORY: Final = ".history"
"""The ending of the compacted segments that releases up to 0.10.0 retained."""
RESERVE: Final = f"{JOURNAL}.reserve"
"""The name of the file that only takes space; see `core.journal.disk_space`."""


def old_ending(boot: int, kind: str = OLD) -> str:
    """Return the suffix that all segments of one journal get when it is quarantined."""
    return f"{boot:016x}{kind}"


def startup_error(path: str, error: OSError) -> ConfigError:
    """Return the error that ends a node which cannot use its data directory."""
    remedy = disk_remedy(error.errno, "this node")
    return ConfigError(f"--data-dir: {error.filename or path}: {error.strerror}: {remedy}")


class JournalFiles(Protocol):
    """The segments of one series. All methods raise `OSError` if the disk fails."""

    disk_s: float
    """How long the disk has taken so far, without the waits for a thread and the event loop."""

    def series(self, name: str) -> "JournalFiles":
        """Return another series on the same disk."""

    async def last_numbers(self) -> dict[str, int]:
        """Return the highest number of each series on the disk, including quarantined segments."""

    async def sizes(self) -> list[tuple[int, int]]:
        """Return the numbers of the segments, ascending, with their bytes."""

    async def space(self) -> DiskSpace:
        """Measure the disk, which all series share."""

    async def set_reserve(self, size_bytes: int) -> None:
        """Keep this much space from all other files. If that fails, none is kept."""

    async def check_in_place(self) -> None:
        """Raise if the directory was deleted or replaced. Other methods would use a new one."""

    async def read(self, number: int) -> Stored:
        """Return a segment, which may be read only when its parts are looked at."""

    async def create(self, number: int, content: bytes) -> None:
        """Begin a segment, and sync it with its name; one of this number is replaced."""

    def appender(self) -> Appender:
        """Return a new appender for the segments, which the caller closes."""

    async def rewrite(self, number: int, start: int) -> None:
        """Write a segment again from an offset on, and sync it; from 0, its name too."""

    async def truncate(self, number: int, size: int) -> None:
        """Cut a segment off after this many bytes."""

    async def quarantined_bytes(self, ending: str | tuple[str, ...] = (OLD, DAMAGED)) -> int:
        """Return the size of the files with an ending, in all series."""

    async def end_void(self, *, keeps: bool) -> None:
        """Delete the files that end with `VOID`, or keep them with the ending `OLD`."""

    async def delete(self, number: int) -> None:
        """Delete a segment; returns once that is on the disk."""

    async def quarantine(self, number: int, why: str) -> None:
        """Rename a segment so that it ends with `.` and `why`: it is kept, and not read again."""

    async def delete_history(self) -> None:
        """Delete the files that end with `HISTORY`."""


class Directory:
    """A directory of the machine, locked for this process until `close`.

    A failed sync is never repeated. Linux reports the failure once and marks the pages as clean, so
    a second sync would succeed without writing them. Bytes and names are written again instead.

    Raises:
        ConfigError: it cannot be used; one line that says why.
    """

    def __init__(self, path: str) -> None:
        """Create the directory if there is none, and lock it."""
        require_unix("--data-dir")
        self._path: Final = Path(path).absolute()
        self._series = JOURNAL
        self.disk_s = 0.0
        try:
            create_directory(self._path, "--data-dir")
            self._lock: Final = DirectoryLock(self._path)
        except OSError as error:
            raise startup_error(path, error) from None

    def close(self) -> None:
        """Unlock the directory for other processes."""
        self._lock.close()

    def series(self, name: str) -> "Directory":
        """Return another series under the same lock."""
        other = copy.copy(self)
        other._series, other.disk_s = name, 0.0  # noqa: SLF001 - the same class
        return other

    async def last_numbers(self) -> dict[str, int]:
        """Return the highest number of each series, including quarantined segments."""
        files = await self._access(lambda: sorted(self._files()))
        matches = filter(None, (SEGMENT_NAME.match(name) for name, _ in files))
        return {match["series"]: int(match["number"]) for match in matches}

    async def sizes(self) -> list[tuple[int, int]]:
        """Return the numbers of the segments, ascending, with their bytes."""
        return await self._access(self._sizes)

    async def space(self) -> DiskSpace:
        """Measure the disk, which all series share."""
        return await self._in_thread(self._space)  # unlike a write, it adopts no new directory

    def _space(self) -> DiskSpace:
        own_bytes = sum(size for name, size in self._files() if SEGMENT_NAME.fullmatch(name))
        usage, reserve = shutil.disk_usage(self._path), self._path / RESERVE
        reserve_bytes = reserve.stat().st_size if reserve.exists() else 0
        if not usage.total:  # ramfs, a tmpfs without a limit, and many FUSE file systems
            return DiskSpace(UNLIMITED_BYTES, UNLIMITED_BYTES, own_bytes, reserve_bytes)
        return DiskSpace(usage.total, usage.free, own_bytes, reserve_bytes)

    async def set_reserve(self, size_bytes: int) -> None:
        """Keep this much space from all other files. If that fails, none is kept."""
        await self.check_in_place()
        await self._access(partial(self._set_reserve, self._path / RESERVE, size_bytes))

    def _set_reserve(self, path: Path, size_bytes: int) -> None:
        path.unlink(missing_ok=True)
        if not size_bytes:
            return
        try:
            with _opened(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL) as file:
                _write_all(file, shake_128().digest(size_bytes))  # zeros may be compressed
        except OSError:
            path.unlink(missing_ok=True)
            raise

    async def check_in_place(self) -> None:
        """Raise if the directory was deleted or replaced. Other methods would use a new one."""
        await self._in_thread(self._lock.check_in_place)

    def _sizes(self) -> list[tuple[int, int]]:
        found = ((SEGMENT_NAME.fullmatch(name), size) for name, size in self._files())
        return sorted((int(x["number"]), n) for x, n in found if x and x["series"] == self._series)

    def _files(self) -> Iterator[tuple[str, int]]:
        """Yield the names and sizes of the files of all series, except broken links."""
        for entry in [*os.scandir(self._path)]:
            if SEGMENT_NAME.match(entry.name):
                with contextlib.suppress(FileNotFoundError):
                    yield entry.name, entry.stat().st_size

    async def quarantined_bytes(self, ending: str | tuple[str, ...] = (OLD, DAMAGED)) -> int:
        """Return the size of the files with an ending, in all series."""
        return await self._access(
            lambda: sum(n for name, n in self._files() if name.endswith(ending))
        )

    async def end_void(self, *, keeps: bool) -> None:
        """Delete the files that end with `VOID`, or keep them with the ending `OLD`."""
        await self._access(partial(self._end_void, keeps=keeps))
        await self._access(self._sync_names)

    def _end_void(self, *, keeps: bool) -> None:
        for path in [self._path / name for name, _ in self._files() if name.endswith(VOID)]:
            if keeps:
                path.rename(path.with_suffix(OLD))
            else:
                path.unlink(missing_ok=True)

    async def truncate(self, number: int, size: int) -> None:
        """Cut a segment off after this many bytes."""
        await self._access(partial(os.truncate, self._at(number), size))

    async def read(self, number: int) -> Stored:
        """Open a segment, whose parts are read when they are looked at."""
        return await self._access(partial(PagedFile, Path(self._at(number))))

    async def create(self, number: int, content: bytes) -> None:
        """Begin a segment, and sync it with its name; one of this number is replaced."""
        await self._access(partial(self._create, Path(self._at(number)), content))

    def _create(self, path: Path, content: bytes) -> None:
        path.touch(0o600)  # even on a full disk, the next start then sees that this one has run
        with self._replacing(path) as file:
            _write_all(file, content)

    @contextlib.contextmanager
    def _replacing(self, path: Path) -> Iterator[int]:
        """Give a new file, which is synced and takes the place of `path` after the block."""
        beside = self._path / f"{self._series}.new"
        try:
            with _opened(beside, os.O_WRONLY | os.O_CREAT | os.O_TRUNC) as file:
                yield file
                sync_file(file)
            beside.replace(path)
        finally:
            beside.unlink(missing_ok=True)
        self._sync_names()

    def appender(self) -> Appender:
        """Return a new appender for the segments, which the caller closes."""
        return FileAppender(self._open_segment, self._note_took)

    def _open_segment(self, number: int) -> tuple[int, str]:
        self._lock.confirm()
        return open_synced(path := self._at(number)), path

    def _note_took(self, took_s: float) -> None:
        self.disk_s += took_s

    async def rewrite(self, number: int, start: int) -> None:
        """Write a segment again from an offset on, and sync it; from 0, its name too."""
        await self._access(partial(self._rewrite, Path(self._at(number)), start))

    def _rewrite(self, path: Path, start: int) -> None:
        with path.open("rb") as old:
            sync_file(old.fileno())  # this needs no space, and suffices unless a sync has failed
            in_place = start and os.access(path, os.W_OK)
            with _opened(path, os.O_WRONLY) if in_place else self._replacing(path) as new:
                os.lseek(new, old.seek(start if in_place else 0), os.SEEK_SET)
                while piece := old.read(PIECE_BYTES):
                    _write_all(new, piece)
                sync_file(new)

    def _sync_names(self) -> None:
        sync_directory(self._path)

    async def delete(self, number: int) -> None:
        """Delete a segment; returns once that is on the disk."""
        await self._access(partial(Path(self._at(number)).unlink, missing_ok=True))
        await self._access(self._sync_names)

    async def quarantine(self, number: int, why: str) -> None:
        """Rename a segment so that it ends with `.` and `why`, and is not read again."""
        path = Path(self._at(number))
        with contextlib.suppress(FileNotFoundError):  # it was deleted, or only the sync had failed
            await self._access(partial(path.rename, path.with_name(f"{path.name}.{why}")))
        await self._access(self._sync_names)

    async def delete_history(self) -> None:
        """Delete the files that end with `HISTORY`."""
        await self._access(self._delete_history)

    def _delete_history(self) -> None:
        for name in [name for name, _ in self._files() if name.endswith(HISTORY)]:
            (self._path / name).unlink(missing_ok=True)

    def _at(self, number: int) -> str:
        """Return the path of a segment, as a text: a `Path` costs more than a small write."""
        return f"{self._path}/{self._series}-{number:010}"

    async def _access[T](self, work: Callable[[], T]) -> T:
        """Run and time the work in a thread, after confirming the directory's lock."""
        return await self._in_thread(partial(self._timed, work))

    async def _in_thread[T](self, work: Callable[[], T]) -> T:
        """Access the disk in a thread, which is abandoned if the caller is cancelled.

        So a disk that hangs does not keep the process from ending. Late writes of such a thread do
        no harm: the next segment records how much of this one counts.
        """
        with needing_a_thread():
            return await trio.to_thread.run_sync(work, abandon_on_cancel=True)

    def _timed[T](self, work: Callable[[], T]) -> T:
        began = time.perf_counter()  # not the environment's clock: this only measures a duration
        try:
            self._lock.confirm()
            return work()
        finally:
            self._note_took(time.perf_counter() - began)


def _write_all(file: int, content: bytes) -> None:
    rest = memoryview(content)
    while rest:
        rest = rest[os.write(file, rest) :]


@contextlib.contextmanager
def _opened(path: str | Path, how: int) -> Iterator[int]:
    file = os.open(path, how | os.O_CLOEXEC, 0o600)
    try:
        yield file
    finally:
        os.close(file)
