"""The rules that only nodes of release 0.2.0 need, during an upgrade. They rest on timers.

**Its coordinators leave owners out.** They restamp a guess without waiting for an owner that they
cannot reach, and name that owner in the write (`ReplicaWrite.left_out`). The owners that store the
write report it to readers for `LEFT_OUT_MS`. For so long a reader does not count its replicas of
young guesses. These coordinators do not wait for a recovering owner either, so such an owner
reports itself, in the partitions of their writes. `OldPeers` is the owner's side of this, and
`LeftOut` the reader's. `replicator.requests.left_out` has the write-backs of such reads.

**Its owners do not say what they have forgotten.** A coordinator estimates that instead.

Once all nodes are upgraded, no owner is left out and nothing is estimated.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from cluster.core.messages.operations import NonVoting, Origin, ReplicaWrite, ReplicaWriteReply
from cluster.core.storage.clock import hlc_of, is_ballot, is_final, stamp
from cluster.core.storage.table import RecordTable
from cluster.core.types import COUNTER_BITS, BootId, NodeId, Stamp, partition_of, partition_shift

LEFT_OUT_MS: Final = 400
"""How long a left-out owner is reported: the restamped record has usually arrived by then."""

YOUNG_MS: Final = 3_000
"""Records that are older were not written within `LEFT_OUT_MS`, however the clocks differ."""

REMEMBERED_MS: Final = 5_000
"""How long an owner of 0.2.0 remembers an overwritten record."""


class OldPeers:
    """The state of one node for peers of 0.2.0. Times are seconds on the node's clock."""

    def __init__(self, node_id: NodeId, table: RecordTable) -> None:
        self._node_id: Final = node_id
        self._table: Final = table
        self._until: dict[NodeId, float] = {}
        """Until when owners are left out."""
        self._own_until: dict[int, float] = {}
        """Until when this node is left out, by partition."""
        self._last_until = 0.0
        """The time from which no node is left out any more."""
        self._changed_at = 0
        """The clock reading at which this node last learned of a restart or of other owners."""

    def note_change(self, reading: int) -> None:
        """Note that this node has learned of a restart or of other owners, at this reading."""
        self._changed_at = reading + 1

    def forgotten(self, boot: BootId, wall_ms: int) -> Stamp:
        """Estimate `ReplicaWriteReply.forgotten` for an owner that has answered in this boot."""
        return stamp(max(boot, self._changed_at, (wall_ms - REMEMBERED_MS) << COUNTER_BITS), 0)

    def note_write(self, message: ReplicaWrite, now: float) -> None:
        """Remember the owners that a write leaves out, before it is merged."""
        if message.origin == Origin.WRITE_BACK:
            pairs = zip(self._table.get_many(message.keys), message.records, strict=True)
            if all(held is not None and held >= record for held, record in pairs):
                return  # else each write-back would prolong the time, and cause the next one
        self._last_until = now + LEFT_OUT_MS / 1000
        for node, left_ms in message.left_out:
            until = now + min(left_ms, LEFT_OUT_MS) / 1000
            self._until[node] = max(until, self._until.get(node, now))

    def note_ack(self, message: ReplicaWrite, reply: ReplicaWriteReply, now: float) -> None:
        """Leave this node out after an ack without a vote, also in its replies to write-backs."""
        if message.origin == Origin.WRITE_BACK:
            if now < self._last_until and self._own_left_out_until(message.keys) > now:
                reply.warming |= NonVoting.CURRENT
        elif reply.warming and message.origin == Origin.CLIENT and not message.is_strict:
            self._last_until = now + LEFT_OUT_MS / 1000
            self._own_until.update(dict.fromkeys(self._partitions(message.keys), self._last_until))

    def left_out(self, keys: Sequence[bytes], now: float) -> list[tuple[NodeId, int]]:
        """The owners to report to a reader of these keys, each with the milliseconds left."""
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
    """The owners that were reported to one read, each with the milliseconds left."""

    _young_from_ms = 0

    def note(self, owners: Iterable[tuple[NodeId, int]], wall_ms: int) -> None:
        """Take the report of an owner."""
        for node, left_ms in owners:
            self[node] = max(left_ms, self.get(node, 0))
        self._young_from_ms = wall_ms - YOUNG_MS

    @property
    def lasts_s(self) -> float:
        """Seconds until the last of these owners counts again."""
        return max(self.values()) / 1000

    def counted(self, holders: tuple[NodeId, ...], record: bytes) -> tuple[NodeId, ...]:
        """The holders of a record that count: for a young guess, not those that are left out."""
        if (
            is_ballot(record)
            or is_final(record)
            or hlc_of(record) >> COUNTER_BITS < self._young_from_ms
        ):
            return holders
        return tuple(node for node in holders if node not in self)
