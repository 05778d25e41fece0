"""Finds the most frequently used keys by sampling client requests.

About one frame in `EVERY` is sampled. The interval varies, so that sampling does not fall into step
with a client that cycles through its keys. Uses are aggregated only on demand, so memory does not
depend on the number of keys. A key that was sampled only once is omitted: it may be one of a
million that were each used once. In a large batch, only some keys are sampled, and each represents
many. One may be picked twice by chance, so its count is capped at the number of such batches.

On the direct path, several owners serve one client request. Each counts only its share, so that
rates can be summed across nodes.
"""

from collections import defaultdict, deque
from collections.abc import Sequence
from typing import Final, TypeAlias

import attrs

EVERY: Final = 32
"""On average, one frame in this many is sampled."""
USES_MAX: Final = 4_096
"""Maximum number of sampled key uses retained."""
SAMPLED_KEYS_MAX: Final = 16
"""Maximum number of keys sampled per request. They are evenly spaced within a batch."""
WINDOW_S: Final = 10.0
"""Rates are averaged over this time, or over less if it has more than `USES_MAX` sampled uses."""

_FACTOR: Final = 1_103_515_245
_INCREMENT: Final = 12_345
_MODULUS: Final = 1 << 31
"""A linear congruential generator. Intervals need to vary, but may be predictable."""
_WEAK_BITS: Final = 16
"""The generator's low bits have a short period, so they are discarded."""
_TIME: Final = 0
"""Index of the time in a `_Use`."""


@attrs.frozen
class HotKey:
    """A key and its estimated read and write rates at one node."""

    key: bytes
    reads_per_s: float
    writes_per_s: float

    @property
    def per_s(self) -> float:
        """The combined read and write rate."""
        return self.reads_per_s + self.writes_per_s


_Use: TypeAlias = tuple[float, bytes, float, bool, int]
"""Time, key, number of uses represented, whether it was a write, and the request's key count. It is
a plain tuple so that the garbage collector stops tracking it.
"""


class HotKeys:
    """The sampled key uses of one node."""

    __slots__ = ("_state", "_uses")

    def __init__(self) -> None:
        self._uses: Final[deque[_Use]] = deque(maxlen=USES_MAX)
        self._state = 1

    def next_wait(self) -> int:
        """Return the number of frames until the next sample, where 1 means the next frame."""
        self._state = (_FACTOR * self._state + _INCREMENT) % _MODULUS
        return 1 + (self._state >> _WEAK_BITS) % (2 * EVERY - 1)

    def note(self, keys: Sequence[bytes], now: float, owners: int, *, is_write: bool) -> None:
        """Record a request from a sampled frame.

        Args:
            keys: the request's keys.
            now: monotonic time in seconds.
            owners: the number of nodes that the client sent it to.
            is_write: whether it may change its keys.
        """
        step = -(-len(keys) // SAMPLED_KEYS_MAX) or 1  # rounded up
        noted = keys[(self._state >> _WEAK_BITS) % step :: step]
        uses = EVERY * len(keys) / (max(1, len(noted)) * max(1, owners))
        self._uses.extend((now, key, uses, is_write, len(keys)) for key in noted)

    def top(self, now: float, limit: int) -> list[HotKey]:
        """Return the hottest keys in descending order, omitting those sampled only once."""
        recent = [use for use in self._uses if use[_TIME] > now - WINDOW_S]
        seconds = WINDOW_S
        if len(recent) == USES_MAX:
            seconds = now - recent[0][_TIME] or WINDOW_S
        alone = defaultdict[tuple[bytes, bool], float](float)
        in_batches = defaultdict[tuple[bytes, bool], float](float)
        batches = {False: 0.0, True: 0.0}
        first_at: dict[bytes, float] = {}
        repeated: set[bytes] = set()
        for at, key, uses, is_write, batch_size in recent:
            if batch_size > SAMPLED_KEYS_MAX:
                in_batches[key, is_write] += uses
                batches[is_write] += uses / batch_size
            else:
                alone[key, is_write] += uses
            if first_at.setdefault(key, at) != at:
                repeated.add(key)

        def rate(key: bytes, *, is_write: bool) -> float:
            uses = alone[key, is_write] + min(in_batches[key, is_write], batches[is_write])
            return uses / seconds

        keys = (
            HotKey(key, rate(key, is_write=False), rate(key, is_write=True)) for key in repeated
        )
        return sorted(keys, key=lambda each: (-each.per_s, each.key))[:limit]
