"""A simulated disk for one node: can be slow, full or lost, and lose power at any instant.

A power cut keeps what was synced, and nothing else for certain: other bytes may be missing, zero or
wrong, in any order, and a name that was just created, renamed or deleted may be as it was before.
A segment may end with the zeros that were written ahead, and its last append may be torn in them.
"""

# ruff: noqa: SLF001 - the series of a disk share their state

import errno
import os
import random
from collections.abc import Callable
from itertools import chain
from typing import Final

import attrs
import trio

from cluster.core.journal.disk_space import RESERVE_SHARE, DiskSpace
from cluster.services.journal.appender import Append, Appender
from cluster.services.journal.files import DAMAGED, JOURNAL, OLD, VOID

ALLOCATED_BYTES: Final = 512
"""Like the constant of `frames`, but in proportion to the small tables of simulations."""
SIZE_BYTES: Final = 1 << 40
"""The size of a disk unless another is set."""


@attrs.define
class _File:
    data: bytearray
    synced: int = 0
    is_torn: bool = False
    """Whether it ends with a part of a write for which there was no room."""
    has_zeros: bool = False
    """Whether zeros follow `data`. Only the next boot sees them."""

    def after_crash(self, rng: random.Random) -> "_File":
        data = self.data[: rng.choice((self.synced, rng.randint(self.synced, len(self.data))))]
        if rng.random() < 0.5:  # noqa: PLR2004 - a share
            data = self.data[:]
            start, end = sorted(rng.randint(self.synced, len(data)) for _ in range(2))
            data[start:end] = rng.choice((bytes, rng.randbytes))(end - start)
        if self.has_zeros:
            data += bytes(len(self.data) - len(data) + -len(self.data) % ALLOCATED_BYTES)
        return _File(data, len(data))


class MemoryFiles:
    """The segments of a journal in memory. The other series share its size, faults and power cuts.

    Attributes:
        size_bytes: the room for all files of all series, including the quarantined ones.
        latency_s: how long each access takes while the disk is well.
        delay_s: how much longer it takes now.
        failure: error number of each access; 0: none fails. With `errno.ENOSPC`, only writes do.
        crashes: how many crashes it has been through.
        deleted: numbers of deleted segments, in order.
        aside: the quarantined segments, by number and suffix.
        others: the other series on this disk, by name.
    """

    def __init__(
        self, crashes: int = 0, latency_s: float = 0.0, size_bytes: int = SIZE_BYTES
    ) -> None:
        """Start empty."""
        self.size_bytes = size_bytes
        self._reserve_bytes = self._segments_bytes = 0
        self.crashes: Final = crashes
        self.latency_s: Final = latency_s
        self.disk_s = 0.0
        self._files: Final[dict[int, _File]] = {}
        self._before: Final[dict[int, _File | None]] = {}
        """Names that have changed and are not synced, with the files that they had; None: none."""
        self.aside: Final[dict[tuple[int, str], bytes]] = {}
        self._all_aside: Final = [self.aside]
        """Like `_segments_bytes`, it covers all series of the disk."""
        self.others: Final[dict[str, MemoryFiles]] = {}
        self._disk = self
        """The series whose latency and faults apply."""
        self.deleted: Final[list[int]] = []
        self.delay_s = 0.0
        self.failure = 0
        self._faults: Final[list[tuple[float, int]]] = []
        self._changed = trio.Event()

    def after_crash(self, rng: random.Random) -> "MemoryFiles":
        """Return the disk as the next boot finds it, without its faults.

        Later writes of the crashed node do not change the returned disk.
        """
        disk = MemoryFiles(self.crashes + 1, self.latency_s, self.size_bytes)
        disk._reserve_bytes = self._reserve_bytes
        self._copy_after_crash(disk, rng)
        for name, other in self.others.items():
            other._copy_after_crash(disk.series(name), rng)
        return disk

    def _copy_after_crash(self, disk: "MemoryFiles", rng: random.Random) -> None:
        forgotten = {name: file for name, file in self._before.items() if rng.getrandbits(1)}
        for number, file in {**self._files, **forgotten}.items():
            if file is not None:
                disk._put(number, file.after_crash(rng))
        disk.aside.update(self.aside)

    def series(self, name: str) -> "MemoryFiles":
        """Return another series on this disk."""
        if name not in self.others:
            self.others[name] = MemoryFiles()
            self.others[name]._disk = self
            self._all_aside.append(self.others[name].aside)
        return self.others[name]

    async def last_numbers(self) -> dict[str, int]:
        """Return the highest number of each series, including quarantined segments."""
        return {
            name: max(numbers)
            for name, each in {JOURNAL: self, **self.others}.items()
            if (numbers := [*each._files, *(number for number, _ in each.aside)])
        }

    @property
    def used_bytes(self) -> int:
        """The room that all files on this disk take."""
        aside = chain(*map(dict.values, filter(None, self._disk._all_aside)))
        return self._disk._segments_bytes + sum(map(len, aside))

    @property
    def reserve_bytes(self) -> int:
        """The room that `set_reserve` has taken. It shrinks with a disk that gets a lower size."""
        return min(self._reserve_bytes, self.size_bytes // RESERVE_SHARE)

    @property
    def _free_bytes(self) -> int:
        disk = self._disk
        left_bytes = disk.size_bytes - disk.used_bytes - disk.reserve_bytes
        return 0 if disk.failure == errno.ENOSPC else max(0, left_bytes)

    async def space(self) -> DiskSpace:
        """Measure the disk. That takes no time, since a file system has these numbers in memory."""
        await trio.lowlevel.checkpoint()
        disk = self._disk
        own_bytes = disk._segments_bytes
        return DiskSpace(disk.size_bytes, self._free_bytes, own_bytes, disk.reserve_bytes)

    async def set_reserve(self, size_bytes: int) -> None:
        """Keep this much room from all other files."""
        await trio.lowlevel.checkpoint()
        self._disk._reserve_bytes = size_bytes

    def _failure_of(self, content: bytes) -> int:
        """Return the error number of writing this now; 0 if it succeeds."""
        return self._disk.failure or (errno.ENOSPC if len(content) > self._free_bytes else 0)

    @property
    def wasted_bytes(self) -> int:
        """The room that is taken by writes which failed for lack of room."""
        files = (file for each in (self, *self.others.values()) for file in each._files.values())
        return sum(len(file.data) - file.synced for file in files if file.is_torn)

    def damage(self, number: int, at: int) -> None:
        """Change one byte of a segment."""
        self._files[number].data[at] ^= 0xFF

    def break_down(self, delay_s: float, failure: int) -> Callable[[], None]:
        """Delay each access, or let it fail, until the returned function is called.

        Of several such faults, the longest delay and the latest failure apply.
        """
        fault = delay_s, failure
        self._faults.append(fault)
        self._look_at_faults()

        def end() -> None:
            if fault in self._faults:
                self._faults.remove(fault)
                self._look_at_faults()

        return end

    def _look_at_faults(self) -> None:
        self.delay_s = max((delay_s for delay_s, _ in self._faults), default=0.0)
        self.failure = next((failure for _, failure in self._faults[::-1] if failure), 0)
        self._changed.set()
        self._changed = trio.Event()

    def lose(self) -> None:
        """Lose all segments, as if the disk were replaced."""
        for each in (self, *self.others.values()):
            for number in [*each._files]:
                each._put(number, None)
            each._before.clear()

    def _file(self, number: int) -> _File:
        if number not in self._files:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
        return self._files[number]

    async def _wait(self, *, needs_room: bool = False) -> None:
        """Take the time of one access, which ends early if its fault does."""
        began, disk = trio.current_time(), self._disk
        await trio.sleep(disk.latency_s)
        while trio.current_time() < began + disk.delay_s:
            with trio.move_on_at(began + disk.delay_s):
                await disk._changed.wait()
        self.disk_s += trio.current_time() - began
        if disk.failure and (needs_room or disk.failure != errno.ENOSPC):
            raise OSError(disk.failure, os.strerror(disk.failure))

    def _put(self, number: int, file: _File | None) -> None:
        """Give a name to a file, or to none."""
        if replaced := self._files.pop(number, None):
            self._disk._segments_bytes -= len(replaced.data)
        if file is not None:
            self._files[number] = file
            self._disk._segments_bytes += len(file.data)

    async def _name(self, number: int, file: _File | None) -> None:
        """Like `_put`, but also sync the directory."""
        self._before.setdefault(number, self._files.get(number))
        self._put(number, file)
        await self._wait(needs_room=file is not None)
        self._before.clear()

    async def sizes(self) -> list[tuple[int, int]]:
        """Return the numbers of the segments, ascending, with their bytes."""
        await self._wait()
        return sorted((number, len(file.data)) for number, file in self._files.items())

    async def check_in_place(self) -> None:
        """Do nothing: this disk has no directory."""

    async def quarantined_bytes(self, ending: str | tuple[str, ...] = (OLD, DAMAGED)) -> int:
        """Return the size of the files with an ending, in all series."""
        aside = (
            x for each in (self._disk, *self._disk.others.values()) for x in each.aside.items()
        )
        return sum(len(data) for (_, why), data in aside if f".{why}".endswith(ending))

    async def end_void(self, *, keeps: bool) -> None:
        """Delete the files that end with `VOID`, or keep them with the ending `OLD`."""
        await self._wait()
        for number, why in [each for each in self.aside if each[1].endswith(VOID)]:
            data = self.aside.pop((number, why))
            if keeps:
                self.aside[number, why.removesuffix(VOID) + OLD] = data

    async def read(self, number: int) -> bytes:
        """Return all bytes of a segment."""
        return bytes(self._files[number].data)

    async def create(self, number: int, content: bytes) -> None:
        """Begin a segment, and sync it with its name; one of this number is replaced."""
        await self._wait()
        failure = self._failure_of(content)
        data = bytearray(b"" if failure else content)
        await self._name(number, _File(data, synced=len(data)))
        if failure:  # though it has ended meanwhile
            raise OSError(failure, os.strerror(failure))

    def appender(self) -> Appender:
        """Return a new appender for the segments."""
        return _MemoryAppender(self)

    async def append(self, number: int, content: bytes) -> None:
        """Add to a segment, without a sync."""
        await self._wait()
        file, failure = self._file(number), self._failure_of(content)
        file.has_zeros = True
        if failure:
            content = content[: len(content) // 2 if self._disk.failure else self._free_bytes]
        file.data += content
        self._disk._segments_bytes += len(content)
        if failure:
            file.is_torn = failure == errno.ENOSPC
            raise OSError(failure, os.strerror(failure))

    async def truncate(self, number: int, size: int) -> None:
        """Cut a segment off after this many bytes."""
        await self._wait()
        file = self._file(number)
        self._disk._segments_bytes -= max(0, len(file.data) - size)
        del file.data[size:]
        file.synced, file.is_torn, file.has_zeros = min(file.synced, size), False, False

    async def sync(self, number: int, start: int = 0) -> None:
        """Save a segment from an offset on. Bytes after a gap that is not saved do not count."""
        await self._wait()
        file = self._file(number)
        if start <= file.synced:
            file.synced = len(file.data)

    async def rewrite(self, number: int, start: int) -> None:  # noqa: ARG002 - see `JournalFiles`
        """Sync a segment; this disk forgets no write while it has power."""
        await self.sync(number)

    async def delete(self, number: int) -> None:
        """Delete a segment, and note its number in `deleted`."""
        await self._wait()
        await self._name(number, None)
        self.deleted.append(number)

    async def quarantine(self, number: int, why: str) -> None:
        """Move a segment to `aside`, where it is not read again."""
        await self._wait()
        self.aside[number, why] = bytes(self._file(number).data)
        await self._name(number, None)

    async def delete_history(self) -> None:
        """Do nothing: no earlier release has used this disk."""


class _MemoryAppender:
    """An `Appender` whose disk may fail or lose power between the write and the sync."""

    def __init__(self, files: MemoryFiles) -> None:
        self._files: Final = files
        self._begun, self._appends = trio.open_memory_channel[Append](1)

    def begin(self, append: Append) -> None:
        self._begun.send_nowait(append)

    async def ended(self) -> float:
        append, files = await self._appends.receive(), self._files
        await files.append(append.number, append.content)
        before_s = files.disk_s
        await files.sync(append.number, append.at)
        return files.disk_s - before_s

    def close(self) -> None:
        """Do nothing: only `ended` writes."""
