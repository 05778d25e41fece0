"""Finds the keys that clients use most, by a sample of their requests.

One frame in about `EVERY` is noted, with the keys of its requests. The distance varies, so that a
client that uses keys in turn has all of them noted. Uses are counted only when the result is
requested, so the memory does not depend on the number of keys. A key that was noted only once is
left out: it may be one of a million that were each used once. Of a large batch only some keys are
noted, and each stands for many. Chance may pick one of them twice, so no key counts more often than
there were such batches.

On the direct path, several owners serve one request of a client. Each of them counts its share, so
that the rates of all nodes can be added up.
"""

from collections import defaultdict, deque
from collections.abc import Sequence
from typing import Final, TypeAlias

import attrs

EVERY: Final = 32
"""On average, one frame in this many is noted."""
USES_MAX: Final = 4_096
"""Uses of keys that are kept."""
SAMPLED_KEYS_MAX: Final = 16
"""Most keys noted of one request: of a batch, some at equal distances."""
AGE_MAX_S: Final = 600.0
"""Older uses do not count."""
SECONDS_MIN: Final = 10.0
"""Rates are averages over at least this time, so that a single use is no storm."""

_FACTOR: Final = 1_103_515_245
_INCREMENT: Final = 12_345
_MODULUS: Final = 1 << 31
"""A linear congruential generator: the distances need to vary, not to be secret."""
_WEAK_BITS: Final = 16
"""The low bits of its state repeat soon, and are not used."""
_TIME: Final = 0
"""The position of the time in a noted use."""


@attrs.frozen
class HotKey:
    """A key, and about how often clients read and write it at one node."""

    key: bytes
    reads_per_s: float
    writes_per_s: float

    @property
    def per_s(self) -> float:
        """How often clients use it."""
        return self.reads_per_s + self.writes_per_s


_Use: TypeAlias = tuple[float, bytes, float, bool, int]
"""When a key was used, the key, how many uses that stands for, whether it was written, and how many
keys its request had. The garbage collector stops visiting such a tuple."""


class HotKeys:
    """The sample of one node; see the module."""

    __slots__ = ("_state", "_uses")

    def __init__(self) -> None:
        self._uses: Final[deque[_Use]] = deque(maxlen=USES_MAX)
        self._state = 1

    def next_wait(self) -> int:
        """Choose the next frame to note: 1 for the next one, 2 for the one after it ..."""
        self._state = (_FACTOR * self._state + _INCREMENT) % _MODULUS
        return 1 + (self._state >> _WEAK_BITS) % (2 * EVERY - 1)

    def note(self, keys: Sequence[bytes], now: float, owners: int, *, is_write: bool) -> None:
        """Note a request of a noted frame.

        Args:
            keys: its keys.
            now: a monotonic clock, in seconds.
            owners: how many nodes its client has sent it to.
            is_write: whether it may change its keys.
        """
        step = -(-len(keys) // SAMPLED_KEYS_MAX) or 1  # rounded up
        noted = keys[(self._state >> _WEAK_BITS) % step :: step]
        uses = EVERY * len(keys) / (max(1, len(noted)) * max(1, owners))
        self._uses.extend((now, key, uses, is_write, len(keys)) for key in noted)

    def top(self, now: float, limit: int) -> list[HotKey]:
        """The keys that were used most, most used first; none that was noted only once."""
        recent = [use for use in self._uses if use[_TIME] > now - AGE_MAX_S]
        oldest_at = recent[0][_TIME] if recent else now
        seconds = max(SECONDS_MIN, now - oldest_at)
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
