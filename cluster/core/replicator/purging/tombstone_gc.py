"""Purges tombstones and expired records once that is proven to be safe.

Invariant: a node purges a record only when no owner holds an older record of the key or can still
receive one. Age alone proves nothing. One exception, with five or more owners, is described below.

Example: n1 and n2 store a tombstone while n3 is unreachable and keeps the value. If they purged it
now, repair would restore the value from n3, so they keep it. After n3 returns and is repaired, and
the tombstone is old enough, n1 finds the key's leaf equal at both peers. At least 65 s later it
finds the leaf equal at both again, and purges the tombstone.

The proof has five conditions:

1. The record is past its age limit. A tombstone must be older than `--tombstone-ttl` (but see early
   purging), and an expired record must be past its expiry by more than the maximum clock offset.
2. After that, the partition was compared with every other owner, and the leaves were equal, apart
   from records past their age limit that the other owner had already purged. This node held the
   record when the comparison began. A record that arrives late, already past its age limit,
   invalidates earlier comparisons.
3. At least `MESSAGE_LIFETIME_MS` later, it was compared with every other owner **again**. That
   exceeds the longest deadline, so every message sent before the first comparison has expired.
   Waiting alone would not be enough, because an owner that lacks the record would accept an older
   value that arrived in that time, and no node would notice. Leaves that differed in either
   comparison, or in any in between, are skipped.
4. This node's journal is not far behind. (If either node's is, a comparison reports no partition as
   equal.) Each other owner has saved what it held at the first comparison, and has not restarted
   since the last one. That position in its journal is recorded; see `peer_journals`.
5. The partition's owners are not about to change. Proofs restart with every ring epoch.

A partition's sole owner has no node to compare with. It waits for `MESSAGE_LIFETIME_MS` after a
record has passed its age limit or arrived late, because an older record may still be in flight.

A register (level LINEARIZABLE) is retired instead of being removed; see `retired_register_gc`.

Hints cannot deliver an older record later, because they replay what an owner currently holds.

Two comparisons suffice if at most one owner lacks a tombstone or expired record that was written at
a quorum. That holds for up to four owners: by the second comparison, every owner that could send
that owner an older record has the newer one. With five owners, two may lack it. One of them could
receive an older record between the two comparisons, and pass it to the other before being repaired
itself. The protocol does not prevent this.

**Early purging.** The proof does not depend on the age limit. If all owners of a partition have a
memory limit, they purge tombstones after only `EARLY_AGE_MS`, much like expired records. They agree
on this during comparisons, because an owner that kept a tombstone would send it back for hours.

The second comparison also serves as the first one for records that have passed their age limit by
then. Work is done in slices. This module neither runs the comparisons nor reads a clock.

The owners of a **busy** partition purge in lockstep, only up to multiples of `BATCH_MS` on the wall
clock. Otherwise nearly every leaf would always differ by records that only some owners had purged,
and retired registers are removed only from leaves that stay equal for a while.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

import attrs

from cluster.core.owners.peer_journals import UNNUMBERED, JournalPosition, floor_for
from cluster.core.replicator.purging.retired_register_gc import RetiredRegisterGc
from cluster.core.ring.ring import RingView
from cluster.core.storage.clock import READING_BYTES, is_ballot, reading_of
from cluster.core.storage.memory.formerly_evicting_table import FormerlyEvictingTable
from cluster.core.storage.merkle import LEAVES
from cluster.core.storage.promises import Promises
from cluster.core.storage.purge_cutoffs import EARLY_AGE_MS, MESSAGE_LIFETIME_MS
from cluster.core.storage.record import (
    EXPIRES,
    EXPIRY_BYTES,
    FLAGS_AT,
    HEADER_BYTES,
    TOMBSTONE,
)
from cluster.core.storage.sealing import aging_from_ms
from cluster.core.storage.table import RecordTable
from cluster.core.types import COUNTER_BITS, BootId, NodeId, hash_of

BATCH_MS: Final = 2 * MESSAGE_LIFETIME_MS
"""Purge interval of busy partitions: time for all owners to retire a batch and compare twice."""

BUSY_MIN: Final = 64
"""A partition is busy if a purge leaves at least this many tombstones and expiring records."""

PURGED_MAX: Final = 500
"""Maximum records purged at a time. The rest of the partition follows in the next slice."""

PURGE_COST: Final = 10
"""The cost of purging one record (2.5 us), in records scanned."""

GIVEN_UP_COST: Final = 5
"""The cost of checking and possibly removing a retired register, in records scanned."""

_EXPIRY_END: Final = HEADER_BYTES + EXPIRY_BYTES
_COUNTERS: Final = (1 << COUNTER_BITS) - 1


@attrs.define
class TombstoneGcCounters:
    """Event counts since the node started. The attribute names appear in the statistics.

    Attributes:
        tombstones_purged: tombstones purged.
        gone_purged: expired records purged or retired.
        purge_records_scanned: records scanned for purging.
        purge_proofs_void: comparisons that allowed no purging because a late message had arrived.
    """

    tombstones_purged: int = 0
    gone_purged: int = 0
    purge_records_scanned: int = 0
    purge_proofs_void: int = 0


_NONE: Final = frozenset[int]()


@attrs.frozen
class _Comparison:
    """One comparison: its earliest possible start, its end, and the leaves that differed."""

    began_ms: int
    ended_ms: int
    except_leaves: frozenset[int]
    position: JournalPosition
    """The journal position that the other owner reported."""


@attrs.frozen
class _Proof:
    """The first valid comparison with another owner, and the most recent one."""

    first: _Comparison
    last: _Comparison
    except_leaves: frozenset[int]
    """Leaves that differed in any comparison from the first one to the last one."""

    def extended_by(self, last: _Comparison) -> "_Proof":
        """Return this proof, extended by one more comparison."""
        return _Proof(
            self.first,
            last,
            self.except_leaves | last.except_leaves if last.except_leaves else self.except_leaves,
        )


class TombstoneGc:
    """Purges the tombstones and expired records in one node's table."""

    def __init__(
        self,
        node_id: NodeId,
        table: RecordTable,
        promises: Promises,
        *,
        tombstone_ttl_ms: int,
        offset_ms: int,
        purges_early: bool = False,
        is_disk_behind: Callable[[], bool] = bool,
        is_current: Callable[[NodeId, BootId], bool] = lambda _node, _boot: True,
        note_floor: Callable[[NodeId, JournalPosition], None] = lambda _node, _floor: None,
    ) -> None:
        """Start without any comparisons.

        Args:
            node_id: this node's id.
            table: the local records.
            promises: the local promises.
            tombstone_ttl_ms: the age limit of tombstones, unless all owners purge early.
            offset_ms: the maximum offset between two nodes' clocks.
            purges_early: whether this node has a memory limit; see the module docstring.
            is_disk_behind: returns whether this node's journal is too far behind for purging.
            is_current: returns whether a boot is the latest known boot of a node.
            note_floor: records the position in an owner's journal that a purge relies on.
        """
        self._node_id: Final = node_id
        self._table: Final = table
        self._promises: Final = promises
        self._ttl_ms: Final = tombstone_ttl_ms
        self._least_age_ms: Final = EARLY_AGE_MS if purges_early else tombstone_ttl_ms
        """The age limit of tombstones if all other owners purge early."""
        self._early_peers: Final[set[NodeId]] = set()
        """The owners that agreed to early purging in their last comparison with this node."""
        self._offset_ms: Final = offset_ms
        self._is_disk_behind: Final = is_disk_behind
        self._is_current: Final = is_current
        self._note_floor: Final = note_floor
        self._view: RingView | None = None
        self._since_ms = 0
        """When this node adopted the current ring."""
        self._wall_ms = 0
        self._due_ms: dict[int, int] = {}
        """For each partition with tombstones or expiring records, a lower bound for when the first
        one passes its age limit. For a busy partition, this is rounded up to the end of a batch.
        """
        self._busy: Final[set[int]] = set()
        self._proofs: dict[int, dict[NodeId, _Proof]] = {}
        self._not_before_ms: dict[int, int] = {}
        """When each partition last received a record that was already past its age limit."""
        self._rest: list[int] = []
        """The partitions that the current pass has not visited yet."""
        self._given_up_rest: list[int] = []
        """The partitions with retired registers that the current pass has not visited yet."""
        self._retired_gc: Final = RetiredRegisterGc(table, is_current, note_floor)
        self.counters: Final = TombstoneGcCounters()

    @property
    def idle(self) -> bool:
        """Whether there are no tombstones, expiring records or retired registers."""
        return not self._due_ms and not self._table.retired_registers.count

    def waiting(self, wall_ms: int) -> frozenset[int]:
        """Return the partitions whose purging is waiting for comparisons."""
        due = (partition for partition, due_ms in self._due_ms.items() if due_ms <= wall_ms)
        return frozenset((*due, *self._table.retired_registers.partitions))

    def set_view(self, view: RingView, wall_ms: int = 0) -> None:
        """Adopt a ring. Its owners may be different, so earlier comparisons no longer count."""
        is_same = self._view is not None and self._view.digest == view.digest
        self._view = view
        if is_same:
            return  # only a member's address has changed
        self._since_ms = wall_ms
        self._wall_ms = max(self._wall_ms, wall_ms)
        self._early_peers.clear()
        for partition in [each for each in self._due_ms if self._node_id not in view.rows[each]]:
            del self._due_ms[partition]
            self._not_before_ms.pop(partition, None)
        self._proofs.clear()
        self._retired_gc.clear()
        self._table.purge_cutoffs.clear()

    def note_new_markers(self, wall_ms: int) -> None:
        """Schedule the tombstones and expiring records that have arrived since the last call.

        Call this soon after a record arrives. A record that is already past its age limit is
        assumed to have arrived late, and invalidates its partition's comparisons.
        """
        if wall_ms < self._wall_ms:  # the clock was set back, so stored times are invalid
            self._since_ms = wall_ms
            self._not_before_ms = dict.fromkeys(self._not_before_ms, wall_ms)
            self._proofs.clear()
            self._retired_gc.clear()
            self._table.purge_cutoffs.clear()
        self._wall_ms = wall_ms
        digests = self._table.digests
        if digests.tombstones:
            came = digests.tombstones.items()
            self._note((p, (_number(hlc) >> COUNTER_BITS) + self._least_age_ms) for p, hlc in came)
            digests.tombstones.clear()
        if digests.expiries:
            self._note((p, _number(at) + self._offset_ms) for p, at in digests.expiries.items())
            digests.expiries.clear()

    def compared(
        self,
        node_id: NodeId,
        at_ms: int,
        partitions: Sequence[int],
        except_leaves: Sequence[int],
        wall_ms: int,
        boot: BootId = 0,
        lacking_leaves: Sequence[int] = (),
        *,
        purges_early: bool = False,
        flushes: int = UNNUMBERED,
    ) -> None:
        """Record a comparison with another owner. Call `note_new_markers` first.

        Args:
            node_id: the other owner.
            at_ms: either node's wall clock before the comparison began.
            partitions: the partitions that were compared completely.
            except_leaves: their leaves (`partition * 256 + leaf`) that differed.
            wall_ms: this node's wall clock.
            boot: the other owner's boot.
            lacking_leaves: the leaves in which one of the two nodes lacked a register past its age
                limit.
            purges_early: whether both nodes purge early.
            flushes: the numbered flushes that the other owner has saved in this boot.
        """
        if purges_early:
            self._early_peers.add(node_id)
        else:
            self._early_peers.discard(node_id)
        if at_ms > wall_ms + self._offset_ms:
            return
        began_ms = at_ms - self._offset_ms  # a lower bound on any node's clock
        position = JournalPosition(boot, flushes)
        is_proof = began_ms >= self._since_ms  # otherwise it may predate the current ring
        if is_proof:
            leaves = (*except_leaves, *lacking_leaves)
            self._retired_gc.compared(node_id, position, began_ms, wall_ms, partitions, leaves)
        differed: dict[int, set[int]] = {}
        for leaf in except_leaves:
            differed.setdefault(leaf // LEAVES, set()).add(leaf)
        for partition in filter(self._due_ms.__contains__, partitions if is_proof else ()):
            if began_ms < self._due_ms[partition]:
                continue
            unequal_leaves = frozenset(differed[partition]) if partition in differed else _NONE
            if began_ms > self._not_before_ms.get(partition, -1):
                comparison = _Comparison(began_ms, wall_ms, unequal_leaves, position)
                proofs = self._proofs.setdefault(partition, {})
                proof = proofs.get(node_id)
                proofs[node_id] = (
                    _Proof(comparison, comparison, unequal_leaves)
                    if proof is None
                    else proof.extended_by(comparison)
                )

    def work(self, wall_ms: int, limit: int) -> bool:
        """Run one slice of purging. Call `note_new_markers` first.

        Args:
            wall_ms: this node's wall clock.
            limit: the number of records to scan, at 0.2 us each. Purging one costs `PURGE_COST`.
                An unfinished partition continues in the next slice, if its proof still holds.

        Returns:
            Whether more work is ready. If not, a pass over all partitions is complete.
        """
        if self._view is None:
            return False
        if not self._rest and not self._given_up_rest:
            self._rest = sorted(self._due_ms, reverse=True)
            self._given_up_rest = sorted(self._table.retired_registers.partitions, reverse=True)
        looked = 0
        while self._given_up_rest and looked < limit:
            partition = self._given_up_rest.pop()
            others = self._others(partition)
            if others is not None:
                looked += GIVEN_UP_COST * self._retired_gc.work(partition, others, wall_ms)
        while self._rest and looked < limit:
            looked += self._try(self._rest.pop(), wall_ms, limit - looked)
        return bool(self._rest or self._given_up_rest)

    def _note(self, overs: Iterable[tuple[int, int]]) -> None:
        """Schedule purges for new records, given as (partition, time of the age limit) pairs.

        A record that is already past its age limit invalidates its partition's comparisons.
        """
        for partition, over_ms in overs:
            due_ms = self._end_of_batch_ms(partition, over_ms)
            self._due_ms[partition] = min(due_ms, self._due_ms.get(partition, due_ms))
            if over_ms <= self._wall_ms:
                self._not_before_ms[partition] = self._wall_ms
                if self._proofs.pop(partition, None) is not None:
                    self.counters.purge_proofs_void += 1

    def _end_of_batch_ms(self, partition: int, at_ms: int) -> int:
        """Round a time up to a multiple of `BATCH_MS` if the partition is busy."""
        return at_ms + -at_ms % BATCH_MS if partition in self._busy else at_ms

    def _try(self, partition: int, wall_ms: int, limit: int) -> int:
        """Purge a partition if that is proven to be safe. Return the cost in records scanned."""
        due_ms, others = self._due_ms.get(partition), self._others(partition)
        if due_ms is None or others is None or self._is_disk_behind():
            return 0
        if not others:
            began_ms = wall_ms - MESSAGE_LIFETIME_MS
            if began_ms < due_ms or began_ms < self._not_before_ms.get(partition, 0):
                return 0
            return self._scan(partition, began_ms, _NONE, limit, floors={})
        known = self._proofs.get(partition, {})
        proofs = [known[node] for node in others if node in known]
        if len(proofs) < len(others):
            return 0
        settled_ms = max(each.first.ended_ms for each in proofs) + MESSAGE_LIFETIME_MS
        began_ms = min(each.first.began_ms for each in proofs)
        if began_ms < due_ms or any(each.last.began_ms < settled_ms for each in proofs):
            return 0
        floors = {}
        for node in filter(known.__contains__, others):
            floor = floor_for(known[node].first.position, known[node].last.position)
            if floor is None or not self._is_current(node, floor.boot):
                return 0
            floors[node] = floor
        unequal_leaves = _NONE.union(*(each.except_leaves for each in proofs))
        return self._scan(partition, began_ms, unequal_leaves, limit, floors)

    def _scan(
        self,
        partition: int,
        began_ms: int,
        but: frozenset[int],
        limit: int,
        floors: Mapping[NodeId, JournalPosition],
    ) -> int:
        """Purge a partition's records that were past their age limit at `began_ms`.

        The leaves in `but` differed in a comparison, and are skipped. The `floors` are recorded if
        anything is purged.

        Returns:
            The cost in records scanned, which stays close to `limit`.
        """
        if partition in self._busy:
            began_ms -= began_ms % BATCH_MS
        records = self._table.partition(partition)
        all_purge_early = self._early_peers.issuperset(self._others(partition) or ())
        age_ms = self._least_age_ms if all_purge_early else self._ttl_ms
        reading_cutoff = (max(0, began_ms - age_ms) << COUNTER_BITS | _COUNTERS).to_bytes(
            READING_BYTES, "big"
        )
        expiry_cutoff = max(0, began_ms - self._offset_ms).to_bytes(EXPIRY_BYTES, "big")
        self._table.purge_cutoffs.note(partition, reading_cutoff, expiry_cutoff, but)
        purged_max = min(PURGED_MAX, limit // PURGE_COST + 1)
        leaf_of = self._table.digests.leaf_of
        purgeable: list[tuple[bytes, bytes]] = []
        kept: list[bytes] = []
        looked = 0
        for key, record in records.items():
            looked += 1
            if record[FLAGS_AT] >= TOMBSTONE:
                is_over = reading_of(record) <= reading_cutoff
            elif record[FLAGS_AT] >= EXPIRES:
                is_over = record[HEADER_BYTES:_EXPIRY_END] <= expiry_cutoff
                is_over = is_over and self._purgeable_at_ms(record) <= began_ms
            else:
                continue
            is_apart = but and leaf_of(hash_of(key)) in but
            if not is_over or is_apart or self._promises.open_promise(key):
                kept.append(record)
                continue
            purgeable.append((key, record))
            if len(purgeable) == purged_max:
                break
        self.counters.purge_records_scanned += looked
        if purgeable or self._has_old_watermarks(partition):
            for node, floor in floors.items():
                self._note_floor(node, floor)
        self._purge(partition, purgeable)
        if len(purgeable) == purged_max:
            self._rest.append(partition)
        else:
            kept += self._purge_watermarks(partition, reading_cutoff, but)
            self._on_scanned(partition, kept)
        return looked + PURGE_COST * len(purgeable)

    def _has_old_watermarks(self, partition: int) -> bool:
        if not isinstance(self._table, FormerlyEvictingTable):
            return False
        return bool(self._table.tombstone_for_watermarks(partition))

    def _purge_watermarks(
        self, partition: int, reading_cutoff: bytes, unequal_leaves: frozenset[int]
    ) -> list[bytes]:
        """Purge the watermarks of a node that no longer evicts, like a tombstone in every leaf.

        Returns:
            A list with that tombstone if it must be kept, otherwise an empty list.
        """
        table = self._table
        if not isinstance(table, FormerlyEvictingTable):
            return []
        record = table.tombstone_for_watermarks(partition)
        if record and (unequal_leaves or reading_of(record) > reading_cutoff):
            return [record]
        table.watermarks.drop(partition)
        return []

    def _on_scanned(self, partition: int, kept: list[bytes]) -> None:
        """Schedule the next purge of a partition's remaining records.

        The most recent comparisons serve as the first ones for those records.
        """
        proofs = self._proofs.pop(partition, {})
        self._busy.discard(partition)
        if not kept:
            del self._due_ms[partition]
            return
        if len(kept) >= BUSY_MIN and self._others(partition):
            self._busy.add(partition)
        first_ms = min(map(self._purgeable_at_ms, kept))
        self._due_ms[partition] = due_ms = self._end_of_batch_ms(partition, first_ms)
        lasts = ((node, proof.last) for node, proof in proofs.items())
        next_proofs = {
            node: _Proof(last, last, last.except_leaves)
            for node, last in lasts
            if last.began_ms >= due_ms
        }
        if next_proofs:
            self._proofs[partition] = next_proofs

    def _purge(self, partition: int, purgeable: Sequence[tuple[bytes, bytes]]) -> None:
        """Remove records from a partition. Registers with other owners are retired instead."""
        others = self._others(partition) or []
        retired: list[bytes] = []
        for key, record in purgeable:
            if record[FLAGS_AT] >= TOMBSTONE:
                self.counters.tombstones_purged += 1
            else:
                self.counters.gone_purged += 1
            if others and is_ballot(record):
                self._promises.retire_register(key)
                retired.append(key)
            else:
                self._table.remove(key)
        if retired:
            self._retired_gc.note_retired(partition, retired, others, self._wall_ms)

    def _others(self, partition: int) -> list[NodeId] | None:
        """Return a partition's other owners, excluding the placeholders of void members.

        Return None if this node is not an owner, or if the partition's owners are about to change.
        """
        assert self._view is not None, "no work is done without a ring"
        owners = self._view.holders[partition]
        if self._node_id not in owners or self._view.moves(partition):
            return None
        return [owner for owner in owners if owner != self._node_id]

    def _purgeable_at_ms(self, record: bytes) -> int:
        """Return the earliest time at which a tombstone or expiring record passes its age limit."""
        if record[FLAGS_AT] >= TOMBSTONE:
            return (_number(reading_of(record)) >> COUNTER_BITS) + self._least_age_ms
        return aging_from_ms(record) + self._offset_ms


def _number(big_endian: bytes) -> int:
    return int.from_bytes(big_endian, "big")
