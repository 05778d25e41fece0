"""Shrinks a failing plan: leaves out the parts without which it still fails.

Parts are removed as long as the same property of the same key is violated: first steps, then sites,
then loads, then steps again, since fewer clients often need fewer faults. Each attempt is a whole
run, so the number of runs and the real time are limited. The plan reached by then still fails.
"""

import time
from collections.abc import Callable, Sequence
from typing import Any, Final

import attrs

from chaos._selftest.swarm.plan import Plan, PlanSelection
from chaos.runner.minimize import RUNS_MAX, minimize

TIME_MAX_S: Final = 90.0


class Shrinker:
    """Shrinks one plan.

    Attributes:
        runs: number of plans played.
    """

    def __init__(
        self,
        plan: Plan,
        wanted: str,
        play: Callable[[Plan], frozenset[str]],
        *,
        runs_max: int = RUNS_MAX,
        time_max_s: float = TIME_MAX_S,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """Prepare to shrink a plan.

        Args:
            plan: a failing plan.
            wanted: the failure to keep: a property with its key, or a verdict; see
                `RunResult.marks`.
            play: plays a plan and returns the names of its failures.
            runs_max: most plans to play.
            time_max_s: real seconds after which no further plan is played.
            clock: returns real seconds.
        """
        self.runs = 0
        self._plan = plan
        self._wanted: Final = wanted
        self._play: Final = play
        self._runs_max: Final = runs_max
        self._clock: Final = clock
        self._end_s: Final = clock() + time_max_s
        self._known: Final[dict[PlanSelection, bool]] = {}
        self._whole: Final = plan

    def shrink(self) -> Plan:
        """Return the smallest plan found that fails in the same way."""
        self._leave_out("steps", self._plan.steps)
        self._leave_out("sites", self._plan.sites)
        self._leave_out("loads", self._plan.loads)
        self._leave_out("steps", self._plan.steps)
        return self._plan

    def _leave_out(self, sort: str, parts: Sequence[object]) -> None:
        """Shrink one field of the plan; `_try_smaller` keeps each plan that still fails."""
        minimize(parts, lambda left: self._try_smaller(**{sort: left}))

    def _try_smaller(self, **changes: Any) -> bool:
        """Whether a smaller plan fails, too; if so, continue from it."""
        smaller = attrs.evolve(self._plan, **changes)
        selection = smaller.selection_of(self._whole)
        fails = self._known.get(selection)
        if fails is None:
            if self.runs >= self._runs_max or self._clock() >= self._end_s:
                return False
            self.runs += 1
            fails = self._known[selection] = self._wanted in self._play(smaller)
        if fails:
            self._plan = smaller
        return fails
