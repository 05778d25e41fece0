"""`hypercache export` and `import`: all keys of a cluster in one file, and back.

`hypercache restore` does the same with the records that nodes have set aside.
"""

import argparse
import fcntl
import mmap
import os
import signal
from collections.abc import Iterator
from contextlib import AbstractAsyncContextManager, ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import IO, Any, Final

import attrs
import trio

from cluster.cli.asking import first_answer
from cluster.cli.backups.exporting import Exporter, Place, place_in
from cluster.cli.backups.importing import Importer
from cluster.cli.backups.restoring import SetAsideRecords, parts_with, read_set_aside
from cluster.cli.backups.retrying import retrying
from cluster.cli.exits import DONE, INTERRUPTED, NOT_FOUND
from cluster.cli.parsing import Commands, checked
from cluster.cli.shell import Shell
from cluster.cli.terminal.output import write
from cluster.cli.terminal.progress import Show, shown_progress
from cluster.cli.terminal.quoting import unquoted
from cluster.core.journal.frames import Stored
from cluster.core.values import CoreError
from cluster.errors import ClusterError, ConfigError, Unavailable
from cluster.gateway.redis.records.store import RecordStore
from cluster.parsing.values import between, path, whole
from cluster.services.journal.exports import START, check_start
from cluster.services.journal.syncing import sync_directory, sync_file
from cluster.services.journal.unpacking import unpacked

STREAM: Final = "-"
"""In place of a file: standard output or input."""
PARTIAL: Final = ".partial"
"""Added to the name of a file while it is written."""
MODE: Final = 0o600
"""An export holds what only its owner should read."""
OFFSET_MAX: Final = 1 << 62


def add_commands(commands: Commands) -> None:
    """Add the commands."""
    export = commands.add(
        "export",
        _export,
        "write all keys of the cluster into a file",
        without_level="it reads each key at QUORUM",
    )
    export.add_argument("file", type=checked(path), metavar="FILE", help="- is standard output")
    export.add_argument("--force", action="store_true", help="replace FILE if it exists")
    export.add_argument(
        "--resume", action="store_true", help=f"continue the FILE{PARTIAL} of an interrupted export"
    )
    export.add_argument(
        "--prefix",
        type=unquoted,
        metavar="TEXT",
        default=b"",
        help="only keys that begin with this text",
    )

    load = commands.add(
        "import",
        _import,
        "store the keys of an export, in place of their present values",
        without_level="it writes each key at QUORUM, with --skip-existing at LINEARIZABLE",
    )
    load.add_argument(
        "file",
        type=checked(path),
        metavar="FILE",
        help="may be compressed with gzip; - is standard input",
    )
    load.add_argument(
        "--skip-existing",
        action="store_true",
        help="keep the present values; keys that were deleted since the export still come back",
    )
    load.add_argument(
        "--prefix",
        type=unquoted,
        metavar="TEXT",
        default=b"",
        help="only keys that begin with this text",
    )
    load.add_argument(
        "--from-byte",
        type=checked(between(whole, "0", str(OFFSET_MAX))),
        metavar="N",
        default=len(START),
        help="continue an interrupted import at the place that it named",
    )

    restore = commands.add(
        "restore",
        _restore,
        "add the keys that the cluster lacks from records that nodes have set aside (.old files)",
        without_level="it writes each key at LINEARIZABLE",
    )
    restore.add_argument(
        "directories",
        type=checked(path),
        metavar="DIR",
        nargs="+",
        help="a --data-dir, or a copy of its .old files; of several, the newest state counts",
    )
    restore.add_argument(
        "--to-file",
        type=checked(path),
        metavar="FILE",
        help="write the keys into a new export instead, and leave the cluster alone",
    )
    restore.add_argument(
        "--prefix",
        type=unquoted,
        metavar="TEXT",
        default=b"",
        help="only keys that begin with this text",
    )


# ------------------------------------------------------------------ export


async def _export(shell: Shell, arguments: argparse.Namespace) -> int:
    if arguments.file == STREAM:
        if arguments.resume or arguments.force:
            raise ConfigError("export: --force and --resume need a FILE, not standard output")
        if shell.output.for_people:
            raise ConfigError("export: a terminal cannot show this; name a FILE, or use a pipe")
        await _write_keys(shell, arguments, shell.output.data, Place())
        return DONE
    with _written(_new_file(arguments.file, replace=arguments.force)) as (file, partly):
        place = _place(file, arguments) if arguments.resume else Place()
        file.truncate(place.end)
        file.seek(place.end)
        try:
            exporter = await _write_keys(shell, arguments, file, place)
        except ClusterError:
            if place.keys:
                shell.output.remark(f"{place.keys} keys are in {partly}; continue with --resume")
            else:
                partly.unlink()
            raise
    _tell(shell, {"keys": place.keys, "locks_left_out": exporter.leases})
    return DONE


@contextmanager
def _written(path: Path) -> Iterator[tuple[IO[bytes], Path]]:
    """Give a partial file and its path; after the block, it is on the disk under its true name."""
    partly = path.with_name(path.name + PARTIAL)
    try:
        with _locked(partly) as file:
            yield file, partly
            sync_file(file.fileno())
            partly.replace(path)
    except OSError as error:
        raise Unavailable(f"{partly} cannot be written: {error.strerror}") from error
    try:
        sync_directory(path.parent)
    except OSError as error:
        raise Unavailable(f"{path} may not survive a power cut: {error.strerror}") from error


def _new_file(name: str, *, replace: bool) -> Path:
    """Return the path of a file that may be written; a link is followed."""
    path = Path(os.path.realpath(name))
    if path.exists() and not path.is_file():
        raise ConfigError(
            f"export: {name} is not a regular file; name another one, or - for standard output"
        )
    if path.exists() and not replace:
        raise ConfigError(f"export: {name} exists; --force replaces it")
    return path


@contextmanager
def _locked(path: Path) -> Iterator[IO[bytes]]:
    """Open a file for reading and writing that no other export writes."""
    try:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT, MODE)
    except OSError as error:
        raise ConfigError(f"export: {path}: {error.strerror}") from error
    with os.fdopen(descriptor, "r+b") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            # Another export may have renamed the file in between: then it is a finished one.
            is_free = path.exists() and os.path.samestat(os.fstat(descriptor), path.stat())
        except BlockingIOError:
            is_free = False
        if not is_free:
            raise ConfigError(
                f"export: another export is writing {path}; wait for it, or name another file"
            )
        yield file


def _place(file: IO[bytes], arguments: argparse.Namespace) -> Place:
    """Return how far an earlier export has come; the beginning if there was none."""
    with _mapped(file) as data:
        if not data:
            return Place()
        try:
            return place_in(data, arguments.prefix)
        except CoreError as error:
            raise ConfigError(f"export: {arguments.file}{PARTIAL}: {error}") from None


async def _write_keys(
    shell: Shell, arguments: argparse.Namespace, file: IO[bytes], place: Place
) -> Exporter:
    async with _connected(shell) as cache:
        store, append = _store(shell, cache), partial(write, file)
        exporter = Exporter(shell, cache.control, store, append, place, arguments.prefix)
        with _progress(shell, "export") as show:
            await exporter.run(show, retrying(shell.output.remark))
    for name, why in exporter.silent.items():
        shell.output.remark(f"node {name} is silent: {why}; the others have listed all its keys")
    return exporter


# ------------------------------------------------------------------ import


async def _import(shell: Shell, arguments: argparse.Namespace) -> int:
    is_whole = arguments.from_byte == len(START)
    try:
        with _read(shell, arguments.file) as data:
            check_start(data)
            if not len(START) <= arguments.from_byte <= len(data):
                raise ConfigError(f"import: --from-byte: the file has {len(data)} bytes")
            async with _connected(shell) as cache:
                importer = Importer(
                    shell,
                    cache._driver,  # noqa: SLF001 - as in `_store`
                    prefix=arguments.prefix,
                    skip_existing=arguments.skip_existing,
                )
                is_interrupted = await _run_import(shell, importer, data, arguments)
    except CoreError as error:
        raise ConfigError(f"import: {arguments.file}: {error}") from None
    if is_interrupted:
        return INTERRUPTED
    done = importer.done
    _tell(shell, done.counts())
    lacking = done.lacks(from_start=is_whole)
    if lacking:
        shell.output.remark(f"{lacking}; everything else is imported")
    return NOT_FOUND if lacking or done.too_large or done.refused else DONE


async def _run_import(
    shell: Shell, importer: Importer, data: Stored, arguments: argparse.Namespace
) -> bool:
    """Import a file; returns whether Ctrl-C has ended this."""
    is_interrupted = False

    async def watch(scope: trio.CancelScope) -> None:
        nonlocal is_interrupted
        with trio.open_signal_receiver(signal.SIGINT) as signals:
            async for _ in signals:
                is_interrupted = True
                scope.cancel()

    failures: list[ClusterError] = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(watch, nursery.cancel_scope)
        with _progress(shell, "import") as show:
            try:
                await importer.run(data, arguments.from_byte, show, retrying(shell.output.remark))
            except ClusterError as error:
                failures.append(error)
        nursery.cancel_scope.cancel()
    if is_interrupted or failures:
        shell.output.remark(
            f"{importer.done.written} keys were imported; continue with --from-byte "
            f"{importer.done.end}"
        )
    if failures:
        raise failures[0]
    return is_interrupted


@contextmanager
def _read(shell: Shell, name: str) -> Iterator[Stored]:
    """Give the unpacked content of a file, without reading it into memory if that is possible."""
    try:
        with ExitStack() as stack:
            data: Stored
            if name == STREAM:
                data = shell.read_input()
            else:
                data = stack.enter_context(_mapped(stack.enter_context(Path(name).open("rb"))))
            yield stack.enter_context(unpacked(data, shell.output.remark))
    except OSError as error:
        raise ConfigError(f"import: {name}: {error.strerror}") from error


@contextmanager
def _mapped(file: IO[bytes]) -> Iterator[Stored]:
    """Give the content of an open file; it is read only if it is empty or a pipe."""
    try:
        data: Any = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
    except (OSError, ValueError):
        yield file.read()
        return
    with data:
        yield data


# ------------------------------------------------------------------ restore


async def _restore(shell: Shell, arguments: argparse.Namespace) -> int:
    name = arguments.to_file
    if name is not None and (name == STREAM or await trio.Path(name).exists()):
        raise ConfigError(f"restore: --to-file needs the name of a new file, not {name}")
    found = await read_set_aside(arguments.directories, arguments.prefix)
    if not shell.output.as_json:
        for line in found.lines():
            shell.output.line(line)
    if name is None:
        counts = await _add_missing(shell, found)
    else:
        with _written(Path(name)) as (file, _):
            file.truncate()
            counts = found.export(partial(write, file), int(shell.wall_s() * 1000))
    counts["locks_left_out"] = found.locks
    _tell(shell, counts, journals=[attrs.asdict(each) for each in found.journals])
    is_whole = all(each.is_whole for each in found.journals)
    return (
        DONE if is_whole and not (counts.get("too_large") or counts.get("refused")) else NOT_FOUND
    )


async def _add_missing(shell: Shell, found: SetAsideRecords) -> dict[str, int]:
    """Store the records whose keys have no value in the cluster; returns the counts."""
    _, status = await first_answer(shell, "status", {})
    if found.cluster not in {"", status["cluster"]}:
        raise ConfigError(
            f"restore: the records are of cluster {found.cluster}, and this is "
            f"{status['cluster']}: name another --target, or move them with --to-file"
        )
    async with _connected(shell) as cache:
        importer = Importer(shell, cache._driver, skip_existing=True)  # noqa: SLF001 - as in `_store`
        left, retry = len(found.records), retrying(shell.output.remark)
        try:
            with _progress(shell, "restore") as show:
                for part in parts_with(found.records.items()):
                    await importer.write(part, retry)
                    left -= len(part.keys)
                    show(len(found.records), left, "")
        except ClusterError:
            shell.output.remark(
                f"{importer.done.written} keys were added; run it again for the rest"
            )
            raise
        finally:
            if importer.done.written:
                shell.output.remark("keys that were deleted since these records may have come back")
    return importer.done.counts()


# ------------------------------------------------------------------ all


def _connected(shell: Shell) -> AbstractAsyncContextManager[Any]:
    """Return a client of the cluster for a block."""
    return shell.connect(*shell.options.targets, timeout=shell.options.timeout_s)


def _store(shell: Shell, cache: Any) -> RecordStore:
    """Return the records of the cluster."""

    async def ready() -> Any:
        await trio.lowlevel.checkpoint()
        return cache._driver  # noqa: SLF001 - the methods of a cache decode values

    return RecordStore(ready, shell.options.timeout_s)


@contextmanager
def _progress(shell: Shell, what: str) -> Iterator[Show]:
    """Show progress on a terminal only, so that a job of cron prints nothing unless it fails."""
    if not shell.output.remarks.isatty():
        yield lambda *_: None
        return
    with shown_progress(shell.output, what) as show:
        yield show


def _tell(shell: Shell, counts: dict[str, int], **details: Any) -> None:
    """Print how many keys there were; JSON also gets the details."""
    if shell.output.as_json:
        shell.output.json(counts | details)
    else:
        parts = (f"{count} {name.replace('_', ' ')}" for name, count in counts.items() if count)
        shell.output.line(", ".join(parts) or "0 keys")
