"""Popular keys: a full cache keeps the keys that are read all the time.

It may evict a popular key only if few other values are left. Nodes choose from samples, so these
must be outnumbered by values that no client has read.
"""

from collections.abc import Sequence
from typing import Final

from chaos.checkers.phrases import counted
from chaos.history.violation import POPULAR_KEYS, Violation

UNREAD_FACTOR: Final = 4
"""Losses are judged if the cache holds at least so many unread values for each popular key."""


def check(level: str, count: int, lost: Sequence[str], unread: int, at_s: float) -> list[Violation]:
    """Return a violation if some of `count` keys are `lost`, while `unread` values stay."""
    if not lost or unread < UNREAD_FACTOR * count:
        return []
    text = (
        f"{len(lost)} of {count} keys that are read at {level} all the time are gone, while "
        f"{counted(unread, 'value stays', 'values stay')} that no client has read."
    )
    return [Violation(POPULAR_KEYS, text, lost[0], at_s)]
