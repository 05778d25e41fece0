"""Replays a failure, shrinks its random faults, and describes what remains."""

from collections.abc import Callable, Iterator
from functools import cache
from itertools import zip_longest
from typing import Final

import attrs

from chaos.checkers.phrases import counted
from chaos.history.result import Verdict
from chaos.runner.minimize import RUNS_MAX, minimize
from chaos.search.systematic import FIRST
from chaos.search.timeline import conflicts, on_awaited_locks
from chaos.search.trials import SeedTrial, TrialResult
from chaos.simulated.workers.process import POINTS_KEPT

SHRINKING_S_MAX: Final = 3600.0
"""In virtual seconds that were not skipped, so that the result does not depend on the machine."""
SHRINKING_VISITS_MAX: Final = 8000
"""Of fault points, which take about a millisecond each in a task queue's worker."""
LEFTOVER: Final = "state left by an earlier run (a global, a file, a database row or its id)"


@attrs.frozen
class SearchFinding:
    """A failure.

    Attributes:
        result: the smallest run that fails.
        found_with: the number of random faults before shrinking.
        warning: why it may not replay; empty if it does.
        is_minimal: False if shrinking has used up its budget.
    """

    result: TrialResult
    found_with: int
    warning: str = ""
    is_minimal: bool = True

    @property
    def trial(self) -> SeedTrial:
        """The trial that repeats it for the report."""
        ids = tuple(each.id for each in self.result.faults)
        return SeedTrial(self.result.run.seed, ids, is_final=True)

    def confirmed_by(self, replay: TrialResult) -> "SearchFinding":
        """Return the finding after another run of its `trial`."""
        warning = self.warning or _difference(self.result, replay)
        result = replay if replay.failure == self.result.failure else self.result
        return attrs.evolve(self, result=result, warning=warning)

    def lines(self) -> Iterator[str]:
        """Describe the remaining faults and conflicting calls, and warn if a replay differed."""
        if self.result.has_held:
            return
        faults, indent = self.result.faults, " " * 15
        if any(each.kind == FIRST for each in faults):
            yield "it fails without any fault"
        elif self.found_with:
            shrunk = f" (shrunk from {self.found_with})" if len(faults) < self.found_with else ""
            yield f"it fails with {counted(len(faults), 'random fault')}{shrunk}"
        if not self.is_minimal:
            yield "shrinking has reached its limit, so some of them may be unnecessary"
        for each in faults:
            yield f"{each.at_s:9.3f} s  {each.text}"
            if each.source:
                yield f"{indent}{each.source}"
            if each.library not in ("", each.place):
                yield f"{indent}{each.library}: {each.library_source}"
            if each.call:
                yield f"{indent}{each.call} -> {each.result or 'unfinished'}"
        verdict, points = self.result.run.verdict, self.result.points
        if verdict is Verdict.NOT_LIVE:  # other calls do not explain a run that hangs
            points = tuple(on_awaited_locks(points))
        if verdict in (Verdict.FAILED, Verdict.NOT_LIVE) and (rows := conflicts(points, faults)):
            is_redis = any(point.execution for _, point in self.result.points)
            order = "execution at the server" if is_redis else "completion"
            yield from (f"conflicting calls, in order of {order}", *rows)
            if len(self.result.points) == POINTS_KEPT:
                yield f"{indent}later calls are missing: a run keeps {POINTS_KEPT:,} fault points"
        if self.warning:
            yield f"warning: {self.warning}"


def is_repeatable(result: TrialResult) -> bool:
    """Whether a failure is worth replaying and shrinking."""
    return result.run.verdict is not Verdict.USAGE and not result.has_hung


def first_notice(result: TrialResult) -> str:
    """Describe a failure before `shrink`, which may take a while; empty if it will not run."""
    if not (result.faults and is_repeatable(result)):
        return ""
    run = result.run
    reason = run.error.partition("\nTraceback")[0] or "; ".join(
        each.text for each in run.violations
    )
    return f"seed {run.seed} has failed, and is now replayed and shrunk:\n{reason}"


def shrink(first: TrialResult, play: Callable[[SeedTrial], TrialResult]) -> SearchFinding:
    """Remove the faults that a failure does not need. The caller must then confirm the finding."""
    found = SearchFinding(first, len(first.faults))
    if not (first.faults and is_repeatable(first)):
        return found
    seed, durations_s, visits = first.run.seed, list[float](), 0
    replay = play(SeedTrial(seed, first.chosen))
    # A library's first use differs from later ones, so compare only replays if this one has failed.
    is_same = replay.failure == first.failure
    found = attrs.evolve(found, result=replay) if is_same else found.confirmed_by(replay)

    @cache
    def fails(ids: tuple[str, ...]) -> bool:
        nonlocal found, visits
        is_long = sum(durations_s) >= SHRINKING_S_MAX or visits >= SHRINKING_VISITS_MAX
        if is_long or len(durations_s) >= RUNS_MAX:
            found = attrs.evolve(found, is_minimal=False)
            return False
        result = play(SeedTrial(seed, ids))
        visits += len(result.points)
        durations_s.append(result.run.duration_s - result.run.counters.get("skipped_s", 0.0))
        if result.failure == first.failure:
            found = attrs.evolve(found, result=result)
        return result.failure == first.failure

    if is_same:
        minimize([each.id for each in replay.faults], fails)
    return found


def _difference(first: TrialResult, replay: TrialResult) -> str:
    """Explain why two runs of one trial differ; empty if they do not."""
    outcome = "passed" if replay.has_held else "differed"
    pairs = zip_longest(first.points, replay.points)
    one, other = next(((one, other) for one, other in pairs if one != other), (None, None))
    if visit := one or other:
        client, point = visit
        if one and other and (client, point.place) == (other[0], other[1].place):
            return (
                f"the replay {outcome}: {client} sent another request at {point.place}. Likely "
                f"causes: datetime.now(), id(), a process id or an unseeded Random, or {LEFTOVER}"
            )
        outcome += f": {client} took another path near {point.place}"
    elif (first.failure, first.run.digest) == (replay.failure, replay.run.digest):
        return ""
    return f"the replay {outcome}. Likely causes: {LEFTOVER}, datetime.now() or a real service"
