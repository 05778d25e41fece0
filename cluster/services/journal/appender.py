"""Appends to segments in a thread of its own, with one synchronous write each time.

**Invariant.** When `ended` returns, the appended bytes are on the disk, in the file that a restart
would find. That says nothing about other bytes, so a segment is synced when it is created.

Example: a segment has 100 bytes, and 200 are appended. The write continues with zeros up to 64 KiB.
The next 200 bytes replace some of these, which changes neither the size of the file nor its blocks,
so the file system has no metadata to save. Readers take the zeros for an unwritten end.

The two threads wake each other through pipes, whose calls release the GIL. A lock or queue would
wake the other thread while the GIL is held, only to let it sleep again.
"""

import errno
import os
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Final, NamedTuple, Protocol

import trio

from cluster.core.journal.frames import ALLOCATED_BYTES
from cluster.services.journal.syncing import write_synced

OPEN_S: Final = 1.0
"""How long a segment stays open. Opening it again also confirms the lock of its directory."""

_WRITE, _STOP = b"w", b"s"


@contextmanager
def needing_a_thread() -> Iterator[None]:
    """Raise `OSError` if a thread cannot start, so that this counts as a failure of the disk."""
    try:
        yield
    except RuntimeError as error:
        raise OSError(errno.EAGAIN, str(error)) from error


class Append(NamedTuple):
    """Bytes for a segment, the offset at which its frames end so far, and its step of growth."""

    number: int
    at: int
    content: bytes
    allocated_bytes: int = ALLOCATED_BYTES


class Appender(Protocol):
    """Adds to segments, one append at a time."""

    def begin(self, append: Append) -> None:
        """Begin to write, without waiting."""

    async def ended(self) -> float:
        """Wait until the next append is on the disk. Returns its seconds, or raises `OSError`."""

    def close(self) -> None:
        """Abandon the current append. `ended` is not called again, and `begin` writes nothing."""


class FileAppender:
    """An `Appender` for files. A disk that hangs holds only its thread, which is a daemon.

    The first append starts the thread. If that is impossible, it fails, and the next tries again.

    Args:
        open_segment: opens a segment with `open_synced`, in the thread; returns it and its path.
        note_took: called with the duration of each append, also of a failed one.
    """

    def __init__(
        self, open_segment: Callable[[int], tuple[int, str]], note_took: Callable[[float], None]
    ) -> None:
        self._open_segment: Final = open_segment
        self._note_took: Final = note_took
        self._has_thread = False
        """Whether the pipes may be used. The thread closes them when it stops."""
        self._wants_thread = trio.Event()
        self._append: Append | None = None
        self._error: Exception | None = None
        self._took_s = self._open_until = 0.0
        self._number = 0
        """The open segment; 0: there is none. It and the attributes below belong to the thread."""
        self._file = self._inode = self._size = 0
        self._path = ""

    def begin(self, append: Append) -> None:
        """See `Appender`."""
        self._append = append
        if self._has_thread:
            os.write(self._signal_begin, _WRITE)
        else:
            self._wants_thread.set()

    async def ended(self) -> float:
        """See `Appender`."""
        if not self._has_thread:
            await self._wants_thread.wait()
            self._wants_thread = trio.Event()
            self._start_thread()
            os.write(self._signal_begin, _WRITE)
        await trio.lowlevel.wait_readable(self._ends)
        os.read(self._ends, 1)
        self._note_took(self._took_s)
        if self._error is not None:
            raise self._error
        return self._took_s

    def close(self) -> None:
        """See `Appender`."""
        if self._has_thread:
            self._has_thread = False
            os.write(self._signal_begin, _STOP)

    def _start_thread(self) -> None:
        with ExitStack() as pipes, needing_a_thread():
            self._begins, self._signal_begin = _pipe(pipes)
            self._ends, self._signal_end = _pipe(pipes)
            trio.lowlevel.start_thread_soon(self._run, lambda outcome: outcome.unwrap(), "journal")
            self._pipes, self._has_thread = pipes.pop_all(), True

    def _run(self) -> None:
        while os.read(self._begins, 1) == _WRITE:
            began, self._error = time.perf_counter(), None
            try:
                self._write(began)
            except Exception as error:  # noqa: BLE001 - `ended` raises it
                self._error = error
                self._close_file()
            self._took_s = time.perf_counter() - began
            os.write(self._signal_end, _WRITE)
        self._close_file()
        self._pipes.close()

    def _write(self, now: float) -> None:
        append, self._append = self._append, None
        assert append is not None, "it is set before the signal"
        if append.number != self._number or now > self._open_until or not self._is_in_place():
            self._open(append)
            self._open_until = now + OPEN_S
        content = append.content
        if (end := append.at + len(content)) > self._size:
            self._size = end + -end % min(append.allocated_bytes, ALLOCATED_BYTES)
            content += bytes(self._size - end)
        write_synced(self._file, content, append.at)

    def _is_in_place(self) -> bool:
        """Whether the open file is still at its path, and nobody else has changed its size."""
        try:
            found = os.stat(self._path)  # noqa: PTH116 - a `Path` costs more than a small write
        except OSError:
            return False  # opening it again tells why
        return found.st_ino == self._inode and found.st_size == self._size

    def _open(self, append: Append) -> None:
        self._close_file()
        self._file, self._path = self._open_segment(append.number)
        self._number = append.number
        found = os.fstat(self._file)
        self._inode, self._size = found.st_ino, found.st_size
        if self._size < append.at:
            raise OSError(errno.ENOENT, "a journal file was truncated")

    def _close_file(self) -> None:
        if self._number:
            self._number = 0
            with suppress(OSError):  # each write has reported its own result
                os.close(self._file)


def _pipe(stack: ExitStack) -> tuple[int, int]:
    """Return the ends of a new pipe, which are closed with the stack."""
    ends = os.pipe()
    for each in ends:
        stack.callback(os.close, each)
    return ends
