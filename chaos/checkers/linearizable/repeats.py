"""Ordinary writes that may take effect twice, as `QUORUM` allows while some owners are unreachable.

A coordinator that cannot reach an owner may restamp a write above a newer record, although others
have read the value through that owner. So of two writes that overlap, readers may see the first,
then the second, then the first again. Reads return the stamps, by which the appearances of a
value differ. The acknowledged one is its **last** appearance. Each earlier one counts as a write of
its own, which may have taken effect while the write was under way. An atomic operation always
changes the last appearance of a value: the writer learns of that operation, and does not restamp
its own write after it.

No other write takes effect twice: neither one at level LINEARIZABLE, nor an ordinary write that no
other one overlaps. A write at ONE may also take effect later, because a reader that finds it at one
owner writes it to the others.
"""

import bisect
import math
from collections.abc import Iterator, Sequence
from typing import Final

from chaos.checkers.levels import LINEARIZABLE_LEVEL, ONE_OWNER, share_of
from chaos.history.counter_values import recurs
from chaos.history.operations import WRITERS, Action, Operation, OperationOutcome

TWICE_MAX: Final = 3
"""Most extra times that one delete may take effect: once for each write that it overlaps."""


class Repeats:
    """The ordinary writes of one key, and which of them overlap."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        """Arrange all operations of a key, which come in order of invocation."""
        some = [one for one in operations if one.is_write and _is_ordinary(one)]
        self._begun_s = [one.invoke_s for one in some]
        self._over_s = sorted(one.effect_end_s for one in some)
        self._writers = {one.value: one for one in some if one.action in WRITERS}
        self._has_expires = any(one.action is Action.EXPIRE for one in operations)
        self._last: dict[str, str] = {}
        """The version of each value's last appearance."""
        self._earlier: dict[str, set[str]] = {}
        """The versions of each value's earlier appearances."""
        for value, one in self._writers.items():
            if value is not None and _is_settled(one):
                self._last[value] = one.stamp
        reads = [one for one in operations if one.action is Action.GET and one.value and one.stamp]
        for read in reads:
            write = self._writers.get(read.value)
            if read.value is not None and write is not None and not _is_settled(write):
                self._last[read.value] = max(read.stamp, self._last.get(read.value, ""))
        for read in reads:
            if read.value is not None and self._is_earlier(read):
                self._earlier.setdefault(read.value, set()).add(read.stamp)

    def overlapping(self, write: Operation) -> int:
        """Count the other ordinary writes that overlap this one; 0 if it is not ordinary."""
        if not _is_ordinary(write):
            return 0
        begun = bisect.bisect_right(self._begun_s, write.effect_end_s)
        return begun - bisect.bisect_left(self._over_s, write.invoke_s) - 1

    def earlier(self, write: Operation) -> Iterator[tuple[str | None, float]]:
        """Yield what a write may have left before its last appearance, and until when."""
        until_s = write.effect_end_s if share_of(write) > ONE_OWNER else math.inf
        if write.action is Action.DELETE:
            for _ in range(min(self.overlapping(write), TWICE_MAX)):
                yield None, until_s
        elif write.action in WRITERS and write.value is not None:
            for stamp in sorted(self._earlier.get(write.value, ())):
                yield _name(write.value, stamp), until_s

    def seen_by(self, read: Operation) -> str | None:
        """Name the appearance that a read has seen; the last one is named by the value itself."""
        return _name(read.value or "", read.stamp) if self._is_earlier(read) else read.value

    def is_clear(self, read: Operation) -> bool:
        """Whether it is known which appearance of a value a read has seen."""
        write = self._writers.get(read.value)
        return bool(read.stamp) or write is None or not self.overlapping(write)

    def is_telling(self, one: Operation) -> bool:
        """Whether the outcome of an operation proves something about the value of its key.

        A failed condition on a version may prove nothing, since the key may hold the expected value
        under another version: that of an ordinary write that was restamped, of a value that an
        expire changed, or of a small sum that was reached again.
        """
        if one.applied is not False or not one.expected_stamp:
            return True
        if recurs(one.expected):
            return False
        return not self._has_expires and one.expected not in self._writers

    def _is_earlier(self, read: Operation) -> bool:
        write = self._writers.get(read.value)
        if write is None or not read.stamp or not self.overlapping(write):
            return False
        return read.stamp < self._last.get(read.value or "", "")


def _is_ordinary(one: Operation) -> bool:
    is_possible = one.outcome is not OperationOutcome.FAILED
    return is_possible and one.level != LINEARIZABLE_LEVEL and one.number > 0  # no eviction


def _is_settled(one: Operation) -> bool:
    """Whether the write was acknowledged with the version of its last appearance."""
    return bool(one.stamp) and share_of(one) > ONE_OWNER


def _name(value: str, stamp: str) -> str:
    return f"{value} as {stamp}"
