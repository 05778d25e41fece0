"""Owners that recent writes left out, since their coordinators could not reach them.

A coordinator writes a key again once no majority can hold its first record any more
(`quorum.WriteRound.decide`). For that it need not wait for an owner that it cannot reach. But
others may reach that owner, find the record at another one, and complete a majority by a
write-back. So each write names the owners that it leaves out. The owners that store it remember
them for `LEFT_OUT_MS`, and report them with each answer to a read. The reader does not count their
copies of young records: it first writes such a record to a majority of the other owners. These
either accept it, which its coordinator learns, or refuse it.

After `DECIDES_S` the coordinator waits for the owners that it has left out, too, and after
`LEFT_OUT_MS` their copies count for all readers.

A coordinator does not wait for a recovering owner either, whose copy may get its vote at any
moment. So such an owner reports itself as left out, in the partitions of the writes that it has
stored. After `DECIDES_S` the coordinator asks again before it relies on that answer.
"""

from collections.abc import Iterable
from math import inf
from typing import Final

from cluster.core.values import NodeId

DECIDES_S: Final = 0.2
"""How long a coordinator may assume that no read finds a record at an owner that it left out."""

LEFT_OUT_MS: Final = 400
"""How long such an owner is reported to readers: the record that replaces the first one has
arrived by then."""

YOUNG_MS: Final = 3_000
"""Records that are older were not written within `LEFT_OUT_MS`, however the clocks differ."""


class LeftOutOwners:
    """The owners that writes to this node have left out, each until a time."""

    __slots__ = ("_until",)

    def __init__(self) -> None:
        self._until: dict[NodeId, float] = {}

    def note(self, owners: Iterable[tuple[NodeId, int]], now: float) -> None:
        """Remember owners that a write has left out.

        Args:
            owners: each with the milliseconds for which it still counts as left out.
            now: seconds on the node's clock.
        """
        for node, left_ms in owners:
            until = now + min(left_ms, LEFT_OUT_MS) / 1000
            if until > self._until.get(node, now):
                self._until[node] = until

    def told(self, now: float) -> list[tuple[NodeId, int]]:
        """The owners that count as left out, each with the milliseconds for which it still does."""
        if not self._until:
            return []
        self._until = {node: until for node, until in self._until.items() if until > now}
        return [(node, 1 + int((until - now) * 1000)) for node, until in self._until.items()]


class LeftOutPartitions:
    """The partitions in which this node has stored writes without a vote, each until a time.

    Attributes:
        until: the latest of these times.
    """

    __slots__ = ("_until", "until")

    def __init__(self) -> None:
        self._until: dict[int, float] = {}
        self.until = -inf

    def note(self, partitions: Iterable[int], now: float) -> None:
        """Remember the partitions of a write."""
        self.until = now + LEFT_OUT_MS / 1000
        self._until.update(dict.fromkeys(partitions, self.until))

    def left_ms(self, partitions: Iterable[int], now: float) -> int:
        """For how many milliseconds this node still counts as left out in any of these; or 0."""
        until = max((self._until.get(each, now) for each in partitions), default=now)
        return 1 + int((until - now) * 1000) if until > now else 0
