"""Tracks the owners that recently refused writes, for which stamps should not be guessed.

If two owners disagree about a guess, the third decides. A write therefore guesses only while all
owners are expected to answer. A wrong expectation costs time, but never causes a wrong result.
"""

from collections.abc import Iterable
from math import inf
from typing import Final

from cluster.core.types import NodeId

HEALTHY_AFTER_S: Final = 1.0
"""How long after its last refusal an owner is expected to accept writes again."""


class RecentRefusals:
    """The refusals that one coordinator or client has seen. Times are seconds on its clock."""

    def __init__(self) -> None:
        self.refused_at: dict[NodeId, float] = {}
        """The time of each owner's last refusal. Usually empty."""

    def note_refusal(self, node: NodeId, now: float) -> None:
        """Note that an owner has refused a whole message."""
        self.refused_at[node] = now

    def are_healthy(self, owners: Iterable[NodeId], now: float) -> bool:
        """Return whether none of these owners has refused recently."""
        if not self.refused_at:
            return True
        self.refused_at = {n: at for n, at in self.refused_at.items() if now < at + HEALTHY_AFTER_S}
        return self.refused_at.keys().isdisjoint(owners)

    def count_among(self, owners: Iterable[NodeId], now: float) -> int:
        """Return how many of these owners have refused recently."""
        return sum(now < self.refused_at.get(each, -inf) + HEALTHY_AFTER_S for each in owners)
