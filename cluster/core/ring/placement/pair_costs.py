"""The costs of partitions for members. In a large cluster only few of all pairs are computed.

A partition goes to the members for which it is cheapest (`rendezvous`), and units that are shifted
for balance go to the next cheapest (`bounded_load`). So with 256 members only one pair in ten is
ever looked at. Low costs are computed first, and others when they are needed. The result is the
same as if all were known.
"""

from collections.abc import Mapping, Sequence
from math import exp, inf
from typing import Final, Protocol

from cluster.core.ring.placement.rendezvous import cheap_pairs, pair_costs
from cluster.core.slices import Steps

_CANDIDATES: Final = 16.0
"""Members per partition, on average, whose costs are computed at first."""
_CANDIDATES_MAX: Final = 4 * _CANDIDATES
"""Above this number, the costs of all members are computed."""


class Weighed(Protocol):
    """The properties of a member that decide its costs."""

    @property
    def weight(self) -> float:
        """Its share of the load relative to others."""

    @property
    def placed_as(self) -> str:
        """The name that decides which partitions are cheap for the member."""


class PairCosts:
    """Costs of pairs that are all known.

    Attributes:
        rows: per partition, its costs by index of the member.
        limit: every pair that costs less is in `rows`.
        unit: approximate distance between neighbouring costs of one partition.
    """

    def __init__(self, rows: Sequence[Mapping[int, float]], unit: float = 1.0) -> None:
        self.rows = rows
        self.limit = inf
        self.unit: Final = unit

    def of(self, partition: int, member: int) -> float:
        """The cost of a partition for a member."""
        return self.rows[partition][member]

    def extend(self) -> Steps[None]:
        """Raise the limit; after enough calls it is infinite."""
        yield from ()


class CheapPairCosts(PairCosts):
    """Costs of which only low ones are known until others are needed."""

    def __init__(self, members: Sequence[Weighed], partitions: int) -> None:
        self._rows: Final[list[dict[int, float]]] = [{} for _ in range(partitions)]
        super().__init__(self._rows, 1.0 / sum(each.weight for each in members))
        self.limit = 0.0
        self._members: Final = members
        self._candidates = _CANDIDATES / 2  # the first `extend` doubles it
        self._columns: Final[dict[int, list[float]]] = {}

    def of(self, partition: int, member: int) -> float:
        """The cost of a partition for a member.

        The first high cost of each member takes milliseconds.
        """
        cost = self._rows[partition].get(member)
        if cost is None:
            if member not in self._columns:
                each = self._members[member]
                partitions = len(self._rows)
                self._columns[member] = pair_costs(each.placed_as, each.weight, partitions)
            cost = self._columns[member][partition]
        return cost

    def forget(self, partition: int) -> None:
        """Drop the costs of a partition that is done: freeing all at once would take long."""
        self._rows[partition].clear()

    def extend(self) -> Steps[None]:
        """Raise the limit; after enough calls it is infinite."""
        if self._candidates < _CANDIDATES_MAX:
            self._candidates *= 2.0
        else:
            self._candidates = inf
        limit = self._limit_for(self._candidates)
        partitions = len(self._rows)
        for number, each in enumerate(self._members):
            for partition, cost in cheap_pairs(each.placed_as, each.weight, partitions, limit):
                self._rows[partition][number] = cost
            yield
        self.limit = limit

    def _limit_for(self, candidates: float) -> float:
        """The cost below which a partition finds this many members, on average.

        Infinite if that is nearly all members.
        """
        weights = [each.weight for each in self._members]
        limit = candidates * self.unit
        while limit * min(weights) < candidates:
            if sum(1.0 - exp(-limit * weight) for weight in weights) >= candidates:
                return limit
            limit *= 1.2
        return inf
