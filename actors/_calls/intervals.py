"""Finds the intervals near a moment, without reading all of them."""

import math
from bisect import bisect_left
from collections.abc import Iterable
from typing import Final, Protocol

_REACHES_S: Final = (0.02, 0.5, 20.0)


class Interval(Protocol):
    """Anything that has a start and an end."""

    @property
    def begin_s(self) -> float:
        """The start."""

    @property
    def end_s(self) -> float:
        """The end."""


class Intervals[T: Interval]:
    """An index. Intervals are grouped by length, so that a long one does not widen all searches."""

    def __init__(self, intervals: Iterable[T]) -> None:
        self._by_reach: Final[dict[float, list[tuple[float, int, T]]]] = {}
        for row in sorted((each.begin_s, at, each) for at, each in enumerate(intervals)):
            length_s = row[2].end_s - row[0]
            reach_s = next((each for each in _REACHES_S if 2 * length_s < each), math.inf)
            self._by_reach.setdefault(reach_s, []).append(row)

    def during(self, begin_s: float, end_s: float) -> list[T]:
        """Return those that touch a period, in their original order."""
        found = []
        for reach_s, rows in self._by_reach.items():
            first = bisect_left(rows, (begin_s - reach_s,))
            near = rows[first : bisect_left(rows, (end_s, math.inf))]
            found += [(at, each) for _, at, each in near if each.end_s >= begin_s]
        return [each for _, each in sorted(found)]
