"""The cost of each (partition, member) pair. In a large cluster, most are never computed.

A partition goes to its lowest-cost members (`rendezvous`), and balancing shifts units to the next
lowest (`bounded_load`). With 256 members, only one pair in ten is ever examined. Low costs are
therefore computed first, and others on demand. The result is the same as if all were known.
"""

from collections.abc import Mapping, Sequence
from math import exp, inf
from typing import Final, Protocol

from cluster.core.ring.placement.rendezvous import cheap_pairs, pair_costs
from cluster.core.slices import Steps

_CANDIDATES: Final = 16.0
"""Average number of members per partition whose costs are computed initially."""
_CANDIDATES_MAX: Final = 4 * _CANDIDATES
"""If more candidates than this are needed, all costs are computed."""


class Weighed(Protocol):
    """The properties of a member that decide its costs."""

    @property
    def weight(self) -> float:
        """The member's relative share of the load."""

    @property
    def placed_as(self) -> str:
        """The name that is hashed to compute the member's costs."""


class PairCosts:
    """A fully computed table of costs.

    Attributes:
        rows: the costs of each partition, by member index.
        limit: every pair that costs less than this is in `rows`.
        unit: the approximate gap between consecutive costs of one partition.
    """

    def __init__(self, rows: Sequence[Mapping[int, float]], unit: float = 1.0) -> None:
        self.rows = rows
        self.limit = inf
        self.unit: Final = unit

    def of(self, partition: int, member: int) -> float:
        """Return the cost of a partition for a member."""
        return self.rows[partition][member]

    def extend(self) -> Steps[None]:
        """Compute more costs and raise `limit`, which eventually becomes infinite."""
        yield from ()


class CheapPairCosts(PairCosts):
    """A table of costs that computes the low ones first, and the rest on demand."""

    def __init__(self, members: Sequence[Weighed], partitions: int) -> None:
        self._rows: Final[list[dict[int, float]]] = [{} for _ in range(partitions)]
        super().__init__(self._rows, 1.0 / sum(each.weight for each in members))
        self.limit = 0.0
        self._members: Final = members
        self._candidates = _CANDIDATES / 2  # the first `extend` doubles it
        self._columns: Final[dict[int, list[float]]] = {}

    def of(self, partition: int, member: int) -> float:
        """Return the cost of a partition for a member.

        The first lookup above `limit` for a member takes milliseconds, as it computes all its
        costs.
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
        """Free a finished partition's costs. Freeing all partitions at once would take too long."""
        self._rows[partition].clear()

    def extend(self) -> Steps[None]:
        """Compute more costs and raise `limit`, which eventually becomes infinite."""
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
        """Return the cost limit below which a partition has `candidates` members on average.

        The limit is infinite if that would be nearly all members.
        """
        weights = [each.weight for each in self._members]
        limit = candidates * self.unit
        while limit * min(weights) < candidates:
            if sum(1.0 - exp(-limit * weight) for weight in weights) >= candidates:
                return limit
            limit *= 1.2
        return inf
