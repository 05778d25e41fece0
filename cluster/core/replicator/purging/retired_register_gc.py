"""Removes retired registers once no owner holds their records or can receive them again.

Invariant: a deleted register's ballot blocks ordinary client writes for as long as its record
exists at any owner or in any message.

Example: a counter was deleted. Suppose that n1 and n2 simply purged its tombstone before n3 did.
They could then acknowledge an ordinary `set`, which would lose to n3's tombstone at the next
repair, because a register's record outranks every ordinary one. So the proof in `tombstone_gc` only
lets them *retire* the register: they drop the record but keep its ballot (`retired_registers`).
They refuse the `set`, and its coordinator runs it through Paxos under a higher ballot.

An owner removes the ballot when both of these conditions hold:

1. After retiring the register, it compared the leaf with every other owner in that owner's current
   boot, and found it equal. Each other owner has therefore retired it too, or never had it.
2. At least `MESSAGE_LIFETIME_MS` after the last of those comparisons, it compared the leaf with
   every other owner **again**. The leaf was equal then, and in every comparison in between.

**Why an ordinary write is safe.** Some quorum has accepted the record or promised its ballot, and
refuses the write. An owner that restarts recovers the other owners' retired registers. The first
owner to remove the ballot knows that the record is in no table and in no message in flight. From
then on, only records written later can supersede the write.

**Why two comparisons.** An owner that never had the record does not refuse it, and a reader may
have sent it there before the others retired it. It arrives within `MESSAGE_LIFETIME_MS`, so the
second comparison finds it. That owner must then retire it as well.

**Why it terminates.** Owners complete their proofs at different times. In between, an owner that
lacks the record is not sent it, and counts as equal for the proof in `tombstone_gc`. Otherwise the
record would keep returning to the faster owners forever. An owner that has retired the record also
refuses it if a reader sends it (`purge_cutoffs`). Each owner therefore retires it once, regardless
of the others, and then all leaves are equal.

If a leaf differs in every comparison, its retired registers remain. That costs memory, and an extra
round trip for ordinary writes to their keys.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Final, TypeAlias

import attrs

from cluster.core.owners.peer_journals import JournalPosition, floor_for
from cluster.core.storage.merkle import LEAVES
from cluster.core.storage.purge_cutoffs import MESSAGE_LIFETIME_MS
from cluster.core.storage.table import RecordTable
from cluster.core.types import NO_BOOT, BootId, NodeId, hash_of

_LONG_AGO_MS: Final = 0
_NEVER_COMPARED: Final = (NO_BOOT, _LONG_AGO_MS)
_UNSETTLED_MS: Final = -1
"""A sentinel that is earlier than any time at which a leaf was found equal."""

Leaf: TypeAlias = int
"""A leaf's index within its partition, from 0 to 255."""
NoteFloor: TypeAlias = Callable[[NodeId, JournalPosition], None]


@attrs.frozen
class _Comparison:
    """The result of a comparison with another owner for one partition."""

    node: NodeId
    position: JournalPosition
    began_ms: int
    ended_ms: int
    differed: Collection[Leaf]


@attrs.define
class _Partition:
    """The comparison state of a partition's leaves that contain retired registers.

    Attributes:
        equal: for each leaf, the latest time at which it was newly found equal at another owner, or
            otherwise when the register was retired.
        apart: for each other owner, the leaves not yet found equal there. Only comparisons that
            start after the leaf's stored time count.
        last: each other owner's boot, and when the last comparison with it started.
        equal_at: for each other owner and leaf, its journal position when the leaf was found equal.
        positions: each other owner's journal position in the last comparison.
        unread: the comparisons that `read` has not processed yet.
    """

    equal: dict[Leaf, int] = attrs.field(factory=dict)
    apart: dict[NodeId, dict[Leaf, int]] = attrs.field(factory=dict)
    last: dict[NodeId, tuple[BootId, int]] = attrs.field(factory=dict)
    equal_at: dict[NodeId, dict[Leaf, JournalPosition]] = attrs.field(factory=dict)
    positions: dict[NodeId, JournalPosition] = attrs.field(factory=dict)
    unread: list[_Comparison] = attrs.field(factory=list)

    def note_retired(
        self, leaves: Collection[Leaf], others: Iterable[NodeId], wall_ms: int
    ) -> None:
        """Record that registers in these leaves were just retired, or found to be retired."""
        since = dict.fromkeys(leaves, wall_ms)
        self.equal.update(since)
        for other in others:
            self.apart.setdefault(other, {}).update(since)

    def read(self) -> None:
        """Update `equal`, `apart` and `last` from the unread comparisons."""
        for each in self.unread:
            apart = self.apart.setdefault(each.node, {})
            boot, last_ms = self.last.get(each.node, _NEVER_COMPARED)
            # After the other owner restarts, every leaf must be found equal again.
            if boot != each.position.boot:
                apart.update(dict.fromkeys(self.equal.keys() - apart.keys(), _LONG_AGO_MS))
                last_ms = _LONG_AGO_MS
            self.last[each.node] = (each.position.boot, max(last_ms, each.began_ms))
            self.positions[each.node] = each.position
            for leaf in each.differed:
                if leaf in self.equal:
                    apart[leaf] = max(each.ended_ms, apart.get(leaf, 0))
            for leaf in [leaf for leaf, after_ms in apart.items() if each.began_ms > after_ms]:
                del apart[leaf]
                self.equal_at.setdefault(each.node, {})[leaf] = each.position
                self.equal[leaf] = max(each.ended_ms, self.equal[leaf])
        self.unread.clear()

    def pop_settled(self, settled_ms: int, note_floor: NoteFloor) -> set[Leaf]:
        """Remove and return the leaves that have been equal at all owners since `settled_ms`."""
        settled = {leaf for leaf, equal_ms in self.equal.items() if equal_ms <= settled_ms}
        settled.difference_update(*self.apart.values())
        for leaf in sorted(settled):
            firsts = {node: each[leaf] for node, each in self.equal_at.items() if leaf in each}
            floors = {
                node: floor
                for node, first in firsts.items()
                if (floor := floor_for(first, self.positions[node]))
            }
            if len(floors) < len(firsts):  # a disk may still have the record
                settled.remove(leaf)
                continue
            del self.equal[leaf]
            for node, floor in floors.items():
                note_floor(node, floor)
                del self.equal_at[node][leaf]
        return settled


class RetiredRegisterGc:
    """Removes the retired registers from one table; see the module docstring."""

    def __init__(
        self,
        table: RecordTable,
        is_current: Callable[[NodeId, BootId], bool],
        note_floor: NoteFloor,
    ) -> None:
        """Start without any comparisons.

        Args:
            table: the local records.
            is_current: returns whether a boot is the latest known boot of a node.
            note_floor: records the position in an owner's journal that a removal relies on.
        """
        self._table: Final = table
        self._is_current: Final = is_current
        self._note_floor: Final = note_floor
        self._known: Final[dict[int, _Partition]] = {}

    def clear(self) -> None:
        """Drop all earlier comparisons."""
        self._known.clear()

    def note_retired(
        self, partition: int, keys: Iterable[bytes], others: Iterable[NodeId], wall_ms: int
    ) -> None:
        """Record that these keys were just retired, or found to be retired."""
        leaf_of = self._table.digests.leaf_of
        leaves = {leaf_of(hash_of(key)) % LEAVES for key in keys}
        self._known.setdefault(partition, _Partition()).note_retired(leaves, others, wall_ms)

    def compared(
        self,
        other: NodeId,
        position: JournalPosition,
        began_ms: int,
        ended_ms: int,
        partitions: Iterable[int],
        differed: Iterable[int],
    ) -> None:
        """Queue the result of a comparison with another owner, for `work` to process.

        Args:
            other: the other owner.
            position: its boot, and the flushes that it has reported.
            began_ms: a time that is no later than the start of the comparison, on any node's clock.
            ended_ms: the wall clock after the comparison ended.
            partitions: the partitions that were compared completely.
            differed: their leaves (`partition * 256 + leaf`) that differed, or in which one of the
                two nodes lacked a register past its age limit.
        """
        apart: dict[int, set[Leaf]] = {}
        for leaf in differed:
            apart.setdefault(leaf // LEAVES, set()).add(leaf % LEAVES)
        all_equal = _Comparison(other, position, began_ms, ended_ms, ())
        known = self._known
        for partition in (
            known.keys() & self._table.retired_registers.partitions & frozenset(partitions)
        ):
            leaves = apart.get(partition)
            comparison = attrs.evolve(all_equal, differed=leaves) if leaves else all_equal
            known[partition].unread.append(comparison)

    def work(self, partition: int, others: Sequence[NodeId], wall_ms: int) -> int:
        """Remove a partition's retired registers that are safe to remove.

        Returns:
            The number of retired registers examined.
        """
        known = self._known.setdefault(partition, _Partition())
        known.read()
        settled = known.pop_settled(self._settled_ms(known, others, wall_ms), self._note_floor)
        table, leaf_of = self._table, self._table.digests.leaf_of
        retired = table.retired_registers.in_partition(partition)
        recovered: list[bytes] = []
        for key, _ in retired:
            leaf = leaf_of(hash_of(key)) % LEAVES
            if leaf in settled:
                table.retired_registers.forget(key)
            elif leaf not in known.equal:
                recovered.append(key)
        if recovered:
            self.note_retired(partition, recovered, others, wall_ms)
        if partition not in table.retired_registers.partitions:
            self._known.pop(partition)
        return len(retired)

    def _settled_ms(self, known: _Partition, others: Iterable[NodeId], wall_ms: int) -> int:
        """Return the time since which a leaf must have been equal at all owners to be settled.

        The result is `_UNSETTLED_MS` if an owner has not been compared in its current boot.
        """
        lasts = [(other, *known.last.get(other, _NEVER_COMPARED)) for other in others]
        if not all(self._is_current(other, boot) for other, boot, _ in lasts):
            return _UNSETTLED_MS
        return min((last_ms for _, _, last_ms in lasts), default=wall_ms) - MESSAGE_LIFETIME_MS
