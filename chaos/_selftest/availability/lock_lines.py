"""Lock lines: the line behind a slow holder ends, if the other holders leave time to spare."""

from collections.abc import Sequence
from typing import Final

import attrs

from chaos.checkers.phrases import counted, moment
from chaos.history.violation import LOCK_LINES, Violation

BUSY_SHARE: Final = 0.7
"""The part of the time for which the usual holders need the lock."""

SLOWER_MAX: Final = 4.0
"""The line may last so many times as long as with a lock that changes hands in no time."""


@attrs.frozen
class Wait:
    """When a caller asked for the lock, and when it got it or gave up; infinite: it still waits."""

    from_s: float
    until_s: float


def allowed_s(slow_s: float) -> float:
    """Return how long the line may outlast a holder that has needed `slow_s` seconds."""
    return SLOWER_MAX * slow_s * BUSY_SHARE / (1 - BUSY_SHARE)


def check(name: str, waits: Sequence[Wait], slow_s: float, released_s: float) -> list[Violation]:
    """Return a violation unless there is soon a moment at which no caller waits.

    Args:
        name: of the lock.
        waits: of callers that come at a steady rate, in order, while nothing is broken.
        slow_s: how long the slow holder had the lock, in seconds.
        released_s: when its block ended.
    """
    deadline_s = released_s + allowed_s(slow_s)
    ended_s = released_s
    for wait in waits:
        if wait.from_s <= ended_s:
            ended_s = max(ended_s, wait.until_s)
    if ended_s <= deadline_s:
        return []
    waiting = sum(wait.from_s <= deadline_s < wait.until_s for wait in waits)
    text = (
        f"a holder kept a lock for {slow_s:g} s, until {moment(released_s)}. Its wait queue had "
        f"not drained by {moment(deadline_s)}, with {counted(waiting, 'caller')} in it, though "
        f"callers need the lock only {BUSY_SHARE:.0%} of the time."
    )
    return [Violation(LOCK_LINES, text, name, deadline_s)]
