"""Locks, as their holders see them: one block runs at a time, tokens rise, and waiters get a turn.

A holder stops `CLOCKS_APART_S` before its lease ends. So blocks may overlap only by as much as the
clocks differ beyond that, or if a power cut may have lost the first holder's lease. Tokens rise in
these cases, too.
"""

from collections.abc import Iterable, Sequence
from itertools import combinations
from typing import Final

import attrs

from chaos.checkers.phrases import moment
from chaos.checkers.power_cuts import Doubt
from chaos.history.violation import EXCLUSION, FENCING, LIVENESS, Violation

CLOCKS_APART_S: Final = 0.5
"""The difference between the clocks of nodes that locks have to tolerate, in seconds."""

OVERTAKEN_MAX: Final = 1
"""How often later callers may get a lock before a waiter, while nothing is broken. One of them can
be quicker while the waiter joins the line."""


@attrs.frozen(kw_only=True)
class Hold:
    """One block that ran under a lock. Times are seconds since the start of the run.

    Attributes:
        client: the holder.
        token: its fencing token, as text.
        asked_s: when the client asked for the lock.
        entered_s: when the block began.
        left_s: when the block ended or was cancelled.
    """

    client: str
    token: str
    asked_s: float
    entered_s: float
    left_s: float

    def __str__(self) -> str:
        return f"{self.client} held it from {moment(self.entered_s)} to {moment(self.left_s)}"


def check(
    name: str, holds: Iterable[Hold], clocks_apart_s: float = 0.0, doubts: Sequence[Doubt] = ()
) -> list[Violation]:
    """Return the first violation of each property among the holds of one lock.

    Args:
        name: of the lock.
        holds: in any order.
        clocks_apart_s: largest difference between the clocks of two nodes, in seconds.
        doubts: the spans before power cuts in which acknowledged writes may be lost.
    """
    allowed_s = max(0.0, clocks_apart_s - CLOCKS_APART_S)
    found: dict[str, Violation] = {}
    for first, second in combinations(sorted(holds, key=lambda hold: hold.entered_s), 2):
        is_in_doubt = _may_be_lost(first, doubts) or _may_be_lost(second, doubts)
        earlier, later = sorted((first, second), key=lambda hold: hold.token)
        is_too_early = earlier.left_s - later.entered_s > allowed_s
        if first.left_s > second.entered_s and is_too_early and not is_in_doubt:
            text = f"two clients held the same lock: {first}, and {second}."
            found.setdefault(EXCLUSION, Violation(EXCLUSION, text, name, second.entered_s))
        # Where blocks may overlap, the answer that grants the earlier lease may arrive last.
        is_later = first.entered_s < second.asked_s or not (allowed_s or is_in_doubt)
        if second.token == first.token or (is_later and second.token < first.token):
            text = (
                f"a lock's fencing token did not increase: {first} with {first.token}, and "
                f"{second} with {second.token}."
            )
            found.setdefault(FENCING, Violation(FENCING, text, name, second.entered_s))
    return list(found.values())


def check_turns(name: str, holds: Sequence[Hold]) -> list[Violation]:
    """Return a violation if later callers have overtaken a waiter too often.

    The clocks of nodes order the callers. So "later" means by more than they may differ.

    Args:
        name: of the lock.
        holds: of a time without faults. Their blocks are longer than the pauses of a waiter.
    """
    for waiter in holds:
        overtaking = [
            each
            for each in holds
            if each.asked_s > waiter.asked_s + CLOCKS_APART_S and each.entered_s < waiter.entered_s
        ]
        if len(overtaking) > OVERTAKEN_MAX:
            text = (
                f"a waiter was starved: {waiter.client} asked for a lock at "
                f"{moment(waiter.asked_s)}, and got it at {moment(waiter.entered_s)}, after "
                f"{len(overtaking)} callers that had asked later."
            )
            return [Violation(LIVENESS, text, name, waiter.entered_s)]
    return []


def _may_be_lost(hold: Hold, doubts: Sequence[Doubt]) -> bool:
    return any(hold.asked_s < doubt.until_s and doubt.from_s < hold.left_s for doubt in doubts)
