"""`python -m chaos explore`: search schedules, or replay one."""

import argparse
import functools
import gc
import inspect
import multiprocessing
import re
import shlex
import signal
import sys
import textwrap
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any, Final

import attrs

from chaos._selftest.explore.network import Network
from chaos._selftest.explore.parts import PARTS
from chaos._selftest.explore.replay import make_world, play_out, shrink
from chaos._selftest.explore.schedule import Schedule, ScheduleError, Step
from chaos._selftest.explore.search import SCHEDULES_PER_SEED, THEMES, search
from chaos._selftest.explore.trace import Trace
from chaos._selftest.explore.world import CALLS, World
from chaos.checkers.phrases import counted
from chaos.runner.program import program
from cluster.core.rare_branches import REACHED, Rare
from cluster.core.types import CoreError

SHOWN_MAX: Final = 3
"""Failures of one seed and rule that are shrunk and shown; each has another setup."""

_FORMS: Final = {
    **dict.fromkeys(("caller", "name", "peer", "driver"), "[nc][1-9]"),
    **dict.fromkeys(("sender", "receiver"), "[nck][1-9]"),
    "keeper": "k[1-4]",
    "keepers": "[1-4]+",
    "founders": "first|[2-4]",
    "storage": "memory|disks",
    "change": "cancel|[1-4]+",
    **dict.fromkeys(("ms", "after", "value"), "-?[0-9]+"),
    "keys": "[xyz]+",
    "key": "[xyz]",
    "level": "[OQAL]",
    "code": "FULL|OVERLOADED",
    "origin": "REPAIR|HINT",
    "decision": "finish|cancel|return|[1-9]+|void[1-9]*",
}
"""The forms of the arguments of steps, by their names."""


@attrs.frozen
class _Summary:
    failures: Counter[str]
    reached: Counter[Rare]
    cpu_s: float


def add_parser(subparsers: Any) -> None:
    """Add the command; `act` of its namespace takes the namespace and returns an exit code."""
    wrapper = textwrap.TextWrapper(79, subsequent_indent=" " * 6, break_on_hyphens=False)
    parser: argparse.ArgumentParser = subparsers.add_parser(
        "explore",
        help="search short message schedules for races",
        description="Search orders of messages for races in the node and client cores.",
        epilog="\n".join(map(wrapper.fill, _epilog())),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add(
        "--schedules",
        type=_above_0,
        default=10_000,
        metavar="N",
        help="number to run (default: %(default)s)",
    )
    seeds = f"the first seed (%(default)s); each runs {SCHEDULES_PER_SEED} schedules"
    add("--from", dest="first", type=int, default=0, metavar="SEED", help=seeds)
    add(
        "--jobs",
        type=_above_0,
        default=1,
        metavar="N",
        help="seeds to run in parallel (default: %(default)s)",
    )
    add("--themes", nargs="+", choices=THEMES, metavar="NAME", help="only these (default: all)")
    add("--replay", metavar="SCHEDULE", help="replay this schedule and show every message")
    parser.set_defaults(
        act=lambda got: _explore(got) if got.replay is None else _replay(got.replay)
    )


def _epilog() -> Iterator[str]:
    yield "steps:"
    yield f"  CALL CALLER KEYS [LEVEL]: Begin one of these calls: {', '.join(sorted(CALLS))}."
    for part, kind in [("", Network), ("", World), *PARTS.items()]:
        for name, method in vars(kind).items():
            if name.startswith("do_"):
                _, *arguments = inspect.signature(method).parameters.values()
                words = (a.name if a.default is a.empty else f"[{a.name}]" for a in arguments)
                usage = " ".join([name.removeprefix("do_"), *map(str.upper, words)])
                needs = f" Needs parts={part}." if part else ""
                yield f"  {usage}: {' '.join(str(method.__doc__).split())}{needs}"
    yield from ("", f"themes: {', '.join(THEMES)}", "")
    yield "exit codes: 0 all held, 1 one failed, 2 usage"


def _above_0(text: str) -> int:
    if not text.isdecimal() or not int(text):
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number above 0")
    return int(text)


def _say(text: str) -> None:
    print(text, flush=True)  # noqa: T201 - the output of the command


def _check_arguments(world: World, step: Step) -> None:
    """Refuse a mistyped step, which would otherwise look like a finding."""
    for name, word in inspect.signature(world.action(step[0])).bind(*step[1:]).arguments.items():
        if name in _FORMS and not re.fullmatch(_FORMS[name], word):
            raise ScheduleError(f"in `{' '.join(step)}`, {word!r} must match {_FORMS[name]}")


def _replay(text: str) -> int:
    try:
        schedule = Schedule.parse(text)
        world = make_world(schedule.setup, Trace)
        for step in schedule.steps:
            _check_arguments(world, step)
        broken = play_out(world, schedule.steps)
    except (ScheduleError, TypeError, CoreError) as error:
        sys.stderr.write(f"chaos: the schedule cannot be run: {error}\n")
        return 2
    _say(f"FAILED {broken}" if broken else "the schedule holds")
    return int(broken is not None)


def _explore(options: argparse.Namespace) -> int:
    left = range(options.schedules, 0, -SCHEDULES_PER_SEED)
    work = list(enumerate((min(each, SCHEDULES_PER_SEED) for each in left), options.first))
    play = functools.partial(_search_seed, options.themes or list(THEMES))
    if options.jobs == 1:
        summaries = [play(*each) for each in work]
    else:
        jobs, ignored = min(options.jobs, len(work)), (signal.SIGINT, signal.SIG_IGN)
        with multiprocessing.get_context("spawn").Pool(jobs, signal.signal, ignored) as pool:
            summaries = pool.starmap(play, work, chunksize=1)
    failures = sum((each.failures for each in summaries), Counter[str]())
    for branch in Rare:
        if not any(each.reached[branch] for each in summaries):
            _say(f"never reached: {branch.name} ({branch.value})")
    for rule, count in failures.most_common():
        _say(f"{counted(count, 'time')}: {rule}")
    cpu_s = sum(each.cpu_s for each in summaries)
    schedules = counted(options.schedules, "schedule")
    _say(f"{schedules}, {failures.total()} failed, {cpu_s:.1f} CPU seconds")
    return int(bool(failures))


def _search_seed(themes: Sequence[str], seed: int, count: int) -> _Summary:
    began, before, thresholds = time.process_time(), REACHED.copy(), gc.get_threshold()
    failures, shown = Counter[str](), dict[str, set[str]]()
    gc.set_threshold(20_000)  # each world is garbage with cycles: collect many at once
    for number, (schedule, broken) in enumerate(search(seed, count, themes), 1):
        if broken is not None:
            failures[broken.rule] += 1
            setups = shown.setdefault(broken.rule, set())
            if len(setups) < SHOWN_MAX and str(schedule.setup) not in setups:
                setups.add(str(schedule.setup))
                text = shlex.quote(str(shrink(schedule, broken.rule)))
                head = f"FAILED seed {seed}, schedule {number}: {broken.rule}"
                _say(f"{head}\n  {program()} explore --replay {text}")
    gc.set_threshold(*thresholds)
    _say(f"seed {seed}: {counted(count, 'schedule')}, {failures.total()} failed")
    return _Summary(failures, REACHED - before, time.process_time() - began)
