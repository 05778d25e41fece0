"""Finds the owners that acknowledge small writes first.

In a stream of small writes, only the quickest owners get each round at once. The others get several
rounds in one frame. To the quorum rules that is a slow link, no more. From time to time one round
is a race: it goes to all owners at once, and those whose acks complete it are the quickest.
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
    """A round that went to all owners at once."""

    round_id: int
    owners: tuple[NodeId, ...]
    began_at: float
    winners: tuple[NodeId, ...] = ()
    """The owners whose acks completed it; empty until then."""


class QuickestOwners:
    """The races of one node. Times are seconds on the node's clock."""

    def __init__(self, gap_max_s: float) -> None:
        """Start without a race. Rounds are a stream if they are at most `gap_max_s` apart."""
        self._gap_max_s: Final = gap_max_s
        self._race: _Race | None = None
        self._last_round_at = -inf

    def choose(self, round_id: int, owners: tuple[NodeId, ...], now: float) -> tuple[NodeId, ...]:
        """Return the owners that get a small round at once; empty: all. This may begin a race."""
        race = self._race
        is_stream = now <= self._last_round_at + self._gap_max_s
        self._last_round_at = now
        if race is None or not is_stream or now > race.began_at + RACE_S:
            self._race = _Race(round_id, owners, now)
            return ()
        return race.winners if race.owners == owners else ()

    def note_complete(self, round_id: int, acked: Iterable[NodeId]) -> None:
        """Note the owners whose acks have completed a round, in case it is the race."""
        if self._race is not None and self._race.round_id == round_id:
            self._race.winners = tuple(acked)
