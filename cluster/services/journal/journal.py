"""The journal: keeps on a disk what the replicator holds in memory.

Twice in each `--fsync-interval` it saves the keys that have changed since the last time. No request
waits for that: the disk is only touched in a thread, and the table is read in portions between two
messages of other actors. Of a key that has changed often, only the last state is saved. So a slow
disk delays the journal, and never the node. If the disk fails, the same keys are saved again later,
in a new segment, and the room that the failed turn took is given back. Ring keeper and replicator
ask for a turn at once when a vote, a report or a reply about a reserved key waits for the disk.

With an interval of 0, the replicator holds its replies until everything that they reveal is on the
disk. Then the journal saves whenever it is asked to, and one turn serves all waiting replies. If
the disk fails, the node stops, since it could acknowledge nothing.

The rules are in `core.journal`: the files in `frames`, their meaning in `replay`, their deletion in
`upkeep`. The state that it shares with the replicator is in the ledger, which outlives this actor.
"""

import errno
import math
from collections.abc import Callable
from typing import Any, Final

import attrs
import trio

from actors import Behaviour, Context
from cluster.core.backoff import ExponentialBackoff
from cluster.core.journal.frames import START, framed
from cluster.core.journal.ledger import CEILING_MS, JournalLedger
from cluster.core.journal.replay import Moment, SegmentHead
from cluster.core.journal.saved_state import SavedState
from cluster.core.journal.upkeep import saved_at_once
from cluster.core.storage.unsaved import Portion
from cluster.core.values import COUNTER_BITS
from cluster.services.journal.contents import packed, packed_head
from cluster.services.journal.files import JournalFiles, old_ending
from cluster.services.messages.journal import ChangesSaved, GetJournal, JournalStatus
from cluster.services.node_context import NodeContext

WRITTEN_AT_ONCE: Final = 1 << 20
"""Bytes that are handed to the disk together."""

AGAIN: Final = ExponentialBackoff(0.5, 2.0)
"""Pauses before the journal tries again after its disk has failed."""


@attrs.frozen
class _Turn:
    """Time to save what has changed."""


SIGN_S: Final = 3.0
"""How often a frame shows that the journal is in use, though nothing has changed. Without this it
would look like an old copy, see `known_boots`."""

BOOTS_SAVED_S: Final = 15.0
"""How often to save the known boots of other nodes, if no node has restarted."""

STRICT_PAUSE_S: Final = 0.5
"""How often changes are saved that no reply waits for, with an interval of 0."""

LOOK_S: Final = 0.5
"""Longest pause between two checks whether the ceiling has to be raised."""

TIMER_SLACK_S: Final = 0.001
"""A turn that is due within this time begins now."""

RAISED_BY: Final = CEILING_MS * 6 // 10 << COUNTER_BITS
"""A ceiling that is higher by this much is worth a write of its own."""

_TURN: Final = _Turn()
_GOES_ON: Final = Moment(goes_on=True)


@attrs.frozen(kw_only=True)
class JournalOptions:
    """The journal's options.

    Attributes:
        cluster: name of the cluster.
        partitions: number of partitions of the ring.
        interval_s: greatest age of changes that are not on the disk, as long as that keeps up; 0:
            only changes on the disk are acknowledged.
        on_failure: called if the disk fails with an interval of 0; the node has to end.
        files: the segments.
    """

    cluster: str
    partitions: int
    interval_s: float
    files: JournalFiles
    on_failure: Callable[[str], None]


class Journal(Behaviour[Any]):
    """The actor that saves the records of this node on its disk; see the module."""

    def __init__(self, node: NodeContext, ledger: JournalLedger, options: JournalOptions) -> None:
        """Start before the replicator, and stop after it, so that its last writes are saved."""
        self._node: Final = node
        self._ledger: Final = ledger
        self._options: Final = options
        self._files: Final = options.files
        self._saving: Final = trio.Lock()
        self._is_strict: Final = ledger.is_strict
        self._is_turning = self._is_asked = False
        self._due_at = 0.0
        """When the next turn is due, on the node's clock."""
        self._written_at = self._boots_saved_at = self._listed_at = -math.inf
        self._end_ms = 0 if ledger.found is None else ledger.found.end_ms
        """The wall clock of the last frame. It never goes back, see `known_boots`."""
        self._was_last = False
        """`Moment.is_last` as it was saved last."""
        self._number = 0
        """The segment that is written; 0: the next turn begins one."""
        self._is_sealed = False
        """Whether a synced frame records that everything before it had been synced."""
        self._in_segment = SavedState()
        """The state that was saved last in this segment."""
        self._before_bytes: int | None = None
        """`SegmentHead.before_bytes` of the last segment, if this actor has begun it and nothing in
        it counts yet; else None."""
        self._head_bytes = 0
        self._is_full = False
        """Whether the last turn failed for lack of room."""
        self._failures = 0
        registry = node.registry
        registry.gauge(
            "hypercache_dist_journal_behind_seconds",
            "Age of the oldest change that may not be on the disk.",
        ).follow(self._behind_s)
        registry.gauge("hypercache_dist_journal_bytes", "Size of the journal.").follow(
            lambda: ledger.upkeep.bytes
        )
        is_damaged = ledger.found is not None and not ledger.found.is_whole
        registry.gauge(
            "hypercache_dist_journal_damaged",
            "1 if the journal was damaged at the start, so that other owners sent a part.",
        ).follow(lambda: int(is_damaged))
        registry.gauge(
            "hypercache_dist_journal_set_aside_bytes",
            "Size of the files with records that were set aside.",
        ).follow(lambda: ledger.set_aside_bytes)
        self._written: Final = registry.counter(
            "hypercache_dist_journal_written_bytes_total", "Bytes written to the journal."
        ).labels()
        self._failed: Final = registry.counter(
            "hypercache_dist_journal_failures_total",
            "How often the disk of the journal has failed.",
        ).labels()

    def _behind_s(self) -> float:
        return max(0.0, self._node.environment.now() - self._ledger.saved_at)

    async def started(self, ctx: Context[Any]) -> None:
        """Begin a segment, which records that this boot has begun, and set the timer for saving."""
        self._ledger.saved_at = self._ledger.saved_at or ctx.now()
        try:
            await self._begin_segment()
            await self._files.sync(self._number)
        except OSError as error:
            self._on_failure(error)
        self._plan_turn()
        self._wait(ctx)

    def _plan_turn(self) -> None:
        pause_s = AGAIN.pause_s(self._failures - 1) if self._failures else 0.0
        pause_s = pause_s or self._options.interval_s / 2 or STRICT_PAUSE_S
        self._due_at = self._node.environment.now() + pause_s

    def _wait(self, ctx: Context[Any]) -> None:
        ctx.set_timer("turn", min(LOOK_S, max(0.0, self._due_at - ctx.now())), _TURN)

    def receive(self, ctx: Context[Any], message: Any) -> None:
        """Begin a turn, which runs beside the mailbox, unless one is under way."""
        ledger = self._ledger
        if isinstance(message, GetJournal):
            size = ledger.upkeep.bytes
            ctx.reply(JournalStatus(self._behind_s(), size, ledger.failure, ledger.set_aside_bytes))
            return
        if message is not _TURN and not self._failures:
            self._is_asked = True
        if not self._is_turning:
            self._is_turning = True
            ctx.start_task(self._turn, ctx)

    async def _turn(self, ctx: Context[Any]) -> None:
        ledger = self._ledger
        is_awaited = ledger.awaited_turn > ledger.saved_turn and not self._failures
        if ctx.now() + TIMER_SLACK_S < self._due_at and not (self._is_asked or is_awaited):
            await self._raise_ceiling()
        else:
            self._is_asked = True
        while self._is_asked:
            self._is_asked = False
            await self._save(is_last=False)
            self._plan_turn()
            is_awaited = self._is_strict and ledger.next_saved > ledger.saved_turn
            self._is_asked = (self._is_asked or is_awaited) and not ledger.failure
        self._is_turning = False
        self._wait(ctx)

    async def stopping(self, ctx: Context[Any]) -> None:
        """Save the rest: the replicator has ended."""
        ctx.cancel_timer("turn")
        await self._save(is_last=True)

    async def _raise_ceiling(self) -> None:
        """Save a higher ceiling between two turns that are far apart, if it is time."""
        ledger = self._ledger
        async with self._saving:
            ceiling = ledger.next_ceiling()
            if self._failures or not self._number or ceiling < ledger.ceiling + RAISED_BY:
                return
            try:
                await self._commit([packed(Moment(goes_on=True, ceiling=ceiling), Portion())])
            except OSError as error:
                await self._give_up(error)
                self._plan_turn()
                return
            ledger.ceiling = ceiling
            self._tell("replicator")

    def _tell(self, actor: str) -> None:
        self._node.actor(actor).tell_control(ChangesSaved(self._ledger.saved_turn))

    # ------------------------------------------------------------------ one turn

    async def _save(self, *, is_last: bool) -> None:
        """Save what has changed. If the disk fails, it is saved in a later turn."""
        ledger = self._ledger
        async with self._saving:
            if not ledger.is_open:
                return
            before, ceiling, saved_turn = ledger.saved, ledger.ceiling, ledger.saved_turn
            try:
                while True:
                    await self._plan()
                    began_at = self._node.environment.now()
                    ledger.unsaved.begin()
                    ledger.turn += 1
                    if await self._write(is_last=is_last):
                        break
                    ledger.unsaved.failed()
            except OSError as error:
                ledger.unsaved.failed()
                await self._give_up(error)
                return
            except BaseException:
                ledger.unsaved.failed()
                self._number, self._before_bytes = 0, None  # a thread may still write to it
                raise
            ledger.unsaved.saved()
            ledger.saved_at, ledger.saved_turn = began_at, ledger.turn
            if not is_last:
                is_awaited = self._is_strict or ledger.awaited_turn > saved_turn
                if is_awaited or (before, ceiling) != (ledger.saved, ledger.ceiling):
                    self._tell("replicator")
                if before.vote != ledger.saved.vote:
                    self._tell("ring_keeper")
            self._on_success()
            await self._delete()

    async def _plan(self) -> None:
        """Begin a new segment if it is time, and choose partitions that are saved again.

        These are all partitions if segments have vanished: the disk may have been replaced. If all
        partitions are saved anyway, the earlier segments are not needed any more.
        """
        ledger = self._ledger
        table, upkeep = ledger.table, ledger.upkeep
        assert table is not None, "there is something to save"
        if self._number and upkeep.is_full(self._number):
            self._number = 0
        if not self._number:
            there = {number for number, _ in await self._files.sizes()}
            ledger.is_incomplete = ledger.is_incomplete or not there.issuperset(upkeep.sizes)
        held, retired, changed = table.statistics(), table.retired_registers, len(ledger.unsaved)
        records, table_bytes = held.records + retired.count, held.bytes + retired.saved_bytes
        if upkeep.is_due(records, table_bytes, changed, is_full=self._is_full):
            self._number = 0
            upkeep.begin(self._next_number)
        if ledger.sets_aside:
            ledger.sets_aside, ledger.is_incomplete = False, True
            old = (number for number in upkeep.sizes if number < self._next_number)
            ledger.aside = dict.fromkeys(old, old_ending(self._node.boot)) | ledger.aside
        if ledger.is_incomplete:
            ledger.is_incomplete = False
            ledger.unsaved.note_partitions(range(table.partitions))
        if ledger.unsaved.partitions == table.partitions:
            self._number = 0
            upkeep.begin(self._next_number, done=table.partitions)
        again = saved_at_once(records, table_bytes, changed)
        ledger.unsaved.note_partitions(upkeep.next_partitions(table, again))

    async def _write(self, *, is_last: bool) -> bool:
        """Write the turn that has just begun.

        Returns:
            False if it does not count, since copies were dropped while it was written: its state
            would call them whole.
        """
        ledger, table = self._ledger, self._ledger.table
        assert table is not None, "there is something to save"
        waiting: list[bytes] = []
        size, is_empty = 0, True
        state, drops, began_ms = ledger.state(), ledger.drops, self._node.environment.wall_ms()
        for portion in ledger.unsaved.portions(table):
            is_empty = False
            waiting.append(packed(_GOES_ON, portion))
            size += len(waiting[-1])
            if size >= WRITTEN_AT_ONCE:
                await self._append(waiting)
                waiting, size = [], 0
            await trio.lowlevel.checkpoint()
        if ledger.drops != drops:
            return False
        is_last = (is_last or self._is_strict) and not state.copies.doubt_ms
        ceiling, now = ledger.next_ceiling(), self._node.environment.now()
        is_same = self._number and (state, is_last) == (self._in_segment, self._was_last)
        is_recent = now < self._written_at + SIGN_S and ceiling < ledger.ceiling + RAISED_BY
        if is_empty and self._is_sealed and is_same and is_recent:
            return True
        self._written_at = now
        moment = self._moment(state, began_ms, ceiling, is_last=is_last)
        await self._commit([*waiting, packed(moment, Portion())])
        ledger.saved, ledger.ceiling = state, moment.ceiling
        self._is_sealed, self._in_segment, self._was_last = is_empty, state, is_last
        return True

    def _moment(self, state: SavedState, began_ms: int, ceiling: int, *, is_last: bool) -> Moment:
        """Return the contents of the last frame of a turn; parts that are saved are left out."""
        ledger, before = self._ledger, self._in_segment if self._number else SavedState()
        now = self._node.environment.now()
        self._end_ms = max(self._end_ms, self._node.environment.wall_ms())
        is_known = state.boots == before.boots and now < self._boots_saved_at + BOOTS_SAVED_S
        if not is_known:
            self._boots_saved_at = now
        return Moment(
            wall_ms=self._end_ms,
            clock=0 if ledger.clock is None else ledger.clock.last,
            ring=state.ring,
            is_last=is_last,
            known_boots=() if is_known else ledger.known_boots.as_rows(),
            began_ms=began_ms,
            state=() if state == before else (state.copies.as_row(), state.vote),
            ceiling=max(ceiling, ledger.ceiling),
            aside=list(ledger.aside.items()),
        )

    async def _commit(self, contents: list[bytes]) -> None:
        """Write frames, and wait until the whole segment is on the disk."""
        await self._append(contents)
        await self._files.sync(self._number)
        self._ledger.last_bytes, self._before_bytes = self._ledger.upkeep.sizes[self._number], None

    async def _append(self, contents: list[bytes]) -> None:
        """Write frames to the current segment, or to a new one."""
        ledger = self._ledger
        if not self._number:
            await self._begin_segment()
        data = b"".join([framed(each, ledger.last_bytes) for each in contents])
        await self._files.append(self._number, data)
        ledger.upkeep.sizes[self._number] += len(data)
        self._written.value += len(data)

    @property
    def _next_number(self) -> int:
        """The segment to begin next. The last one is begun again if nothing in it counts."""
        return self._ledger.last + (self._before_bytes is None)

    async def _begin_segment(self) -> None:
        ledger = self._ledger
        head = SegmentHead(
            number=self._next_number,
            cluster=self._options.cluster,
            node_id=self._node.node_id,
            boot=self._node.boot,
            partitions=self._options.partitions,
            before_bytes=ledger.last_bytes if self._before_bytes is None else self._before_bytes,
            boots=() if ledger.found is None else ledger.found.boots,
            is_strict=self._is_strict,
        )
        content = START + framed(packed_head(head), 0)
        await self._files.create(head.number, content)
        self._number = ledger.last = head.number
        self._in_segment, self._was_last = SavedState(), False
        ledger.last_bytes, self._before_bytes = 0, head.before_bytes
        ledger.upkeep.sizes[head.number] = self._head_bytes = len(content)

    async def _delete(self) -> None:
        """Delete the segments whose states have all been saved again, the oldest first."""
        ledger = self._ledger
        assert ledger.table is not None, "there is something to save"
        has_old = bool(ledger.set_aside_bytes or ledger.aside)
        try:
            for number in ledger.upkeep.obsolete(ledger.table.partitions):
                if number in ledger.aside:
                    await self._files.set_aside(number, ledger.aside[number])
                    del ledger.aside[number]
                else:
                    await self._files.delete(number)
                ledger.upkeep.deleted(number)
                self._listed_at = -math.inf
            if has_old and self._node.environment.now() >= self._listed_at + SIGN_S:
                self._listed_at = self._node.environment.now()
                ledger.set_aside_bytes = await self._files.set_aside_bytes()
        except OSError as error:
            self._on_failure(error)

    async def _give_up(self, error: OSError) -> None:
        """End the segment after a failure, and give back the room of all that does not count."""
        ledger, number = self._ledger, self._number
        self._on_failure(error)
        if number:
            size = ledger.last_bytes or self._head_bytes
            try:
                await self._files.truncate(number, size)
            except OSError:
                return  # it fails as before; the next segment says how much of this one counts
            ledger.upkeep.sizes[number] = size

    def _on_failure(self, error: OSError) -> None:
        self._number = 0  # how much of the last segment is on the disk is unknown
        self._failures += 1
        self._is_full = error.errno in {errno.ENOSPC, errno.EDQUOT}
        self._failed.value += 1
        self._ledger.failure = reason = error.strerror or str(error)
        text = (
            f"--data-dir: {reason}: the node continues, and saves all changes once the disk "
            "works again"
        )
        if self._is_strict:
            self._options.on_failure(
                f"--data-dir: {reason}: with --fsync-interval 0 a node stops when its disk fails"
            )
            return
        self._node.log("error", text)
        if self._failures == 1:
            self._node.happened("journal", self._node.node_id, text)

    def _on_success(self) -> None:
        if self._failures:
            self._failures, self._ledger.failure, self._is_full = 0, "", False
            text = "--data-dir: the disk works again, and everything is saved"
            self._node.log("info", text)
            self._node.happened("journal", self._node.node_id, text)
