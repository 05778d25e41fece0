"""A **sketch** has a byte for each of 16,384 buckets: the highest rank of an element in it.

The hash of an element chooses its bucket. Its **rank** is the place of the lowest set bit in the
rest of the hash. Hash and estimator are those that Redis uses, so both count the same: Appleby's
MurmurHash64A, and Ertl's improved raw estimator. The standard error is 0.81 %.
"""

import math
import struct
from collections.abc import Iterable
from typing import Final

from cluster.core.storage.integers import INTEGER_MAX

_BUCKET_BITS: Final = 14
BUCKETS: Final = 1 << _BUCKET_BITS
EMPTY: Final = bytes(BUCKETS)

_RANK_BITS: Final = 64 - _BUCKET_BITS
_SEED: Final = 0xADC83B19
_FACTOR: Final = 0xC6A4A7935BD1E995
_SHIFT: Final = 47
_MASK: Final = (1 << 64) - 1
_WORD: Final = struct.Struct("<Q")
_TOP_BITS: Final = int.from_bytes(b"\x80" * BUCKETS)
_TERMS: Final = 64
"""Further terms of the estimator's two series are too small to change a double."""


def _hash_of(element: bytes) -> int:
    """MurmurHash64A, with the seed of Redis."""
    whole = len(element) - len(element) % _WORD.size
    state = _SEED ^ (len(element) * _FACTOR & _MASK)
    for (word,) in _WORD.iter_unpack(element[:whole]):
        mixed = word * _FACTOR & _MASK
        state = (state ^ (mixed ^ mixed >> _SHIFT) * _FACTOR) * _FACTOR & _MASK
    if rest := element[whole:]:
        state = (state ^ int.from_bytes(rest, "little")) * _FACTOR & _MASK
    state = (state ^ state >> _SHIFT) * _FACTOR & _MASK
    return state ^ state >> _SHIFT


def with_elements(sketch: bytes, elements: Iterable[bytes]) -> bytes:
    """Return a sketch that has these elements, too."""
    ranks = bytearray(sketch)
    for element in elements:
        rest, bucket = divmod(_hash_of(element), BUCKETS)
        rank = (rest & -rest).bit_length() or _RANK_BITS + 1
        ranks[bucket] = max(ranks[bucket], rank)
    return bytes(ranks)


def union(one: bytes, other: bytes) -> bytes:
    """Return the higher rank of each bucket.

    One subtraction compares all buckets. No rank uses the top bit of its byte. If that bit is set
    beforehand, it survives exactly where the subtracted rank is not the higher one.
    """
    first = int.from_bytes(one)
    second = int.from_bytes(other)
    survivors = ((first | _TOP_BITS) - second) & _TOP_BITS
    from_first = survivors - (survivors >> 7)
    return (first & from_first | second & ~from_first).to_bytes(BUCKETS)


def estimate(sketch: bytes) -> int:
    """Return about how many distinct elements a sketch has."""
    if sketch == EMPTY:
        return 0
    counts = [sketch.count(rank) if rank in sketch else 0 for rank in range(_RANK_BITS + 2)]
    empty, *between, saturated = counts
    weight = BUCKETS * _tau(1 - saturated / BUCKETS)
    for count in reversed(between):
        weight = (weight + count) / 2
    weight += BUCKETS * _sigma(empty / BUCKETS)
    if not weight:
        return INTEGER_MAX
    return min(round(BUCKETS**2 / (2 * math.log(2) * weight)), INTEGER_MAX)


def _sigma(share: float) -> float:
    """The weight of the empty buckets, given their share."""
    return share + sum(math.pow(share, 2**k) * 2.0 ** (k - 1) for k in range(1, _TERMS))


def _tau(share: float) -> float:
    """The weight of the buckets with the highest rank, given the share of all others."""
    series = sum((1 - math.pow(share, 0.5**k)) ** 2 * 0.5**k for k in range(1, _TERMS))
    return (1 - share - series) / 3
