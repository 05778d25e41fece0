"""Weighted rendezvous hashing: ranks the members for each partition.

Each (member, partition) pair gets a cost that depends on nothing else, and a partition goes to its
lowest-cost members (Thaler and Ravishankar, "Using name-based mappings to increase hit rates",
1998). A member that joins or leaves changes no other pair's cost, so only the replicas that it
gains or held have to move. Weights follow Schindler and Schomaker ("Weighted distributed hash
tables", 2005): for u uniform in (0, 1), -ln(u) / weight is exponentially distributed, so a member
wins a partition with probability weight / (sum of weights).

A member's costs are stratified (a Latin hypercube) rather than drawn independently: its hashes rank
the partitions, and each cost is derived from the rank. All members then have the same costs in
different orders, so their loads vary far less. With 32 members and 3 replicas, the deviation is
5.5 % of the mean instead of 10 %, and `bounded_load` has less to move.

Nodes with the same members must compute bit-identical tables on any machine. The logarithm is
therefore computed with the four basic operations, which IEEE 754 rounds identically everywhere,
instead of `math.log`, whose rounding differs between libraries.

This module ignores loads, which `bounded_load` balances afterwards.
"""

from collections.abc import Sequence
from functools import lru_cache
from itertools import repeat
from math import exp, floor, frexp, inf, sqrt
from typing import Final

import xxhash

_HALF_ROOT = 0.7071067811865476  # sqrt(1/2), the middle of [0.5, 1) on a logarithmic scale
_LN_2 = 0.6931471805599453
_JITTER_MASK = (1 << 32) - 1
_JITTER_SCALE = 2.0**-32
_HASHES: Final = 2.0**64
_SPREAD: Final = 3.0
"""Safety margin, in standard deviations, for the number of hashes above the cutoff. If there are
still too few, all hashes must be ranked."""


def pair_costs(member_id: str, weight: float, partitions: int) -> list[float]:
    """Compute the cost of each partition for one member.

    Args:
        member_id: the member's placement id.
        weight: its relative share of the load, which must be positive.
        partitions: number of partitions.

    Returns:
        A positive cost for each partition, exponentially distributed with mean 1 / weight. The
        partition with the lowest cost is the member's first choice.
    """
    costs = [0.0] * partitions
    for partition, cost in cheap_pairs(member_id, weight, partitions, inf):
        costs[partition] = cost
    return costs


def cheap_pairs(
    member_id: str, weight: float, partitions: int, limit: float
) -> list[tuple[int, float]]:
    """Return a member's (partition, cost) pairs below `limit`, and possibly a few more.

    A higher hash means a lower cost, so only the highest hashes have to be ranked.
    """
    digest = xxhash.xxh3_64_intdigest
    names = _names(partitions)
    seed = digest(member_id.encode())
    # Only the top `wanted` ranks can be below the limit. One extra rank allows for rounding.
    wanted = partitions - max(0, floor(exp(-limit * weight) * partitions) - 1)
    with_margin = wanted + _SPREAD * (1.0 + sqrt(wanted))
    hash_min = max(0, int((1.0 - with_margin / partitions) * _HASHES))
    # Hashes are unique dict keys, because xxh3 is one-to-one on four-byte inputs.
    hashes = enumerate(map(digest, names, repeat(seed)))
    found = {hashed: partition for partition, hashed in hashes if hashed >= hash_min}
    if len(found) < wanted:  # by chance, too few hashes are above the cutoff
        found = dict(zip(map(digest, names, repeat(seed)), range(partitions), strict=True))
    pairs = []
    for rank, hashed in enumerate(sorted(found)[-wanted:], partitions - wanted):
        quantile = (rank + ((hashed & _JITTER_MASK) | 1) * _JITTER_SCALE) / partitions
        # -ln(quantile) to about 1e-9, the same on every machine: ln(m * 2**e) = e * ln 2 + ln m,
        # and ln m = ln sqrt(1/2) + 2 * artanh(s) for s = (m - sqrt(1/2)) / (m + sqrt(1/2)), which
        # is at most 0.172: five terms of its series will do.
        mantissa, exponent = frexp(quantile)
        s = (mantissa - _HALF_ROOT) / (mantissa + _HALF_ROOT)
        q = s * s
        series = s * (1.0 + q * (1.0 / 3.0 + q * (0.2 + q * (1.0 / 7.0 + q / 9.0))))
        pairs.append((found[hashed], (_LN_2 * (0.5 - exponent) - 2.0 * series) / weight))
    return pairs


@lru_cache(maxsize=4)
def _names(partitions: int) -> list[bytes]:
    """Return the bytes that are hashed for each partition."""
    return [partition.to_bytes(4, "big") for partition in range(partitions)]


def choose(order: Sequence[int], zones: Sequence[int], replicas: int, zone_limit: int) -> list[int]:
    """Pick the most preferred members, subject to the zone limit.

    Args:
        order: member indices, in order of preference.
        zones: each member's zone, as an index.
        replicas: how many members to pick.
        zone_limit: how many of them may be in one zone.

    Returns:
        The chosen members, in order of preference.
    """
    if zone_limit >= replicas:
        return list(order[:replicas])
    chosen: list[int] = []
    used: dict[int, int] = {}
    for member in order:
        zone = zones[member]
        in_zone = used.get(zone, 0)
        if in_zone < zone_limit:
            used[zone] = in_zone + 1
            chosen.append(member)
            if len(chosen) == replicas:
                break
    return chosen
