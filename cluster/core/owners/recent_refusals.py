"""Which owners have lately refused writes, so that a stamp should not be guessed.

If two owners disagree about a guess, the third decides. So a write guesses only while all owners
can be expected to answer. A wrong expectation costs time, never a wrong result.
"""

from collections.abc import Iterable
from math import inf
from typing import Final

from cluster.core.types import NodeId

HEALTHY_AFTER_S: Final = 1.0
"""How long after its last refusal an owner is expected to take writes again."""


class RecentRefusals:
    """The refusals that one coordinator or client has seen. Times are seconds on its clock."""

    def __init__(self) -> None:
        self.refused_at: dict[NodeId, float] = {}
        """When owners have last refused; usually empty."""

    def note_refusal(self, node: NodeId, now: float) -> None:
        """Note that an owner has refused a whole message."""
        self.refused_at[node] = now

    def are_healthy(self, owners: Iterable[NodeId], now: float) -> bool:
        """Whether none of these owners has refused lately."""
        if not self.refused_at:
            return True
        self.refused_at = {n: at for n, at in self.refused_at.items() if now < at + HEALTHY_AFTER_S}
        return self.refused_at.keys().isdisjoint(owners)

    def count_among(self, owners: Iterable[NodeId], now: float) -> int:
        """Return how many of these owners have refused lately."""
        return sum(now < self.refused_at.get(each, -inf) + HEALTHY_AFTER_S for each in owners)
