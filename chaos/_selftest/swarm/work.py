"""The tasks of a worker process, and their results."""

from pathlib import Path
from typing import Final

import attrs
from loguru import logger

from chaos._selftest.swarm.draw import draw
from chaos._selftest.swarm.judge import RunResult, judge, play_plan
from chaos._selftest.swarm.kinds import DEFAULT_KINDS
from chaos._selftest.swarm.plan import PlanSelection
from chaos._selftest.swarm.shrink import TIME_MAX_S, Shrinker
from chaos.report.page import write

PLAY_LIMIT_S: Final = 600.0
"""Seconds of processor time for a run. The longest take a tenth of that on a slow machine."""


@attrs.frozen(kw_only=True)
class Task:
    """Play a plan, or shrink it.

    Attributes:
        seed: seed of the plan.
        kinds: kinds of faults that it may have.
        nodes: its number of nodes; 0: the seed decides.
        selection: parts of it to play; None: all.
        shrink: the failure to keep while parts are left out, one of `RunResult.marks`; empty: just
            play.
        again: whether this is the second run of the seed, in another process.
        keep: folder for traces, logs and history if it fails; empty: they are not kept.
        report: file for a report; empty: none is written.
    """

    seed: int
    kinds: tuple[str, ...] = DEFAULT_KINDS
    nodes: int = 0
    selection: PlanSelection | None = None
    shrink: str = ""
    again: bool = False
    keep: str = ""
    report: str = ""


@attrs.frozen(kw_only=True)
class Shrunk:
    """The smallest failing plan that was found.

    Attributes:
        result: the result of playing it.
        selection: the parts that remain of the seed's plan.
        lines: the plan for people.
        runs: how many plans were played to find it.
    """

    result: RunResult
    selection: PlanSelection
    lines: tuple[str, ...]
    runs: int


def limit_s(task: Task) -> float:
    """Seconds of processor time that a task may take."""
    return PLAY_LIMIT_S + (TIME_MAX_S if task.shrink else 0.0)


def work(task: Task) -> RunResult | Shrunk:
    """Do a task."""
    logger.remove()  # the nodes' logs are kept with the run, if at all
    whole = draw(task.seed, task.kinds, task.nodes)
    plan = whole if task.selection is None else whole.select(task.selection)
    if not task.shrink:
        keep = Path(task.keep) if task.keep else None
        played = play_plan(plan, keep, flows=bool(keep or task.report))
        if task.report:
            write(played.run, Path(task.report))
        return judge(played)
    shrinker = Shrinker(
        plan, task.shrink, lambda candidate: frozenset(judge(play_plan(candidate)).marks)
    )
    small = shrinker.shrink()
    return Shrunk(
        result=judge(play_plan(small)),
        selection=small.selection_of(whole),
        lines=tuple(small.lines()),
        runs=shrinker.runs,
    )
