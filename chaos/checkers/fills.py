"""Checks that fills do not turn ordinary keys into registers.

A fill is recorded as an `add` at QUORUM, so the usual checkers verify that it overwrites no write.
This check covers keys that no other call has written, because a fill over a recent record runs as
an atomic `add`. So does a fill on a full node, so the check is skipped if a node may be full.
"""

from collections.abc import Sequence
from math import inf

from chaos.checkers.levels import LINEARIZABLE_LEVEL
from chaos.checkers.phrases import done
from chaos.history.operations import Action, Operation
from chaos.history.violation import FILLS_STAY_ORDINARY, Violation

_LOWEST_BALLOT = "8"
"""The stamps of registers have their top bit set, and the history holds them in hexadecimal."""


def check(operations: Sequence[Operation]) -> list[Violation]:
    """Return the first register stamp of a filled key that no other call explains."""
    filled = set[str]()
    explained_from_s: dict[str, float] = {}
    for one in operations:
        is_ordinary = one.level != LINEARIZABLE_LEVEL
        if is_ordinary and one.action is Action.ADD and one.key not in filled:
            filled.add(one.key)
        elif not is_ordinary or one.action is not Action.GET:
            explained_from_s.setdefault(one.key, one.invoke_s)
    for one in operations:
        is_register = one.key in filled and one.stamp >= _LOWEST_BALLOT
        if is_register and one.complete_s < explained_from_s.get(one.key, inf):
            text = f"{done(one)}: its version {one.stamp} shows that a fill created a register."
            return [Violation(FILLS_STAY_ORDINARY, text, one.key, one.complete_s, (one,))]
    return []
