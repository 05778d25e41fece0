"""Writes the decisions that actors make, and the node's problems, to the trace.

`hypercache story` and `python -m actors --story` show them.

A decision is a verb phrase with the node as its subject and peers as its object: n1 "keeps hints
for" n3. Its amount is the number of items involved, in this case hints.
"""

from collections.abc import Iterable, Sequence
from typing import Final, Never

import attrs

from actors import Context, Ref
from actors.tracing import Kind, TraceLog
from cluster.core.telemetry.problem import NodeProblem
from cluster.services.timer import Timer

NO_PEER: Final = ""
"""The peer argument for a decision that involves no peer."""

SUM_INTERVAL_S: Final = 1.0
"""The interval over which repeats of a decision are aggregated into one trace record."""


@attrs.frozen
class Decision:
    """A decision's phrase, peers and amount, as described in the module docstring."""

    what: str
    peers: Sequence[str] = ()
    amount: int = 0


def record_decision(
    trace: TraceLog,
    actor: Context[Never] | Ref[Never],
    what: str,
    peers: Iterable[str] = (),
    amount: int = 0,
) -> None:
    """Trace an infrequent decision. Use `DecisionSums` for frequent ones."""
    trace.add(Kind.DECISION.value, actor.path, what, outcome=",".join(peers), bytes=amount)


def record_problem(trace: TraceLog, problem: NodeProblem) -> None:
    """Trace a current problem. Repeat this while it lasts; the story merges the records."""
    path = f"/{trace.node}/{problem.actor}".rstrip("/")
    outcome = f"{problem.what}; {','.join(problem.peers)}; {problem.detail}"
    trace.add(Kind.PROBLEM.value, path, problem.kind, outcome=outcome, took=problem.lasted_s)


@attrs.frozen
class SumsDue:
    """Tells an actor to call `DecisionSums.on_due`."""


@attrs.define
class _Sum:
    """A decision's total amount since it was last traced, and the time of its latest repeat."""

    amount: int = 0
    last_at: float = 0.0


class DecisionSums:
    """Aggregates an actor's frequent decisions, so that trace volume does not grow with load.

    The first occurrence is traced immediately. Repeats are summed into one record per interval.
    """

    def __init__(self, trace: TraceLog) -> None:
        self._trace: Final = trace
        self._timer: Final = Timer(SumsDue())
        self._sums: Final[dict[tuple[str, str], _Sum]] = {}
        """The sums by phrase and peer. `_timer` is set whenever this dict is not empty."""

    def add(self, ctx: Context[SumsDue], what: str, peer: str, amount: int) -> None:
        """Trace a new decision, or add a repeat to its sum. An amount of 0 is ignored."""
        if not amount:
            return
        if repeats := self._sums.get((what, peer)):
            repeats.amount += amount
            repeats.last_at = ctx.now()
            return
        if not self._sums:
            self._timer.restart(ctx, SUM_INTERVAL_S)
        self._sums[what, peer] = _Sum()
        record_decision(self._trace, ctx, what, [peer], amount)

    def on_due(self, ctx: Context[SumsDue]) -> None:
        """Record the sums, and forget the decisions that were not repeated."""
        for key in [key for key, repeats in self._sums.items() if not repeats.amount]:
            del self._sums[key]
        self.flush(ctx)
        if self._sums:
            self._timer.restart(ctx, SUM_INTERVAL_S)

    def flush(self, ctx: Context[Never]) -> None:
        """Trace the sums immediately, for example when the work that they count has finished."""
        for (what, peer), repeats in self._sums.items():
            if repeats.amount:
                self._trace.add(
                    Kind.DECISION.value,
                    ctx.path,
                    what,
                    outcome=peer,
                    bytes=repeats.amount,
                    ago=ctx.now() - repeats.last_at,
                )
                repeats.amount = 0
