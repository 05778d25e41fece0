"""A simulated disk for one journal: can be slow, full or lost, and lose power at any instant.

A power cut keeps what was synced, and nothing else for certain: other bytes may be missing, zero or
wrong, in any order, and a name that was just created, renamed or deleted may be as it was before.
A segment may end with the zeros that were written ahead, and its last append may be torn in them.
"""

import errno
import os
import random
from collections.abc import Callable
from typing import Final

import attrs
import trio

from cluster.services.journal.appender import Append, Appender
from cluster.services.journal.files import DAMAGED, OLD, VOID

ALLOCATED_BYTES: Final = 512
"""Like the constant of `frames`, but in proportion to the small tables of simulations."""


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
    """The segments of one journal in memory.

    Attributes:
        latency_s: how long each access takes while the disk is well.
        delay_s: how much longer it takes now.
        failure: error number of each access; 0: none fails. With `errno.ENOSPC`, only writes do.
        crashes: how many crashes it has been through.
        deleted: numbers of deleted segments, in order.
        aside: the quarantined segments, by number and suffix.
        history: the compacted segments that are retained.
        room_bytes: the space that would be free without these.
    """

    def __init__(self, crashes: int = 0, latency_s: float = 0.0) -> None:
        """Start empty."""
        self.crashes: Final = crashes
        self.latency_s: Final = latency_s
        self.disk_s = 0.0
        self._files: Final[dict[int, _File]] = {}
        self._before: Final[dict[int, _File | None]] = {}
        """Names that have changed and are not synced, with the files that they had; None: none."""
        self.aside: Final[dict[tuple[int, str], bytes]] = {}
        self.history: Final[dict[int, bytes]] = {}
        self.room_bytes = 64 << 20
        self.deleted: Final[list[int]] = []
        self.delay_s = 0.0
        self.failure = 0
        self._faults: Final[list[tuple[float, int]]] = []
        self._changed = trio.Event()

    def after_crash(self, rng: random.Random) -> "MemoryFiles":
        """Return the disk as the next boot finds it, without its faults.

        Later writes of the crashed node do not change the returned disk.
        """
        disk = MemoryFiles(self.crashes + 1, self.latency_s)
        forgotten = {name: file for name, file in self._before.items() if rng.getrandbits(1)}
        for number, file in {**self._files, **forgotten}.items():
            if file is not None:
                disk._files[number] = file.after_crash(rng)
        disk.aside.update(self.aside)
        disk.history.update(self.history)
        return disk

    @property
    def wasted_bytes(self) -> int:
        """The room that is taken by writes which failed for lack of room."""
        return sum(len(file.data) - file.synced for file in self._files.values() if file.is_torn)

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
        self._files.clear()
        self.history.clear()
        self._before.clear()

    def _file(self, number: int) -> _File:
        if number not in self._files:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
        return self._files[number]

    async def _wait(self, *, needs_room: bool = False) -> None:
        """Take the time of one access, which ends early if its fault does."""
        began = trio.current_time()
        await trio.sleep(self.latency_s)
        while trio.current_time() < began + self.delay_s:
            with trio.move_on_at(began + self.delay_s):
                await self._changed.wait()
        self.disk_s += trio.current_time() - began
        if self.failure and (needs_room or self.failure != errno.ENOSPC):
            raise OSError(self.failure, os.strerror(self.failure))

    async def _name(self, number: int, file: _File | None) -> None:
        """Give a name to a file, or to none, and sync the directory."""
        self._before.setdefault(number, self._files.pop(number, None))
        if file is not None:
            self._files[number] = file
        await self._wait(needs_room=file is not None)
        self._before.clear()

    async def sizes(self) -> list[tuple[int, int]]:
        """Return the numbers of the segments, ascending, with their bytes."""
        await self._wait()
        return sorted((number, len(file.data)) for number, file in self._files.items())

    async def check_in_place(self) -> None:
        """Do nothing: this disk has no directory."""

    async def quarantined_bytes(self, ending: str | tuple[str, ...] = (OLD, DAMAGED)) -> int:
        """Return the size of all files with an ending."""
        return sum(len(data) for (_, why), data in self.aside.items() if f".{why}".endswith(ending))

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
        failure = self.failure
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
        file = self._file(number)
        file.has_zeros = True
        file.data += content[: len(content) // 2] if self.failure else content
        if self.failure:
            file.is_torn = self.failure == errno.ENOSPC
            raise OSError(self.failure, os.strerror(self.failure))

    async def truncate(self, number: int, size: int) -> None:
        """Cut a segment off after this many bytes."""
        await self._wait()
        file = self._file(number)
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

    async def move_to_history(self, number: int) -> None:
        """Like `delete`, but keep the file with the ending `HISTORY`."""
        if number in self._files:
            self.history[number] = bytes(self._files[number].data)
        await self.delete(number)

    async def history_sizes(self) -> list[tuple[int, int]]:
        """Like `sizes`, for the segments in the history."""
        return sorted((number, len(data)) for number, data in self.history.items())

    async def delete_history(self, number: int) -> None:
        """Delete a segment of the history."""
        self.history.pop(number, None)

    async def free_bytes(self) -> int:
        """Return the free space on the disk."""
        return self.room_bytes - sum(map(len, self.history.values()))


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
        self._begun.close()
