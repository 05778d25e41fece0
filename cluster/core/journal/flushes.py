"""The flush protocol between the journal actor, which owns the files, and the replicator.

Invariant: the replicator remembers a changed key until a flush that includes it is reported as
saved. Unreported keys carry over to the next flush, so the journal actor may crash at any point.

Example: a client writes one key three times between two flushes.

1. The journal sent `BeginTurn` as soon as it was ready. The replicator holds this request until the
   flush is due, or until a reply, vote or report is waiting for the disk. Urgent changes thus reach
   an idle journal in one message.
2. Between two batches, the replicator collects the changed keys, the ring, the vote and the replica
   states in one step. It answers with `ChangesToSave`, which has only the key's third record.
3. If there were more changes, the journal would fetch them with `ContinueTurn`. It starts over if
   replicas are dropped in the meantime.
4. The journal appends the frames with one synchronous write. Its next `BeginTurn` carries
   `ChangesSaved`, and only now are waiting replies and votes released. If the journal has slow work
   to do first, it sends that report at once.

The journal's messages use the control lane, which keeps their order despite a full mailbox.
The ring keeper sends each vote (`VoteCast`) to the replicator before the ring that it concerns.
"""

import enum
from collections.abc import Sequence
from typing import Any, Final, TypeAlias

import attrs

from cluster.core.journal.disk_space import DiskUse
from cluster.core.journal.saved_state import SavedState
from cluster.core.storage.unsaved import Portion

NO_CEILING: Final = 0
"""Lower than every real ceiling, so it never raises the saved one."""

_UNMEASURED: Final = DiskUse()


@attrs.frozen(kw_only=True)
class BeginTurn:
    """Requests the node's state and the first changes of a flush, abandoning any unsaved flush.

    Attributes:
        due_at: when the flush starts unless needed earlier, on the node's clock; 0 means now.
        answer_by: deadline for the answer, which carries only the ceiling if no flush is due yet.
        journal_bytes: total size of all segments.
        again_from: the next partition to compact; None if no compaction is in progress.
        disk: the last measurement of the disk; the same object until the next one.
        free_bytes: how much the journal can still grow.
        is_incomplete: whether segments are missing, so that the whole table must be rewritten.
        has_quarantined: whether the journal has acted on `FlushStart.quarantines` in this boot.
        saved: the journal's report, unless that has been sent already.
    """

    due_at: float = 0.0
    answer_by: float = 0.0
    journal_bytes: int = 0
    again_from: int | None = None
    disk: DiskUse = _UNMEASURED
    free_bytes: int = _UNMEASURED.free_bytes
    is_incomplete: bool = False
    has_quarantined: bool = False
    saved: "ChangesSaved | None" = None


@attrs.frozen
class ContinueTurn:
    """Requests the next changes of the current flush."""


JournalQuestion: TypeAlias = BeginTurn | ContinueTurn


class VoidJournal(enum.Enum):
    """What to do with the journal that a node had when it became void."""

    QUARANTINED = "set aside"
    """Quarantine the existing segments, because they were written before the node became void."""
    KEEP = "keep"
    """Keep it, because the node has not recovered its replicas yet."""
    DELETE = "delete"
    """Delete it, because the node has recovered all its replicas."""
    HAND_OVER = "hand over"
    """Leave it to the operator, because the cluster may have lost writes."""


@attrs.frozen
class FlushStart:
    """Describes a flush at the moment when it starts.

    Attributes:
        flush: the flush number.
        at: when the changed keys were collected, on the node's clock.
        wall_ms: the wall clock at that time, or shortly before.
        state: the ring, vote and replica states at that time; the same object until they change.
        compacted: the partitions that it compacts. Partition 0 begins a compaction.
        quarantines: whether to quarantine the earlier segments instead of deleting them.
        void_journal: what to do with the journal from before the node became void, if any.
    """

    flush: int
    at: float
    wall_ms: int
    state: SavedState
    compacted: range
    quarantines: bool
    void_journal: VoidJournal


@attrs.frozen
class ChangesToSave:
    """The replicator's answer to `question`. See `Moment` for `clock` and `ceiling`.

    Attributes:
        known_boots: the result of `KnownBoots.as_rows`.
        peer_journals: the result of `PeerJournals.as_rows`.
        start: set in the answer to `BeginTurn`, unless the answer carries only the ceiling.
        has_more: whether further portions may follow.
        is_void: whether replicas were dropped since the flush began. If so, the flush must be
            abandoned, because its state lists them as complete.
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
    """Reports to the replicator and ring keeper what is on disk. Supersedes earlier reports.

    Attributes:
        flush: the last saved flush of this boot.
        numbered: how many flushes in this boot have advanced the `JournalPosition`.
        at: all changes before this time, on the node's clock, are saved.
        state: the state saved by that flush.
        ceiling: the highest saved ceiling; see `Moment`.
        failure: the current disk error; empty while the disk works.
        disk_s: total time spent on disk I/O so far.
    """

    flush: int = 0
    numbered: int = 0
    at: float = 0.0
    state: SavedState = attrs.field(factory=SavedState)
    ceiling: int = NO_CEILING
    failure: str = ""
    disk_s: float = attrs.field(default=0.0, eq=False)
