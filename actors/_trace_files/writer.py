"""Trace files and how they are written: a header, then records, as a stream of msgpack objects.

The header is a map; every record is an array of the 14 fields of `TraceRecord`, in order. A
separate task writes them from a bounded buffer. Records that do not fit are dropped and counted, so
tracing never slows an actor down. If the file cannot be written any more, only the tracing ends,
not the node. `reader` reads the files.
"""

import errno
import fcntl
import io
import logging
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

FORMAT: Final = "actors-trace"
VERSION: Final = 1
BUFFER_MAX: Final = 50_000  # records that wait to be written
SLICE: Final = 500  # records packed in one go, about 0.3 ms
GATHER_S: Final = 0.05  # records are collected this long and written together
FILE_BYTES_MAX: Final = 4 << 30
FLUSH_TIMEOUT_S: Final = 2.0  # for the last slices: a pipe may have no reader

_LOG = logging.getLogger("actors")
_MASK: Final = (1 << 64) - 1
_GOLDEN: Final = 0x9E3779B97F4A7C15  # Fibonacci hashing (Knuth, TAOCP 3, 6.4)


def sampled(chain: int, share: float) -> bool:
    """Whether a chain belongs to the sample. All nodes agree, as it depends on the id alone.

    Records without a chain always belong to it.
    """
    return not chain or ((chain * _GOLDEN) & _MASK) < share * (1 << 64)


class TraceWriter:
    """Writes the records of a log to a file while `run` runs.

    Attributes:
        written: Records in the file so far.
        dropped: Records that found the buffer full or the file at its limit.
        failed: Whether the tracing has ended because the file could not be written.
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
    ) -> None:
        """Create a writer; `run` creates or overwrites the file.

        Args:
            path: The file.
            trace: The log to write.
            sample: The share of chains to write, 0 to 1.
            buffer_max: How many records may wait.
            file_bytes_max: Most bytes of the file.
            threads: Write in a worker thread, so that a slow disk delays no actor. False under
                virtual time, where the run must not wait for anything real.
        """
        if not 0.0 <= sample <= 1.0:
            raise ValueError(f"a sample is a share from 0 to 1, not {sample}")
        self.path = Path(path)
        self.written = 0
        self.dropped = 0
        self.failed = False
        self._trace = trace
        self._sample = sample
        self._buffer: deque[Record] = deque()
        self._buffer_max = buffer_max
        self._bytes_left = file_bytes_max
        self._threads = threads
        self._wake = trio.Event()
        self._packed = b""  # a slice being written; a cancel may come before its thread starts
        self._writing = threading.Lock()  # by one thread at a time, the older one first
        self._packer = msgpack.Packer()

    def sink(self, record: Record) -> None:
        """Take a record to be written; never waits."""
        if self._sample < 1.0 and not sampled(record[7], self._sample):
            return
        if len(self._buffer) >= self._buffer_max:
            self.dropped += 1
            return
        self._buffer.append(record)
        if len(self._buffer) == 1:
            self._wake.set()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Write until cancelled, then write what is left and close the file.

        Raises:
            OSError: If the file cannot be made. Later errors end the tracing and are logged.
        """
        ACTIVE.set(NOBODY)
        file = _open(self.path)
        try:
            self._write(file, self._packer.pack(_header(self._trace) | {"sample": self._sample}))
        except OSError:
            file.close()
            raise
        self._trace.attach(self.sink)
        try:
            task_status.started()
            await self._serve(file)
        except (OSError, RuntimeError) as error:  # RuntimeError: no thread can be started
            self._fail(error)
        finally:
            self._trace.detach()
            await self._end(file)

    async def _serve(self, file: io.FileIO) -> None:
        while True:
            await self._wake.wait()
            await trio.sleep(GATHER_S)
            self._wake = trio.Event()
            while self._buffer:
                self._packed = self._pack_slice()
                if self._threads:
                    await trio.to_thread.run_sync(self._write_packed, file, abandon_on_cancel=True)
                else:
                    self._write_packed(file)
                    await trio.lowlevel.checkpoint()

    async def _end(self, file: io.FileIO) -> None:
        """Write the last slices and close the file, within a bounded time."""
        try:
            if self.failed or not self._threads:
                self._finish(file)
                return
            with trio.move_on_after(FLUSH_TIMEOUT_S, shield=True) as limit:
                await trio.to_thread.run_sync(self._finish, file, abandon_on_cancel=True)
            if limit.cancelled_caught:
                raise TimeoutError("nobody takes what is written")
        except (OSError, RuntimeError) as error:
            self._fail(error)

    def _fail(self, error: OSError | RuntimeError) -> None:
        self.failed = True
        reason = getattr(error, "strerror", None) or error
        _LOG.error("tracing to %s ends: %s", self.path, reason)

    def _finish(self, file: io.FileIO) -> None:
        with self._writing, file:  # closed by the writing thread, which may be stuck
            if self.failed:
                return
            self._write(file, self._packed)
            while self._buffer:
                self._write(file, self._pack_slice())
            if self.dropped:
                self._write(file, self._packer.pack(self._gap()))

    def _pack_slice(self) -> bytes:
        buffer, pack = self._buffer, self._packer.pack
        records = [buffer.popleft() for _ in range(min(SLICE, len(buffer)))]
        packed = b"".join([pack(record) for record in records])
        if len(packed) > self._bytes_left:
            if self._bytes_left:
                _LOG.warning("the trace %s is at its limit: the rest is not written", self.path)
            self._bytes_left = 0
            self.dropped += len(records)
            return b""
        self._bytes_left -= len(packed)
        self.written += len(records)
        return packed

    def _write_packed(self, file: io.FileIO) -> None:
        with self._writing:
            found = os.fstat(file.fileno())
            if stat.S_ISREG(found.st_mode) and not found.st_nlink:
                raise FileNotFoundError(errno.ENOENT, "the file has been removed")
            packed, self._packed = self._packed, b""
            self._write(file, packed)

    @staticmethod
    def _write(file: io.FileIO, data: bytes) -> None:
        rest = memoryview(data)
        while rest:
            rest = rest[file.write(rest) :]

    def _gap(self) -> Record:
        """Return a note for the end of the file with the number of missing records."""
        trace = self._trace
        return (
            trace.next_seq(), trace.clock(), Kind.NOTE.value, "", 0, 0, 0, 0, "records dropped",
            0, 0.0, 0.0, str(self.dropped), 0,
        )  # fmt: skip


def _open(path: Path) -> io.FileIO:
    """Create or empty the file, unbuffered, so that closing it has nothing left to write.

    A pipe without a reader is refused, since opening it would wait. A file that another process
    writes is refused, too: two traces in one file would be unreadable.
    """
    # Without a buffer; and not emptied before it is known to be ours.
    file = io.FileIO(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_NONBLOCK, 0o666), "wb")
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
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise OSError(errno.EBUSY, "another process writes its trace there") from None
    except OSError as error:  # a file system without locks
        _LOG.debug("%s is not locked: %s", file.name, error)


def write_ring(trace: TraceLog, path: str | Path) -> int:
    """Write the records that are in the ring now, and return their number."""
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
        "fields": list(FIELDS),
    }
