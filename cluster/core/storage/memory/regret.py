"""Detects that popularity counts are outdated, by checking a sample of eviction decisions.

For each sampled victim, a more popular key that survived is also watched. If clients read far more
victims than survivors, the workload has moved to other keys, for example to a new key prefix. A
scan does not trigger this, because its victims are not read again. Nor does a loop over more keys
than fit, because its survivors are read as well.
"""

from collections.abc import Callable, Sequence
from typing import Final

SAMPLE_SIZE: Final = 512
"""The number of watched decisions. The sample spans about one full turnover of the cache."""

VICTIM_SCORE: Final = 1
SURVIVOR_SCORE: Final = -3
OUTDATED_SCORE: Final = 40
"""The first read of a watched key changes the score, which never falls below 0 (a CUSUM test)."""


class Regret:
    """The eviction decisions that are being watched.

    Attributes:
        watched: maps each watched key, oldest first, to the score that a read of it adds.
    """

    def __init__(self) -> None:
        self.watched: Final[dict[bytes, int]] = {}
        self._skipped = 0
        self._score = 0

    def watch(self, victim: bytes, survivor: bytes, capacity: int) -> None:
        """Offer a decision for the sample; `capacity` is the number of keys that fit."""
        self._skipped += 1
        if self._skipped * SAMPLE_SIZE < capacity:
            return
        self._skipped = 0
        self.watched.update({victim: VICTIM_SCORE, survivor: SURVIVOR_SCORE})
        while len(self.watched) > 2 * SAMPLE_SIZE:
            del self.watched[next(iter(self.watched))]

    def judge(self, reads: Sequence[bytes], is_stored: Callable[[bytes], bool]) -> bool:
        """Score the keys that clients have read, and return whether the counts are outdated."""
        for key in filter(self.watched.__contains__, reads):
            # A victim counts only once it is gone, since evicting a register reads it.
            if self.watched[key] == SURVIVOR_SCORE or not is_stored(key):
                self._score = max(0, self._score + self.watched.pop(key))
        if self._score < OUTDATED_SCORE:
            return False
        self._score = 0
        return True
