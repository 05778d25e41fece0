"""Integer values of incremented keys: which number a sum was counted from.

A key that is incremented is only ever set to multiples of `COUNT_SPAN`, each of them written once,
and fewer increments than that follow. So 3,000,002 was counted from 3,000,000, whichever client did
it, and 2 from an absent key. Such a small sum may come again, after a delete; no other value does.
"""

from typing import Final

COUNT_SPAN: Final = 1_000_000
NOTHING: Final = "0"
"""The origin of sums that were counted from an absent key."""

_SMALL: Final = len(str(COUNT_SPAN))


def is_settable(value: str) -> bool:
    """Whether a set may write this number to a key that is incremented."""
    return value.isdecimal() and int(value) > 0 and int(value) % COUNT_SPAN == 0


def origin_of(value: str) -> str:
    """Return the value that a sum was counted from; any other value is its own origin."""
    if not value.isdecimal():
        return value
    return NOTHING if len(value) < _SMALL else str(int(value) // COUNT_SPAN * COUNT_SPAN)


def recurs(value: str | None) -> bool:
    """Whether a key may hold this value again after it held another one."""
    return value is None or (len(value) < _SMALL and value.isdecimal())


def is_countable(value: str | None) -> bool:
    """Whether an increment can add to this value; None: the key is absent."""
    return value is None or value.isdecimal()


def sum_of(value: str | None, amount: int) -> str | None:
    """Add an amount to a number, both as text; None stands for an absent key and for a sum of 0."""
    return str(int(value or 0) + amount) if int(value or 0) + amount else None
