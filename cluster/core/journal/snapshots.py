"""Decides which replicas in a set of disk snapshots a restore may use.

Invariant: a replica is ignored if its node would drop it on adopting the newest ring
(`local_replicas`), or if another owner with a complete replica would refuse its journal
(`peer_journals`). Such a replica may have values whose tombstones the others have purged.

Example: the disk of n3 fills up, so n1 and n2 exclude it and purge a tombstone. Its snapshot still
has the value, but belongs to an earlier table and is ignored.

Unlike nodes, a restore applies floors per partition. Snapshots are taken one by one, so the last
one may refuse all others, although it has only some of the partitions.
"""

from collections.abc import Iterable, Mapping, Sequence
from functools import reduce
from operator import or_
from typing import Final

from cluster.core.journal.replay import Replay
from cluster.core.journal.saved_state import SavedReplicas
from cluster.core.journal.startup_state import FoundJournal
from cluster.core.owners.local_replicas import begin, carry_over
from cluster.core.owners.peer_journals import JournalClaim, JournalVerdict
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingSpec
from cluster.core.storage.memory.watermarks import Watermarks
from cluster.core.types import NodeId, has_bit

_NEXT_BOOT: Final = 1 << 64
"""Higher than all recorded boots, as if the node were starting now."""


class DiskSnapshot:
    """The replicas in one snapshot, evaluated against the newest ring, as partition bitmaps.

    Attributes:
        held: the replicas in the snapshot's journal.
        kept: the replicas that its node would keep in the newest ring.
        complete: the kept replicas that are neither damaged nor still being pulled.
    """

    def __init__(self, node: NodeId, replay: Replay, newest: RingView) -> None:
        found = FoundJournal(replay)
        self.node: Final = node
        self._peers: Final = found.known_boots.journals
        ends_ms = dict(zip(replay.boots, replay.ends_ms, strict=True))
        self.claim: Final = JournalClaim(ends_ms, replay.position)
        view = RingView.of(RingSpec.from_wire(replay.ring))
        replicas = begin(node, view)
        dropped = 0 if view.epoch == newest.epoch else carry_over(node, newest, view, replicas)[1]
        saved = SavedReplicas.from_row(found.replicas) if found.replicas else SavedReplicas()
        whole = sum(bits for state, bits in saved.states if state.is_whole) | saved.synced
        self.held: Final = replicas.held
        self.kept: Final = replicas.held & ~dropped
        self.complete: Final = self.kept & whole
        self.watermarks: Final = Watermarks(view.virtual_nodes, found.watermark_slots or 1)
        for partition, readings in replay.watermarks.items():
            if readings and has_bit(self.complete, partition):
                self.watermarks.restore(partition, readings)

    def refuses(self, other: "DiskSnapshot") -> bool:
        """Return whether this snapshot's node would make the other quarantine its journal."""
        return self._peers.judge(other.node, _NEXT_BOOT, other.claim) is JournalVerdict.OUTDATED

    def trusted_among(self, snapshots: Sequence["DiskSnapshot"]) -> int:
        """Return the partitions to restore from this snapshot."""
        newer = (each for each in snapshots if each.refuses(self) and not self.refuses(each))
        return self.kept & ~complete_in(newer)

    def merge(
        self,
        own: Mapping[bytes, bytes],
        newest: dict[bytes, bytes],
        earlier: Iterable["DiskSnapshot"],
    ) -> None:
        """Merge this snapshot's records into `newest`, applying watermarks to missing keys."""
        if self.watermarks.highest:
            for key in newest.keys() - own.keys():
                newest[key] = max(newest[key], self.watermarks.marker(key))
        evicting = [each.watermarks for each in earlier if each.watermarks.highest]
        for key, record in own.items():
            known = newest.get(key) or max((each.marker(key) for each in evicting), default=b"")
            newest[key] = max(record, known)


def complete_in(snapshots: Iterable[DiskSnapshot]) -> int:
    """Return the partitions for which any of these snapshots has a complete replica."""
    return reduce(or_, (each.complete for each in snapshots), 0)
