"""Computes each member's fair share of replicas: by weight, subject to replica and zone limits.

A member holds at most one replica of a partition, and a zone at most `zone_limit`. Members and
zones whose weight would exceed that get their maximum, and the others share the rest by weight
("water-filling"). The result is a fractional placement that satisfies every rule. Its existence
guarantees that a placement of whole replicas exists within the bounds around it.
"""

from collections.abc import Sequence

_BRIM = 1.0 + 1e-12  # tolerance, so that rounding errors cannot make a share count as full


def zone_limit(zones: Sequence[int], replicas: int) -> int:
    """Return the lowest limit on a partition's replicas per zone that can be satisfied.

    Args:
        zones: each member's zone, as an index.
        replicas: replicas per partition; at most the number of members.

    Returns:
        1 if there are at least as many zones as replicas. Otherwise a higher limit, especially if
        some zones have few members.
    """
    sizes = _sizes(zones)
    limit = 1
    while sum(min(size, limit) for size in sizes) < replicas:
        limit += 1
    return limit


def fair_shares(
    weights: Sequence[float], zones: Sequence[int], replicas: int, limit: int
) -> list[float]:
    """Divide the replicas of one partition among the members.

    Args:
        weights: each member's weight, which must be positive.
        zones: each member's zone, as an index.
        replicas: number of replicas to divide.
        limit: maximum number of replicas per zone, from `zone_limit`.

    Returns:
        Each member's share, between 0 and 1. The shares add up to `replicas`.
    """
    sizes = _sizes(zones)
    members: list[list[int]] = [[] for _ in sizes]
    for member, zone in enumerate(zones):
        members[zone].append(member)
    shares = [0.0] * len(weights)
    open_zones = list(range(len(sizes)))
    rest = float(replicas)
    while open_zones:
        open_members = [m for zone in open_zones for m in members[zone]]
        filled = _fill([weights[m] for m in open_members], rest)
        for member, share in zip(open_members, filled, strict=True):
            shares[member] = share
        capacities = {zone: min(sizes[zone], limit) for zone in open_zones}
        totals = {zone: sum(shares[m] for m in members[zone]) for zone in open_zones}
        full = [zone for zone in open_zones if totals[zone] > capacities[zone] * _BRIM]
        for zone in full:
            inside = _fill([weights[m] for m in members[zone]], float(capacities[zone]))
            for member, share in zip(members[zone], inside, strict=True):
                shares[member] = share
            rest -= capacities[zone]
        if not full:
            break
        open_zones = [zone for zone in open_zones if zone not in full]
    return shares


def _fill(weights: Sequence[float], amount: float) -> list[float]:
    """Divide `amount` by weight, capping each share at 1. Requires `amount <= len(weights)`."""
    shares = [0.0] * len(weights)
    open_ = list(range(len(weights)))
    while open_:
        total = sum(weights[i] for i in open_)
        full = [i for i in open_ if weights[i] * amount > total * _BRIM]
        if not full:
            for i in open_:
                shares[i] = weights[i] * amount / total
            break
        for i in full:
            shares[i] = 1.0
        amount -= len(full)
        open_ = [i for i in open_ if shares[i] == 0.0]
    return shares


def _sizes(zones: Sequence[int]) -> list[int]:
    """Return the number of members in each zone."""
    return [zones.count(zone) for zone in range(max(zones) + 1)]
