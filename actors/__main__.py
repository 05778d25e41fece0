"""`python -m actors TRACE...`: inspect trace files.

Files are streamed and merged by time, and every view uses bounded memory. A damaged or truncated
file is shown up to the damage, with exit status 2. If nothing matches the filters, the exit status
is 1.
"""

import argparse
import io
import itertools
import json
import os
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

from actors._calls.handlers import handlers_of
from actors._calls.search import Source, files_as_source, for_calls
from actors._errors import TraceFormatError
from actors._key_log import OUTCOME_SEPARATOR
from actors._old_phrases import combined
from actors._trace_files.boots import boots_in
from actors._trace_files.clocks import clock_warnings
from actors._trace_files.entries import Entry, Filter, entries_of, merged
from actors._trace_files.reader import TraceReader
from actors._views import calls as calls_view
from actors._views import follow as follow_view
from actors._views import handlers as handlers_view
from actors._views import key as key_view
from actors._views import lines as lines_view
from actors._views import perfetto as perfetto_view
from actors._views import sequence as sequence_view
from actors._views import slow as slow_view
from actors._views import stats as stats_view
from actors._views import story as story_view
from actors._views import tree as tree_view
from actors._views.options import parse
from actors._views.period import resolve_period

EXIT_NOTHING_FOUND: Final = 1
EXIT_BAD_FILE: Final = 2
EXIT_INTERRUPTED: Final = 130  # the exit status that shells give for SIGINT
EXIT_PIPE: Final = 141  # the exit status that shells give for SIGPIPE
LINES_AT_ONCE: Final = 1000


def _listed(calls: list[dict[str, Any]], args: argparse.Namespace) -> list[str]:
    if args.json or not calls:
        return list(map(json.dumps, calls))
    return list(calls_view.table(calls))


def _of_failed_calls(
    source: Source, wanted: Filter, args: argparse.Namespace, warnings: list[str]
) -> list[str]:
    """Return the lines for `--failed`. If failures may be missing, add to `warnings`."""
    calls = calls_view.listed_calls(source, args.failed + 1, failed=True, wanted=wanted)
    if len(calls) > args.failed:
        warnings.append("earlier failed calls are not shown: see --failed N")
    warnings += calls_view.missing_failures(source)

    def entries() -> Iterator[Entry]:
        return (x for x in wanted.in_period(source()) if any(wanted.of_file(x[1], [x[2]])))

    has_failures = bool(calls or warnings)
    warnings += calls_view.incidents(entries(), source.vocabulary)
    if has_failures:
        return _listed(calls[: args.failed], args)
    messages = calls_view.failed_messages(entries(), args.failed)
    if args.json:
        warnings += ["messages between actors failed: omit --json to see them"] if messages else []
        return []
    if messages:
        return ["no failed call matches; actors failed:", *map(lines_view.text, messages)]
    return ["no failed call was recorded" if warnings else "no call failed"]


def _of_calls(
    source: Source, wanted: Filter, args: argparse.Namespace, warnings: list[str]
) -> list[str]:
    """Return the lines of a view of calls; empty if none was requested or no call matches."""
    if args.failed:
        return _of_failed_calls(for_calls(source), wanted, args, warnings)
    if args.slow and args.actor is None:
        return _listed(calls_view.listed_calls(for_calls(source), args.slow, wanted=wanted), args)
    if (args.tree or args.sequence) and wanted.chain and not (args.actor or args.type or args.node):
        (call,) = calls_view.calls_in(for_calls(source), [wanted.chain])
        if call.is_call:
            tree = calls_view.tree_as_json if args.json else calls_view.tree
            return list(tree(call) if args.tree else calls_view.call_diagram(call))
    return []


def _lines(
    streams: list[Iterator[Entry]],
    readers: list[TraceReader],
    wanted: Filter,
    args: argparse.Namespace,
) -> Iterator[str]:
    """Return the lines of the selected view of messages or decisions."""
    if args.story:
        streams = [*streams, story_view.ends_of(boots_in(args.files), wanted)]
        vocabulary = combined([*(each.header.vocabulary for each in readers), story_view.ENDS])
        episodes = story_view.episodes_in(merged(streams), vocabulary)
        period, is_brief = (args.since, args.until), not (args.all or args.json)
        story = story_view.gather(episodes, vocabulary, args.story, *period, is_brief=is_brief)
        return story_view.as_json_lines(story) if args.json else story_view.table(story)
    streams = list(map(wanted.in_period, streams))
    chain = wanted.chain or 0
    if args.stats:
        sums = stats_view.sum_up(itertools.chain(*streams))
        return stats_view.as_json_lines(sums) if args.json else stats_view.table(sums)
    if args.slow:
        slowest = slow_view.gather(itertools.chain(*streams), args.slow)
        return slow_view.as_json_lines(slowest) if args.json else slow_view.tables(slowest)
    entries = merged(streams)
    if args.tree:
        tree = tree_view.gather(entries, chain)
        return tree_view.as_json_lines(tree) if args.json else tree_view.text(tree)
    if args.sequence:
        nodes = {each.header.node for each in readers if args.node in {None, each.header.node}}
        return sequence_view.diagram(entries, chain, nodes)
    if args.perfetto:
        return perfetto_view.write(entries, args.perfetto)
    return map(lines_view.as_json if args.json else lines_view.text, entries)


def _open(files: list[str], stack: ExitStack, errors: list[str]) -> list[TraceReader]:
    readers: list[TraceReader] = []
    for name in files:
        try:
            readers.append(stack.enter_context(TraceReader(name)))
        except OSError as error:
            errors.append(f"{name}: {error.strerror}")
        except TraceFormatError as error:
            errors.append(str(error))
    return readers


def _needs_several_passes(args: argparse.Namespace) -> bool:
    views = args.slow, args.failed, args.tree, args.sequence, args.handlers, args.key, args.story
    is_absolute = isinstance(args.since, float) and isinstance(args.until, float)
    return any(views) or not (is_absolute or args.follow)


def _as_file(name: str, stack: ExitStack) -> str:
    """Return a file name that can be read several times, copying a pipe to a temporary file."""
    if not (os.access(name, os.R_OK) and Path(name).is_fifo()):
        return name
    copy = stack.enter_context(tempfile.NamedTemporaryFile())  # noqa: SIM115 - the stack closes it
    with Path(name).open("rb") as pipe:
        shutil.copyfileobj(pipe, copy)
    copy.flush()
    return copy.name


def _print(lines: Iterator[str]) -> None:
    while some := list(itertools.islice(lines, LINES_AT_ONCE)):
        some.append("")
        sys.stdout.write("\n".join(some))
    sys.stdout.flush()


def _show(args: argparse.Namespace) -> int:
    """Print the view and return the exit status.

    The `--chain` argument is read as hexadecimal or, if that matches nothing, as decimal.
    """
    warnings: list[str] = []
    for chain in args.chains or (None,):
        errors: list[str] = []
        with ExitStack() as stack:
            readers = _open(args.files, stack, errors)
            wanted = _filter(args, chain)
            streams = [entries_of(reader, wanted, errors) for reader in readers]
            non_empty = _non_empty(streams)
            if non_empty or not _filters(args):
                calls = []
                if readers and _needs_several_passes(args):
                    source = files_as_source([reader.path for reader in readers], errors)
                    calls = _of_calls(source, wanted, args, warnings)
                _print(iter(calls))
                try:
                    if not (calls or args.failed) or (args.slow and args.json):
                        _print(_lines(non_empty or streams, readers, wanted, args))
                except perfetto_view.OutputError as error:
                    errors.append(str(error))
                break
    if (args.failed or args.slow or args.chains) and any(it.header.is_sampled for it in readers):
        warnings.append(
            "with --trace-sample below 1, fast calls and fast parts of calls are missing"
        )
    return _conclude(args, readers, errors, warnings, is_found=bool(non_empty))


def _show_handlers(args: argparse.Namespace) -> int:
    """Show the handlers for `--chain`. Without that option, list recent background work."""
    errors: list[str] = []
    warnings: list[str] = []
    with ExitStack() as stack:
        readers = _open(args.files, stack, errors)
    source = files_as_source([reader.path for reader in readers], errors, hops=True)
    if any(reader.header.is_sampled for reader in readers):
        warnings.append("with --trace-sample below 1, most handlers are missing")
    meanings = (handlers_of(source, chain) for chain in args.chains)
    found = next((each for each in meanings if each.steps), None)
    if found is not None:
        show = handlers_view.as_json_lines if args.json else handlers_view.table
        _print(show(found.steps))
        warnings += found.gaps
    elif readers and not args.chains:
        entries = _filter(args, None).in_period(source())
        _print(handlers_view.work_lines(entries, as_json=args.json))
    return _conclude(args, readers, errors, warnings, is_found=found is not None)


def _show_key(args: argparse.Namespace) -> int:
    """Show the history of the requested keys, and say why it may be incomplete."""
    errors: list[str] = []
    warnings: list[str] = []
    with ExitStack() as stack:
        readers = _open(args.files, stack, errors)
    headers = [reader.header for reader in readers]
    if sampled := ", ".join(sorted({each.node for each in headers if each.is_sampled})):
        warnings.append(f"events may be missing: {sampled} ran with --trace-sample below 1")
    if older := ", ".join(sorted({each.node for each in headers if not each.has_keys})):
        warnings.append(f"events may be missing: {older} ran a release that traced few keys")
    source = files_as_source([reader.path for reader in readers], errors, hops=True, keys=True)
    keys = [key_view.key_of(source.vocabulary.recorded_key(each)) for each in args.key]
    nodes = {each.node for each in headers}
    suffixes = tuple(map(str.encode, source.vocabulary.lock_suffixes))
    locks = [key + suffix for key in keys for suffix in suffixes]
    events = key_view.key_history(source, nodes, keys + locks, args.since, args.until, warnings)
    if args.json:
        unasked = sorted({each.key for each in events}.difference(keys))
        warnings += [f"a lock has this name: see --key {os.fsdecode(key)}" for key in unasked]
        events = [each for each in events if each.key in keys]
    if events:
        table = key_view.table(events, keys, suffixes)
        _print(key_view.as_json_lines(events) if args.json else table)
    return _conclude(args, readers, errors, warnings, is_found=bool(events))


def _conclude(
    args: argparse.Namespace,
    readers: list[TraceReader],
    errors: list[str],
    warnings: list[str],
    *,
    is_found: bool,
) -> int:
    for message in dict.fromkeys(errors):
        _tell(f"error: {message}")
    checks = [(each.header.node, each.header.clock) for each in readers if each.header.boot_id]
    for message in (*clock_warnings(checks), *warnings):
        _tell(f"warning: {message}")
    if not is_found and _filters(args) and readers:
        nodes = ", ".join(sorted({reader.header.node for reader in readers}))
        _tell(f"nothing found for {_filters(args)} in the traces of {nodes}")
        return EXIT_BAD_FILE if errors else EXIT_NOTHING_FOUND
    return EXIT_BAD_FILE if errors else 0


def _non_empty(streams: list[Iterator[Entry]]) -> list[Iterator[Entry]]:
    begun = ((next(stream, None), stream) for stream in streams)
    return [itertools.chain([first], stream) for first, stream in begun if first is not None]


def _filters(args: argparse.Namespace) -> str:
    """Return the filter options that the user typed, except `--since` and `--until`."""
    given = [(name, getattr(args, name)) for name in ("chain", "actor", "type", "node")]
    given += [("key", key) for key in args.key or ()]
    return " ".join(f"--{name} {value}" for name, value in given if value is not None)


def _filter(args: argparse.Namespace, chain: int | None) -> Filter:
    views = (
        args.tree,
        args.sequence,
        args.perfetto,
        args.stats,
        args.slow,
        args.failed,
        args.story,
    )
    return Filter(
        chain=chain,
        actor=args.actor,
        type=args.type,
        node=args.node,
        carriers=bool(args.sequence or args.perfetto),
        # A key record without an outcome has the same type as the end of its request.
        keys=not any(views) and (args.type is None or OUTCOME_SEPARATOR in args.type),
        since_s=args.since,
        until_s=args.until,
    )


def _follow(args: argparse.Namespace) -> int:
    # A live stream is read only once, so use the likeliest interpretation of `--chain`.
    wanted = _filter(args, next(iter(args.chains), None))
    show = lines_view.as_json if args.json else lines_view.text
    for entries in follow_view.follow(args.files, wanted, time.sleep, _tell):
        _print(map(show, wanted.in_period(entries)))
    return 0


def _tell(message: str) -> None:
    sys.stderr.write(f"{lines_view.printable(message)}\n")


def main(argv: list[str] | None = None) -> int:
    """Print the requested view and return the exit status."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):  # Windows code pages lack most characters
            stream.reconfigure(encoding="utf-8", errors="backslashreplace")
    try:
        args = parse(argv)
        with ExitStack() as stack:
            if _needs_several_passes(args):
                args.files = [_as_file(name, stack) for name in args.files]
            dated = [] if args.follow else args.files
            args.since, args.until = resolve_period(args.since, args.until, dated)
            if args.since > args.until:
                _tell("error: --since is later than --until")
                sys.exit(EXIT_BAD_FILE)
            if args.key is not None:
                return _show_key(args)
            if args.handlers:
                return _show_handlers(args)
            return _follow(args) if args.follow else _show(args)
    except KeyboardInterrupt:
        return EXIT_INTERRUPTED
    except BrokenPipeError:
        # The program that read the output (head, less) has exited. Redirect the output, or Python
        # would report the broken pipe again at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return EXIT_PIPE


if __name__ == "__main__":
    if signal.getsignal(signal.SIGINT) is not signal.SIG_IGN:  # undo the handler of `__init__`
        signal.signal(signal.SIGINT, signal.default_int_handler)
    sys.exit(main())
