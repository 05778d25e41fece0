"""Finds the reads at ONE that may miss a key although it has a value.

A session that has written or read a version at ONE may be ahead of every owner that it can reach.
It must get no older value, and no error while a majority answers. So it gets a miss. That ends once
a majority is known to have that version or a newer one.

Such a miss shows nothing about the key. Only misses are excused, and only those of that session.
"""

from bisect import bisect_left
from collections.abc import Iterable
from itertools import accumulate
from typing import Final

from chaos.checkers.key_history import UNKNOWN_STAMP, KeyHistory
from chaos.checkers.levels import ONE_OWNER, weight_of
from chaos.history.operations import Action, Operation

_READING_DIGITS: Final = 16
"""The first digits of a version: its clock reading, which an expire keeps."""


class _Highest:
    """The highest version up to each moment, from pairs of a moment and a version."""

    def __init__(self, versions: Iterable[tuple[float, str]]) -> None:
        in_order = sorted(versions)
        self._times_s: Final = [at_s for at_s, _ in in_order]
        self._highest: Final = list(accumulate((each for _, each in in_order), max, initial=""))

    def before(self, at_s: float) -> str:
        """Return the highest version before a moment; empty if there is none."""
        return self._highest[bisect_left(self._times_s, at_s)]


def excused_misses(history: KeyHistory) -> set[int]:
    """Return the numbers of the misses whose session may have been ahead of a majority."""
    sessions: dict[str, list[Operation]] = {}
    for one in history.operations:
        is_redis_client = one.connection != 0  # these keep no stamps, so they are never ahead
        if weight_of(one) == ONE_OWNER and not is_redis_client:
            sessions.setdefault(one.client, []).append(one)
    if not sessions:
        return set()
    shared = (one for one in history.operations if weight_of(one) > ONE_OWNER)
    at_majority = _Highest((one.complete_s, one.stamp) for one in shared)
    excused: set[int] = set()
    for session in sessions.values():
        seen = _Highest((one.invoke_s, _version_seen(history, one)) for one in session)
        for miss in filter(_is_miss, session):
            if seen.before(miss.complete_s) > at_majority.before(miss.invoke_s):
                excused.add(miss.number)
    return excused


def _is_miss(one: Operation) -> bool:
    return one.action is Action.GET and one.value is None


def _version_seen(history: KeyHistory, operation: Operation) -> str:
    """Return the highest version of a value that an operation has written, read or found."""
    if operation.value is not None:
        return history.highest_of(operation)
    if not operation.found:
        return ""
    highest = max(map(history.highest_of, history.sets_before(operation)), default="")
    may_be_raised = any(each.action is Action.EXPIRE for each in history.touches)
    return highest[:_READING_DIGITS] + UNKNOWN_STAMP if may_be_raised else highest
