"""Decides whether a peer may use the journal that it has loaded, from recorded journal positions.

**Invariant.** A node purges a tombstone only together with recording, for each other owner, a
*floor*: a position from which on that owner's journal no longer has the deleted value. So a journal
at or above its floor cannot resurrect a purged key, and one below it is refused.

A position is a boot id and the number of flushes in that boot. Positions stay ordered when an old
copy of a journal is restored, because peers refuse a boot id below one that they know, and because
a journal keeps its old position until all replicas loaded from it were reconciled with their other
owners. Starting a copy alone, however often, does not make it look current.

Example: n1 finds that n3 has a tombstone, while n3 reports flush 40 of boot 7. Flush 41 may be in
progress, so the tombstone is on n3's disk by flush 42. A later comparison reports flush 60. Then n1
purges, and records the floor (7, 42). If n3 restarts with a journal at

* (7, 60) or later, the journal is current;
* (7, 50), it is rolled back: its records are harmless, but it may lack acknowledged writes;
* (7, 30), it is outdated: it may have the deleted value.

A boot that begins without a journal is a floor, too: emptying the directories is a way to delete.

Journals written by releases up to 0.6.0 neither number flushes nor record purges. A comparison that
one of them lists (`legacy`) counts as a purge, and is checked by its time on the clock of the
journal's own node. The last comparison with each node (`compared`) stands in for the floor if that
node's journal has no flush number.
"""

import enum
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple, TypeAlias

import attrs

from cluster.core.ring.ring_spec import MEMBERS_MAX
from cluster.core.types import JOURNAL_BOOTS_MAX, NO_BOOT, BootId, NodeId

PositionRow: TypeAlias = tuple[str, int, int]
"""A node and a position of its journal."""
JournalRows: TypeAlias = tuple[Sequence[PositionRow], ...]
"""The rows of each of `TABLES`."""
TABLES: Final = "reached", "floors", "legacy", "compared"

UNNUMBERED: Final = (1 << 64) - 1
"""Reported instead of a flush number by a node without a journal."""

LEGACY_LAG_MS: Final = 33_000
"""How far an up-to-date journal of a release up to 0.6.0 may lag behind a comparison."""


class JournalPosition(NamedTuple):
    """A point in a journal's history. Flush 0 is the start of a boot."""

    boot: BootId
    flushes: int


NO_POSITION: Final = JournalPosition(NO_BOOT, 0)


def floor_for(first: JournalPosition, last: JournalPosition) -> JournalPosition | None:
    """Return the floor for a purge, given the positions an owner reported in two comparisons.

    Returns None if the owner may not have saved what it held during the first comparison yet.
    """
    if last.flushes == UNNUMBERED:
        return JournalPosition(last.boot, 0)
    # After a restart, the first numbered flush includes everything that the owner pulled.
    needed = first.flushes + 2 if first.boot == last.boot else 1
    return JournalPosition(last.boot, needed) if last.flushes >= needed else None


class JournalVerdict(enum.Enum):
    """What a node has to do with the journal that it has loaded."""

    CURRENT = enum.auto()
    ROLLED_BACK = enum.auto()
    """Keep the records, but do not rely on the saved votes, or on replicas being complete."""
    OUTDATED = enum.auto()
    """Quarantine the journal."""


@attrs.frozen
class JournalClaim:
    """A node's description of the journal that it has loaded.

    Attributes:
        ends_ms: the boots that used the journal, each with the time of its last frame.
        position: the last flush's position. The flush is 0 if a release up to 0.6.0 wrote it.
        is_whole: whether the node relies on its saved votes and replica states.
    """

    ends_ms: Mapping[BootId, int]
    position: JournalPosition
    is_whole: bool = True

    @classmethod
    def from_wire(
        cls, ends_ms: Mapping[BootId, int], told: Sequence[tuple[int, int, bool]]
    ) -> "JournalClaim":
        """Parse `Hello.journal_position`, or the same field of a relayed message."""
        boot, flushes, is_whole = told[0] if told else (max(ends_ms, default=NO_BOOT), 0, True)
        return cls(ends_ms, JournalPosition(boot, flushes), is_whole)

    def has_reached(self, wanted: JournalPosition) -> bool:
        """Return whether the journal is at or beyond this position."""
        if self.position.flushes:
            return self.position >= wanted
        return self.position.boot >= wanted.boot and self.lists(wanted.boot)

    def covers_comparison(self, boot: BootId, at_ms: int) -> bool:
        """Return whether the journal has all that a release up to 0.6.0 may have purged by then."""
        is_reconciled_since = self.position.flushes > 0 and self.position.boot > boot
        return is_reconciled_since or self.lists(boot, max(0, at_ms - LEGACY_LAG_MS))

    def lists(self, boot: BootId, until_ms: int = 0) -> bool:
        """Return whether the journal was written in `boot` up to `until_ms`, or started later."""
        used = sorted(self.ends_ms)
        # A full list omits the boots between its first two entries. Use the second in their place.
        if len(used) >= JOURNAL_BOOTS_MAX and used[0] < boot < used[1]:
            boot = used[1]
        return boot < used[0] or self.ends_ms.get(boot, -1) >= until_ms


class PeerJournals:
    """Tracks two journal positions per node: the highest that it has reached, and its floor."""

    def __init__(self) -> None:
        self._reached: Final[dict[NodeId, JournalPosition]] = {}
        self._floors: Final[dict[NodeId, JournalPosition]] = {}
        self._legacy: Final[dict[NodeId, tuple[BootId, int]]] = {}
        """The boot and time of each node's last comparison that involved a release up to 0.6.0."""
        self._compared: Final[dict[NodeId, tuple[BootId, int]]] = {}
        """The boot and time of each node's last comparison, regardless of the release."""
        self._rows: JournalRows | None = None

    def note_reached(self, node: NodeId, position: JournalPosition) -> None:
        """Record that a node's current journal has reached this position."""
        self._raise(self._reached, node, position)

    def note_floor(self, node: NodeId, position: JournalPosition) -> None:
        """Record that a purge relies on this position."""
        self._raise(self._floors, node, position)

    def note_comparison(
        self, node: NodeId, boot: BootId, their_ms: int, *, is_legacy: bool = False
    ) -> None:
        """Record a comparison at `their_ms` on the node's own clock, unless it is already known."""
        if is_legacy and (boot, their_ms) != self._compared.get(node):
            self._raise(self._legacy, node, (boot, their_ms))
        self._raise(self._compared, node, (boot, their_ms))

    def _raise[Position: tuple[int, int]](
        self, known: dict[NodeId, Position], node: NodeId, position: Position
    ) -> None:
        if position > known.get(node, NO_POSITION):
            known.pop(node, None)  # reinsert, so that the least recently updated node comes first
            known[node], self._rows = position, None
            if len(known) > MEMBERS_MAX:
                del known[next(iter(known))]

    def forget_floors(self) -> None:
        """Treat outdated journals as rolled back, at the risk of resurrecting deleted keys."""
        for node, floor in self._floors.items():
            self.note_reached(node, floor)
        self._floors.clear()
        self._legacy.clear()
        self._compared.clear()
        self._rows = None

    def floor_of(self, node: NodeId) -> JournalPosition:
        """Return the highest position of a node that a purge has relied on."""
        return self._floors.get(node, NO_POSITION)

    def judge(self, node: NodeId, boot: BootId, claim: JournalClaim) -> JournalVerdict:
        """Return the verdict on the journal that a node loaded at the start of `boot`."""
        if not claim.ends_ms or claim.position == NO_POSITION:  # no records were loaded
            return JournalVerdict.CURRENT
        floor, reached = self.floor_of(node), self._reached.get(node, NO_POSITION)
        if floor.boot < boot and not claim.has_reached(floor):
            return JournalVerdict.OUTDATED
        timed = self._compared if floor.flushes and not claim.position.flushes else self._legacy
        compared_in, compared_ms = timed.get(node, NO_POSITION)
        if compared_in < boot and not claim.covers_comparison(compared_in, compared_ms):
            return JournalVerdict.OUTDATED
        # A boot may save votes before its first numbered flush.
        is_listed = not reached.flushes and claim.lists(reached.boot)
        if reached.boot >= boot or is_listed or claim.has_reached(reached) or not claim.is_whole:
            return JournalVerdict.CURRENT
        return JournalVerdict.ROLLED_BACK

    def as_rows(self) -> JournalRows:
        """Return all positions. The same object is returned until a position changes."""
        if self._rows is None:
            tables = self._reached, self._floors, self._legacy, self._compared
            self._rows = tuple(_rows_of(each) for each in tables)
        return self._rows

    def merge(
        self,
        reached: Iterable[Sequence[Any]] = (),
        floors: Iterable[Sequence[Any]] = (),
        legacy: Iterable[Sequence[Any]] = (),
        compared: Iterable[Sequence[Any]] = (),
    ) -> None:
        """Merge rows produced by `as_rows`."""
        for node, boot, flushes in reached:
            self.note_reached(node, JournalPosition(boot, flushes))
        for node, boot, flushes in floors:
            self.note_floor(node, JournalPosition(boot, flushes))
        for node, boot, their_ms in legacy:
            self._raise(self._legacy, node, (boot, their_ms))
        for node, boot, their_ms in compared:
            self._raise(self._compared, node, (boot, their_ms))


def _rows_of(positions: Mapping[NodeId, tuple[int, int]]) -> Sequence[PositionRow]:
    return tuple((node, *each) for node, each in positions.items())
