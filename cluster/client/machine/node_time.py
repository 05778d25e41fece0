"""Tracks the nodes' wall clock, which determines when values expire.

Every answer carries a reading of the node's hybrid clock, which normally equals the wall time. But
readings never decrease: after the clocks are set back, they stall until the wall time catches up.
So the client compares them with the *reported time*: the wall clock from a node's handshake or
status, plus the time elapsed since. While the two agree, the client uses the readings.

If they differ, a caller that needs the time queries the nodes again (`drivers.time_check`). If the
readings are still ahead, the reported time is used. Stalled readings would hide any further clock
corrections, so the query is repeated every few seconds until the two agree.

The client machine's own wall clock is never used.
"""

from collections.abc import Sequence
from math import inf
from typing import TYPE_CHECKING, Any, Final

from cluster.core.storage.clock import OFFSET_MAX_MS_DEFAULT
from cluster.core.types import COUNTER_BITS, MS_PER_S, NodeId

if TYPE_CHECKING:  # links are loaded only when a client connects
    from cluster.client.machine.links import ClientLink, Links

AGREE_MS: Final = OFFSET_MAX_MS_DEFAULT
"""The maximum difference between two clocks that count as agreeing."""

ASK_EVERY_S: Final = 2.0
"""Minimum interval between time queries."""

ASKED_MAX: Final = 5
"""Maximum number of ring members to query for the time."""


class NodeTime:
    """The client's estimate of the nodes' wall clock.

    An offset is how far a wall clock is ahead of the client's clock, in milliseconds. Any thread
    may use this class, since a race can only cause an extra query.

    Attributes:
        last_heard: the link of the last frame. Its reading counts even if it has since closed.
        asked_at: when a caller last began a time query.
        answered: an event that is set when that query ends, or None before the first query.
    """

    def __init__(self, links: "Links") -> None:
        self.last_heard: ClientLink | None = None
        self.asked_at = -inf
        self.answered: Any = None
        self._links: Final = links
        self._offset_ms: float | None = None
        """The offset of the reported time, or None if no node has reported one."""
        self._are_readings_ahead = False

    def welcomed(self, wall_ms: int, now: float) -> None:
        """Record the first handshake's clock. It may be wrong, so it only confirms readings."""
        if wall_ms and self._offset_ms is None:
            self._offset_ms = wall_ms - now * MS_PER_S

    def wall_ms(self, now: float) -> float:
        """Return the nodes' time in milliseconds since the epoch. Call it just after an answer."""
        reading_ms = self._reading_ms()
        if self._are_readings_ahead and self._offset_ms is not None:
            return min(reading_ms, now * MS_PER_S + self._offset_ms)
        return reading_ms

    def reached_ms(self) -> int:
        """Return a time that the nodes have certainly reached; 0 while readings are in doubt."""
        return 0 if self.is_in_doubt() else self._reading_ms()

    def is_in_doubt(self) -> bool:
        """Whether the readings differed from the reported time when the last frame arrived."""
        links = self._heard()
        if self._offset_ms is None or not links:
            return False
        told_ms = max(link.heard_at for link in links) * MS_PER_S + self._offset_ms
        return abs(self._reading_ms() - told_ms) > AGREE_MS

    def whom_to_ask(self) -> list[tuple[NodeId, bool]]:
        """Return the members to query, best rank first, each with whether it is connected."""
        up = self._links.up.copy()

        def rank(member: NodeId) -> tuple[float, float]:
            link = up.get(member)
            return (inf, inf) if link is None else (link.rank, -link.heard_at)

        members = sorted(self._links.members, key=rank)[:ASKED_MAX]
        return [(member, member in up) for member in members]

    def told(self, offsets_ms: Sequence[float], asked: int, now: float) -> bool:
        """Record the offsets reported by some of `asked` members, and return whether they suffice.

        Like the nodes, use the majority's time, or the lowest clock if no majority agrees.
        """
        offset_ms = _agreed(sorted(offsets_ms), asked)
        if offset_ms is None:
            return False
        self._offset_ms = offset_ms
        self._are_readings_ahead = self._reading_ms() - (now * MS_PER_S + offset_ms) > AGREE_MS
        return True

    def _reading_ms(self) -> int:
        """Return the highest of the nodes' last readings, without its counter."""
        return max((link.reading for link in self._heard()), default=0) >> COUNTER_BITS

    def _heard(self) -> list["ClientLink"]:
        """Return the links whose readings count."""
        links = list(self._links.up.values())
        return links if self.last_heard is None else [*links, self.last_heard]


def _agreed(ascending_ms: Sequence[float], asked: int) -> float | None:
    """Return the agreed offset, or None if more members have to report theirs."""
    majority = asked // 2 + 1
    for lowest_ms, highest_ms in zip(ascending_ms, ascending_ms[majority - 1 :], strict=False):
        if highest_ms - lowest_ms <= AGREE_MS:
            return highest_ms
    return ascending_ms[0] if len(ascending_ms) == asked else None
