"""Percentiles of a stream of times, in little memory: counts in buckets of 2 % width.

A percentile is right to 1 %; the largest value and the sum are exact. Only the buckets that are in
use take memory: at most 2,400 for times from a nanosecond to 3,000 years, usually 100 to 300.
"""

import math
from typing import Final

import attrs

GROWTH: Final = 1.02  # ratio of the widths of adjacent buckets
LEAST_S: Final = 1e-9  # shorter times count as zero

_SCALE: Final = 1.0 / math.log(GROWTH)
_ZERO: Final = -1


@attrs.define
class TimeHistogram:
    """Times in seconds."""

    count: int = 0
    total_s: float = 0.0
    max_s: float = 0.0
    buckets: dict[int, int] = attrs.field(factory=dict)
    """How many values by bucket; bucket n begins at LEAST_S * GROWTH ** n, -1 is for zeros."""

    def add(self, value_s: float) -> None:
        """Count one value; one below zero, of a clock that went back, counts as zero."""
        self.count += 1
        if value_s < LEAST_S:
            bucket = _ZERO
        else:
            self.total_s += value_s
            if value_s > self.max_s:  # noqa: PLR1730  # max() costs three times as much here
                self.max_s = value_s
            bucket = int(math.log(value_s / LEAST_S) * _SCALE)
        self.buckets[bucket] = self.buckets.get(bucket, 0) + 1

    def percentile_s(self, share: float) -> float | None:
        """The value that `share` (0 to 1) of all values do not exceed; None without values."""
        left = math.ceil(share * self.count)
        for bucket in sorted(self.buckets):
            left -= self.buckets[bucket]
            if left <= 0:
                middle_s = LEAST_S * math.exp((bucket + 0.5) / _SCALE)
                return 0.0 if bucket == _ZERO else min(middle_s, self.max_s)
        return None
