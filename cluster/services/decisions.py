"""Writes the decisions that actors make, and the node's problems, to the trace.

`hypercache story` and `python -m actors --story` show them. `vocabulary` lists them all.
"""

from collections.abc import Iterable, Sequence
from typing import Final, Never

import attrs

from actors import Context, Ref
from actors.calls import story_outcome
from actors.tracing import Kind, TraceLog
from cluster.core.evidence import Evidence, Reason
from cluster.services.timer import Timer
from cluster.services.vocabulary import Decision, ProblemCode

NO_PEER: Final = ""
"""The peer argument for a decision that involves no peer."""

SUM_INTERVAL_S: Final = 1.0
"""The interval over which repeats of a decision are aggregated into one trace record."""


@attrs.frozen
class StoryEntry:
    """A decision. `amount` counts the items involved, and `subject` completes its phrase."""

    decision: Decision
    peers: Sequence[str] = ()
    amount: int = 0
    subject: str = ""
    why: Evidence | None = None


@attrs.frozen
class NodeProblem:
    """A current problem, with the evidence in `detail`. `lasted_s` is 0 if it is unknown.

    `subject` completes its phrase, `amount` counts the items involved, and `ago_s` is the time
    since it ended.
    """

    problem: ProblemCode
    detail: str
    peers: Sequence[str] = ()
    actor: str = ""
    lasted_s: float = 0.0
    subject: str = ""
    amount: int = 0
    ago_s: float = 0.0


def decision_outcome(peers: Iterable[str], subject: str = "", why: Evidence | None = None) -> str:
    """Return the `outcome` of a decision's trace record."""
    evidence = {"reason": why.reason.name.lower(), "text": why.text, **why.fields} if why else None
    return story_outcome(peers, subject, evidence=evidence)


def record_decision(
    trace: TraceLog,
    actor: Context[Never] | Ref[Never] | str,
    decision: Decision,
    peers: Iterable[str] = (),
    amount: int = 0,
    *,
    subject: str = "",
    ago: float = 0.0,
    why: Evidence | None = None,
) -> None:
    """Trace an infrequent decision of an actor or path. Use `DecisionSums` for frequent ones."""
    path = actor if isinstance(actor, str) else actor.path
    outcome = decision_outcome(peers, subject, why)
    trace.add(Kind.DECISION.value, path, decision.code, outcome=outcome, bytes=amount, ago=ago)


def record_problem(trace: TraceLog, found: NodeProblem) -> None:
    """Trace a current problem. Repeat this while it lasts; the story merges the records."""
    path = f"/{trace.node}/{found.actor}".rstrip("/")
    outcome = story_outcome(found.peers, found.subject, found.detail)
    trace.add(
        Kind.PROBLEM.value,
        path,
        found.problem.code,
        outcome=outcome,
        took=found.lasted_s,
        ago=found.ago_s,
        bytes=found.amount,
    )


@attrs.frozen
class SumsDue:
    """Tells an actor to call `DecisionSums.on_due`."""


@attrs.define
class _Sum:
    """A decision's total amount since it was last traced, and its latest time and evidence."""

    amount: int = 0
    last_at: float = 0.0
    why: Evidence | None = None


class DecisionSums:
    """Aggregates an actor's frequent decisions, so that trace volume does not grow with load.

    The first occurrence is traced immediately. Repeats are summed into one record per interval.
    """

    def __init__(self, trace: TraceLog) -> None:
        self._trace: Final = trace
        self._timer: Final = Timer(SumsDue())
        self._sums: Final[dict[tuple[Decision, str, str, Reason | None], _Sum]] = {}
        """The sums by decision, peer, subject and reason. `_timer` is set while there are any."""

    def add(
        self,
        ctx: Context[SumsDue],
        decision: Decision,
        peer: str,
        amount: int,
        subject: str = "",
        *,
        why: Evidence | None = None,
    ) -> None:
        """Trace a new decision, or add a repeat to its sum. An amount of 0 is ignored."""
        if not amount:
            return
        key = decision, peer, subject, why.reason if why else None
        if repeats := self._sums.get(key):
            repeats.amount += amount
            repeats.last_at, repeats.why = ctx.now(), why
            return
        if not self._sums:
            self._timer.restart(ctx, SUM_INTERVAL_S)
        self._sums[key] = _Sum()
        record_decision(self._trace, ctx, decision, [peer], amount, subject=subject, why=why)

    def on_due(self, ctx: Context[SumsDue]) -> None:
        """Record the sums, and forget the decisions that were not repeated."""
        for key in [key for key, repeats in self._sums.items() if not repeats.amount]:
            del self._sums[key]
        self.flush(ctx)
        if self._sums:
            self._timer.restart(ctx, SUM_INTERVAL_S)

    def flush(self, ctx: Context[Never]) -> None:
        """Trace the sums immediately, for example when the work that they count has finished."""
        for (decision, peer, subject, _), repeats in self._sums.items():
            if repeats.amount:
                amount, ago, why = repeats.amount, ctx.now() - repeats.last_at, repeats.why
                record_decision(
                    self._trace, ctx, decision, [peer], amount, subject=subject, ago=ago, why=why
                )
                repeats.amount = 0
