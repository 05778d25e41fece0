"""Writes the decisions of subsystems into the trace.

`hypercache story` and `python -m actors --story` show them.

A decision is a phrase whose subject is the node, and which the names of peers complete:
"keeps hints for" n3. Its amount counts what the phrase names.
"""

from collections.abc import Iterable, Sequence
from typing import Final, Never

import attrs

from actors import Context, Ref
from actors.tracing import Kind, TraceLog
from cluster.services.timer import Timer

NO_PEER: Final = ""
"""Stands in place of the peer in a decision that concerns none."""

SUM_S: Final = 1.0
"""How long a frequent decision is summed up for one record."""


@attrs.frozen
class Decision:
    """A phrase, the peers that complete it, and its amount; see the module."""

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
    """Record a rare decision of an actor."""
    trace.add(Kind.DECISION.value, actor.path, what, outcome=",".join(peers), bytes=amount)


@attrs.frozen
class SumsDue:
    """Tells an actor to call `DecisionSums.on_due`."""


@attrs.define
class _Sum:
    """The repeats of a decision since its last record, and the time of the latest one."""

    amount: int = 0
    last_at: float = 0.0


class DecisionSums:
    """The frequent decisions of one actor, whose records must not grow with the load.

    A new decision is recorded at once. Its repeats become one record in `SUM_S`.
    """

    def __init__(self, trace: TraceLog) -> None:
        self._trace: Final = trace
        self._timer: Final = Timer(SumsDue())
        self._sums: Final[dict[tuple[str, str], _Sum]] = {}
        """By phrase and peer. The timer runs while this is not empty."""

    def add(self, ctx: Context[SumsDue], what: str, peer: str, amount: int) -> None:
        """Record or count a decision, unless its amount is 0."""
        if not amount:
            return
        if repeats := self._sums.get((what, peer)):
            repeats.amount += amount
            repeats.last_at = ctx.now()
            return
        if not self._sums:
            self._timer.restart(ctx, SUM_S)
        self._sums[what, peer] = _Sum()
        record_decision(self._trace, ctx, what, [peer], amount)

    def on_due(self, ctx: Context[SumsDue]) -> None:
        """Record the sums, and forget the decisions that were not repeated."""
        for key in [key for key, repeats in self._sums.items() if not repeats.amount]:
            del self._sums[key]
        self.flush(ctx)
        if self._sums:
            self._timer.restart(ctx, SUM_S)

    def flush(self, ctx: Context[Never]) -> None:
        """Record the sums now, as when the work that they count has ended."""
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
