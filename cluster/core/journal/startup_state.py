"""What a starting node has found in its journal."""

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
    """The rows of `SavedState.as_rows`. Journals of earlier releases lack the later ones."""

    replicas: Sequence[Any] = ()
    vote: Sequence[Any] = ()
    cluster_ids: Sequence[Any] = ()
    founding: Sequence[Any] = ()


class FoundJournal:
    """The state of a node at the end of its last boot, as far as its disk has that.

    Attributes:
        replay: the state read from the journal; None: there was no journal.
        records: the records read from it, until `restore` hands them over.
        size_bytes: its size.
        known_boots: the boots of other nodes. The replicator continues them.
        is_whole: whether there was a journal, and it is neither damaged nor rolled back.
        replicas: the row of the states of its replicas; empty: unknown.
        vote: the vote on the next ring that it cast last; empty: unknown.
        founding: the boots of the founders of `ring`; empty: unknown.
        cluster_ids: its cluster ids and its place, from `start_at` on.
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
        """The ring that this node used last; None: it had none.

        Raises:
            InvalidRingError: no release writes such a ring.
        """
        return RingSpec.from_wire(self._ring_row) if self._ring_row else None

    @property
    def ceiling(self) -> int:
        """The highest ceiling that was saved, or `NO_CEILING`."""
        return NO_CEILING if self.replay is None else self.replay.ceiling

    @property
    def watermark_slots(self) -> int:
        """The most watermarks that the journal has for one partition."""
        saved = () if self.replay is None else self.replay.watermarks.values()
        return max(map(len, saved), default=0) // READING_BYTES

    def note_rolled_back(self) -> None:
        """Keep the records, but forget vote and replica states: peers know of later flushes."""
        self.is_whole, self.replicas, self.vote = False, (), ()
        if self.replay is not None:
            self.replay.is_closed = False

    def start_at(self, node: NodeId, place: NodePlace) -> bool:
        """Note where the node runs now, before any of its parts is made.

        Returns:
            Whether the node has moved. Then it forgets its cluster ids, and all addresses in its
            rings: see `cluster_ids`.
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
        """Read the saved cluster ids. Up to 0.3.0, the members' last boots stand for them."""
        if self._cluster_ids_row:
            return SavedClusterIds.from_row(self._cluster_ids_row)
        ring = self.ring
        if ring is None or (own := ring.member(node)) is None:
            return SavedClusterIds()
        boots = (self.known_boots.latest(member.id) for member in ring.everyone())
        return SavedClusterIds(NodePlace(own.address), merged((last_boot,), filter(None, boots)))

    def restore(self, table: RecordTable, clock: HybridClock) -> set[int]:
        """Hand the records over to an empty table. Returns the partitions that did not fit.

        No stamp that the clock makes from now on is below one of an earlier boot, even if the wall
        clock was set back in between.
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
        # Watermarks also stand for the records that were dropped while the journal was loaded.
        trimmed = {} if replay.limit is None else replay.limit.take_watermarks()
        for partition, readings in trimmed.items():
            table.watermarks.restore(partition, readings)
        return set(trimmed)


def _without_addresses(ring: Sequence[Any]) -> Sequence[Any]:
    return RingSpec.from_wire(ring).without_addresses().as_wire() if ring else ()


def _frozen(row: Any) -> Any:
    return tuple(map(_frozen, row)) if isinstance(row, list) else row
