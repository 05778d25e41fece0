"""Computes how many replicas a member should hold: by weight, as far as replicas and zones allow.

A member holds at most one replica of a partition, and a zone at most `zone_limit` of them. Members
and zones that are too heavy for that get their maximum, and the others share the rest by their
weights ("water-filling"). The result is a fractional placement that keeps every rule. Its existence
guarantees a placement of whole replicas within the bounds around it.
"""

from collections.abc import Sequence

_BRIM = 1.0 + 1e-12  # rounding must not decide whether a share is full


def zone_limit(zones: Sequence[int], replicas: int) -> int:
    """Compute how many replicas of one partition a zone has to take, if they are spread widely.

    Args:
        zones: The zone of each member, as an index.
        replicas: Replicas of one partition; at most the number of members.

    Returns:
        1 if there are at least as many zones as replicas. Otherwise more, and even more if some
        zones have too few members.
    """
    sizes = _sizes(zones)
    limit = 1
    while sum(min(size, limit) for size in sizes) < replicas:
        limit += 1
    return limit


def fair_shares(
    weights: Sequence[float], zones: Sequence[int], replicas: int, limit: int
) -> list[float]:
    """Share out the replicas of one partition.

    Args:
        weights: The weight of each member; above 0.
        zones: The zone of each member, as an index.
        replicas: Number of replicas to share.
        limit: Most replicas in one zone, from `zone_limit`.

    Returns:
        The share of each member, from 0 to 1; their sum is `replicas`.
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
    """Divide an amount by weight, at most 1 for each; it must not exceed the number of weights."""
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
    """The number of members in each zone."""
    return [zones.count(zone) for zone in range(max(zones) + 1)]
