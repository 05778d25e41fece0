"""Timer-based compatibility rules for nodes of release 0.2.0, needed only during an upgrade.

**0.2.0 coordinators leave owners out.** They restamp a guess without waiting for an unreachable
owner, and list that owner in the write (`ReplicaWrite.left_out`). For `LEFT_OUT_MS`, the owners
that store the write report the left-out owner to readers, which then do not count its copies of
recent guesses. These coordinators do not wait for a recovering owner either, so such an owner
reports itself for the partitions that they write. `OldPeers` implements the owner's side, and
`LeftOut` the reader's. `replicator.requests.left_out` handles the write-backs of such reads.

**0.2.0 owners do not report what they have forgotten**, so the coordinator estimates it.

Once all nodes are upgraded, no owner is left out and nothing is estimated.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from cluster.core.messages.operations import NonVoting, Origin, ReplicaWrite, ReplicaWriteReply
from cluster.core.storage.clock import hlc_of, is_ballot, is_final, stamp
from cluster.core.storage.table import RecordTable
from cluster.core.types import COUNTER_BITS, BootId, NodeId, Stamp, partition_of, partition_shift

LEFT_OUT_MS: Final = 400
"""How long a left-out owner is reported. The restamped record has usually arrived by then."""

YOUNG_MS: Final = 3_000
"""An older record cannot have been written within `LEFT_OUT_MS`, even allowing for clock skew."""

REMEMBERED_MS: Final = 5_000
"""How long a 0.2.0 owner remembers an overwritten record."""


class OldPeers:
    """The state that a node keeps for 0.2.0 peers. Times are seconds on the node's clock."""

    def __init__(self, node_id: NodeId, table: RecordTable) -> None:
        self._node_id: Final = node_id
        self._table: Final = table
        self._until: dict[NodeId, float] = {}
        """The time until which each owner counts as left out."""
        self._own_until: dict[int, float] = {}
        """The time until which this node counts as left out, for each partition."""
        self._last_until = 0.0
        """The time after which no node counts as left out."""
        self._changed_at = 0
        """The clock reading at which this node last learned of a restart or a change of owners."""

    def note_change(self, reading: int) -> None:
        """Note that this node learned of a restart or a change of owners at this clock reading."""
        self._changed_at = reading + 1

    def forgotten(self, boot: BootId, wall_ms: int) -> Stamp:
        """Estimate `ReplicaWriteReply.forgotten` for an owner that answered in the given boot."""
        return stamp(max(boot, self._changed_at, (wall_ms - REMEMBERED_MS) << COUNTER_BITS), 0)

    def note_write(self, message: ReplicaWrite, now: float) -> None:
        """Record the owners that a write leaves out. Call this before merging the write."""
        if message.origin == Origin.WRITE_BACK:
            pairs = zip(self._table.get_many(message.keys), message.records, strict=True)
            if all(held is not None and held >= record for held, record in pairs):
                return  # otherwise each write-back would extend the period and trigger another
        self._last_until = now + LEFT_OUT_MS / 1000
        for node, left_ms in message.left_out:
            until = now + min(left_ms, LEFT_OUT_MS) / 1000
            self._until[node] = max(until, self._until.get(node, now))

    def note_ack(self, message: ReplicaWrite, reply: ReplicaWriteReply, now: float) -> None:
        """Mark this node as left out after a non-voting ack, and flag its write-back replies."""
        if message.origin == Origin.WRITE_BACK:
            if now < self._last_until and self._own_left_out_until(message.keys) > now:
                reply.warming |= NonVoting.CURRENT
        elif reply.warming and message.origin == Origin.CLIENT and not message.is_strict:
            self._last_until = now + LEFT_OUT_MS / 1000
            self._own_until.update(dict.fromkeys(self._partitions(message.keys), self._last_until))

    def left_out(self, keys: Sequence[bytes], now: float) -> list[tuple[NodeId, int]]:
        """Return the left-out owners to report for these keys, with the milliseconds remaining."""
        if now >= self._last_until:
            return []
        self._until = {node: until for node, until in self._until.items() if until > now}
        found = [*self._until.items(), (self._node_id, self._own_left_out_until(keys))]
        return [(node, 1 + int((until - now) * 1000)) for node, until in found if until > now]

    def _own_left_out_until(self, keys: Sequence[bytes]) -> float:
        return max((self._own_until.get(each, 0.0) for each in self._partitions(keys)), default=0.0)

    def _partitions(self, keys: Sequence[bytes]) -> list[int]:
        shift = partition_shift(self._table.partitions)
        return [partition_of(key, shift) for key in keys]


class LeftOut(dict[NodeId, int]):
    """The left-out owners reported to one read, each with the milliseconds remaining."""

    _young_from_ms = 0

    def note(self, owners: Iterable[tuple[NodeId, int]], wall_ms: int) -> None:
        """Merge one owner's report."""
        for node, left_ms in owners:
            self[node] = max(left_ms, self.get(node, 0))
        self._young_from_ms = wall_ms - YOUNG_MS

    @property
    def lasts_s(self) -> float:
        """Seconds until the last of these owners counts again."""
        return max(self.values()) / 1000

    def counted(self, holders: tuple[NodeId, ...], record: bytes) -> tuple[NodeId, ...]:
        """Return the holders that count, which excludes left-out owners for a recent guess."""
        if (
            is_ballot(record)
            or is_final(record)
            or hlc_of(record) >> COUNTER_BITS < self._young_from_ms
        ):
            return holders
        return tuple(node for node in holders if node not in self)
