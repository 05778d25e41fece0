"""The journal: keeps on a disk what the replicator holds in memory.

By default, the replicator holds each answer until the keys that it reveals are on the disk. The
journal saves whenever an answer waits, and one flush serves all waiting answers. With an
`--fsync-interval`, it saves twice per interval, and at once only when a vote, a report or an answer
about a reserved key waits.

The disk is only touched in a thread, and the replicator is asked for the changes in portions. Of a
key that has changed often, only the last state is saved. If the disk fails, the same keys are saved
again later, in a new segment, and the room that the failed flush took is given back. Until then the
answers wait, and the other owners form the quorums.

The rules are in `core.journal`: the files in `frames`, their meaning in `replay`, their deletion in
`upkeep`, the messages in `flushes`. The methods that return `Steps` are run by `steps`.
"""

import math
import os
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, TypeAlias, assert_never

import attrs
import trio

from actors import Behaviour, Context
from cluster.core.backoff import ExponentialBackoff
from cluster.core.journal.disk_errors import NO_SPACE, disk_remedy
from cluster.core.journal.disk_space import DiskUse, UsableSpace
from cluster.core.journal.flushes import (
    BeginTurn,
    ChangesSaved,
    ChangesToSave,
    ContinueTurn,
    FlushStart,
    JournalQuestion,
    VoidJournal,
)
from cluster.core.journal.frames import START, framed
from cluster.core.journal.ledger import CEILING_MS, FlushAnswers
from cluster.core.journal.replay import Moment, SegmentHead
from cluster.core.journal.saved_state import SavedState
from cluster.core.journal.upkeep import Upkeep
from cluster.core.owners.known_boots import saved_rows
from cluster.core.owners.peer_journals import JournalPosition
from cluster.core.storage.unsaved import Portion
from cluster.core.telemetry.metrics import Registry
from cluster.core.types import COUNTER_BITS
from cluster.services.decisions import StoryEntry
from cluster.services.inboxes import ToJournal
from cluster.services.journal.appender import Append
from cluster.services.journal.contents import packed, packed_head
from cluster.services.journal.files import VOID, JournalFiles, old_ending
from cluster.services.journal.loading import rewrite_tail
from cluster.services.journal.steps import StepRunner, Steps
from cluster.services.messages.journal import GetJournal, JournalStatus, LogsUnsaved, SeriesChanged
from cluster.services.messages.republish import Republish
from cluster.services.node_context import NodeContext
from cluster.services.vocabulary import Decision

WRITTEN_AT_ONCE: Final = 1 << 20
"""Bytes that are handed to the disk together."""

AGAIN: Final = ExponentialBackoff(0.5, 2.0)
"""Pauses before the journal tries again after its disk has failed."""

SIGN_S: Final = 3.0
"""How often the position advances although nothing has changed. Purging waits for that."""

STRICT_PAUSE_S: Final = 0.9
"""How often changes are saved that no reply waits for, with an interval of 0. From a second on, the
history would show that the disk is behind."""

LOOK_S: Final = 0.5
"""Longest pause between two checks whether the ceiling has to be raised."""

MEASURE_S: Final = 1.0
"""How often the disk is measured. That is also done whenever a failure begins or ends."""

HISTORY_S: Final = 900.0
"""How long after a start the `HISTORY` files of an earlier release are kept for disk snapshots."""

RAISED_BY: Final = CEILING_MS * 6 // 10 << COUNTER_BITS
"""A ceiling that is higher by this much is worth a write of its own."""

_FULL_TEXTS: Final = frozenset(map(os.strerror, NO_SPACE))
_GOES_ON: Final = Moment(goes_on=True)
_NO_PORTION: Final = Portion()
_VOID_ENDS: Final = (VoidJournal.DELETE, VoidJournal.HAND_OVER)


@attrs.frozen(kw_only=True)
class JournalOptions:
    """The journal's options.

    Attributes:
        cluster: name of the cluster.
        partitions: number of partitions of the ring.
        interval_s: greatest age of changes that are not on the disk, as long as that keeps up; 0:
            only changes on the disk are acknowledged.
        files: the segments.
        boots: the earlier boots in which the journal was used.
        ends_ms: until when it was written in each of these.
        position: its position when it was loaded.
        is_damaged: whether a part of it could not be loaded.
        inherit: returns what answers for the replicator, once that has ended.
    """

    cluster: str
    partitions: int
    interval_s: float
    files: JournalFiles
    boots: tuple[int, ...]
    ends_ms: tuple[int, ...]
    position: JournalPosition
    is_damaged: bool
    inherit: Callable[[], FlushAnswers]


class DiskCounters:
    """The metrics that the journal shares with the other series on its disk."""

    def __init__(self, registry: Registry) -> None:
        self.written: Final = registry.counter(
            "hypercache_dist_journal_written_bytes_total", "Bytes written to the journal."
        ).labels()
        self.sync_s: Final = registry.histogram(
            "hypercache_dist_journal_sync_seconds",
            "Journal sync latency.",
        ).labels()
        self.failures: Final = registry.counter(
            "hypercache_dist_journal_failures_total",
            "Journal disk failures.",
        ).labels()


_Context: TypeAlias = Context[ToJournal]


class Journal(Behaviour[ToJournal]):
    """The actor that saves the records of this node on its disk; see the module."""

    never_waits = True

    def __init__(self, node: NodeContext, upkeep: Upkeep, options: JournalOptions) -> None:
        """Start before the replicator, and stop after it, so that its last writes are saved."""
        self._node: Final = node
        self._upkeep: Final = upkeep
        self._inherited: FlushAnswers | None = None
        self._question: JournalQuestion | None = None
        """The question that the flushes wait for an answer to."""
        self._unsent: ChangesSaved | None = None
        """The last report, unless the replicator has been sent it."""
        self._options: Final = options
        self._files: Final = options.files
        self._history_until = node.environment.now() + HISTORY_S
        self._stop_began: Final = trio.Event()
        self._flushes_ended: Final = trio.Event()
        self._is_strict: Final = not options.interval_s
        self._due_at = 0.0
        """When the next flush is due, on the node's clock; 0: at once."""
        self._written_at = self._listed_at = -math.inf
        self._was_last = False
        """`Moment.is_last` as it was saved last."""
        self._number = 0
        """The segment that is written; 0: the next flush begins one."""
        self._is_sealed = False
        """Whether a synced frame records that everything before it had been synced."""
        self._in_segment = SavedState()
        """The state that was saved last in this segment."""
        self._peer_journals: Sequence[Any] = ()
        """The positions of peers that were saved last in this segment."""
        self._before_bytes: int | None = None
        """`SegmentHead.before_bytes` of the last segment, if this actor has begun it and nothing in
        it counts yet; else None."""
        self._head_bytes = 0
        self._usable: Final = UsableSpace()
        self._measured_bytes = upkeep.bytes
        """The size of the journal at the last measurement of the disk."""
        self._measurement_due = trio.Event()
        self._remedy = ""
        self._failures = 0
        self._failed_at = self._failing_s = 0.0
        """How long the disk has been failing in total. Traces count it as a wait for the disk."""
        registry = node.registry
        registry.gauge(
            "hypercache_dist_journal_behind_seconds",
            "Age of the oldest change that may not be on the disk, in the journal or a log.",
        ).follow(self._behind_s)
        registry.gauge(
            "hypercache_dist_journal_bytes",
            "Size of the journal and the logs of ordered databases.",
        ).follow(lambda: upkeep.total_bytes)
        registry.gauge(
            "hypercache_dist_journal_damaged",
            "1 if the journal was damaged at startup, so that some records came from other nodes.",
        ).follow(lambda: int(options.is_damaged))
        registry.gauge(
            "hypercache_dist_journal_set_aside_bytes",
            "Size of quarantined journal files.",
        ).follow(lambda: upkeep.quarantined_bytes)
        self._counters: Final = DiskCounters(registry)

    def _behind_s(self) -> float:
        since = min(self._upkeep.saved.at, self._upkeep.others_unsaved_since)
        return max(0.0, self._node.environment.now() - since)

    async def started(self, ctx: _Context) -> None:
        """Begin a segment, which records that this boot has begun, and begin to flush."""
        self._report(at=self._upkeep.saved.at or ctx.now())
        self._send_report()
        self._node.refs.ring_keeper.tell_control(self._upkeep.saved)
        await self._measure()
        try:
            await self._begin_segment()
        except OSError as error:
            self._on_failure(ctx, error)
        if ctx.incarnation == 1:  # after a crash, replies may wait for a flush that was lost
            self._plan_flush(ctx)
        ask = self._node.refs.replicator.tell_control
        self._runner = StepRunner(ctx, self._flushes(ctx), ask, self._send_report)
        ctx.start_task(self._runner.run, self._files.appender, name="appends")
        ctx.start_task(self._measure_regularly, name="disk space")

    async def _measure_regularly(self) -> None:
        while True:
            with trio.move_on_after(MEASURE_S):
                await self._measurement_due.wait()
            self._measurement_due = trio.Event()
            await self._measure()

    async def _measure(self) -> None:
        """Measure the disk, and release the reserve or take it back."""
        try:
            space = await self._files.space()
            wanted_bytes = space.wanted_reserve(has_run_out=self._status().failure in _FULL_TEXTS)
            if wanted_bytes != space.reserve_bytes:
                await self._files.set_reserve(wanted_bytes)
                space = await self._files.space()
        except OSError:
            return  # the flushes report what is wrong with the disk
        self._upkeep.disk = DiskUse(space.size_bytes, space.free_bytes, self._usable.after(space))
        self._measured_bytes = self._upkeep.bytes

    def _plan_flush(self, ctx: _Context) -> None:
        """Pause for half an interval, unless the disk would then be a whole one behind."""
        pause_s = self._options.interval_s / 2 or STRICT_PAUSE_S
        self._due_at = min(ctx.now(), self._upkeep.saved.at + pause_s) + pause_s

    def receive(self, ctx: _Context, message: ToJournal) -> None:
        """Pass an answer on to the flushes, which run beside the mailbox, or tell their state."""
        upkeep = self._upkeep
        match message:
            case ChangesToSave():
                if message.question is self._question:  # else it was asked before a crash
                    self._runner.resume(message)
            case SeriesChanged():
                if message.state.failure != upkeep.others[message.database].failure:
                    self._measurement_due.set()
                upkeep.note_other(message.database, message.state)
            case LogsUnsaved():
                upkeep.others_unsaved_since = message.since
            case GetJournal():
                ctx.answer(message, self._status())
            case Republish():
                message.to.tell_control(upkeep.saved)
            case _:
                assert_never(message)

    def _status(self) -> JournalStatus:
        upkeep = self._upkeep
        failure, remedy = upkeep.saved.failure, self._remedy
        for other in upkeep.others.values():
            if not failure:
                failure, remedy = other.failure, other.remedy
        return JournalStatus(
            self._behind_s(),
            upkeep.total_bytes,
            failure,
            upkeep.quarantined_bytes,
            failure and remedy,
        )

    def _flushes(self, ctx: _Context) -> Steps[None]:
        """Save one flush after the other until the actor stops, and then the rest."""
        while self._inherited is None:
            if self._failures:
                yield self._pause
            yield from self._save(ctx, is_last=False)
        self._due_at = 0.0
        try:
            if not self._failures:  # an idle node may not have noticed yet
                yield self._files.check_in_place
                yield self._look_for_lost_segments  # the last flush can rewrite what is missing
        except OSError as error:
            self._upkeep.is_incomplete = True
            self._on_failure(ctx, error)
        else:
            yield from self._save(ctx, is_last=True)
        self._flushes_ended.set()
        yield trio.sleep_forever

    async def _pause(self) -> None:
        with trio.move_on_after(AGAIN.pause_s(self._failures - 1)):
            await self._stop_began.wait()

    async def stopping(self, ctx: _Context) -> None:  # noqa: ARG002 - the signature of `Behaviour`
        """Save the rest. The replicator has ended, so its ledger answers in its place."""
        answers = self._options.inherit()
        if answers.is_open:
            self._inherited = answers
            answers.ledger.note_saved(self._upkeep.saved)
            self._stop_began.set()
            if self._question is not None:
                self._runner.resume(None)
            await self._flushes_ended.wait()

    def _ask(self, ctx: _Context, question: JournalQuestion) -> Steps[ChangesToSave | None]:
        """Ask the replicator. Returns None if it has crashed on the question."""
        if self._inherited is None:
            self._question = question
            answer: ChangesToSave | None = yield question  # None: it has stopped meanwhile
            self._question = None
            if self._inherited is None:
                return answer
        return self._inherited.answer_open(question, ctx.now(), self._node.environment.wall_ms())

    def _report(self, **changes: Any) -> None:
        """Report a change other than a flush."""
        self._note_saved(attrs.evolve(self._upkeep.saved, disk_s=self._disk_s(), **changes))

    def _disk_s(self) -> float:
        """Return the time that the disk has taken, or has been failing."""
        if self._upkeep.saved.failure:
            now = self._node.environment.now()
            self._failing_s += now - self._failed_at
            self._failed_at = now
        return self._files.disk_s + self._failing_s

    def _note_saved(self, saved: ChangesSaved) -> None:
        """Note what is on the disk. The replicator learns it with the next question or chore."""
        before, self._upkeep.saved = self._upkeep.saved, saved
        if self._inherited is not None:
            self._inherited.ledger.note_saved(saved)
            return
        self._unsent = saved
        if (before.state.vote, before.failure) != (saved.state.vote, saved.failure):
            self._node.refs.ring_keeper.tell_control(saved)

    def _send_report(self) -> None:
        """Send the last report by itself, so that replies do not wait for a chore."""
        saved, self._unsent = self._unsent, None
        if saved is not None and self._inherited is None:
            self._node.refs.replicator.tell_control(saved)

    def _raise_ceiling(self, ceiling: int) -> Steps[None]:
        """Save a higher ceiling between two flushes that are far apart, if it is time."""
        if ceiling >= self._upkeep.saved.ceiling + RAISED_BY:
            yield from self._commit([packed(Moment(goes_on=True, ceiling=ceiling), _NO_PORTION)])
            self._report(ceiling=ceiling)

    # ------------------------------------------------------------------ one flush

    def _save(self, ctx: _Context, *, is_last: bool) -> Steps[None]:
        """Wait for a flush and save it. If it fails or does not count, the next has its keys."""
        upkeep = self._upkeep
        try:
            if not self._number or upkeep.is_full(self._number):
                yield self._replace_segment
            is_saved = yield from self._write(ctx, is_last=is_last)
        except OSError as error:
            yield partial(self._give_up, ctx, error)
            return
        if is_saved:
            self._on_success(ctx)
            obsolete = upkeep.obsolete(self._options.partitions)
            is_listing_due = upkeep.quarantined_bytes and ctx.now() >= self._listed_at + SIGN_S
            if obsolete or is_listing_due or upkeep.saved.at >= self._history_until:
                yield partial(self._delete, ctx, obsolete)
            self._plan_flush(ctx)

    async def _replace_segment(self) -> None:
        """Replace a full segment. Without a segment, as after a failure, flush at once."""
        was_full, self._number = bool(self._number), 0
        await self._look_for_lost_segments()
        if was_full:
            await self._begin_segment()
        else:
            self._due_at = 0.0  # a loss between this check and the new segment would go unnoticed

    def _first_question(self, ctx: _Context) -> BeginTurn:
        upkeep, saved, self._unsent = self._upkeep, self._unsent, None
        free_bytes = upkeep.disk.free_bytes + self._measured_bytes - upkeep.bytes
        return BeginTurn(
            due_at=self._due_at,
            answer_by=self._due_at if self._is_strict else min(self._due_at, ctx.now() + LOOK_S),
            journal_bytes=upkeep.bytes,
            again_from=upkeep.again_from,
            disk=upkeep.disk,
            free_bytes=max(free_bytes, upkeep.disk.usable_bytes - upkeep.total_bytes),
            is_incomplete=upkeep.is_incomplete,
            has_quarantined=upkeep.has_quarantined,
            saved=saved,
        )

    async def _look_for_lost_segments(self) -> None:
        """Check whether any segments have vanished: the disk may be a new one."""
        upkeep = self._upkeep
        try:
            there = {number for number, _ in await self._files.sizes()}
        except NotADirectoryError:
            upkeep.is_incomplete = True
            raise
        upkeep.is_incomplete = upkeep.is_incomplete or not there.issuperset(upkeep.sizes)

    def _note_start(self, start: FlushStart) -> None:
        upkeep = self._upkeep
        upkeep.is_incomplete = False
        if 0 in start.compacted:
            self._number, upkeep.again_in, upkeep.again_from = 0, self._next_number, 0
        old = (number for number in upkeep.sizes if number < self._next_number)
        if start.quarantines:
            upkeep.aside = dict.fromkeys(old, old_ending(self._node.boot)) | upkeep.aside
            upkeep.has_quarantined = True
        elif start.void_journal is VoidJournal.QUARANTINED and not upkeep.has_void_journal:
            # If there is one already, the node was never refilled, and that one has more.
            upkeep.aside = dict.fromkeys(old, old_ending(self._node.boot, VOID)) | upkeep.aside

    async def _end_void_journal(self, fate: VoidJournal) -> None:
        """Delete or hand over the journal of void replicas, before a flush needs its room."""
        await self._files.end_void(keeps=fate is VoidJournal.HAND_OVER)
        self._upkeep.has_void_journal = False
        self._upkeep.quarantined_bytes = await self._files.quarantined_bytes()

    def _write(self, ctx: _Context, *, is_last: bool) -> Steps[bool]:
        """Get the changes from the replicator, write them as one flush, and report that.

        Returns False if the replicator has begun no flush, or has not completed it. With `is_last`,
        the caller knows that this flush has all that the node will acknowledge.
        """
        changes = yield from self._ask(ctx, self._first_question(ctx))
        if changes is None:
            return False
        if changes.start is None:
            yield from self._raise_ceiling(changes.ceiling)
            return False
        self._due_at = 0.0  # if this flush does not count, the next one follows at once
        start, state, is_empty = changes.start, changes.start.state, not changes.portions
        self._note_start(start)
        if self._upkeep.has_void_journal and start.void_journal in _VOID_ENDS:
            yield partial(self._end_void_journal, start.void_journal)
        unwritten, last = list[bytes](), _NO_PORTION  # the last portion shares the moment's frame
        while True:
            for portion in changes.portions:
                if last is not _NO_PORTION:
                    unwritten.append(packed(_GOES_ON, last))
                last = portion
            if not changes.has_more:
                break
            if sum(map(len, unwritten)) >= WRITTEN_AT_ONCE:
                yield from self._append(unwritten)
                unwritten = []
            changes = yield from self._ask(ctx, ContinueTurn())
            if changes is None or changes.is_void:
                self._number = 0  # its frames would count as part of the next flush
                return False
        # With an interval of 0, every flush has all that was acknowledged. None may claim that
        # while the replicas may lack writes.
        is_last = (is_last or self._is_strict) and not state.replicas.doubt_ms
        ceiling, now = self._upkeep.saved.ceiling, ctx.now()
        adds_nothing = (
            is_empty
            and self._is_sealed
            and self._number
            and (state, is_last) == (self._in_segment, self._was_last)
            # Even without changes, a frame is due after `SIGN_S`, or for a much higher ceiling.
            and now < self._written_at + SIGN_S
            and changes.ceiling < ceiling + RAISED_BY
        )
        numbered = self._upkeep.saved.numbered
        if not adds_nothing:
            numbered += state.replicas.is_reconciled
            moment = self._moment(state, start.wall_ms, changes, numbered, is_last=is_last)
            self._written_at, ceiling = now, moment.ceiling
            yield from self._commit([*unwritten, packed(moment, last)])
            self._is_sealed, self._in_segment, self._was_last = is_empty, state, is_last
            self._peer_journals = changes.peer_journals
        if start.compacted:
            self._upkeep.again_from = start.compacted.stop
        saved = ChangesSaved(
            flush=start.flush,
            numbered=numbered,
            at=start.at,
            state=state,
            ceiling=ceiling,
            disk_s=self._disk_s(),
        )
        self._note_saved(saved)
        return True

    def _moment(
        self, state: SavedState, began_ms: int, told: ChangesToSave, numbered: int, *, is_last: bool
    ) -> Moment:
        """Return the contents of the last frame of a flush; parts that are saved are left out."""
        upkeep, before = self._upkeep, self._in_segment if self._number else SavedState()
        if upkeep.end_ms or state.replicas.may_be_compared_in(self._node.boot):
            upkeep.end_ms = max(upkeep.end_ms, self._node.environment.wall_ms())
        are_peers_saved = state.boots == before.boots and told.peer_journals is self._peer_journals
        return Moment(
            wall_ms=max((upkeep.end_ms, *self._options.ends_ms)),
            clock=told.clock,
            ring=state.ring,
            is_last=is_last,
            known_boots=() if are_peers_saved else saved_rows(told.known_boots, told.peer_journals),
            began_ms=began_ms,
            state=() if state is before else state.as_rows(),
            ceiling=max(told.ceiling, upkeep.saved.ceiling),
            aside=list(upkeep.aside.items()),
            position=(self._node.boot, numbered) if numbered else self._options.position,
        )

    def _commit(self, contents: list[bytes]) -> Steps[None]:
        """Write the last frames of a flush, so that all of the segment counts."""
        yield from self._append(contents)
        self._upkeep.last_bytes, self._before_bytes = self._upkeep.sizes[self._number], None

    def _append(self, contents: list[bytes]) -> Steps[None]:
        """Save frames in the current segment, which is begun if there is none."""
        upkeep = self._upkeep
        if not self._number:
            yield self._begin_segment
        data = b"".join([framed(each, upkeep.last_bytes) for each in contents])
        self._counters.sync_s.observe(
            (yield Append(self._number, upkeep.sizes[self._number], data))
        )
        upkeep.sizes[self._number] += len(data)
        self._counters.written.value += len(data)

    @property
    def _next_number(self) -> int:
        """The segment to begin next. The last one is begun again if nothing in it counts."""
        return self._upkeep.last + (self._before_bytes is None)

    async def _begin_segment(self) -> None:
        upkeep = self._upkeep
        await rewrite_tail(self._files, upkeep)
        head = SegmentHead(
            number=self._next_number,
            cluster=self._options.cluster,
            node_id=self._node.node_id,
            boot=self._node.boot,
            partitions=self._options.partitions,
            before_bytes=upkeep.last_bytes if self._before_bytes is None else self._before_bytes,
            boots=self._options.boots,
            ends_ms=self._options.ends_ms,
            is_strict=self._is_strict,
        )
        content = START + framed(packed_head(head), synced=0)
        await self._files.create(head.number, content)
        self._number = upkeep.last = head.number
        self._in_segment, self._was_last, self._peer_journals = SavedState(), False, ()
        upkeep.last_bytes, self._before_bytes = 0, head.before_bytes
        upkeep.sizes[head.number] = self._head_bytes = len(content)

    async def _delete(self, ctx: _Context, obsolete: list[int]) -> None:
        """Delete the segments whose states have all been saved again, the oldest first."""
        upkeep = self._upkeep
        has_old = bool(upkeep.quarantined_bytes or upkeep.aside)
        try:
            for number in obsolete:
                if number in upkeep.aside:
                    await self._files.quarantine(number, upkeep.aside[number])
                    upkeep.has_void_journal |= upkeep.aside.pop(number).endswith(VOID)
                else:
                    await self._files.delete(number)
                del upkeep.sizes[number]
                self._listed_at = -math.inf
            if upkeep.saved.at >= self._history_until:
                await self._files.delete_history()
                self._history_until = math.inf
            if has_old and self._node.environment.now() >= self._listed_at + SIGN_S:
                self._listed_at = self._node.environment.now()
                upkeep.quarantined_bytes = await self._files.quarantined_bytes()
        except OSError as error:
            self._on_failure(ctx, error)

    async def _give_up(self, ctx: _Context, error: OSError) -> None:
        """End the segment after a failure, and give back the room of all that does not count."""
        upkeep, number = self._upkeep, self._number
        self._on_failure(ctx, error)
        try:
            if error.errno in NO_SPACE:
                await self._files.delete_history()
            if number:
                size = upkeep.last_bytes or self._head_bytes
                await self._files.truncate(number, size)
                upkeep.sizes[number] = size
        except OSError:
            return  # it fails as before; the next segment says how much of this one counts
        self._measurement_due.set()

    def _on_failure(self, ctx: _Context, error: OSError) -> None:
        self._number = 0  # how much of the last segment is on the disk is unknown
        self._failures += 1
        self._counters.failures.value += 1
        reason = error.strerror or str(error)
        self._report(failure=reason)
        self._send_report()
        self._failed_at = ctx.now()
        self._remedy = disk_remedy(error.errno, self._node.node_id)
        text = f"--data-dir: {reason}: {self._remedy}; the running node then saves all changes"
        decision = Decision.DISK_FULL if error.errno in NO_SPACE else Decision.DISK_FAILING
        if self._failures == 1:
            self._node.announce(ctx, "error", text, StoryEntry(decision), kind="journal")
        else:
            self._node.log("error", text)

    def _on_success(self, ctx: _Context) -> None:
        if self._failures:
            self._failures = 0
            self._measurement_due.set()
            text = "--data-dir: the disk works again, and everything is saved"
            decision = StoryEntry(Decision.DISK_RECOVERED)
            self._node.announce(ctx, "info", text, decision, kind="journal")
