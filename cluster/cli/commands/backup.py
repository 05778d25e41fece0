"""`hypercache export` and `import`: all keys of a cluster in one file, and back.

`import` also copies a running Redis. `hypercache restore` imports quarantined records or disk
snapshots.
"""

import argparse
import os
import signal
import stat
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import AbstractAsyncContextManager, ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import IO, Any, Final

import attrs
import trio

from cluster.cli.asking import ask_all, find_members, first_answer
from cluster.cli.backups.exporting import Exporter, Place, place_in
from cluster.cli.backups.formats import (
    BINARY,
    FORMATS,
    LINES,
    ExportWriter,
    advice_for_file,
    advice_for_folder,
    format_of,
)
from cluster.cli.backups.from_redis import RedisCopy
from cluster.cli.backups.importing import Imported, Importer
from cluster.cli.backups.json_lines import (
    END_MARK,
    START_MARK,
    check_encoding,
    has_undeclared_keys,
    is_json_lines,
    parts_in,
    wrong_layout,
)
from cluster.cli.backups.ordered_keys import SnapshotLostError, lacking_databases
from cluster.cli.backups.redis_link import is_url, linked, parse_url
from cluster.cli.backups.replacing import is_replaceable, keep_if_fuller, kept_files, rotate
from cluster.cli.backups.restoring import RestoredRecords, parts_with, read_offline_journals
from cluster.cli.backups.retrying import retrying
from cluster.cli.backups.target import has_keys
from cluster.cli.exits import DONE, INTERRUPTED, NOT_FOUND
from cluster.cli.parsing import Commands, checked
from cluster.cli.shell import Shell
from cluster.cli.terminal.output import readable, write
from cluster.cli.terminal.progress import Show, shown_progress
from cluster.cli.terminal.quoting import unquoted_prefix
from cluster.config.redis_ports import PortKind, database_number
from cluster.core.journal.frames import Stored
from cluster.core.reserved_keys import (
    DATABASES,
    SHOWN_PREFIXES,
    database_label,
    split_name,
    stored_name,
)
from cluster.core.types import CoreError
from cluster.errors import ClusterError, ConfigError, Forbidden, Unavailable
from cluster.gateway.own_client import ClientStore
from cluster.management.exports.export_file import (
    PART_BYTES,
    START,
    check_start,
    is_export,
    parts_of,
)
from cluster.management.exports.unpacking import START_BYTES, spooled, unpacked
from cluster.parsing.values import between, one_of, path, whole
from cluster.services.journal.file_rights import copy_rights
from cluster.services.journal.paged_file import PagedFile
from cluster.services.journal.syncing import sync_directory, sync_file
from cluster.unix import IS_UNIX, require_unix

if IS_UNIX:
    import fcntl

STREAM: Final = "-"
"""In place of a file: standard output or input."""
PARTIAL: Final = ".partial"
"""Added to the name of a file while it is written."""
MODE: Final = 0o600
"""An export holds what only its owner should read."""
OFFSET_MAX: Final = 1 << 62
KEEP_MAX: Final = 1000
UNREACHABLE: Final = "only the ordered port is open, so Redis clients would not see these keys"
FOR_PYTHON: Final = "for HyperCache's Python client and its adapters, add --unordered"
CHOOSE: Final = (
    "add --skip-existing to keep existing values, or --overwrite to replace them; either one "
    "brings back deleted keys"
)


def add_commands(commands: Commands) -> None:
    """Add the commands."""
    export = commands.add("export", _export, without_level="it reads each key at QUORUM")
    export.add_argument(
        "file", type=checked(path), metavar="FILE", help="output file, or - for standard output"
    )
    export.add_argument(
        "--format",
        type=checked(one_of(*FORMATS)),
        metavar="FORMAT",
        help=f"{', '.join(FORMATS)}: binary or JSON Lines, with or without gzip "
        f"(default: from FILE's extension, or {BINARY})",
    )
    export.add_argument("--force", action="store_true", help="replace FILE if it exists")
    export.add_argument(
        "--keep",
        type=checked(between(whole, "1", str(KEEP_MAX))),
        metavar="N",
        default=0,
        help="for scheduled backups: keep the N newest exports as FILE, FILE.1 and so on, and "
        "report success to the nodes",
    )
    export.add_argument(
        "--resume", action="store_true", help=f"continue the FILE{PARTIAL} of an interrupted export"
    )

    load = commands.add(
        "import",
        _import,
        without_level="it writes each key at QUORUM or above",
    )
    load.add_argument(
        "file",
        type=checked(path),
        metavar="SOURCE",
        help="an export or JSON Lines file, optionally gzipped; - for standard input; or "
        "redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE]",
    )
    load.add_argument(
        "--database",
        type=checked(database_number),
        metavar="DATABASE",
        help="store the keys of one Redis database in this one, such as 'ordered 0', or 1 for the "
        "cache port",
    )
    load.add_argument(
        "--ordered",
        action="store_true",
        help="import each Redis database under the same number on the ordered port "
        "(--resp-ordered)",
    )
    load.add_argument(
        "--unordered",
        action="store_true",
        help="import for Python clients, although Redis clients have only the ordered port",
    )
    load.add_argument(
        "--from-byte",
        type=checked(between(whole, "0", str(OFFSET_MAX))),
        metavar="N",
        default=0,
        help="resume an interrupted import at the offset it reported",
    )

    restore = commands.add(
        "restore", _restore, without_level="it writes each key at QUORUM or above"
    )
    restore.add_argument(
        "directories",
        type=checked(path),
        metavar="DIR",
        nargs="+",
        help="a --data-dir or a copy of its .old or .damaged files; a key's newest state wins",
    )
    restore.add_argument(
        "--snapshots",
        action="store_true",
        help="each DIR is a disk snapshot of one node: restore all keys, including ordered "
        "databases; changes after the first snapshot may be lost, and deleted keys may come back",
    )
    restore.add_argument(
        "--to-file",
        type=checked(path),
        metavar="FILE",
        help="write the keys to an export file instead of the cluster",
    )
    for each in (load, restore):
        each.add_argument(
            "--skip-existing",
            action="store_true",
            help="allow a target that has keys, and keep their values; deleted keys come back",
        )
        each.add_argument(
            "--overwrite",
            action="store_true",
            help="allow a target that has keys, and replace their values, even newer ones",
        )
    for each in (export, load, restore):
        text = "only keys with this prefix, such as 'ordered 0:' for that database"
        each.add_argument("--prefix", type=_prefix, metavar="TEXT", default=b"", help=text)


# ------------------------------------------------------------------ export


async def _export(shell: Shell, arguments: argparse.Namespace) -> int:
    kind = arguments.format or format_of(arguments.file)
    if arguments.file == STREAM:
        return await _export_to_stream(shell, arguments, kind)
    require_unix("export: a FILE", "in cmd.exe, use hypercache export - > FILE")
    if arguments.resume and kind != BINARY:
        raise ConfigError(
            f"export: --resume needs --format {BINARY}; restart the {kind} export from the "
            "beginning"
        )
    path = _new_file(arguments.file, replace=arguments.force or arguments.keep > 0)
    if not (arguments.force or is_replaceable(path)):
        raise ConfigError(
            f"export: {arguments.file} exists and is no readable export; name another file, or "
            "add --force"
        )

    def target() -> Path:
        return _target(shell, path, partial_path, place, arguments.keep)

    with _written(path, target) as (file, partial_path):
        place = _place(file, arguments) if arguments.resume else Place()
        file.truncate(place.end)
        file.seek(place.end)
        try:
            try:
                exporter = await _write_keys(shell, arguments, file, kind, place)
            except SnapshotLostError as error:
                shell.output.remark(f"starting again, because {error}")
                file.truncate(0)
                file.seek(0)
                exporter = await _write_keys(shell, arguments, file, kind, place := Place())
        except ClusterError:
            if place.keys and kind == BINARY:
                shell.output.remark(
                    f"{place.keys} keys are in {partial_path}; continue with --resume"
                )
            else:
                partial_path.unlink()
            raise
        _keep_rights(shell, path, file)
    _print_counts(shell, {"keys": place.keys, "locks_left_out": exporter.leases})
    if arguments.keep and not arguments.prefix and not place.incomplete:
        await _report_backup(shell)
    return _report_missing(shell, lacking_databases(place.incomplete), "exported")


async def _report_backup(shell: Shell) -> None:
    """Tell the nodes that a backup is on the disk. It remains valid if none takes note."""
    try:
        answers = await ask_all(shell, await find_members(shell), "backup_done")
        failure = "" if any(each.body for each in answers) else answers[0].error
    except ClusterError as error:
        failure = str(error)
    if failure:
        shell.output.remark(f"the backup is complete, but no node has recorded that: {failure}")


async def _export_to_stream(shell: Shell, arguments: argparse.Namespace, kind: str) -> int:
    if arguments.resume or arguments.force or arguments.keep:
        raise ConfigError("export: --keep, --force and --resume need a FILE, not standard output")
    if shell.output.for_people and kind != LINES:
        raise ConfigError("export: a terminal cannot show this; name a FILE, or use a pipe")
    if shell.output.is_mixed and not shell.output.for_people:  # there, messages spoil no line
        raise ConfigError(
            "export: messages on standard error would end up among the keys; name a FILE, or "
            "redirect only standard output (without 2>&1)"
        )
    try:
        await _write_keys(shell, arguments, shell.output.data, kind, place := Place())
    except BrokenPipeError:
        raise Unavailable("the export is incomplete: its reader has closed the pipe") from None
    except SnapshotLostError as error:
        raise Unavailable(f"the export is incomplete, so run it again: {error}") from None
    return _report_missing(shell, lacking_databases(place.incomplete), "exported")


def _keep_rights(shell: Shell, path: Path, file: IO[bytes]) -> None:
    """Give a finished export the rights of the file that it replaces, if any; or say why not."""
    if not path.exists():
        return
    try:
        copy_rights(path, file.fileno())
    except OSError as error:
        shell.output.remark(
            f"the new {path} cannot get the user, group and mode of the old one: {error.strerror}; "
            "check who can read it"
        )


def _target(shell: Shell, path: Path, partial_path: Path, place: Place, keep: int) -> Path:
    """Return the name for a finished export. An old file that may have lost keys is kept."""
    if place.incomplete:
        shell.output.remark(f"{path} is not written; the readable keys are in {path}.incomplete")
        return Path(f"{path}.incomplete")
    if path.exists() and (warning := keep_if_fuller(path, place.keys, partial_path.stat().st_size)):
        shell.output.remark(warning)
    if keep:
        rotate(path, keep)
    return path


@contextmanager
def _written(path: Path, target: Callable[[], Path]) -> Iterator[tuple[IO[bytes], Path]]:
    """Give a partial file and its path; after the block, it is on the disk as `target()`."""
    partial_path = path.with_name(path.name + PARTIAL)
    try:
        with _locked(partial_path) as file:
            yield file, partial_path
            try:
                sync_file(file.fileno())
            except OSError:
                partial_path.unlink()  # the sync of `--resume` would succeed without writing it
                raise
            partial_path.replace(target())
    except OSError as error:
        raise Unavailable(f"{partial_path} cannot be written: {error.strerror}") from error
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
    data = PagedFile(file.fileno())
    try:
        return place_in(data, arguments.prefix) if data else Place()
    except CoreError as error:
        raise ConfigError(f"export: {arguments.file}{PARTIAL}: {error}") from None


async def _write_keys(
    shell: Shell, arguments: argparse.Namespace, file: IO[bytes], kind: str, place: Place
) -> Exporter:
    async with _connected(shell) as cache:
        store = _store(shell, cache)
        writer = ExportWriter(partial(write, file), kind, place.end)
        exporter = Exporter(shell, cache.control, store, writer, place, arguments.prefix)
        # A stream may lead to the terminal that would show the bar, as with `ssh -t`.
        with _progress(shell, "export", is_hidden=arguments.file == STREAM) as show:
            await exporter.run(show, retrying(shell.output.remark))
    for name, why in exporter.silent.items():
        shell.output.remark(f"node {name} is silent: {why}; the others have listed all its keys")
    if arguments.prefix and not place.keys and split_name(arguments.prefix)[0] is None:
        example = SHOWN_PREFIXES[DATABASES.start] + arguments.prefix
        shell.output.remark(
            "no key has this prefix; for the ordered port, begin it with the database, as in "
            f"'{readable(example)}'"
        )
    return exporter


# ------------------------------------------------------------------ import


async def _import(shell: Shell, arguments: argparse.Namespace) -> int:
    _check_choice(arguments)
    if arguments.ordered and arguments.unordered:
        raise ConfigError("import: give either --ordered or --unordered")
    if is_url(arguments.file):
        return await _import_redis(shell, arguments)
    if arguments.ordered or arguments.database is not None:
        flag = "--ordered" if arguments.ordered else "--database"
        raise ConfigError(f"import: {flag} needs a redis:// URL; a file names its databases")
    for kept in filter(os.path.exists, kept_files(Path(arguments.file))):
        shell.output.remark(f"{kept} is an earlier, fuller backup; import it too if keys were lost")
    try:
        with _read(shell, arguments.file) as (data, is_lines):
            return await _import_file(shell, arguments, data, is_lines=is_lines)
    except CoreError as error:
        raise ConfigError(f"import: {arguments.file}: {error}") from None


async def _import_file(
    shell: Shell, arguments: argparse.Namespace, data: Stored, *, is_lines: bool
) -> int:
    if is_lines and (problem := wrong_layout(data)):
        shell.output.remark(f"import: {arguments.file}: {problem}")
        if shell.output.as_json:
            _print_counts(shell, Imported(left_out=1).counts())
        return NOT_FOUND  # as for a file whose lines are all refused
    first = 0 if is_lines else len(START)
    begin = max(first, arguments.from_byte)
    if begin > len(data):
        raise ConfigError(f"import: --from-byte: the file has {len(data)} bytes")
    retry = retrying(shell.output.remark)
    async with _connected(shell) as cache:
        importer = await _importer(shell, cache, arguments)
        if (
            is_lines
            and _needs_ordered(arguments, await retry(partial(cache.control, "status", partial=1)))
            and has_undeclared_keys(data, importer.value_max, importer.wall_ms, arguments.prefix)
        ):
            raise ConfigError(
                f'import: {UNREACHABLE}: for them, give each line a "database" from 16 to '
                f"31 (16 is their 0), as jq -c '.database += 16' does; {FOR_PYTHON}"
            )
        await _check_target(shell, cache, arguments)
        importer.done.end = begin
        parts = (
            parts_in(data, begin, importer.value_max, importer.wall_ms, importer.leave_out)
            if is_lines
            else parts_of(data, begin)
        )
        with _progress(shell, "import") as show:
            ended = await _until_interrupted(partial(importer.run, parts, len(data), show, retry))
        if ended is not None:
            advice = f"continue with --from-byte {importer.done.end} {_to_resume(arguments)}"
            return _stopped(shell, importer, ended, advice)
        await importer.finish(retry)
    _print_counts(shell, importer.done.counts())
    code = _exit_code(shell, arguments, importer.done)
    lacking = importer.done.lacks(len(data), from_start=begin == first)
    if is_lines and importer.done.total is None:
        lacking += f" (no line has {END_MARK}; if that is intended, remove {START_MARK})"
    return _report_missing(shell, lacking, "imported") or code


def _prefix(text: str) -> bytes:
    return stored_name(unquoted_prefix(text))


async def _import_redis(shell: Shell, arguments: argparse.Namespace) -> int:
    url = parse_url(arguments.file)
    if arguments.from_byte:
        raise ConfigError("import: --from-byte needs a file")
    is_named = arguments.database in DATABASES  # its number already says that it is ordered
    port = PortKind.ORDERED if arguments.ordered and not is_named else PortKind.ALL
    retry = retrying(shell.output.remark)
    async with _connected(shell) as cache, linked(url) as link:
        status = await cache.control("status", partial=1)
        # Database 0 is how the keys of Django's Redis backend are moved to ours.
        is_chosen = arguments.ordered or arguments.database in {0, *DATABASES}
        if not is_chosen and _needs_ordered(arguments, status):
            raise ConfigError(f"import: {UNREACHABLE}: for them, add --ordered; {FOR_PYTHON}")
        importer = await _importer(shell, cache, arguments)
        with _progress(shell, "import") as show:
            copy = RedisCopy(link, importer, show, retry)
            await copy.plan(url.database, arguments.database, port)
            if copy.is_shard and not _has_chosen(arguments):
                raise ConfigError(
                    "import: this node of a Redis Cluster has only some of the keys; import each "
                    "master with --skip-existing"
                )
            await _check_target(shell, cache, arguments, copy.targets.values())
            ended = await _until_interrupted(copy.run)
        if isinstance(ended, ClusterError) and not importer.done.written:
            raise ended
        if ended is not None:
            return _stopped(shell, importer, ended, f"run it again with {_to_resume(arguments)}")
        await importer.finish(retry)
    _print_counts(shell, importer.done.counts())
    code = _exit_code(shell, arguments, importer.done)
    is_unordered = any(each not in DATABASES for each in copy.targets.values())
    if status[PortKind.ORDERED] and is_unordered and not arguments.unordered:
        copy.advice.add("clients of --resp-ordered do not see these keys: for them, add --ordered")
    for line in sorted(copy.advice):
        shell.output.remark(line)
    return NOT_FOUND if copy.is_stale else code


def _needs_ordered(arguments: argparse.Namespace, status: dict[str, Any]) -> bool:
    """Whether Redis clients reach only ordered databases, and the user has not ruled them out."""
    return bool(status[PortKind.ORDERED]) and not (status[PortKind.ALL] or arguments.unordered)


def _check_choice(arguments: argparse.Namespace) -> None:
    if arguments.overwrite and arguments.skip_existing:
        raise ConfigError(f"{arguments.command}: give either --overwrite or --skip-existing")


def _has_chosen(arguments: argparse.Namespace) -> bool:
    """Whether the command line says what happens to existing keys."""
    return bool(arguments.overwrite or arguments.skip_existing)


def _to_resume(arguments: argparse.Namespace) -> str:
    """Return the option that a second run needs, since the first one has written keys."""
    return "--overwrite" if arguments.overwrite else "--skip-existing"


async def _check_target(
    shell: Shell,
    cache: Any,
    arguments: argparse.Namespace,
    databases: Iterable[int | None] = (None,),
) -> None:
    """Refuse a target that has keys, unless the user has chosen what happens to them."""
    if _has_chosen(arguments):
        return
    store, retry = _store(shell, cache), retrying(shell.output.remark)
    for database in databases:
        try:
            is_used = await has_keys(cache.control, store, retry, arguments.prefix, database)
        except Forbidden as error:
            raise Forbidden(
                f"{arguments.command}: cannot check that the target is empty: {error}; or add "
                "--overwrite, which replaces existing values"
            ) from None
        if is_used:
            target = "the cluster" if database is None else f"database {database_label(database)}"
            raise ConfigError(f"{arguments.command}: {target} already has keys; {CHOOSE}")


async def _importer(shell: Shell, cache: Any, arguments: argparse.Namespace) -> Importer:
    """Only `--overwrite` replaces values, since clients may write to a target that was empty."""
    driver = cache._driver  # noqa: SLF001 - as in `_store`
    importer = Importer(
        shell, driver, cache.control, prefix=arguments.prefix, skip_existing=not arguments.overwrite
    )
    await importer.begin(retrying(shell.output.remark))
    return importer


async def _until_interrupted(
    work: Callable[[], Awaitable[None]],
) -> ClusterError | CoreError | OSError | int | None:
    """Do some work; returns its error, `INTERRUPTED` after Ctrl-C, or None if it is done."""
    ended: ClusterError | CoreError | OSError | int | None = INTERRUPTED

    async def watch(scope: trio.CancelScope) -> None:
        with trio.open_signal_receiver(signal.SIGINT) as signals:
            async for _ in signals:
                scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(watch, nursery.cancel_scope)
        try:
            await work()
            ended = None
        except (ClusterError, CoreError, OSError) as error:
            ended = error
        nursery.cancel_scope.cancel()
    return ended


def _stopped(shell: Shell, importer: Importer, ended: Exception | int, advice: str) -> int:
    """Say how an import can go on; raises the error that has ended it, or returns the exit code."""
    shell.output.remark(f"{importer.done.written} keys were imported; {advice}")
    if isinstance(ended, Exception):
        raise ended
    return ended


def _exit_code(shell: Shell, arguments: argparse.Namespace, done: Imported) -> int:
    """Return the exit code of an import, and report the keys that it skipped without being told."""
    if not _has_chosen(arguments) and (skipped := done.existing - done.retried):
        shell.output.remark(
            f"skipped {skipped} of the keys because they already had a value: a client wrote them "
            "meanwhile, or the source repeats them; do nothing to keep those values, or run it "
            "again with --overwrite to replace them"
        )
        return NOT_FOUND
    return NOT_FOUND if done.has_lost_keys else DONE


@contextmanager
def _read(shell: Shell, name: str) -> Iterator[tuple[Stored, bool]]:
    """Give the unpacked content of a file, which stays on a disk, and whether it is JSON Lines."""

    def is_lines(start: bytes) -> bool:
        """Recognise the format by the content, and else by the name."""
        if not start:
            raise CoreError("it is empty: the export failed or had no keys; check its exit code")
        if not is_export(start) and (is_json_lines(start) or format_of(name).startswith(LINES)):
            return True
        if not is_export(start):
            raise CoreError(
                "it does not look like a hypercache export file or like JSON Lines; "
                + advice_for_file(name, start)
            )
        check_start(start)
        return False

    damages = list[str]()
    try:
        if name != STREAM and Path(name).is_dir():
            raise ConfigError(f"import: {name}: {advice_for_folder(Path(name))}")
        with ExitStack() as stack:
            file = (
                shell.open_input() if name == STREAM else stack.enter_context(Path(name).open("rb"))
            )
            data: Stored
            if name != STREAM and stat.S_ISREG(os.fstat(file.fileno()).st_mode):
                data = PagedFile(file.fileno())
            else:
                data = stack.enter_context(spooled(iter(partial(file.read, PART_BYTES), b"")))
            try:
                data = stack.enter_context(unpacked(data, damages.append, is_lines))
                found_json_lines = is_lines(data[:START_BYTES])
            finally:
                for line in damages:
                    shell.output.remark(line)
            if found_json_lines and damages:  # lines have no digests
                raise CoreError(
                    "nothing is imported, since any value may be wrong; unpack and check it"
                )
            if found_json_lines:
                check_encoding(data)
            yield data, found_json_lines
    except OSError as error:
        raise ConfigError(f"import: {name}: {error.strerror}") from error


# ------------------------------------------------------------------ restore


async def _restore(shell: Shell, arguments: argparse.Namespace) -> int:
    _check_choice(arguments)
    name = arguments.to_file
    if name is not None:
        require_unix("restore: --to-file", "run it on the machine of the node")
    if name is not None and (name == STREAM or await trio.Path(name).exists()):
        raise ConfigError(f"restore: --to-file needs the name of a new file, not {name}")
    found = await read_offline_journals(
        arguments.directories, arguments.prefix, snapshots=arguments.snapshots
    )
    if not shell.output.as_json:
        for line in found.lines():
            shell.output.line(line)
    if name is None:
        done = await _store_restored(shell, arguments, found)
        counts, code = done.counts(), _exit_code(shell, arguments, done)
    else:
        with _written(Path(name), lambda: Path(name)) as (file, _):
            file.truncate()
            writer = ExportWriter(partial(write, file), format_of(name))
            counts, code = found.export(writer), DONE
    counts["locks_left_out"] = found.locks
    shown = attrs.filters.exclude("cluster_ids")
    _print_counts(shell, counts, journals=[attrs.asdict(x, filter=shown) for x in found.journals])
    is_whole = all(each.is_whole for each in found.journals if each.is_used)
    databases = lacking_databases(each.incomplete for each in found.ordered if each.incomplete)
    if lacking := "; ".join(filter(None, (found.lacking, databases))):
        return _report_missing(shell, lacking, "restored")
    return code if is_whole else NOT_FOUND


async def _store_restored(
    shell: Shell, arguments: argparse.Namespace, found: RestoredRecords
) -> Imported:
    _, status = await first_answer(shell, "status", {"partial": "1"})
    if found.cluster not in {"", status["cluster"]}:
        raise ConfigError(
            f"restore: the records belong to cluster {found.cluster}, but this is "
            f"{status['cluster']}: name another --target, or move them with --to-file"
        )
    retry = retrying(shell.output.remark)
    async with _connected(shell) as cache:
        await _check_target(shell, cache, arguments)
        importer = await _importer(shell, cache, arguments)
        parts = [*parts_with(found.records.items()), *found.ordered]
        numbered = (attrs.evolve(part, end=at) for at, part in enumerate(parts, 1))
        try:
            with _progress(shell, "restore") as show:
                await importer.run(numbered, len(parts), show, retry)
        except ClusterError:
            shell.output.remark(
                f"{importer.done.written} keys were added; run it again with "
                f"{_to_resume(arguments)}"
            )
            raise
        finally:
            if importer.done.written:
                shell.output.remark("keys that were deleted since these records may have come back")
                if found.ordered:
                    shell.output.remark("tasks that were done since then may run again")
        await importer.finish(retry)
    done = importer.done
    if done.retried:
        shell.output.remark(f"{done.retried} existing keys may be from an attempt that was retried")
    return done


# ------------------------------------------------------------------ all


def _connected(shell: Shell) -> AbstractAsyncContextManager[Any]:
    """Return a client of the cluster for a block."""
    return shell.connect(*shell.options.targets, timeout=shell.options.timeout_s)


def _store(shell: Shell, cache: Any) -> ClientStore:
    """Return the records of the cluster."""

    async def ready() -> Any:
        await trio.lowlevel.checkpoint()
        return cache._driver  # noqa: SLF001 - the methods of a cache decode values

    return ClientStore(ready, shell.options.timeout_s)


@contextmanager
def _progress(shell: Shell, what: str, *, is_hidden: bool = False) -> Iterator[Show]:
    """Show progress on a terminal only, so that a job of cron prints nothing unless it fails."""
    if is_hidden or not shell.output.remarks.isatty():
        yield lambda *_: None
        return
    with shown_progress(shell.output, what) as show:
        yield show


def _report_missing(shell: Shell, lacking: str, done: str) -> int:
    """Say what is missing, if anything, and return the exit code."""
    if lacking:
        shell.output.remark(f"{lacking}; everything else is {done}")
    return NOT_FOUND if lacking else DONE


def _print_counts(shell: Shell, counts: dict[str, int], **details: Any) -> None:
    """Print how many keys there were; JSON also gets the details."""
    if shell.output.as_json:
        shell.output.json(counts | details)
    else:
        parts = (f"{count} {name.replace('_', ' ')}" for name, count in counts.items() if count)
        shell.output.line(", ".join(parts) or "0 keys")
