"""Rebalances an assignment until every member's load is between its floor and its cap.

Rendezvous hashing produces randomly uneven loads. This module shifts *units* (replicas or
primaries) between members. Shifts that add the least cost come first, so that the result stays
close to the original and a later join or leave moves little data. The cap follows Mirrokni, Thorup
and Zadimoghaddam ("Consistent hashing with bounded loads", 2016), and the floor mirrors it.

Greedy shifting can get stuck when a member is over its cap, but none of its units may move to a
member with room. The repair step then searches for a chain of shifts (an augmenting path; Ford and
Fulkerson, 1956). If any assignment satisfies all bounds, repeating this reaches one. The shortest
chain can always be applied: if two of its shifts within one partition conflicted, a shorter chain
would have skipped the shifts between them.

The work is done in slices (`slices`), because a large table takes a second.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from math import ceil, floor, inf
from typing import Final

import attrs

from cluster.core.ring.placement.pair_costs import PairCosts
from cluster.core.slices import Steps

_SLACK = 1e-6  # absorbs rounding errors in fair shares: 5.000000000000001 means 5

_PARTITIONS_PER_STEP: Final = 256
_CHEAP_UNITS: Final = 2.0
_BINS: Final = 100
_BINS_PER_UNIT: Final = 10
"""Shifts are grouped into bins by price. The first few bins usually balance the loads."""


@attrs.frozen
class Bounds:
    """The minimum and maximum number of units that one member may hold."""

    load_min: int
    load_max: int


def bounds_around(fair: float, epsilon: float) -> Bounds:
    """Return the bounds within `epsilon` of a fair share, rounded outwards to whole units."""
    return Bounds(
        load_min=floor(fair * (1.0 - epsilon) + _SLACK),
        load_max=ceil(fair * (1.0 + epsilon) - _SLACK),
    )


@attrs.define
class Balancer:
    """Shifts units between members until all loads are within their bounds.

    Members and partitions are represented as indices.
    """

    held: list[list[int]]
    """The members that hold a unit of each partition. Modified in place."""

    takers: Sequence[Sequence[int]]
    """The members that are eligible to hold a unit of each partition."""

    costs: PairCosts
    """The cost of each partition for its eligible members."""

    bounds: Sequence[Bounds]

    may_shift: Callable[[int, int, int], bool]
    """Takes a partition, a member that holds a unit of it and a member that does not. Returns
    whether the unit may be shifted between them."""

    loads: list[int] = attrs.field(init=False)
    """The number of units that each member holds."""

    def __attrs_post_init__(self) -> None:
        self.loads = [0] * len(self.bounds)
        for holders in self.held:
            for member in holders:
                self.loads[member] += 1

    def balance(self) -> Steps[bool]:
        """Bring every load within its bounds, and return whether that was possible."""
        yield from self._shift_cheapest(self._is_above_floor, self._is_below_floor)
        yield from self._shift_cheapest(self._is_above_cap, self._is_below_cap)
        members = range(len(self.bounds))
        while over := [*filter(self._is_above_cap, members)]:
            if not (yield from self._repair(over, [*filter(self._is_below_cap, members)])):
                return False
        while under := [*filter(self._is_below_floor, members)]:
            if not (yield from self._repair([*filter(self._is_above_floor, members)], under)):
                return False
        return True

    def _is_above_floor(self, member: int) -> bool:
        return self.loads[member] > self.bounds[member].load_min

    def _is_below_floor(self, member: int) -> bool:
        return self.loads[member] < self.bounds[member].load_min

    def _is_above_cap(self, member: int) -> bool:
        return self.loads[member] > self.bounds[member].load_max

    def _is_below_cap(self, member: int) -> bool:
        return self.loads[member] < self.bounds[member].load_max

    def _shift_cheapest(
        self, may_give: Callable[[int], bool], may_take: Callable[[int], bool]
    ) -> Steps[None]:
        """Shift units from members that may give to members that may take, the cheapest first.

        A shift never creates a new giver or taker, so this ends when there are no givers or no
        takers left.
        """
        members = range(len(self.bounds))
        givers = {*filter(may_give, members)}
        takers = {*filter(may_take, members)}
        held = [tuple(holders) for holders in self.held]
        tried_up_to = -inf
        while givers and takers:
            # Shifts above this price may not be known yet, and are usually not needed.
            known_up_to = self.costs.limit - (yield from self._dearest(held))
            up_to = (
                min(known_up_to, _CHEAP_UNITS * self.costs.unit)
                if tried_up_to == -inf
                else known_up_to
            )
            if up_to > tried_up_to:
                bins = yield from self._shifts_between(held, givers, takers, tried_up_to, up_to)
                for shifts in bins:
                    for _, partition, giver, taker in sorted(shifts):
                        is_useful = may_give(giver) and may_take(taker)
                        if is_useful and self._is_possible(partition, giver, taker):
                            self._shift(partition, giver, taker)
                    if not (any(map(may_give, givers)) and any(map(may_take, takers))):
                        return
                    yield
                tried_up_to = up_to
            if tried_up_to == inf:
                return
            if tried_up_to == known_up_to:
                yield from self.costs.extend()

    def _dearest(self, held: Sequence[tuple[int, ...]]) -> Steps[float]:
        """Return the highest cost of any unit at its current holder; 0 if all costs are known."""
        dearest = 0.0
        cost_of = self.costs.of
        if self.costs.limit == inf:
            return dearest
        for partition, holders in enumerate(held):
            if not partition % _PARTITIONS_PER_STEP:
                yield
            dearest = max(dearest, *[cost_of(partition, holder) for holder in holders])
        return dearest

    def _shifts_between(
        self,
        held: Sequence[tuple[int, ...]],
        givers: set[int],
        takers: set[int],
        above: float,
        up_to: float,
    ) -> Steps[list[list[tuple[float, int, int, int]]]]:
        """Return the shifts with a price in this range, in bins of increasing price.

        A shift is (price, partition, giver, taker). Its price is the cost that it adds.
        """
        bins: list[list[tuple[float, int, int, int]]] = [[] for _ in range(_BINS)]
        start = max(0.0, above)
        scale = _BINS_PER_UNIT / self.costs.unit
        rows = self.costs.rows
        cost_of = self.costs.of
        for partition, holders in enumerate(held):
            if not partition % _PARTITIONS_PER_STEP:
                yield
            giving = [holder for holder in holders if holder in givers]
            if not giving:
                continue
            row = rows[partition]
            taking = takers.intersection(row).difference(holders)
            if not taking:
                continue
            for giver in giving:
                present_cost = row[giver] if giver in row else cost_of(partition, giver)
                for taker in taking:
                    price = row[taker] - present_cost
                    if above <= price < up_to:
                        bin_index = min(_BINS - 1, max(0, int((price - start) * scale)))
                        bins[bin_index].append((price, partition, giver, taker))
        return bins

    def _is_possible(self, partition: int, giver: int, taker: int) -> bool:
        holders = self.held[partition]
        return giver in holders and taker not in holders and self.may_shift(partition, giver, taker)

    def _shift(self, partition: int, giver: int, taker: int) -> None:
        holders = self.held[partition]
        holders[holders.index(giver)] = taker
        self.loads[giver] -= 1
        self.loads[taker] += 1

    def _repair(self, sources: Sequence[int], targets: Sequence[int]) -> Steps[bool]:
        """Shift a unit from a source to a target along a shortest chain, if there is one."""
        came_by: dict[int, tuple[int, int]] = {}  # member -> (its giver, the partition)
        queue = deque(sources)
        while queue:
            giver = queue.popleft()
            yield
            for partition, taker in self._shifts_from(giver):
                if taker in came_by or taker in sources:
                    continue
                came_by[taker] = (giver, partition)
                if taker in targets:
                    self._carry_out(came_by, taker)
                    return True
                queue.append(taker)
        return False

    def _shifts_from(self, giver: int) -> Iterator[tuple[int, int]]:
        for partition, holders in enumerate(self.held):
            if giver in holders:
                for taker in self.takers[partition]:
                    if self._is_possible(partition, giver, taker):
                        yield partition, taker

    def _carry_out(self, came_by: dict[int, tuple[int, int]], target: int) -> None:
        """Apply a chain of shifts, from the target back to the source."""
        taker = target
        while taker in came_by:
            giver, partition = came_by[taker]
            assert self._is_possible(partition, giver, taker), "a shortest chain is possible"
            self._shift(partition, giver, taker)
            taker = giver
