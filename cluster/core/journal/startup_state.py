"""The state that a starting node loads from its journal."""

from collections.abc import Sequence
from typing import Any, Final

import attrs

from cluster.core.journal.flushes import NO_CEILING
from cluster.core.journal.replay import Replay
from cluster.core.owners.known_boots import KnownBoots
from cluster.core.ring.cluster_ids import NodePlace, SavedClusterIds, merged
from cluster.core.ring.ring_spec import RingSpec
from cluster.core.storage.clock import READING_BYTES, HybridClock
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.table import RecordTable
from cluster.core.types import BootId, NodeId


@attrs.frozen
class _StateRows:
    """The result of `SavedState.as_rows`. Journals from older releases lack the last rows."""

    replicas: Sequence[Any] = ()
    vote: Sequence[Any] = ()
    cluster_ids: Sequence[Any] = ()
    founding: Sequence[Any] = ()


class FoundJournal:
    """A node's state at the end of its previous boot, as far as it was saved to disk.

    Attributes:
        replay: the state read from the journal; None if there was no journal.
        records: the loaded records, until `restore` moves them to the replicator's table.
        size_bytes: the size of the journal.
        known_boots: the boots of other nodes. The replicator keeps updating this object.
        is_whole: whether the journal exists and is neither damaged nor rolled back.
        replicas: the serialized replica states; empty if unknown.
        vote: the node's last vote on the next ring; empty if unknown.
        founding: the boots of the members that bootstrapped `ring`; empty if unknown.
        cluster_ids: the node's cluster ids and location. Set by `start_at`.
    """

    def __init__(
        self, replay: Replay | None = None, records: RecordTable | None = None, size_bytes: int = 0
    ) -> None:
        self.replay: Final = replay
        self.records = records
        self.size_bytes: Final = size_bytes
        self.known_boots: Final = KnownBoots()
        self.is_whole = replay is not None and replay.is_whole
        self._ring_row = () if replay is None else replay.ring
        rows = _StateRows()
        if replay is not None:
            self.known_boots.restore(replay.known_boots)
            rows = _StateRows(*replay.state[: len(attrs.fields(_StateRows))])
        self.replicas = rows.replicas if self.is_whole else ()
        self.vote: Sequence[Any] = _frozen(rows.vote) if self.is_whole else ()
        self.founding: Final[tuple[tuple[NodeId, BootId], ...]] = _frozen(rows.founding)
        self._cluster_ids_row: Final = rows.cluster_ids
        self.cluster_ids = SavedClusterIds()

    @property
    def ring(self) -> RingSpec | None:
        """The last ring that this node used; None if it had none.

        Raises:
            InvalidRingError: the saved ring is malformed.
        """
        return RingSpec.from_wire(self._ring_row) if self._ring_row else None

    @property
    def ceiling(self) -> int:
        """The highest ceiling that was saved, or `NO_CEILING`."""
        return NO_CEILING if self.replay is None else self.replay.ceiling

    @property
    def watermark_slots(self) -> int:
        """The largest number of watermarks saved for any one partition."""
        saved = () if self.replay is None else self.replay.watermarks.values()
        return max(map(len, saved), default=0) // READING_BYTES

    def note_rolled_back(self) -> None:
        """Keep the records but forget the vote and replica states, as peers saw later flushes."""
        self.is_whole, self.replicas, self.vote = False, (), ()
        if self.replay is not None:
            self.replay.is_closed = False

    def start_at(self, node: NodeId, place: NodePlace) -> bool:
        """Record where the node is running now. Call this before creating its components.

        Returns:
            Whether the node has moved. If so, it forgets its cluster ids and all addresses in its
            rings; see `cluster_ids`.
        """
        self.cluster_ids = SavedClusterIds(place)
        if self.replay is None:
            return False
        saved = self._saved_cluster_ids(node, self.replay.boot)
        if place.continues(saved.place):
            self.cluster_ids = SavedClusterIds(place, saved.cluster_ids)
            return False
        self._ring_row = _without_addresses(self._ring_row)
        if self.vote:
            voted_in, promised, ballot, accepted, *_ = self.vote
            self.vote = _without_addresses(voted_in), promised, ballot, _without_addresses(accepted)
        return True

    def _saved_cluster_ids(self, node: NodeId, last_boot: BootId) -> SavedClusterIds:
        """Read the saved cluster ids. For journals up to 0.3.0, use the members' last boots."""
        if self._cluster_ids_row:
            return SavedClusterIds.from_row(self._cluster_ids_row)
        ring = self.ring
        if ring is None or (own := ring.member(node)) is None:
            return SavedClusterIds()
        boots = (self.known_boots.latest(member.id) for member in ring.everyone())
        return SavedClusterIds(NodePlace(own.address), merged((last_boot,), filter(None, boots)))

    def restore(self, table: RecordTable, clock: HybridClock) -> set[int]:
        """Move the records into an empty table, and return the partitions that did not fit.

        Also advance the clock, so that new stamps are never lower than those of an earlier boot,
        even if the wall clock was set back in between.
        """
        replay = self.replay
        if replay is None or self.records is None:
            return set()
        clock.advance_to(replay.clock)
        table.take_over(self.records)
        self.records = None
        for key, ballot in replay.retired.items():
            table.recover_retired(key, ballot)
        if not isinstance(table, EvictingTable):
            return set()
        for partition, readings in replay.watermarks.items():
            table.restore_watermarks(partition, readings)
        # Records that were evicted during loading are also represented by watermarks.
        trimmed = {} if replay.limit is None else replay.limit.take_watermarks()
        for partition, readings in trimmed.items():
            table.watermarks.restore(partition, readings)
        return set(trimmed)


def _without_addresses(ring: Sequence[Any]) -> Sequence[Any]:
    return RingSpec.from_wire(ring).without_addresses().as_wire() if ring else ()


def _frozen(row: Any) -> Any:
    return tuple(map(_frozen, row)) if isinstance(row, list) else row
