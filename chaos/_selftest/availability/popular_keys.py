"""Popular keys: a full cache keeps counters, held locks and keys that are read all the time.

It may evict a popular key only if few other values are left. Nodes choose from samples, so these
must be outnumbered by values that no client has read. Counters and locks must always stay.
"""

from collections.abc import Sequence
from typing import Final

import attrs

from chaos.checkers.phrases import counted
from chaos.history.violation import POPULAR_KEYS, Violation

UNREAD_FACTOR: Final = 2
"""Losses are judged if the cache holds at least so many unread values for each wanted key."""


@attrs.frozen(kw_only=True)
class WantedKeys:
    """Keys of one kind that a full cache has to keep.

    Attributes:
        kind: what they are, in the plural.
        count: how many there were.
        lost: the keys that are gone.
        is_protected: whether they are counters or locks.
    """

    kind: str
    count: int
    lost: tuple[str, ...]
    is_protected: bool = False


def check(wanted: Sequence[WantedKeys], unread: int, at_s: float) -> list[Violation]:
    """Return a violation for each kind of which a key is gone, while `unread` values stay."""
    has_choice = unread >= UNREAD_FACTOR * sum(each.count for each in wanted)
    return [
        Violation(
            POPULAR_KEYS,
            f"{len(each.lost)} of {each.count} {each.kind} are gone, while "
            f"{counted(unread, 'value stays', 'values stay')} that no client has read.",
            each.lost[0],
            at_s,
        )
        for each in wanted
        if each.lost and (has_choice or each.is_protected)
    ]
