"""Weighted rendezvous hashing: ranks the members for each partition.

Every pair of member and partition gets a cost that depends on nothing else, and a partition goes to
the members for which it is cheapest (Thaler and Ravishankar, "Using name-based mappings to increase
hit rates", 1998). A member that joins or leaves changes no other pair's cost: only replicas that it
wins or held have to move. Weights follow Schindler and Schomaker ("Weighted distributed hash
tables", 2005): with u uniform in (0, 1), -ln(u) / weight is exponential, so that a member wins a
partition with the probability weight / (sum of weights).

The costs of one member are not drawn one by one but stratified (a Latin hypercube): its hashes rank
the partitions, and the cost follows from the rank. All members then have the same set of costs, in
different orders, so that their loads differ far less by chance: at 32 members and 3 replicas the
deviation is 5.5 % of the mean instead of 10 %, and `bounded_load` has less to move.

Two nodes with the same member set must compute the same table to the last bit, on any machine. The
logarithm is therefore computed with the four basic operations, which IEEE 754 rounds alike
everywhere, and not with `math.log`, which libraries round differently.

This module does not know loads: `bounded_load` evens them out.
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
"""Standard deviations by which the number of hashes above a limit may be off before all hashes have
to be ranked."""


def pair_costs(member_id: str, weight: float, partitions: int) -> list[float]:
    """Compute the cost of each partition for one member.

    Args:
        member_id: The member's stable id.
        weight: Its share of the load relative to others; above 0.
        partitions: Number of partitions.

    Returns:
        A positive cost for each partition, exponentially distributed with the mean 1 / weight. The
        partition with the lowest cost is the member's first choice.
    """
    costs = [0.0] * partitions
    for partition, cost in cheap_pairs(member_id, weight, partitions, inf):
        costs[partition] = cost
    return costs


def cheap_pairs(
    member_id: str, weight: float, partitions: int, limit: float
) -> list[tuple[int, float]]:
    """List all partitions that cost one member less than a limit, and perhaps others, with costs.

    Costs fall with the rank of the hash, so that only the highest hashes have to be ranked.
    """
    digest = xxhash.xxh3_64_intdigest
    names = _names(partitions)
    seed = digest(member_id.encode())
    # All below these ranks cost more; one rank more than needed makes up for rounding.
    wanted = partitions - max(0, floor(exp(-limit * weight) * partitions) - 1)
    with_margin = wanted + _SPREAD * (1.0 + sqrt(wanted))
    hash_min = max(0, int((1.0 - with_margin / partitions) * _HASHES))
    # By hash: no two are equal, since xxh3 maps names of four bytes one to one.
    hashes = enumerate(map(digest, names, repeat(seed)))
    found = {hashed: partition for partition, hashed in hashes if hashed >= hash_min}
    if len(found) < wanted:  # by chance, fewer hashes are so high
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
    """The bytes that are hashed for each partition."""
    return [partition.to_bytes(4, "big") for partition in range(partitions)]


def choose(order: Sequence[int], zones: Sequence[int], replicas: int, zone_limit: int) -> list[int]:
    """Take the first members of an order that the zones allow.

    Args:
        order: Members, as indices, in the order of preference.
        zones: The zone of each member, as an index.
        replicas: How many members to take.
        zone_limit: How many of them may be in one zone.

    Returns:
        The members taken, in the order of preference.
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
