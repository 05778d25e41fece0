"""The state that the replicator and the journal of a node share.

The replicator notes here which keys have changed, which costs a dict entry for each key and nothing
at all without a journal. The journal reads the table between two messages of the replicator.
Everything here outlives a crash of the journal, which then continues with a new segment.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final

import attrs

from cluster.core.journal.replay import Replay
from cluster.core.journal.saved_state import SavedCopies, SavedState
from cluster.core.journal.upkeep import Upkeep
from cluster.core.owners.known_boots import KnownBoots
from cluster.core.ring.ring_spec import RingSpec
from cluster.core.storage.clock import HybridClock
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.table import RecordTable
from cluster.core.storage.unsaved import Unsaved

BEHIND_S: Final = 30.0
"""A journal that is further behind than this keeps owners from purging.

They purge a delete on two comparisons with every owner, more than 65 s apart. So what an owner held
at the first one is on its disk at the second one, and a purged delete cannot be undone by a crash.
If the owner has restarted in between, it has pulled the delete again (`complete_at`).
"""

CEILING_MS: Final = 5_000
"""How far the ceiling is saved ahead of the clock. Copies that may have lost writes get their votes
no earlier than this after a crash; locks wait for a disk that is this far behind."""


@attrs.define(eq=False)
class JournalLedger:
    """The state of a node's journal.

    Attributes:
        unsaved: the keys that the replicator has changed since they were last saved.
        upkeep: the segments.
        last: number of the last segment; 0: there is none.
        last_bytes: how much of it is readable and known to be on the disk.
        is_incomplete: whether segments are missing, so that everything has to be saved again.
        failure: why the disk fails; empty while it works.
        found: the state read from the journal when the node started; None: there was none.
        loaded: the records read from the journal, until the replicator takes them over.
        known_boots: the boots of other nodes.
        table: the replicator's table, once there is one.
        clock: the replicator's clock.
        is_open: whether the replicator has taken over all that was found, so that turns may begin.
        ring: the ring that the replicator uses, as `RingSpec.as_wire` gives it.
        copies: returns the states of the replicator's copies.
        vote: returns the ring keeper's vote on the next ring; see `SavedState`.
        next_ceiling: returns the ceiling to save now; 0 while the clock cannot be trusted.
        saved: the state of the last turn of this boot that is on the disk.
        ceiling: the highest ceiling on the disk; see `Moment`.
        drops: how often copies were dropped. A turn does not count if that happens meanwhile.
        sets_aside: whether the present segments are to be kept, since they have records that the
            node has discarded.
        aside: segments that are renamed in place of being deleted, with their endings.
        set_aside_bytes: size of the files with records that were set aside.
        saved_at: when the latest turn that has saved everything began, on the node's clock.
        turn: number of the last turn in which the journal began to save what has changed.
        saved_turn: the last one that is on the disk.
        awaited_turn: the last one that replies wait for.
        is_strict: whether nothing is acknowledged before it is on the disk.
        complete_at: time at which a copy was last completed with records of other owners.
    """

    unsaved: Unsaved
    upkeep: Upkeep = attrs.field(factory=Upkeep)
    last: int = 0
    last_bytes: int = 0
    is_incomplete: bool = False
    failure: str = ""
    found: Replay | None = None
    loaded: RecordTable | None = None
    known_boots: KnownBoots = attrs.field(factory=KnownBoots)
    table: RecordTable | None = None
    clock: HybridClock | None = None
    is_open: bool = False
    ring: Sequence[Any] = ()
    copies: Callable[[], SavedCopies] = SavedCopies
    vote: Callable[[], Sequence[Any]] = tuple
    next_ceiling: Callable[[], int] = int
    saved: SavedState = attrs.field(factory=SavedState)
    ceiling: int = 0
    drops: int = 0
    sets_aside: bool = False
    aside: dict[int, str] = attrs.field(factory=dict)
    set_aside_bytes: int = 0
    saved_at: float = 0.0
    complete_at: float = 0.0
    turn: int = 0
    saved_turn: int = 0
    awaited_turn: int = 0
    is_strict: bool = False

    def is_behind(self, now: float) -> bool:
        """Whether the disk is so far behind the memory that no owner may purge anything."""
        return now - self.saved_at > BEHIND_S or self.saved_at <= self.complete_at

    def state(self) -> SavedState:
        """Return the state that a turn saves if it begins now."""
        boots = self.known_boots
        return SavedState(self.ring, self.copies(), self.vote(), boots.changes, dict(boots.fences))

    @property
    def next_saved(self) -> int:
        """The turn after which everything that the node holds now is on the disk."""
        return self.turn + 1 if len(self.unsaved) else self.turn

    def turn_of(self, keys: Sequence[bytes]) -> int:
        """The turn after which what the node holds now of these keys is on the disk."""
        if self.unsaved.is_noted(keys):
            return self.turn + 1
        return self.turn if self.unsaved.is_taken(keys) else self.saved_turn

    @property
    def ring_found(self) -> RingSpec | None:
        """The ring that this node used last; None: it had none.

        Raises:
            InvalidRingError: no release writes such a ring.
        """
        if self.found is None or not self.found.ring:
            return None
        return RingSpec.from_wire(self.found.ring)

    @property
    def vote_found(self) -> Sequence[Any]:
        """The vote on the next ring that this node cast last; empty if it does not know that."""
        found = self.found
        rows = found.state[1:2] if found is not None and found.is_whole else ()
        return rows[0] if rows else ()

    def attach(self, table: RecordTable, clock: HybridClock) -> None:
        """Restore the state `found` to an empty table and its clock, and follow their changes.

        No stamp that is made from now on is below one of an earlier boot, even if the wall clock
        was set back in between.
        """
        found, loaded = self.found, self.loaded
        if found is not None and loaded is not None:
            clock.advance_to(found.clock)
            self.ceiling = found.ceiling
            table.take_over(loaded)
            self.loaded = None
            for key, ballot in found.retired.items():
                table.recover_retired(key, ballot)
            if isinstance(table, EvictingTable):
                for partition, readings in found.watermarks.items():
                    table.watermarks.restore(partition, readings)
        self.table, self.clock = table, clock
        table.unsaved = self.unsaved
