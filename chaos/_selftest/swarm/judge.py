"""Judges one run of the swarm; the result is plain data that can cross to another process.

Any violation fails a run. So does a possible data loss that a node reports, unless the plan
explains it. A run with too few successful operations during the faults proves nothing: it is too
quiet to count, unless it failed.
"""

import math
import time
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Final

import attrs

from chaos._selftest.swarm.loads.ordered import catches_up
from chaos._selftest.swarm.plan import SAFETY_S, Plan
from chaos._selftest.swarm.play import CORE_WORKS, scenario_of
from chaos._selftest.swarm.trials.finite_queue import (
    FINITE_QUEUE,
    draw_queue_plan,
    queue_scenario_of,
)
from chaos.checkers.phrases import counted
from chaos.history.operations import Operation, OperationOutcome
from chaos.history.result import Run, Verdict, verdict_of
from chaos.history.transactions import RecordedTransaction
from chaos.history.violation import DURABILITY, PROPERTIES, Violation
from chaos.runner.scenario import Scenario, run_simulated
from cluster.core.rare_branches import REACHED, Rare
from cluster.environment import BuggifySites

LOSSES: Final = "hypercache_dist_possible_data_loss_total"

QUIET_OPERATIONS: Final = 100
"""With fewer successful operations during the faults, a run does not count."""


@attrs.frozen(kw_only=True)
class RunResult:
    """The result of one run.

    Attributes:
        seed: seed of the run.
        verdict: verdict of the scenario.
        failures: the violations.
        error: why the run ended early; empty if it did not.
        trace_dir: folder with traces, logs and history; empty if they were not kept.
        done: operations that succeeded in the first phase.
        counters: sums of the nodes' counters, and the counts of buggify sites and rare branches.
        digest: hash of everything that happened.
        simulated_s: virtual seconds.
        took_s: real seconds.
    """

    seed: int
    verdict: Verdict
    failures: tuple[Violation, ...] = ()
    error: str = ""
    trace_dir: str = ""
    done: int = 0
    counters: dict[str, float] = attrs.field(factory=dict)
    digest: str = ""
    simulated_s: float = 0.0
    took_s: float = 0.0

    @property
    def ended_early(self) -> bool:
        """Whether the run itself failed: it raised, crashed or got stuck."""
        return bool(self.error)

    @property
    def failed(self) -> bool:
        """Whether anything failed."""
        return bool(self.failures) or self.ended_early

    @property
    def signature(self) -> frozenset[str]:
        """The names of the violated properties, or the verdict if the run ended early."""
        names = {each.property for each in self.failures}
        if self.ended_early:
            names.add(self.verdict.value)
        return frozenset(names)

    @property
    def marks(self) -> tuple[str, ...]:
        """A label for each failure, with property and key, the most informative first.

        If the run ended early, its verdict comes before them.
        """
        ended = [self.verdict.value] if self.ended_early else []
        by_weight = sorted(self.failures, key=lambda each: PROPERTIES.index(each.property))
        return tuple(dict.fromkeys([*ended, *map(_mark, by_weight)]))

    @property
    def too_quiet(self) -> bool:
        """Whether the run proves nothing."""
        return not self.failed and self.done < QUIET_OPERATIONS

    @property
    def exit_code(self) -> int:
        """The exit code of a single run with these failures; 0 if there are none."""
        if not self.failed:
            return Verdict.HELD.exit_code
        if self.ended_early:
            return self.verdict.exit_code
        return verdict_of(self.failures).exit_code


@attrs.frozen(kw_only=True)
class Played:
    """A run of a plan, the counts of its buggify sites and rare branches, and its duration."""

    plan: Plan
    run: Run
    fired: dict[str, int]
    reached: Mapping[Rare, int]
    took_s: float


def play_plan(plan: Plan, trace_dir: Path | None = None, *, flows: bool = False) -> Played:
    """Play a plan and measure the real time that it takes.

    If it holds and has `FINITE_QUEUE` among other kinds, that trial follows in a run of its own,
    which is returned instead if it fails.
    """
    if plan.kinds == (FINITE_QUEUE,):
        return _play(plan, lambda _: queue_scenario_of(plan), trace_dir, flows=flows)
    played = _play(plan, partial(scenario_of, plan), trace_dir, flows=flows)
    if FINITE_QUEUE not in plan.kinds or played.run.verdict is not Verdict.HELD:
        return played
    trial = play_plan(draw_queue_plan(plan.seed), trace_dir, flows=flows)
    shown = played if trial.run.verdict is Verdict.HELD else trial
    return attrs.evolve(shown, took_s=played.took_s + trial.took_s)


def _play(
    plan: Plan, scenario: Callable[[BuggifySites], Scenario], trace_dir: Path | None, *, flows: bool
) -> Played:
    buggify_sites = BuggifySites(plan.seed, plan.sites)
    before = REACHED.copy()
    began = time.perf_counter()
    run = run_simulated(
        scenario(buggify_sites),
        seed=plan.seed,
        nodes=plan.nodes,
        options=dict(plan.options),
        trace_dir=trace_dir,
        flows=flows,
        buggify_sites=buggify_sites,
    )
    return Played(
        plan=plan,
        run=run,
        fired=dict(buggify_sites.fired),
        reached=REACHED - before,
        took_s=time.perf_counter() - began,
    )


def judge(played: Played) -> RunResult:
    """Turn a played plan into a result."""
    run = played.run
    return RunResult(
        seed=run.seed,
        verdict=run.verdict,
        failures=(*run.violations, *_losses(played)),
        error=run.error,
        trace_dir=run.trace_dir,
        done=_done_under_faults(run, played.plan),
        counters=run.counters
        | {f"site {name}": float(n) for name, n in played.fired.items()}
        | {f"branch {each.name}": float(n) for each, n in played.reached.items()},
        digest=run.digest,
        simulated_s=run.duration_s,
        took_s=played.took_s,
    )


def _losses(played: Played) -> list[Violation]:
    """Return a violation if nodes report a possible data loss that the plan does not explain.

    Nodes have a reason only if a majority of some owners has crashed with writes that were not on
    their disks yet.
    """
    run = played.run
    lost = run.counters.get(LOSSES, 0)
    if not lost or run.majority_crashes:
        return []
    partitions = counted(lost, "partition")
    text = f"nodes count {partitions} that may have lost data, though a majority kept its data"
    return [Violation(DURABILITY, text, at_s=run.duration_s)]


def _mark(violation: Violation) -> str:
    return f"{violation.property} of {violation.key}" if violation.key else violation.property


def _done_under_faults(run: Run, plan: Plan) -> int:
    """Count the successful operations that began in the first phase, which has the faults."""
    operations: list[Operation | RecordedTransaction] = [*run.history.operations, *run.transactions]
    if not operations:
        return 0
    end_s = next((each.at_s for each in run.events if each.text == CORE_WORKS), math.inf)
    goes_on = run.majority_crashes or catches_up(plan.kinds) or plan.kinds == (FINITE_QUEUE,)
    if not goes_on:
        end_s = min(each.invoke_s for each in operations) + SAFETY_S
    return sum(each.outcome is OperationOutcome.OK and each.invoke_s < end_s for each in operations)
