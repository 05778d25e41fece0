"""`python -m chaos swarm`: the options of a batch, and its progress on a terminal.

Without `--from` the seeds are random, and printed before anything runs. A terminal shows a progress
bar, other outputs get plain lines.
"""

import argparse
import json
import os
import random
import sys
import tempfile
import time
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeElapsedColumn

from chaos._selftest.swarm import show
from chaos._selftest.swarm.batch import Batch, BatchOrder, Race
from chaos._selftest.swarm.draw import draw
from chaos._selftest.swarm.judge import RunResult
from chaos._selftest.swarm.kinds import DEFAULT_KINDS, KINDS, OFF, chosen_kinds
from chaos._selftest.swarm.loads.ordered import ONLY_ORDERED, WITH_ORDERED
from chaos._selftest.swarm.plan import PlanSelection
from chaos._selftest.swarm.trials.finite_queue import FINITE_QUEUE
from chaos._selftest.swarm.work import Shrunk, Task
from chaos.checkers.phrases import counted
from chaos.history.result import Verdict
from chaos.runner.files import why_no_file
from chaos.runner.program import program

SEEDS_DEFAULT: Final = 50
SEED_MAX: Final = 2**31
NODES_MIN: Final = 3
NODES_MAX: Final = 24
"""With more nodes a run may need more processor time than it gets."""

PLAIN_EVERY: Final = 20
"""Seeds between two progress lines, if the output is no terminal."""

INTERRUPTED: Final = 130


def add_parser(subparsers: Any) -> None:
    """Add the command; `act` of its namespace takes the namespace and returns an exit code."""
    parser: argparse.ArgumentParser = subparsers.add_parser(
        "swarm",
        help="check the guarantees under many random fault plans",
        description="Generate and simulate a fault plan for each seed, check every guarantee, "
        "shrink any failure, and print the command that reproduces it.",
        epilog=f"Fault kinds: {', '.join(KINDS)}. Disabled by default: {', '.join(sorted(OFF))}. "
        "Exit codes: 0 all held, 1 a property was violated, 2 usage, 3 not live or too few runs "
        "in which enough happened, 5 crashed.",
    )
    add = parser.add_argument
    add(
        "--seeds",
        type=_above_0,
        default=SEEDS_DEFAULT,
        metavar="N",
        help="number to run (default: %(default)s)",
    )
    add(
        "--from",
        dest="first",
        type=int,
        metavar="SEED",
        help="the first seed (default: a fresh one)",
    )
    add("--minutes", type=float, metavar="M", help="start no new seeds after this many minutes")
    add("--until-failure", action="store_true", help="start no new seeds after a failure")
    add("--jobs", type=_above_0, metavar="N", help="processes (default: one per core)")
    add(
        "--faults",
        default="",
        metavar="KINDS",
        help="+KIND to enable, -KIND to disable, or a complete list of fault kinds",
    )
    add("--nodes", type=int, metavar="N", help="nodes per plan (default: derived from the seed)")
    add("--only", metavar="PARTS", help="run only these parts of each plan: STEPS/LOADS/SITES")
    add("--twice", type=int, default=0, metavar="K", help="rerun K seeds and compare the results")
    add("--plan", action="store_true", help="print the plans without running them")
    add("--report", metavar="FILE.html", help="with --seeds 1: write a report of the run")
    add("--json", action="store_true", help="print only a JSON summary at the end")
    parser.set_defaults(act=run)


def run(arguments: argparse.Namespace) -> int:
    """Play a batch and print the results."""
    try:
        order = _order(arguments)
        if arguments.plan:
            return _print_plans(order)
        if order.selection is not None:  # check that the plan has these parts
            draw(order.first, order.kinds, order.nodes).select(order.selection)
    except ValueError as error:
        sys.stderr.write(f"{program()} swarm: {error}\n")
        return Verdict.USAGE.exit_code
    screen = _Screen(order, quiet=arguments.json)
    batch = Batch(order, screen)
    interrupted = False
    with screen:
        try:
            batch.run()
        except KeyboardInterrupt:
            interrupted = True
    tally = batch.tally
    if arguments.json:
        summary = show.as_json(tally, order.kinds, screen.shrunk_ones, order.nodes)
        _say([json.dumps(summary, indent=1)])
    else:
        _say(show.summary_lines(tally, order.kinds, order.selection, order.nodes))
    return INTERRUPTED if interrupted else tally.exit_code


def _order(arguments: argparse.Namespace) -> BatchOrder:
    """Convert the options to the settings of a batch.

    Raises:
        ValueError: an option makes no sense; the message is one line.
    """
    first = arguments.first
    if first is None:
        # With the time, since machines cloned from one image start with the same randomness.
        first = (random.SystemRandom().randrange(SEED_MAX) ^ time.time_ns()) % SEED_MAX
    kinds = _playable(chosen_kinds(arguments.faults) if arguments.faults else DEFAULT_KINDS)
    if arguments.report and arguments.seeds != 1:
        raise ValueError("--report needs a single run: add --seeds 1")
    if arguments.report and (why := why_no_file(Path(arguments.report))):
        raise ValueError(f"--report: {why}")
    if arguments.minutes is not None and not arguments.minutes > 0:
        raise ValueError(f"--minutes must be a time above 0, not {arguments.minutes}")
    if arguments.twice < 0:
        raise ValueError(f"--twice must be a number of seeds, not {arguments.twice}")
    if arguments.nodes is not None and not NODES_MIN <= arguments.nodes <= NODES_MAX:
        raise ValueError(f"--nodes must be {NODES_MIN} to {NODES_MAX}, not {arguments.nodes}")
    return BatchOrder(
        first=first,
        seeds=arguments.seeds,
        kinds=kinds,
        nodes=arguments.nodes or 0,
        selection=None if arguments.only is None else PlanSelection.parse(arguments.only),
        minutes=arguments.minutes,
        until_failure=arguments.until_failure,
        jobs=min(arguments.jobs or os.cpu_count() or 1, arguments.seeds),
        twice=arguments.twice,
        keep=_folder(first) if arguments.seeds == 1 else "",
        report=arguments.report or "",
    )


def _playable(kinds: tuple[str, ...]) -> tuple[str, ...]:
    """Leave out Redis clients if their extras are not installed, and say so.

    Raises:
        ValueError: no other kind is left.
    """
    others = tuple(kind for kind in kinds if kind not in {"redis", FINITE_QUEUE, *WITH_ORDERED})
    if others == kinds or all(map(find_spec, ("hiredis", "lupa"))):
        return kinds
    why = "the kind redis and ordered databases need extra packages: pip install hiredis lupa"
    if not others or ONLY_ORDERED in kinds:
        raise ValueError(why)
    sys.stderr.write(f"Redis clients are disabled: {why}\n")
    return others


def _folder(seed: int) -> str:
    """Return an unused path for what a failed run leaves.

    The folder is created when it is needed.
    """
    made = Path(tempfile.mkdtemp(prefix=f"chaos-swarm-seed{seed}-"))
    made.rmdir()
    return str(made)


def _print_plans(order: BatchOrder) -> int:
    for seed in range(order.first, order.first + order.seeds):
        plan = draw(seed, order.kinds, order.nodes)
        if order.selection is not None:
            plan = plan.select(order.selection)
        _say(show.plan_lines(plan))
    return 0


class _Console(Console):
    """A console that raises if the reader of the output has exited (`| head`).

    Rich would exit with 1.
    """

    def on_broken_pipe(self) -> None:
        """Raise the error again: rich calls this where it has caught it."""
        raise  # noqa: PLE0704 - see above


def _say(lines: list[str], console: Console | None = None) -> None:
    console = console or _Console()
    for line in lines:
        console.print(line, markup=False, highlight=False, soft_wrap=True)


def _above_0(text: str) -> int:
    number = int(text)
    if number <= 0:
        raise argparse.ArgumentTypeError(f"above 0, not {number}")
    return number


class _Screen:
    """Prints the progress of a batch."""

    def __init__(self, order: BatchOrder, *, quiet: bool) -> None:
        self.shrunk_ones: Final[list[Shrunk]] = []
        self._order: Final = order
        self._quiet: Final = quiet
        self._done = self._failed = 0
        self._console: Final = _Console()
        self._is_plain: Final = not self._console.is_terminal
        self._bar: Final = Progress(
            TextColumn("{task.description}"),
            BarColumn(),
            MofNCompleteColumn(),
            TimeElapsedColumn(),
            console=self._console,
            disable=quiet or self._is_plain,
        )
        self._task: Final = self._bar.add_task("seeds", total=order.seeds)

    def __enter__(self) -> None:
        order = self._order
        last = order.first + order.seeds - 1
        self._tell(
            [f"seeds {order.first} to {last}, {counted(order.jobs, 'process', 'processes')}"]
        )
        self._bar.start()

    def __exit__(self, *_: object) -> None:
        self._bar.stop()

    def played(self, result: RunResult) -> None:
        """Count the result, and show it if it is a failure."""
        order = self._order
        self._done += 1
        self._failed += result.failed
        description = f"seeds, {self._failed} failed" if self._failed else "seeds"
        self._bar.update(self._task, advance=1, description=description)
        if result.failed:
            self._tell(show.failure_lines(result, order.kinds, order.selection, order.nodes))
        if self._is_plain and self._done % PLAIN_EVERY == 0:
            self._tell([f"{self._done} of {counted(order.seeds, 'seed')}, {self._failed} failed"])

    def shrunk(self, shrunk: Shrunk) -> None:
        """Show the shrunk plan."""
        self.shrunk_ones.append(shrunk)
        self._tell(show.shrunk_lines(shrunk, self._order.kinds, self._order.nodes))

    def lost(self, task: Task, reason: str) -> None:
        """Show the seed."""
        self._tell(show.lost_lines(task, reason))

    def raced(self, race: Race) -> None:
        """Show the seed."""
        self._tell(show.race_lines(race, self._order.kinds, self._order.nodes))

    def _tell(self, lines: list[str]) -> None:
        if not self._quiet:
            _say(lines, self._console)
