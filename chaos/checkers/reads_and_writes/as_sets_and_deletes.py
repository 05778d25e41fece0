"""Turns atomic operations into sets and deletes, for checkers that know no others.

If the condition was met, the operation has written. If not, it becomes a failed write: the value
that it would have written must never be seen. `linearizability` judges what these operations show
about the value they found, and everything about counters, which are left out here.
"""

from collections.abc import Iterable

import attrs

from chaos.history.operations import Action, Operation, OperationOutcome


def plain(operations: Iterable[Operation]) -> list[Operation]:
    """Turn operations into gets, sets, deletes and touches, in the same order."""
    some = list(operations)
    counters = {one.key for one in some if one.action is Action.INCR}
    return [_plain(one) for one in some if one.key not in counters]


def _plain(one: Operation) -> Operation:
    action = Action.SET if one.action in (Action.ADD, Action.REPLACE) else one.action
    if one.applied is False:
        error = "its condition was not met"
        return attrs.evolve(one, action=action, outcome=OperationOutcome.FAILED, error=error)
    return one if action is one.action else attrs.evolve(one, action=action)
