"""Writes the trace of a node's actors: to a file while it runs, and as log lines after a crash.

The trace itself, its file format and the program that reads the files belong to `actors`.
"""

import errno
import stat
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

import trio
from loguru import logger

from actors import CrashReport, TraceFormatError
from actors.tracing import TraceLog, TraceReader, TraceWriter, line_of
from cluster.core.telemetry.metrics import Counter, Registry
from cluster.errors import NodeFailed
from cluster.unix import IS_UNIX, require_unix

if IS_UNIX:
    import fcntl

LAST_LINES_MAX: Final = 20
"""Lines of the flight recorder that are logged with a crash."""

START_RECORDS_MAX: Final = 5_000
"""A boot with fewer records, and none of a request, has hardly run."""

OLDER_FILES: Final = 3
"""Full files that are kept beside the one that is written."""

TRACE_FAILURES: Final = "hypercache_dist_trace_failures_total"

_FULL: Final = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)


@asynccontextmanager
async def recording(
    path: str | None,
    trace: TraceLog,
    sample: float,
    registry: Registry,
    *,
    threads: bool,
    bytes_max: int = 4 << 30,
) -> AsyncIterator[None]:
    """Write the trace to a file while the block runs, including the orderly stop of its actors.

    Args:
        path: the file; an earlier trace in it is kept beside it. None: no trace is written.
        trace: the trace of the actors that run in the block.
        sample: part of the chains to write, 0 to 1.
        registry: counts failures to write the file. The block continues after them.
        threads: whether to write in a thread, so that a slow disk blocks no actor; not under
            virtual time.
        bytes_max: most bytes of the file and its older parts together.

    Raises:
        NodeFailed: the file cannot be created.
        ConfigError: this system is Windows.
    """
    if path is None:
        yield
        return
    require_unix("--trace")
    failures = registry.counter(
        TRACE_FAILURES, "Times that tracing ended because its file could not be written."
    ).labels()
    try:
        _keep_earlier(Path(path))
    except OSError as error:
        logger.warning("cannot keep the earlier trace in {}: {}", path, error.strerror)
    writer = TraceWriter(
        path,
        trace,
        sample=sample,
        threads=threads,
        file_bytes_max=bytes_max // (OLDER_FILES + 1),
        older_files=OLDER_FILES,
    )
    failure: Exception | None = None
    async with trio.open_nursery() as nursery:
        # A cancel from outside starts an orderly stop, which must still be written.
        scope = trio.CancelScope(shield=True)
        try:
            await nursery.start(_write, writer, scope, failures)
            yield
        except Exception as error:  # noqa: BLE001 - raised below, where no nursery wraps it
            failure = error
        finally:
            scope.cancel("its actors have ended")
    if failure is not None:
        raise failure


def _keep_earlier(path: Path) -> None:
    """Rename `n1.trace` to `n1.previous.trace`, and that to `n1.earlier.trace` if its boot has run.

    So a series of failed starts does not push out the trace of the crash before them.
    """
    if not path.is_file() or not path.stat().st_size:
        return
    path = path.resolve()
    previous, earlier = (path.with_stem(f"{path.stem}.{age}") for age in ("previous", "earlier"))
    with path.open("rb") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return  # another process writes it, so the writer refuses it
        except OSError as error:  # a file system without locks
            logger.debug("{} is not locked: {}", path, error)
        if previous.is_file() and _has_run(previous):
            previous.replace(earlier)
        path.replace(previous)
        if _has_keys(previous):  # otherwise its mode was not chosen with secrets in mind
            path.touch(previous.stat().st_mode)
            if path.stat().st_mode & stat.S_IROTH:
                logger.warning("all users can read the keys in {}: run chmod o-r on it", path)


def _has_keys(path: Path) -> bool:
    try:
        with TraceReader(path) as reader:
            return reader.header.has_keys
    except TraceFormatError:
        return False


def _has_run(path: Path) -> bool:
    """Whether a trace file has a request, or more records than a start alone leaves."""
    try:
        with TraceReader(path) as reader:
            return any(
                record.chain_id or index >= START_RECORDS_MAX for index, record in enumerate(reader)
            )
    except TraceFormatError:  # it ends before any request
        return False


async def _write(
    writer: TraceWriter,
    scope: trio.CancelScope,
    failures: Counter,
    *,
    task_status: trio.TaskStatus[None],
) -> None:
    """Run the writer until `scope` is cancelled. On a full disk, the node starts without it."""
    with scope:
        try:
            await writer.run(task_status=task_status)
        except OSError as error:
            if error.errno not in _FULL:
                raise NodeFailed(f"--trace: cannot write {writer.path}: {error.strerror}") from None
            logger.error("there is no trace in {}: {}", writer.path, error.strerror)
            task_status.started()
            failures.add()
        if writer.failed:
            failures.add()


def last_lines(report: CrashReport, trace: TraceLog) -> str:
    """Return the last trace records of a crashed actor, one per line, oldest first."""
    records = [each for each in report.records if each.type != "Key"]  # logs name no keys
    return "\n".join(line_of(record, trace) for record in records[-LAST_LINES_MAX:])
