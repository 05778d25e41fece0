"""Standard output and standard error that never block the process.

A pipe that nobody reads, a paused terminal or a slow disk blocks the writer, and with the event
loop everything that a node does. So each stream has a thread that writes, and a bounded queue for
it. Text that finds the queue full is dropped in whole lines and counted. Once the whole queue has
been written, lines are accepted again, and one of them reports how many are missing.

`output_in_threads` replaces `sys.stdout` and `sys.stderr`, because warnings, tracebacks and
libraries write there, too.
"""

import contextlib
import io
import os
import select
import sys
import threading
from collections import deque
from collections.abc import Callable, Iterator
from typing import Final, TextIO

from loguru import logger

from cluster.core.telemetry.metrics import Counter, Registry

DROPPED: Final = "hypercache_dist_output_lines_dropped_total"

WAITING_BYTES_MAX: Final = 1 << 20
"""Most bytes that may wait to be written: some 8,000 log lines."""

LINE_CHARS_MAX: Final = 1 << 16
"""Most characters of an unfinished line that are kept; longer lines are written in pieces."""

END_TIMEOUT_S: Final = 1.0
"""How long the process waits for unwritten output when it ends, for each stream."""


class Outlet(io.TextIOBase):
    """A text stream whose `write` never blocks.

    Attributes:
        dropped: counts lines that were lost.
    """

    encoding = "utf-8"
    errors = "backslashreplace"

    def __init__(
        self,
        descriptor: int,
        on_gap: Callable[[int], None],
        waiting_bytes_max: int = WAITING_BYTES_MAX,
    ) -> None:
        """Start empty; the thread starts with the first line.

        Args:
            descriptor: the descriptor to write to; it stays open.
            on_gap: called with the number of lines missing at this place, once lines are accepted
                again; runs in the writing thread.
            waiting_bytes_max: most bytes that may wait to be written.
        """
        self.dropped = Counter()
        self._descriptor: Final = descriptor
        self._on_gap: Final = on_gap
        self._waiting_bytes_max: Final = waiting_bytes_max
        self._changed: Final = threading.Condition()
        self._unfinished = ""  # the beginning of an unfinished line
        self._waiting: deque[bytes] = deque()
        self._waiting_bytes = 0  # including those that are being written
        self._full = False  # stays True until everything that waits has been written
        self._missing = 0  # lost lines that are not reported to `on_gap` yet
        self._thread: threading.Thread | None = None

    def writable(self) -> bool:
        """Return True."""
        return True

    def isatty(self) -> bool:
        """Whether the stream is a terminal."""
        return os.isatty(self._descriptor)

    def fileno(self) -> int:
        """Return the descriptor that the stream writes to."""
        return self._descriptor

    def write(self, text: str) -> int:
        """Queue complete lines; the beginning of an unfinished one waits for its end."""
        with self._changed:
            lines, newline, unfinished = (self._unfinished + text).rpartition("\n")
            ready = lines + newline
            if len(unfinished) > LINE_CHARS_MAX:
                ready += unfinished
                unfinished = ""
            self._unfinished = unfinished
            if ready:
                self._queue(ready)
        return len(text)

    def flush(self) -> None:
        """Queue the beginning of an unfinished line, too; returns at once."""
        with self._changed:
            unfinished = self._unfinished
            self._unfinished = ""
            if unfinished:
                self._queue(unfinished)

    def count_in(self, counter: Counter) -> None:
        """Count dropped lines with this counter from now on; earlier ones are added to it."""
        with self._changed:
            counter.add(self.dropped.value)
            self.dropped = counter

    def end(self, timeout_s: float) -> None:
        """Wait until everything is written, or until the timeout."""
        self.flush()
        with self._changed:
            self._changed.wait_for(lambda: not self._waiting_bytes, timeout_s)

    def _queue(self, text: str) -> None:
        """Pass text to the writing thread, which is started if need be; drop it without room."""
        data = text.encode(self.encoding, self.errors)
        size = self._waiting_bytes + len(data)
        if self._full or (self._waiting_bytes and size > self._waiting_bytes_max):
            self._full = True
            self._lose(data)
            return
        if self._thread is None:
            thread = threading.Thread(target=self._write_all, name="output", daemon=True)
            try:
                thread.start()
            except RuntimeError:  # too many threads just now: the next line tries again
                self._lose(data)
                return
            self._thread = thread
        self._waiting.append(data)
        self._waiting_bytes = size
        self._changed.notify_all()

    def _lose(self, data: bytes) -> None:
        lines = max(1, data.count(b"\n"))
        self._missing += lines
        self.dropped.add(lines)

    def _write_all(self) -> None:
        """Write queued lines, in a daemon thread, since it may block in the system for ever."""
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._waiting)
                data = self._waiting.popleft()
            written = self._write_one(data)
            missing = 0
            with self._changed:
                self._waiting_bytes -= len(data)
                if not written:
                    self._lose(data)
                if not self._waiting:
                    self._full = False
                    if written:
                        missing = self._missing
                        self._missing = 0
                self._changed.notify_all()
            if missing:
                self._on_gap(missing)

    def _write_one(self, data: bytes) -> bool:
        """Write to the descriptor. Returns False if the reader has gone or the disk is full."""
        rest = memoryview(data)
        while rest:
            try:
                rest = rest[os.write(self._descriptor, rest) :]
            except BlockingIOError:  # another user of the terminal has made it non-blocking
                select.select([], [self._descriptor], [])
            except OSError:
                return False
        return True


@contextlib.contextmanager
def output_in_threads() -> Iterator[None]:
    """Make standard output and error non-blocking while the block runs.

    At its end, unwritten output gets a bounded time. If a stream was closed when the process began,
    its output is discarded.
    """
    _occupy_standard_descriptors()
    before = sys.stdout, sys.stderr
    streams = [
        Outlet(_descriptor(sys.stdout), lambda lines: _tell_gap("standard output", lines)),
        Outlet(_descriptor(sys.stderr), lambda lines: _tell_gap("this log", lines)),
    ]
    sys.stdout, sys.stderr = streams
    try:
        yield
    finally:
        sys.stdout, sys.stderr = before
        for each in streams:
            each.end(END_TIMEOUT_S)


def add_output_metrics(registry: Registry) -> None:
    """Count the lost output lines of this process in the metrics of a node."""
    family = registry.counter(
        DROPPED,
        "Lines of standard output or error that were not read, or could not be written.",
        ("stream",),
    )
    for name, stream in (("stdout", sys.stdout), ("stderr", sys.stderr)):
        if isinstance(stream, Outlet):
            stream.count_in(family.labels(name))


def _tell_gap(where: str, lines: int) -> None:
    logger.warning("{} is missing {} lines: they could not be written in time", where, lines)


def _occupy_standard_descriptors() -> None:
    """Open descriptors 0 to 2 if they are closed.

    Otherwise a socket could get one of these numbers, and other code writes to them without
    checking.
    """
    for number in range(3):
        try:
            os.fstat(number)
        except OSError:
            os.open(os.devnull, os.O_RDWR)  # takes the lowest number that is free


def _descriptor(stream: TextIO | None) -> int:
    """Return the descriptor of a standard stream; the null device if it was closed."""
    return os.open(os.devnull, os.O_WRONLY) if stream is None else stream.fileno()
