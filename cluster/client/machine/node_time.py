"""The wall clock of the nodes, by which values expire.

Every answer has a reading of a node's hybrid clock. As a rule that is the time. But readings never
go back: after the clocks were set back, they stand still until the time has caught up. So the
client checks them against the wall clock that nodes have told, in a handshake or in their status,
plus the time that has passed since. While the two agree, the readings are the time.

If they differ, a caller that needs the time asks the nodes again (`drivers.time_check`). If the
readings are ahead of the answer, the told time counts. Further corrections do not show in readings
that stand still, so the question is repeated every few seconds until the two agree.

The wall clock of the client's machine is never used.
"""

from collections.abc import Sequence
from math import inf
from typing import TYPE_CHECKING, Any, Final

from cluster.core.storage.clock import OFFSET_MAX_MS_DEFAULT
from cluster.core.types import COUNTER_BITS, MS_PER_S, NodeId

if TYPE_CHECKING:  # links are loaded only when a client connects
    from cluster.client.machine.links import ClientLink, Links

AGREE_MS: Final = OFFSET_MAX_MS_DEFAULT
"""Clocks that differ by no more than this agree."""

ASK_EVERY_S: Final = 2.0
"""Least time between two questions for the time."""

ASKED_MAX: Final = 5
"""Most ring members that are asked for the time."""


class NodeTime:
    """What a client knows of the wall clock of the nodes.

    An offset is how far a wall clock is ahead of the client's clock, in milliseconds. Any thread
    may call this class. A race can only cost a further question.

    Attributes:
        last_heard: the link of the last frame. Its reading counts even if it has ended since.
        asked_at: when a caller last began to ask for the time.
        answered: the event that is set when that caller has finished; None: nobody has asked.
    """

    def __init__(self, links: "Links") -> None:
        self.last_heard: ClientLink | None = None
        self.asked_at = -inf
        self.answered: Any = None
        self._links: Final = links
        self._offset_ms: float | None = None
        """The offset of the told time; None: the nodes are of a release that tells none."""
        self._are_readings_ahead = False

    def welcomed(self, wall_ms: int, now: float) -> None:
        """Take the clock in the first handshake. It may be wrong, so it only confirms readings."""
        if wall_ms and self._offset_ms is None:
            self._offset_ms = wall_ms - now * MS_PER_S

    def wall_ms(self, now: float) -> float:
        """Return the time of the nodes in milliseconds since the epoch, just after an answer."""
        reading_ms = self._reading_ms()
        if self._are_readings_ahead and self._offset_ms is not None:
            return min(reading_ms, now * MS_PER_S + self._offset_ms)
        return reading_ms

    def reached_ms(self) -> int:
        """Return a time that the nodes have certainly reached; 0 while readings are in doubt."""
        return 0 if self.is_in_doubt() else self._reading_ms()

    def is_in_doubt(self) -> bool:
        """Whether the readings differed from the told time when the last frame arrived."""
        links = self._heard()
        if self._offset_ms is None or not links:
            return False
        told_ms = max(link.heard_at for link in links) * MS_PER_S + self._offset_ms
        return abs(self._reading_ms() - told_ms) > AGREE_MS

    def whom_to_ask(self) -> list[tuple[NodeId, bool]]:
        """Return ring members, each with whether it is connected; the best ranked come first."""
        up = self._links.up.copy()

        def rank(member: NodeId) -> tuple[float, float]:
            link = up.get(member)
            return (inf, inf) if link is None else (link.rank, -link.heard_at)

        members = sorted(self._links.members, key=rank)[:ASKED_MAX]
        return [(member, member in up) for member in members]

    def told(self, offsets_ms: Sequence[float], asked: int, now: float) -> bool:
        """Take the clocks that some of the asked members have told; returns whether they suffice.

        As among the nodes, the time of a majority counts, and without a majority the lowest clock.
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
    """Return the offset that counts; None if further members have to tell theirs."""
    majority = asked // 2 + 1
    for lowest_ms, highest_ms in zip(ascending_ms, ascending_ms[majority - 1 :], strict=False):
        if highest_ms - lowest_ms <= AGREE_MS:
            return highest_ms
    return ascending_ms[0] if len(ascending_ms) == asked else None
