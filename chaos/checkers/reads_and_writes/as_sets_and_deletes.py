"""Turns atomic operations into sets and deletes, for checkers that know no others.

If the condition was met, the operation has written. If not, it becomes a failed write: the value
that it would have written must never be seen. `linearizability` judges what these operations show
about the value they found, and everything about the keys that are left out here: counters, and keys
on which a value takes over the expiry of the one before it.
"""

from collections.abc import Iterable

import attrs

from chaos.history.operations import Action, Operation, OperationOutcome


def as_sets_and_deletes(operations: Iterable[Operation]) -> list[Operation]:
    """Turn operations into gets, sets, deletes and touches, in the same order."""
    history = list(operations)
    left_out = {one.key for one in history if one.action is Action.INCR or one.keep_ttl}
    return [_converted(one) for one in history if one.key not in left_out]


def _converted(operation: Operation) -> Operation:
    action = Action.SET if operation.action in (Action.ADD, Action.REPLACE) else operation.action
    if operation.applied is False:
        error = "its condition was not met"
        return attrs.evolve(operation, action=action, outcome=OperationOutcome.FAILED, error=error)
    return operation if action is operation.action else attrs.evolve(operation, action=action)
