"""Writes trace files: a stream of msgpack objects, with a header followed by records.

The header is a map; every record is an array of the 14 fields of `TraceRecord`, in order. A
separate task writes them from a bounded buffer. Records that do not fit are dropped and counted, so
tracing never slows an actor down. A write error stops the tracing, but not the node.

Another program, such as logrotate, may empty, rename or remove the file. The writer then begins a
new one under the same name.
"""

import contextlib
import errno
import io
import itertools
import logging
import math
import os
import stat
import threading
from collections import deque
from pathlib import Path
from typing import Any, Final

import msgpack
import trio

from actors._messaging.current_actor import ACTIVE, NOBODY
from actors._trace import FIELDS, Kind, Record, TraceLog
from actors._trace_files.sampling import TraceSample

FORMAT: Final = "actors-trace"
VERSION: Final = 1
BUFFER_MAX: Final = 50_000  # records waiting to be written
SLICE: Final = 500  # records serialized at a time, about 0.3 ms
GATHER_S: Final = 0.05  # records are collected this long and written together
# How often to check for a rotated file while sampling leaves nothing to write.
CHECK_S: Final = 1.0
FILE_BYTES_MAX: Final = 4 << 30
FILE_MODE: Final = 0o600  # traced keys may be secrets, such as session ids
FLUSH_TIMEOUT_S: Final = 2.0  # limits the final flush, since a pipe's reader may be stuck

DROPPED: Final = "records dropped"  # the type of a note whose outcome counts the dropped records

_FORMAT_WITHIN: Final = 64  # `FORMAT` occurs within this many bytes of a trace's start
_LOG = logging.getLogger("actors")


class TraceWriter:
    """Copies a log's records to a file.

    Attributes:
        written: Records written so far.
        dropped: Records lost to a full buffer or file.
        failed: Whether a write error stopped the tracing.
    """

    def __init__(
        self,
        path: str | Path,
        trace: TraceLog,
        *,
        sample: float = 1.0,
        buffer_max: int = BUFFER_MAX,
        file_bytes_max: int = FILE_BYTES_MAX,
        threads: bool = True,
        older_files: int = 0,
    ) -> None:
        """Configure the writer.

        Args:
            path: The file, which `run` overwrites.
            trace: The log to copy.
            sample: The fraction of trace ids to write. Messages without one are sampled at the same
                rate. Slow and failed calls are always written.
            buffer_max: Maximum buffered records.
            file_bytes_max: Maximum file size.
            threads: Write in a thread, so that a slow disk cannot block actors. Pass False in
                virtual time, which cannot wait for threads.
            older_files: Rotated files to keep (`n1.older1.trace`, ...). With 0, tracing ends at the
                size limit.
        """
        if not 0.0 <= sample <= 1.0:
            raise ValueError(f"the sample rate must be from 0 to 1, not {sample}")
        self.path = Path(path)
        self.written = 0
        self.dropped = 0
        self.failed = False
        self._trace = trace
        self._share = sample
        self._sample = TraceSample(sample) if sample < 1.0 else None
        self._older_files = older_files
        self._file_bytes_max = file_bytes_max
        self._file: io.FileIO
        self._part = 0  # how many files came before this one
        self._size = 0  # bytes written to the current file
        self._dropped_noted = 0
        self._buffer: deque[Record] = deque()
        self._buffer_max = buffer_max
        self._bytes_left = math.inf if older_files else file_bytes_max
        self._threads = threads
        self._wake = trio.Event()
        self._is_woken = False
        # The next slice to write. If the task is cancelled first, the final flush writes it.
        self._packed = b""
        # Makes the final flush wait for a thread that is still writing after cancellation.
        self._writing = threading.Lock()
        self._packer = msgpack.Packer()

    def sink(self, record: Record) -> None:
        """Buffer a record for writing, without blocking."""
        if self._sample is None and len(self._buffer) < self._buffer_max:
            self._buffer.append(record)  # fast path: avoids the call to `_add`
        elif self._sample is None or self._sample.takes(record):
            self._add(record)
        # Wake the task even for a record outside the sample, because it may end a slow call.
        if not self._is_woken:
            self._is_woken = True
            self._wake.set()

    def _add(self, record: Record) -> None:
        if len(self._buffer) < self._buffer_max:
            self._buffer.append(record)
        else:
            self.dropped += 1

    def _add_notable(self, records: list[Record]) -> None:
        assert self._sample is not None, "else they are written already"
        for record in filter(self._sample.takes_late, records):
            self._add(record)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Write until cancelled, then flush and close the file.

        Raises:
            OSError: If the file cannot be created. Later errors are logged and stop the tracing.
        """
        ACTIVE.set(NOBODY)
        self._begin_file()
        kept = self._trace.kept
        kept.sift()
        kept.on_notable = None if self._sample is None else self._add_notable
        self._trace.attach(self.sink, hops=self._sample is None, keys=self._share)
        try:
            task_status.started()
            await self._serve()
        except (OSError, RuntimeError) as error:  # RuntimeError: no thread can be started
            self._fail(error)
        finally:
            kept.sift()
            kept.on_notable = None
            self._trace.detach()
            await self._end()

    def _begin_file(self) -> None:
        file = _open(self.path)
        try:
            self._write_header(file)
        except OSError:
            file.close()
            raise
        self._file = file

    def _write_header(self, file: io.FileIO) -> None:
        part = {"part": self._part} if self._part else {}  # lets `--follow` detect a new file
        header = msgpack.packb(part | _header(self._trace) | {"sample": self._share})
        self._write(file, header)
        self._size = len(header)

    async def _serve(self) -> None:
        check_at = trio.current_time() + CHECK_S
        while True:
            await self._wake.wait()
            await trio.sleep(GATHER_S)
            self._wake = trio.Event()
            self._is_woken = False
            if self._sample is not None:
                self._trace.kept.sift()
            if self._bytes_left and self.dropped > self._dropped_noted:
                self._buffer.append(self._note_of_dropped())
            while self._buffer or trio.current_time() >= check_at:
                check_at = trio.current_time() + CHECK_S
                self._packed = self._pack_slice()
                if self._threads:
                    await trio.to_thread.run_sync(self._write_packed, abandon_on_cancel=True)
                else:
                    self._write_packed()
                    await trio.lowlevel.checkpoint()

    async def _end(self) -> None:
        """Write the last slices and close the file, within a bounded time."""
        try:
            if self.failed or not self._threads:
                self._finish()
                return
            with trio.move_on_after(FLUSH_TIMEOUT_S, shield=True) as limit:
                await trio.to_thread.run_sync(self._finish, abandon_on_cancel=True)
            if limit.cancelled_caught:
                raise TimeoutError("nobody takes what is written")
        except (OSError, RuntimeError) as error:
            self._fail(error)

    def _fail(self, error: OSError | RuntimeError) -> None:
        self.failed = True
        reason = getattr(error, "strerror", None) or error
        _LOG.error("tracing to %s stopped: %s", self.path, reason)

    def _finish(self) -> None:
        with self._writing:
            try:
                if self.failed:
                    return
                self._append(self._packed)
                while self._buffer:
                    self._append(self._pack_slice())
                if self.dropped > self._dropped_noted:
                    self._write(self._file, self._packer.pack(self._note_of_dropped()))
            finally:
                # Close under the lock, because an abandoned thread may still be writing.
                self._file.close()

    def _pack_slice(self) -> bytes:
        """Take and pack up to `SLICE` records. If the file is full, drop them and return `b""`."""
        count = min(SLICE, len(self._buffer))
        records = itertools.islice(iter(self._buffer.popleft, None), count)
        packed = b"".join(map(self._packer.pack, records))
        if len(packed) > self._bytes_left:
            if self._bytes_left:
                _LOG.warning(
                    "the trace %s reached its size limit: further records are not written",
                    self.path,
                )
            self._bytes_left = 0
            self.dropped += count
            return b""
        self._bytes_left -= len(packed)
        self.written += count
        return packed

    def _write_packed(self) -> None:
        with self._writing:
            packed = self._packed
            self._packed = b""
            self._append(packed)

    def _append(self, packed: bytes) -> None:
        """Write records. Start a new file first if the current one was moved or must be rotated."""
        found = os.fstat(self._file.fileno())
        if not stat.S_ISREG(found.st_mode):
            self._write(self._file, packed)
            return
        mode = stat.S_IMODE(found.st_mode)
        if _is_vacated(self.path, found):
            self._begin_next_file(mode)
        elif not found.st_nlink:
            raise FileNotFoundError(errno.ENOENT, "the file has been removed")
        elif packed and self._older_files and found.st_size + len(packed) > self._file_bytes_max:
            self._rotate(mode)
        self._write_behind_header(packed)

    def _write_behind_header(self, packed: bytes) -> None:
        """Write records. If another program has truncated the file, rewrite the header first.

        The size is checked after writing, since the file may be emptied at any moment.
        """
        self._write(self._file, packed)
        if os.fstat(self._file.fileno()).st_size < self._size + len(packed):
            self._file.truncate(0)
            self._part += 1
            self._write_header(self._file)
            self._write(self._file, packed)
        self._size += len(packed)

    def _rotate(self, mode: int) -> None:
        """Rename the full file, discard the oldest one, and start a new file."""
        path = self.path.resolve()
        if not _is_trace_or_free(path):
            raise FileExistsError(errno.EEXIST, "another file has replaced it")
        names = (path.with_stem(f"{path.stem}.older{age}") for age in itertools.count(1))
        older = list(itertools.islice(filter(_is_trace_or_free, names), self._older_files))
        for target, source in itertools.pairwise([*reversed(older), path]):
            with contextlib.suppress(FileNotFoundError):  # not made yet, or moved by the operator
                source.replace(target)
        self._begin_next_file(mode)

    def _begin_next_file(self, mode: int) -> None:
        """Continue in a new file, which is created with `mode` if it does not exist."""
        self.path.touch(mode)
        self._part += 1
        with self._file:
            self._begin_file()

    @staticmethod
    def _write(file: io.FileIO, data: bytes) -> None:
        rest = memoryview(data)
        while rest:
            rest = rest[file.write(rest) :]

    def _note_of_dropped(self) -> Record:
        trace = self._trace
        count = self.dropped - self._dropped_noted
        self._dropped_noted = self.dropped
        return (
            trace.next_seq(), trace.clock(), Kind.NOTE.value, "", 0, 0, 0, 0, DROPPED,
            0, 0.0, 0.0, str(count), 0,
        )  # fmt: skip


def _is_vacated(path: Path, written: os.stat_result) -> bool:
    """Whether the open file was moved or deleted, and a new one can be started at `path`."""
    try:
        found = path.stat()
    except FileNotFoundError:
        return os.access(path.parent, os.W_OK)
    except OSError:  # the path cannot be checked, but the open file can still be written
        return False
    is_empty = stat.S_ISREG(found.st_mode) and not found.st_size
    return is_empty and not os.path.samestat(found, written) and os.access(path, os.W_OK)


def _is_trace_or_free(path: Path) -> bool:
    """Whether a path is unused, empty or a trace. Rotation must not touch any other file."""
    try:
        if not stat.S_ISREG(path.lstat().st_mode):
            return False
        with path.open("rb") as file:
            begin = file.read(_FORMAT_WITHIN)
    except FileNotFoundError:
        return True
    return not begin or msgpack.packb(FORMAT) in begin


def _open(path: Path) -> io.FileIO:
    """Create or empty the file, unbuffered, so that closing it has nothing left to write.

    A pipe without a reader is refused, since opening it would block. So is a file that another
    process is writing, because two traces in one file would be unreadable.
    """
    if not hasattr(os, "O_NONBLOCK"):
        raise OSError(errno.ENOSYS, "a TraceWriter needs Linux or macOS: use write_ring")
    # Omit O_TRUNC, because the file must not be truncated until it has been locked.
    flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_NONBLOCK
    file = io.FileIO(os.open(path, flags, FILE_MODE), "wb")
    try:
        if stat.S_ISREG(os.fstat(file.fileno()).st_mode):
            _lock(file)
            file.truncate(0)
        os.set_blocking(file.fileno(), True)
    except OSError:
        file.close()
        raise
    return file


def _lock(file: io.FileIO) -> None:
    import fcntl  # noqa: PLC0415 - readers import this module, also on Windows

    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise OSError(errno.EBUSY, "another process is writing its trace there") from None
    except OSError as error:  # a file system without locks
        _LOG.debug("%s is not locked: %s", file.name, error)


def write_ring(trace: TraceLog, path: str | Path) -> int:
    """Write the ring buffer's records to a file, and return their number."""
    records = trace.raw()
    packer = msgpack.Packer()
    with Path(path).open("wb") as file:
        file.write(packer.pack(_header(trace)))
        file.writelines(packer.pack(record) for record in records)
    return len(records)


def _header(trace: TraceLog) -> dict[str, Any]:
    return {
        "format": FORMAT,
        "version": VERSION,
        "node": trace.node,
        "boot_id": trace.boot_id,
        "anchor_s": float(trace.anchor_s),
        "keys": True,
        "clock": trace.clock_check,
        "vocabulary": trace.vocabulary.as_json(),
        "fields": list(FIELDS),
    }
