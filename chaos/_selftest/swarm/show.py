"""Formats the output of a batch: failures as they come, a summary at the end, or all as JSON."""

import shlex
from typing import Any, Final

from chaos._selftest.swarm.batch import BatchTally, Race
from chaos._selftest.swarm.judge import QUIET_OPERATIONS, RunResult
from chaos._selftest.swarm.kinds import DEFAULT_KINDS, text_of
from chaos._selftest.swarm.plan import Plan, PlanSelection
from chaos._selftest.swarm.sometimes import never_taken
from chaos._selftest.swarm.work import Shrunk, Task
from chaos.checkers.phrases import counted
from chaos.runner.program import program

SEEDS_SHOWN: Final = 5
VIOLATIONS_SHOWN: Final = 3
LEAST_S: Final = 1e-9


def command(
    seed: int, kinds: tuple[str, ...], selection: PlanSelection | None = None, nodes: int = 0
) -> str:
    """Return the command that plays a plan, or the selected parts of it, again."""
    words = [f"{program()} swarm --from {seed} --seeds 1"]
    if kinds != DEFAULT_KINDS:
        words.append(f"--faults={text_of(kinds)}")
    if nodes:
        words.append(f"--nodes {nodes}")
    if selection is not None and str(selection) != "*":
        words.append(f"--only={shlex.quote(str(selection))}")
    return " ".join(words)


def failure_lines(
    result: RunResult, kinds: tuple[str, ...], selection: PlanSelection | None, nodes: int = 0
) -> list[str]:
    """Describe a seed that failed: the violations, their times and operations."""
    return [
        f"seed {result.seed} failed: {', '.join(sorted(result.signature))}",
        *_what_failed(result),
        *([f"  traces, log and history: {result.trace_dir}"] if result.trace_dir else []),
        f"  repeat it: {command(result.seed, kinds, selection, nodes)}",
    ]


def shrunk_lines(shrunk: Shrunk, kinds: tuple[str, ...], nodes: int = 0) -> list[str]:
    """Describe the shrunk plan of a seed that failed."""
    seed = shrunk.result.seed
    return [
        f"seed {seed}, shrunk in {counted(shrunk.runs, 'run')}, is:",
        *(f"  {line}" for line in shrunk.lines),
        "  and fails with:",
        *_what_failed(shrunk.result),
        f"  repeat it: {command(seed, kinds, shrunk.selection, nodes)}",
    ]


def plan_lines(plan: Plan) -> list[str]:
    """Describe the plan of a seed."""
    return [f"the plan of seed {plan.seed} ({', '.join(plan.kinds)}):", *_indented(plan.lines())]


def lost_lines(task: Task, reason: str) -> list[str]:
    """Describe a seed without a result."""
    return [f"seed {task.seed} has no result: {reason}", f"  repeat it: {_command_of(task)}"]


def race_lines(race: Race, kinds: tuple[str, ...], nodes: int = 0) -> list[str]:
    """Describe a seed whose two runs differed."""
    return [
        f"seed {race.seed} is not deterministic: {race.first:.16} and {race.second:.16}",
        f"  repeat it: {command(race.seed, kinds, nodes=nodes)} --twice 1",
    ]


def summary_lines(
    tally: BatchTally,
    kinds: tuple[str, ...] = DEFAULT_KINDS,
    selection: PlanSelection | None = None,
    nodes: int = 0,
) -> list[str]:
    """Summarise a batch in a few lines."""
    results = tally.results
    if not results:
        return ["no seed was run"]
    runs = len(results)
    busy_s = sum(each.took_s for each in results)
    failed = len(tally.failed)
    quiet = tally.quiet
    first = min(each.seed for each in results)
    last = max(each.seed for each in results)
    held = runs - failed - len(quiet)
    speed = tally.simulated_s / max(busy_s, LEAST_S)
    lines = []
    lines.append(
        f"{counted(runs, 'seed')} from {first} to {last}: {held} held, {failed} failed, "
        f"{len(quiet)} too quiet to count, {len(tally.lost)} without a result"
    )
    lines.append(
        f"{tally.simulated_s:.0f} simulated seconds in {tally.took_s:.0f} s; {busy_s / runs:.2f} "
        f"s per run; {speed:.1f} simulated seconds per second and process"
    )
    if tally.checked_twice:
        twice = counted(tally.checked_twice, "seed")
        lines.append(f"{twice} run twice, {len(tally.races)} differed")
    if quiet:
        text = f"fewer than {QUIET_OPERATIONS} operations succeeded under faults"
        lines.append(f"too quiet ({text}): {_seeds([each.seed for each in quiet])}")
    if tally.is_idle:
        counting = runs - len(quiet)
        lines.append(f"too few runs count, {counting} of {runs}: this batch is inconclusive")
    lines += [f"never taken: {path}" for path in never_taken(tally.counters)]
    return lines + _to_repeat(tally, kinds, selection, nodes)


def _to_repeat(
    tally: BatchTally, kinds: tuple[str, ...], selection: PlanSelection | None, nodes: int
) -> list[str]:
    """List the commands that repeat failures, last, where a reader of a long output sees them."""
    bad = [(each.seed, ", ".join(sorted(each.signature))) for each in tally.failed]
    bad += [*tally.lost, *((race.seed, "not deterministic") for race in tally.races)]
    shown = [f"{why}: {command(seed, kinds, selection, nodes)}" for seed, why in bad[:SEEDS_SHOWN]]
    more = len(bad) - SEEDS_SHOWN
    return shown if more <= 0 else [*shown, f"and {counted(more, 'seed')} more"]


def as_json(
    tally: BatchTally, kinds: tuple[str, ...], shrunk: list[Shrunk], nodes: int = 0
) -> dict[str, Any]:
    """Return a batch as plain data."""
    return {
        "exit_code": tally.exit_code,
        "seeds": sorted(each.seed for each in tally.results),
        "kinds": list(kinds),
        "took_s": round(tally.took_s, 3),
        "simulated_s": round(tally.simulated_s, 3),
        "failed": [_failed_json(each, kinds, nodes) for each in tally.failed],
        "shrunk": [_shrunk_json(each, kinds, nodes) for each in shrunk],
        "too_few_count": tally.is_idle,
        "too_quiet": sorted(each.seed for each in tally.quiet),
        "lost": [{"seed": seed, "reason": reason} for seed, reason in tally.lost],
        "races": [race.seed for race in tally.races],
        "played_twice": tally.checked_twice,
        "never_taken": never_taken(tally.counters),
        "counters": {name: tally.counters[name] for name in sorted(tally.counters)},
    }


def _failed_json(result: RunResult, kinds: tuple[str, ...], nodes: int) -> dict[str, Any]:
    violations = [{"property": v.property, "text": v.text} for v in result.failures]
    return {
        "seed": result.seed,
        "verdict": result.verdict.value,
        "error": result.error,
        "violations": violations,
        "command": command(result.seed, kinds, nodes=nodes),
    }


def _shrunk_json(shrunk: Shrunk, kinds: tuple[str, ...], nodes: int) -> dict[str, Any]:
    return {
        "seed": shrunk.result.seed,
        "runs": shrunk.runs,
        "plan": list(shrunk.lines),
        "failed": sorted(shrunk.result.signature),
        "command": command(shrunk.result.seed, kinds, shrunk.selection, nodes),
    }


def _what_failed(result: RunResult) -> list[str]:
    lines = [] if not result.error else _indented(result.error.splitlines())
    for violation in result.failures[:VIOLATIONS_SHOWN]:
        lines.append(f"  {violation.property}: {violation.text}")
        lines += _indented(violation.timeline().splitlines(), 4)
    left = len(result.failures) - VIOLATIONS_SHOWN
    if left > 0:
        lines.append(f"  and {left} more")
    return lines


def _indented(lines: list[str], columns: int = 2) -> list[str]:
    return [" " * columns + line for line in lines]


def _seeds(seeds: list[int]) -> str:
    shown = " ".join(map(str, seeds[:SEEDS_SHOWN]))
    return shown if len(seeds) <= SEEDS_SHOWN else f"{shown} ..."


def _command_of(task: Task) -> str:
    return command(task.seed, task.kinds, task.selection, task.nodes)
