"""The command line of `python -m actors`."""

import argparse
import glob
import itertools
import math
import os
import sys
from pathlib import Path

from actors._trace_files.ids import ids_of
from actors._views.period import parse_time_or_age
from actors._views.slow import COUNT, COUNT_MAX
from actors._views.story import LINES

_PROGRAM = "python -m actors"


def parse(argv: list[str] | None = None) -> argparse.Namespace:
    """Parse and validate the arguments. Exit with status 2 if they are invalid."""
    parser = _parser(_PROGRAM if argv is not None else _name_as_called())
    args = parser.parse_args(_with_counts(sys.argv[1:] if argv is None else argv))
    args.chains = () if args.chain is None else ids_of(args.chain)
    if args.chain is not None and not args.chains:
        parser.error(f"argument --chain: {args.chain!r:.80} is not an id: ids are hexadecimal")
    _check_view(parser, args)
    args.files = [file for name in args.files for file in _files_named(parser, name)]
    return args


def _with_counts(words: list[str]) -> list[str]:
    """Insert the default count into `--slow DIR`, or argparse would take the folder for one."""
    counts = {"--slow": COUNT, "--failed": COUNT, "--story": LINES}
    return [
        f"{word}={counts[word]}" if word in counts and not following.isdigit() else word
        for word, following in itertools.pairwise([*words, ""])
    ]


def _files_named(parser: argparse.ArgumentParser, name: str) -> list[str]:
    """Expand a folder to its traces, or a glob pattern (which Windows shells leave as is)."""
    if os.path.isdir(name):  # noqa: PTH112 - `Path` raises for names that cannot be looked up
        traces = [*Path(name).glob("*.trace"), *Path(name).glob("*.trace[.-]*")]
        if not traces:
            parser.error(f"the folder {name} has no files named *.trace")
        return sorted(map(str, traces))
    if os.path.lexists(name):
        return [name]
    return sorted(glob.glob(name)) or [name]  # noqa: PTH207 - the pattern may be absolute


def _check_view(parser: argparse.ArgumentParser, args: argparse.Namespace) -> None:
    for shape in ("tree", "sequence"):
        if getattr(args, shape) and args.chain is None:
            parser.error(f"--{shape} shows one request: select it with --chain ID")
    for shape in ("sequence", "perfetto"):
        if getattr(args, shape) and args.json:
            parser.error(f"--{shape} has its own format: omit --json")
    has_period = (args.since, args.until) != (-math.inf, math.inf)
    if has_period and args.chain and (args.tree or args.sequence or args.handlers):
        parser.error("this view shows a whole request: omit --since and --until")
    if args.all and not args.story:
        parser.error("--all applies only to --story")
    if args.story and args.chain is not None:
        parser.error("--story is about nodes: for one request, use --tree")
    if args.handlers and (args.actor or args.type or args.node):
        parser.error("--handlers shows all nodes and actors: omit --actor, --type and --node")
    if args.key is not None and (args.chain or args.actor or args.type or args.node):
        parser.error("--key takes no filters other than --since and --until")


def _name_as_called() -> str:
    """Return the program name for help texts. A wrapper command supplies its own in `sys.argv`."""
    return _PROGRAM if sys.argv[0].endswith((".py", ".pyc")) else sys.argv[0]


def _parser(name: str) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog=name, description="Show trace files of actor systems.")
    add = parser.add_argument
    add("files", nargs="+", metavar="TRACE", help="trace files, patterns, or folders of traces")
    add("--chain", metavar="ID", help="only this request, given by any form of its id")
    add(
        "--actor",
        metavar="PATH",
        help="only this actor and its descendants; a bare name matches on all nodes",
    )
    add("--type", "--message", metavar="T", help="only messages or steps with this name")
    add("--node", metavar="N", help="only this node")
    start = "start of the period: 10m before the last record, 03:10:25 or 2026-05-17T03:10 (UTC)"
    for flag, default, text in (("--since", -math.inf, start), ("--until", math.inf, "its end")):
        add(flag, type=parse_time_or_age, default=default, metavar="TIME", help=text)
    add("--json", action="store_true", help="one JSON object per line")
    add("--all", action="store_true", help="with --story: also routine repair and each repeat")
    view = parser.add_mutually_exclusive_group().add_argument
    view("--tree", action="store_true", help="one request as a tree; needs --chain")
    view("--sequence", action="store_true", help="one request in Mermaid; needs --chain")
    view(
        "--handlers", action="store_true",
        help="the readers and actors that handle --chain; without it, list replays and repairs",
    )  # fmt: skip
    view(
        "--key", metavar="KEY", action="append", help="the history of this key or lock; repeatable"
    )
    view("--stats", action="store_true", help="statistics per actor")
    view(
        "--slow", type=_count, nargs="?", const=COUNT, metavar="N",
        help=f"the N slowest calls ({COUNT}), with --actor messages",
    )  # fmt: skip
    view(
        "--failed", type=_count, nargs="?", const=COUNT, metavar="N",
        help=f"the last N failed calls ({COUNT}), each with its reason",
    )  # fmt: skip
    view(
        "--story", type=_count, nargs="?", const=LINES, metavar="N",
        help=f"a timeline of the actors' decisions, limited to the last N lines ({LINES})",
    )  # fmt: skip
    view("--perfetto", metavar="OUT.json", help="write a file for ui.perfetto.dev")
    view(
        "--follow",
        action="store_true",
        help="print the last records, then follow new ones until Ctrl-C",
    )
    return parser


def _count(text: str) -> int:
    if text.isascii() and text.isdigit() and 1 <= float(text) <= COUNT_MAX:
        return int(text.lstrip("0"))
    raise argparse.ArgumentTypeError(f"{text!r} is not a number from 1 to {COUNT_MAX:,}")
