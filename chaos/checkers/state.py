"""State is kept: no call finds a key missing that was written as state, unless it may have ended.

The recorded call decides what is state, and the nodes' own marks have no say. An acknowledged
`add`, `replace` or `incr` makes its key state, and so does a write with `evictable=False`. Only
a delete, an expiry or a write with `evictable=True` ends that. A plain write does not.

Example: after `add("job", "running")` and `set("job", "done")`, a second `add` must fail, whatever
evictions the nodes report. Had the first call been a `set` too, an eviction would excuse it.
"""

import math
from collections.abc import Sequence

from chaos.checkers.key_history import first_end_s
from chaos.checkers.levels import LINEARIZABLE_LEVEL, ONE_OWNER, share_of
from chaos.checkers.phrases import asked, moment
from chaos.history.operations import WRITERS, Action, Operation, OperationOutcome
from chaos.history.violation import STATE_IS_KEPT, Violation


def check(operations: Sequence[Operation], clock_error_s: float) -> list[Violation]:
    """Return a violation for the first call that finds the state of one key missing.

    Args:
        operations: the calls of clients on the key, in order of invocation.
        clock_error_s: how much too early a value may expire, in seconds.
    """
    possible = [one for one in operations if one.outcome is not OperationOutcome.FAILED]
    certain = [one for one in possible if _is_certain(one)]
    writes = [one for one in certain if _writes_state(one)]
    for miss in filter(_finds_nothing, certain):
        write = next((one for one in reversed(writes) if one.complete_s < miss.invoke_s), None)
        if write is None:
            continue
        others = [one for one in possible if one.invoke_s < miss.complete_s and one is not miss]
        if not any(
            (_ends_state(one) and _effect_end_s(one) > write.invoke_s)
            or _expiry_s(one, write, certain, clock_error_s) < miss.complete_s
            for one in reversed(others)
        ):
            text = (
                f"{asked(miss)} found the key missing at {moment(miss.complete_s)}, although "
                f"{asked(write)} wrote it as state at {moment(write.complete_s)}, and it was "
                "neither deleted nor expired."
            )
            shown = (*(one for one in others if one.invoke_s >= write.invoke_s), miss)
            shown = tuple(one for one in shown if one.action is not Action.GET or one is miss)
            return [Violation(STATE_IS_KEPT, text, miss.key, miss.complete_s, shown)]
    return []


def _is_certain(one: Operation) -> bool:
    """Whether a majority has answered a call, so that it took effect before it completed."""
    return one.outcome is OperationOutcome.OK and share_of(one) > ONE_OWNER


def _effect_end_s(one: Operation) -> float:
    return one.complete_s if _is_certain(one) else math.inf


def _writes_state(one: Operation) -> bool:
    if not one.is_write or one.action is Action.DELETE:
        return False
    if one.evictable is not None:
        return not one.evictable
    return one.action is not Action.SET and one.level == LINEARIZABLE_LEVEL  # a fill is at QUORUM


def _ends_state(one: Operation) -> bool:
    return one.is_write and (one.action is Action.DELETE or bool(one.evictable))


def _finds_nothing(one: Operation) -> bool:
    """Whether the answer to a call proves that the key had no value."""
    match one.action:
        case Action.GET:
            return one.value is None
        case Action.ADD:
            return bool(one.applied)
        case Action.REPLACE:
            return one.applied is False and one.expected is None
        case Action.INCR:
            return one.value == str(one.amount)
    return one.found is False or one.existed is False


def _sets_expiry(one: Operation) -> bool:
    """Whether a call replaces the key's expiry by its own, or by none, if it takes effect."""
    if one.action is Action.INCR:
        return one.value is None or _finds_nothing(one)
    if one.action is Action.EXPIRE:
        return True
    return one.is_write and (one.action not in WRITERS or not one.keep_ttl)


def _expiry_s(
    giver: Operation, write: Operation, certain: Sequence[Operation], clock_error_s: float
) -> float:
    """Return the earliest time at which the TTL that `giver` sets may end the state of `write`."""
    if giver.ttl_s is None or not _sets_expiry(giver):
        return math.inf
    expiry_s = first_end_s(giver, clock_error_s)
    for later in certain:
        if later.invoke_s <= _effect_end_s(giver):
            continue
        is_in_time = later.complete_s < expiry_s
        if later.action is Action.TOUCH and is_in_time:
            expiry_s = max(expiry_s, first_end_s(later, clock_error_s))
        elif _sets_expiry(later) and (
            is_in_time or later is write or later.complete_s < write.invoke_s
        ):
            return math.inf
    return expiry_s
