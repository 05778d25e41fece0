"""The messages of a flush, between the journal (which owns the files) and the replicator.

Invariant: the replicator remembers a changed key until a flush that includes it is reported as
saved. The next flush takes over unreported keys, so the journal actor may crash at any point.

Example: a client writes one key three times between two flushes.

1. The journal has sent `BeginTurn` as soon as it was ready. The replicator holds this request until
   the flush is due, or until a reply, vote or report is waiting for the disk. Urgent changes thus
   reach an idle journal in one message.
2. Between two batches, the replicator collects the changed keys, the ring, the vote and the replica
   states in one step. It answers with `ChangesToSave`, which has only the key's third record.
3. If there were more changes, the journal would fetch them with `ContinueTurn`. It starts over if
   replicas are dropped in the meantime.
4. The journal appends the last frames and syncs the file in one call to a thread, and then sends
   `ChangesSaved`. Only now are waiting replies and votes released.

These messages use the control lane, which keeps their order and is not delayed by a full mailbox.
The ring keeper sends each vote (`VoteCast`) to the replicator before the ring that it concerns.
"""

import enum
from collections.abc import Sequence
from typing import Any, Final, TypeAlias

import attrs

from cluster.core.journal.saved_state import SavedState
from cluster.core.storage.unsaved import Portion

NO_CEILING: Final = 0
"""Lower than all ceilings, so that it raises none."""


@attrs.frozen(kw_only=True)
class BeginTurn:
    """Asks for the state of the node and the first changes; gives up a flush that is not saved.

    Attributes:
        due_at: when the flush begins unless it is wanted earlier, on the node's clock; 0: at once.
        answer_by: when to answer at the latest; with the ceiling alone, if no flush is due by then.
        journal_bytes: size of all segments.
        again_from: the next partition to save again; None if that is not under way.
        is_full: whether the last flush failed for lack of room.
        is_incomplete: whether segments are missing, so that everything has to be saved again.
        has_quarantined: whether the journal has obeyed `FlushStart.quarantines` in this boot.
    """

    due_at: float = 0.0
    answer_by: float = 0.0
    journal_bytes: int = 0
    again_from: int | None = None
    is_full: bool = False
    is_incomplete: bool = False
    has_quarantined: bool = False


@attrs.frozen
class ContinueTurn:
    """Asks for the next changes of the flush under way."""


JournalQuestion: TypeAlias = BeginTurn | ContinueTurn


class VoidJournal(enum.Enum):
    """What becomes of the journal that a node had when its replicas became void."""

    QUARANTINED = "set aside"
    """The earlier segments are that journal."""
    KEEP = "keep"
    """The node has not been refilled yet."""
    DELETE = "delete"
    """It has all its replicas again."""
    HAND_OVER = "hand over"
    """The cluster may have lost writes, so the operator decides."""


@attrs.frozen
class FlushStart:
    """The beginning of a flush.

    Attributes:
        flush: its number.
        at: when its keys were taken, on the node's clock.
        wall_ms: the wall clock at that time, or shortly before.
        state: ring, vote and replicas at the moment at which its keys were taken.
        begins_again: whether it begins to save all partitions again, in a new segment.
        again_from: `BeginTurn.again_from` of the next flush.
        quarantines: whether the earlier segments are to be kept.
        void_journal: what to do with the journal of void replicas, if there is one.
    """

    flush: int
    at: float
    wall_ms: int
    state: SavedState
    begins_again: bool
    again_from: int | None
    quarantines: bool
    void_journal: VoidJournal


@attrs.frozen
class ChangesToSave:
    """Answers `question`; for `clock` and `ceiling`, see `Moment`.

    Attributes:
        known_boots: `KnownBoots.as_rows`.
        peer_journals: `PeerJournals.as_rows`.
        start: given in the answer to `BeginTurn`, unless that has only the ceiling.
        has_more: whether further portions may follow.
        is_void: whether replicas were dropped since the flush began: its state would call them
            whole.
    """

    question: JournalQuestion
    ceiling: int
    clock: int = 0
    known_boots: Sequence[Any] = ()
    peer_journals: tuple[Any, ...] = ()
    start: FlushStart | None = None
    portions: tuple[Portion, ...] = ()
    has_more: bool = False
    is_void: bool = False


@attrs.frozen(kw_only=True)
class ChangesSaved:
    """Tells replicator and ring keeper what is on the disk; it replaces all earlier reports.

    Attributes:
        flush: the last flush of this boot that is saved.
        numbered: the flushes of this boot that have advanced the `JournalPosition`.
        at: all changes before this time are saved; on the node's clock.
        state: the state in that flush.
        ceiling: the highest ceiling; see `Moment`.
        failure: why the disk fails; empty while it works.
        disk_s: how long the disk has taken for all accesses so far.
    """

    flush: int = 0
    numbered: int = 0
    at: float = 0.0
    state: SavedState = attrs.field(factory=SavedState)
    ceiling: int = NO_CEILING
    failure: str = ""
    disk_s: float = attrs.field(default=0.0, eq=False)
