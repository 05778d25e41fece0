"""Finds the owners that acknowledge small writes first.

In a stream of small writes, only the fastest owners receive each round immediately. The others
receive several rounds in one frame, which the quorum rules cannot distinguish from a slow link.
Periodically, one round is a *race*: it is sent to all owners immediately, and those whose acks
complete it count as the fastest.
"""

from collections.abc import Iterable
from math import inf
from typing import Final

import attrs

from cluster.core.types import NodeId

RACE_S: Final = 0.1
"""How long the result of a race is used."""


@attrs.define
class _Race:
    """A round that was sent to all owners immediately."""

    round_id: int
    owners: tuple[NodeId, ...]
    began_at: float
    winners: tuple[NodeId, ...] = ()
    """The owners whose acks completed the round; empty until it completes."""


class QuickestOwners:
    """Tracks one node's latest race. Times are seconds on the node's clock."""

    def __init__(self, gap_max_s: float) -> None:
        """Set `gap_max_s`, the longest gap between two rounds of a stream."""
        self._gap_max_s: Final = gap_max_s
        self._race: _Race | None = None
        self._last_round_at = -inf

    def choose(self, round_id: int, owners: tuple[NodeId, ...], now: float) -> tuple[NodeId, ...]:
        """Return the owners that get a small round immediately, or () for all. May start a race."""
        race = self._race
        is_stream = now <= self._last_round_at + self._gap_max_s
        self._last_round_at = now
        if race is None or not is_stream or now > race.began_at + RACE_S:
            self._race = _Race(round_id, owners, now)
            return ()
        return race.winners if race.owners == owners else ()

    def note_complete(self, round_id: int, acked: Iterable[NodeId]) -> None:
        """Record the owners whose acks completed a round, if that round is the current race."""
        if self._race is not None and self._race.round_id == round_id:
            self._race.winners = tuple(acked)
