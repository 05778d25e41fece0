"""The command `table`: lists the failure matrix or runs its cells."""

import argparse
import os
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from importlib.util import find_spec
from pathlib import Path
from typing import Final

import attrs
from loguru import logger

from chaos._selftest.failure_matrix.cells import TableCell, cells_named
from chaos._selftest.failure_matrix.failures import ILLNESSES
from chaos._selftest.failure_matrix.play import run_cell
from chaos._selftest.failure_matrix.queue_rows import (
    QUEUE_ROWS,
    QueueCell,
    queue_cells_named,
    run_queue_cell,
)
from chaos._selftest.failure_matrix.second_events import SECOND_EVENTS
from chaos._selftest.finite_queue.trial import QueueRole
from chaos.checkers.phrases import counted
from chaos.errors import UnknownName
from chaos.history.result import Run, Verdict
from chaos.runner.command import EXIT_CODES, SEED_DEFAULT, bad_paths, ending_at_once, show
from chaos.runner.pool import Lost, Pool
from chaos.runner.program import program
from cluster.cli.terminal.quoting import harmless

CELL_CPU_S: Final = 600.0
"""Seconds of processor time after which a cell is ended."""

type _Cell = TableCell | QueueCell


@attrs.frozen
class _Outcome:
    """The verdict of a cell, and a line for each property that it has violated."""

    verdict: Verdict
    lines: tuple[str, ...]


def add_parser(commands: "argparse._SubParsersAction[argparse.ArgumentParser]") -> None:
    """Add the command `table` and its arguments."""
    parser = commands.add_parser(
        "table",
        help="combine a long partial node failure with a second event",
        description="Simulate cells of the failure matrix and check the results.",
        epilog=EXIT_CODES,
    )
    parser.set_defaults(act=_act)
    add = parser.add_argument
    add(
        "names", nargs="*", metavar="CELLS",
        help="FAILURE, FAILURE:EVENT, :EVENT or all; omit to list the names",
    )  # fmt: skip
    add("--seed", type=int, default=SEED_DEFAULT, help="random seed (default: 1)")
    add("--jobs", type=int, metavar="N", help="processes (default: one per core)")
    add("--trace", type=Path, metavar="DIR", help="save one cell's traces, log and history here")
    add("--report", type=Path, metavar="FILE.html", help="write a report for one cell")


def _act(arguments: argparse.Namespace) -> int:
    if not arguments.names:
        _list()
        return 0
    try:
        named = [cell for name in arguments.names for cell in _named(name, arguments.seed)]
    except UnknownName as error:
        return _refuse(str(error))
    cells = list({cell.name: cell for cell in named}.values())  # a row and a column share a cell
    if arguments.jobs is not None and arguments.jobs < 1:
        return _refuse(f"--jobs: must be at least 1, not {arguments.jobs}")
    if missing := [name for name in ("hiredis", "lupa") if not find_spec(name)]:
        return _refuse(f"the cells use Redis commands and scripts: pip install {' '.join(missing)}")
    if len(cells) == 1:
        why = bad_paths(arguments)
        return _refuse(why) if why else _play_one(cells[0], arguments.trace, arguments.report)
    if arguments.trace or arguments.report:
        return _refuse("--trace and --report need a single cell: specify it as FAILURE:EVENT")
    return _play_many(cells, arguments.jobs or os.cpu_count() or 1)


def _named(name: str, seed: int) -> list[_Cell]:
    queue_cells = queue_cells_named(name, seed)
    others = cells_named(name, seed) if name == "all" or not queue_cells else []
    return [*others, *queue_cells]


def _run(cell: _Cell, trace_dir: Path | None = None, *, trace: bool = False) -> Run:
    if isinstance(cell, QueueCell):
        return run_queue_cell(cell, trace_dir=trace_dir, trace=trace)
    return run_cell(cell, trace_dir=trace_dir, trace=trace)


def _refuse(why: str) -> int:
    sys.stderr.write(f"chaos: {harmless(why)}\n")
    return Verdict.USAGE.exit_code


def _say(line: str) -> None:
    sys.stdout.write(f"{harmless(line)}\n")
    sys.stdout.flush()


def _list() -> None:
    width = max(map(len, ILLNESSES | SECOND_EVENTS | QUEUE_ROWS))
    queues = f"a queue under finite resources, with the columns {', '.join(QueueRole)}"
    for heading, table in (
        ("failures", ILLNESSES),
        ("second events", SECOND_EVENTS),
        (queues, QUEUE_ROWS),
    ):
        _say(heading)
        for name, each in table.items():
            _say(f"  {name:{width}}  {each.text}")


def _play_one(cell: _Cell, trace_dir: Path | None, report: Path | None) -> int:
    _say(cell.cluster_text)
    with ending_at_once():
        run = _run(cell, trace_dir, trace=bool(trace_dir or report))
    show(run, report)
    if report is not None:
        from chaos.report.page import write  # noqa: PLC0415 - only where there is a report to write

        write(run, report)
    return run.verdict.exit_code


def _play_many(cells: Sequence[_Cell], jobs: int) -> int:
    """Print a line for each cell, and return the exit code of the first one that has failed."""
    verdicts = Counter[Verdict]()
    width = max(len(cell.name) for cell in cells)
    for cell, outcome in _outcomes(cells, jobs):
        verdicts[outcome.verdict] += 1
        _say(f"{cell.name:{width}}  {outcome.verdict.value.upper():8}  {cell.cluster_text}")
        for line in outcome.lines:
            _say(f"    {line}")
        if outcome.verdict is not Verdict.HELD:
            _say(f"    again: {program()} table {cell.name} --seed {cell.seed}")
    counts = ", ".join(f"{count} {verdict.value}" for verdict, count in verdicts.items())
    _say(f"{counted(len(cells), 'cell')}: {counts}")
    return next((each.exit_code for each in verdicts if each is not Verdict.HELD), 0)


def _outcomes(cells: Sequence[_Cell], jobs: int) -> Iterator[tuple[_Cell, _Outcome]]:
    by_task = {(cell.name, cell.seed): cell for cell in cells}
    tasks = iter(by_task)
    pool = Pool(_outcome_of, jobs=jobs, limit_s=lambda _: CELL_CPU_S)
    for task, done in pool.run(lambda: next(tasks, None)):
        outcome = _Outcome(Verdict.NOT_LIVE, (done.reason,)) if isinstance(done, Lost) else done
        yield by_task[task], outcome


def _outcome_of(task: tuple[str, int]) -> _Outcome:
    """Play the cell with this name and seed, in a worker."""
    logger.remove()  # the logs of nodes are kept with their run
    (cell,) = _named(*task)
    run = _run(cell)
    first_text_by_property = {each.property: each.text for each in reversed(run.violations)}
    lines = [f"{name}: {text}" for name, text in reversed(first_text_by_property.items())]
    return _Outcome(run.verdict, (*lines, *run.error.splitlines()[:1]))
