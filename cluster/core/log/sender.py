"""Sends a leader's requests to its followers: entries, copies, heartbeats and their repeats.

It decides what leaves, when, and by which way, but never what is committed; see `quorum`.
"""

from collections.abc import Callable, Sequence
from math import inf
from typing import Final

import attrs

from cluster.core.log.comparison import RowComparison
from cluster.core.log.copying import OutgoingCopy
from cluster.core.log.entries import START, Position
from cluster.core.log.flows import Flow
from cluster.core.log.follower import (
    HEARTBEAT_S,
    LAG_S,
    PROBE_MAX_S,
    RELAYS_AFTER_S,
    STALLED_S,
    Follower,
    FollowerState,
    SentRequest,
)
from cluster.core.log.host import LogHost
from cluster.core.log.messages import (
    EntryPiece,
    LogAppend,
    LogCopy,
    LogStatus,
    LogStep,
    request_id,
)
from cluster.core.log.quorum import Quorum
from cluster.core.log.relays import DIRECT, send_by, ways_to
from cluster.core.log.replica import LogReplica
from cluster.core.log.reports import LogEvent
from cluster.core.owners.memory_sizes import UNLIMITED_BYTES
from cluster.core.types import NodeId

COPY_BYTES_S: Final = 64 << 20
"""The highest rate of a copy."""
STAGE_SHARE: Final = 4
"""A stage of a copy has this share of the entries that are always kept. Fewer bytes than that are
written meanwhile, but small entries take several times their size in memory."""
DISK_BYTES_S: Final = 8 << 20
"""A round gets a further second for so many bytes that an owner has to save."""


class LogSender:
    """See the module.

    Attributes:
        has_only_steps: whether the present round has sent steps, and no other requests.
        urgent: the owners that the present round waits for.
        give_up_at: when that round fails. Large transfers that make progress put it off.
        more_s: the time that a round gets for slow disks.
        last_large: of the last entry that needed several messages, the position before it and
            its size. It is kept in addition for an owner that catches up.
    """

    def __init__(
        self,
        host: LogHost,
        replica: LogReplica,
        quorum: Quorum,
        comparison: RowComparison,
        on_late: Callable[[], None],
    ) -> None:
        self._on_late: Final = on_late
        self._timers: Final = replica.scheduler
        self._host: Final = host
        self._replica: Final = replica
        self._log: Final = replica.log
        self._quorum: Final = quorum
        self._comparison: Final = comparison
        self._term: Final = quorum.registration.term
        self._large_bytes: Final = host.limits.part_bytes // 8
        self.urgent: Sequence[NodeId] = ()
        self.has_only_steps = False
        self._traced: Sequence[int] = ()
        self.give_up_at, self._wakes_at = -inf, inf
        self.last_large, self._shared = (START, 0), 0
        self.more_s = 0.0
        self._number = 0
        """Of the last request to any owner."""
        self._announced = 0
        """Later requests name the present members and epoch."""
        self._flows: Final = {host.node: self._timers.start(self._keep_times())}
        """That one, and for each other owner the last flow that made its image."""

    def end(self) -> None:
        """Stop sending."""
        for flow in self._flows.values():
            self._timers.cancel(flow)

    def followers_among(self, owners: Sequence[NodeId]) -> dict[NodeId, Follower]:
        """Return the followers in a new ring. Each is due for a request."""
        known, now = self._quorum.followers, self._timers.now
        others = [each for each in owners if each != self._host.node]
        followers = {x: known.get(x) or Follower(x, now, None, self._number + 1) for x in others}
        for follower in followers.values():
            follower.due_at = now
        self.urgent, self._announced = self.urgent and others, self._number
        return followers

    def trim(self) -> None:
        """Drop old entries, but keep more of them while an owner is catching up.

        A burst of writes would otherwise make it begin again. Only a backlog that exceeds the
        rows is slower to send than a copy. It may take half of the free memory.
        """
        followers = self._quorum.followers.values()
        if not any(map(Follower.is_catching_up, followers)):
            self._replica.trim(self._shared if followers else self._log.committed)
            return
        backlog_bytes = min(self._log.table.size_bytes, self._host.memory.growth_bytes())
        previous, large_bytes = self.last_large
        more_bytes = max(large_bytes if self._log.has(previous) else 0, backlog_bytes)
        self._replica.trim(min(map(Follower.needs_after, followers)), more_bytes)
        for follower in followers:
            if follower.copy and not self._log.has(follower.copy.position):
                follower.suspend()

    # ------------------------------------------------------------------ rounds

    def begin_round(
        self, now: float, size_bytes: int, traced: Sequence[int], *, is_for_all: bool
    ) -> float:
        """Ask the members or all owners, and let others follow. Returns when answers are late."""
        followers = self._quorum.followers
        urgent = [*followers] if is_for_all else self._quorum.registration.members
        self.urgent, self._traced, late_at = urgent, traced, now + LAG_S
        timeout_s = self._host.limits.timeout_s + self.more_s
        self.give_up_at = now + timeout_s + size_bytes / DISK_BYTES_S
        self.has_only_steps = len(urgent) > 1
        needed, applied = self._number + 1, self._log.applied
        for follower in followers.values():
            follower.needed = needed
            if (status := follower.status) and status.last == applied:
                follower.current_at = now
            if follower.node in urgent:
                late_at += follower.delay_s
                if is_for_all or not self._send_step(follower, now):
                    self.has_only_steps = False
                    self.ask(follower)
            elif size_bytes and follower.due_at > now + LAG_S:
                self._plan(follower, now + LAG_S)
        return late_at

    @property
    def awaits_step(self) -> bool:
        """Whether the present round cannot end before a member has answered its step."""
        if self.has_only_steps:
            for follower in self._quorum.followers.values():
                if follower.request and follower.node in self.urgent:
                    return True
        return False

    def ask_all(self) -> None:
        """Extend the present round to all owners."""
        self.urgent, self.has_only_steps = [*self._quorum.followers], False
        for follower in self._quorum.followers.values():
            self.ask(follower)

    def announce_members(self) -> None:
        """Send all owners a request soon, since requests name the members."""
        self._announced = self._number
        for follower in self._quorum.followers.values():
            self._plan(follower, min(follower.due_at, self._timers.now + LAG_S))

    def _extend(self, unsaved_bytes: int) -> None:
        until = self._timers.now + self._host.limits.timeout_s + unsaved_bytes / DISK_BYTES_S
        self.give_up_at = max(self.give_up_at, until)

    # ------------------------------------------------------------------ answers

    def on_progress(self, node: NodeId) -> None:
        """Keep waiting while a large message to an owner makes progress."""
        if follower := self._quorum.followers.get(node):
            follower.progress_at = self._timers.now
            if follower.request and follower.request.is_large:
                self._extend(0)

    def on_answer(
        self, follower: Follower, before: LogStatus | None, status: LogStatus, way: NodeId
    ) -> None:
        """End the request under way, if there is one, and decide what to send next."""
        request = follower.request
        if way == DIRECT or request:
            follower.way = way
        if request:
            follower.end_request(self._timers.now - request.sent_at)
            if status.last == request.last:  # under load, a distant owner never has the latest one
                follower.current_at = max(follower.current_at, request.sent_at)
        if before and (before.received != status.received and status.received[1]):
            self._extend(0)
        if follower.node in self.urgent:
            was_saved = before and before.number >= follower.traced and before.saved == status.last
            if status.saved == status.last and not was_saved:
                self._trace("answer", "ok", follower)
        self._shared = min(map(Follower.needs_after, self._quorum.followers.values()))
        self._plan_after_answer(follower, status, request)
        if self._log.entries_bytes > self._host.limits.entries_bytes:
            self.trim()

    def on_stepped(self, follower: Follower, request: SentRequest, status: LogStatus) -> None:
        """Like `on_answer`, but with less to decide if the present round has sent that step."""
        if status.number < follower.needed or not self.urgent:
            self.on_answer(follower, None, status, DIRECT)
            return
        follower.current_at = now = self._timers.now
        follower.end_request(now - request.sent_at)
        self._trace("answer", "ok", follower)
        is_done = status.committed == self._log.last.index  # else a request announces the commit
        self._plan(follower, now + (HEARTBEAT_S if is_done else PROBE_MAX_S))

    def _plan_after_answer(
        self, follower: Follower, status: LogStatus, request: SentRequest | None
    ) -> None:
        now, log = self._timers.now, self._log
        is_urgent, was_copying = follower.node in self.urgent, follower.copy is not None
        if status.is_overrun:
            follower.suspend()
        if status.last == log.last and status.origin == log.origin:
            follower.current_at = now
            # Only a further request tells an owner that its copy is up to date.
            if was_copying or (is_urgent and status.number < follower.needed):
                self.ask(follower)
            else:
                # A repeat replaces a lost report of its disk, or announces the commit.
                is_saved = status.saved == log.last
                is_done = is_saved and status.committed == log.last.index
                is_awaited = is_urgent and not is_saved
                wait_s = HEARTBEAT_S if is_done else LAG_S if is_awaited else PROBE_MAX_S
                self._plan(follower, now + (min(wait_s, PROBE_MAX_S) if status.is_full else wait_s))
        elif status.is_overrun:
            self._plan(follower, now + HEARTBEAT_S)
        elif self._waits_for_room(follower, status):
            self._plan(follower, now + LAG_S)
        elif was_copying:
            sent_at = request.sent_at if request else now
            self._plan(follower, sent_at + self._host.limits.part_bytes / COPY_BYTES_S)
        elif is_urgent or (request and request.is_large) or follower.shared_with(log) is None:
            self.ask(follower)
        else:
            self._plan(follower, now + LAG_S)

    # ------------------------------------------------------------------ requests

    def _plan(self, follower: Follower, due_at: float) -> None:
        follower.due_at = due_at
        if due_at < self._wakes_at:
            self._wakes_at = due_at
            self._timers.nudge()

    def _keep_times(self) -> Flow[None]:
        """Send the requests and repeats that are due."""
        while True:
            now, followers = self._timers.now, self._quorum.followers.values()
            for follower in followers:
                if follower.due_at > now:
                    continue
                if follower.request:
                    self._repeat(follower, follower.request)
                else:
                    self.ask(follower)
            self._wakes_at = min([inf, *(each.due_at for each in followers)])
            yield self._wakes_at

    def _repeat(self, follower: Follower, request: SentRequest) -> None:
        """Ask for the answer to the request under way, if necessary on several ways."""
        host, node, now = self._host, follower.node, self._timers.now
        late_s = now - request.sent_at
        self._on_late()
        pause_max_s = PROBE_MAX_S if node in host.reachable else HEARTBEAT_S
        follower.due_at = now + min(max(LAG_S, late_s), pause_max_s)
        is_silent = late_s >= RELAYS_AFTER_S + 2 * follower.delay_s
        if request.is_large:
            is_silent = min(late_s, now - follower.progress_at) >= STALLED_S
        ways = ways_to(host, node) if is_silent else []
        self._send_append(follower, self._log.last, (), ways)

    def ask(self, follower: Follower) -> None:
        """Send the next request, unless one is under way."""
        if follower.request:
            return
        is_replaced = self._replica.promised != self._term  # its successor may have emptied the log
        if follower.state is FollowerState.IMAGING or is_replaced:
            follower.due_at = inf
            return
        log, status, now = self._log, follower.status, self._host.clock()
        if status is None or status.is_overrun or self._waits_for_room(follower, status):
            follower.number = self._number = self._number + 1
            self._send_append(follower, log.last, [])
            is_large = False
        elif after := follower.shared_with(log):
            if follower.state is not FollowerState.REPLICATING:
                follower.become(FollowerState.REPLICATING)
            pieces = follower.next_pieces(log, after, self._host.limits.part_bytes)
            is_large = sum([len(each.chunk) for each in pieces]) >= self._large_bytes
            if is_large and now < follower.progress_at + STALLED_S:
                follower.way = DIRECT  # its answers were only queued behind its own large message
            follower.number = self._number = self._number + 1
            self._send_append(follower, after, pieces)
        else:
            copy = follower.copy if follower.copy and follower.copy.can_continue(status) else None
            if not (copy and self._send_copy(follower, copy, status)):
                self._begin_image(follower, copy, in_stages=status.takes_changes)
                return
            is_large = True
        self._await_answer(follower, now, is_large=is_large)

    def _await_answer(self, follower: Follower, now: float, *, is_large: bool) -> None:
        follower.request = SentRequest(now, is_large, self._log.last)
        self._plan(follower, now + LAG_S + 2 * follower.delay_s)

    def _send_step(self, follower: Follower, now: float) -> bool:
        """Do the same as `ask` with a `LogStep`, or return False if that cannot say it all."""
        log, status, term = self._log, follower.status, self._term
        if follower.request or follower.way or follower.state is not FollowerState.REPLICATING:
            return False
        if not (status and status.takes_steps and status.number > self._announced):
            return False
        if self._replica.promised != term:  # the last entry may be its successor's
            return False
        if status.saved != (term, log.committed) or status.last != status.saved:
            return False
        chunk = b"" if status.last == log.last else log.last_chunk
        if chunk is None or len(chunk) > self._host.limits.part_bytes:
            return False
        follower.traced = follower.number = self._number = number = self._number + 1
        step = LogStep(term, log.origin, number, log.committed, self._shared, chunk)
        self._host.outbox.send(follower.node, self._replica.database, step)
        self._trace("attempt", "LogAppend", follower)
        self._await_answer(follower, now, is_large=len(chunk) >= self._large_bytes)
        return True

    def _waits_for_room(self, follower: Follower, status: LogStatus) -> bool:
        """Whether to hold back what a full owner lacks, until its caches have shrunk.

        Their evictions are in other logs, and this one could overtake them by its whole backlog.
        """
        if not (status.is_full and status.is_making_room) or follower.node in self.urgent:
            return False
        return status.cache_bytes_max == UNLIMITED_BYTES and status.last != self._log.last

    def _send_append(
        self,
        follower: Follower,
        after: Position,
        pieces: Sequence[EntryPiece],
        more_ways: Sequence[NodeId] = (),
    ) -> None:
        log, quorum = self._log, self._quorum
        append = LogAppend(
            self._term, log.origin, follower.number, after, log.committed, self._shared,
            quorum.registration.members if quorum.lives else (), quorum.owners.epoch, pieces,
            self._comparison.outvoted.get(follower.node, 0),
        )  # fmt: skip
        if follower.way and follower.direct_at <= self._timers.now:
            follower.direct_at, more_ways = self._timers.now + HEARTBEAT_S, [DIRECT, *more_ways]
        for way in dict.fromkeys((follower.way, *more_ways)):
            send_by(self._host, way, follower.node, self._replica.database, append)
        # A further request that polls the owner's disk or continues an entry is not traced.
        begins_entry = pieces and not pieces[0].at
        is_further = not begins_entry and follower.needed <= follower.traced < follower.number
        if follower.node in self.urgent and not is_further:
            follower.traced = follower.number
            self._trace("attempt", "LogAppend", follower)

    def _trace(self, kind: str, name: str, follower: Follower) -> None:
        request = request_id(self._term, follower.traced)
        for batch in self._traced:
            self._host.record(kind, name, batch, request, follower.node, 0.0)

    # ------------------------------------------------------------------ copies

    def _begin_image(
        self, follower: Follower, copy: OutgoingCopy | None, *, in_stages: bool
    ) -> None:
        """Prepare the next stage of a copy, or the first of a new one."""
        follower.become(FollowerState.IMAGING, copy)
        follower.due_at = inf
        if earlier := self._flows.get(follower.node):  # from before a ring change
            self._timers.cancel(earlier)
        stage_bytes = self._replica.entries_bytes_max // STAGE_SHARE if in_stages else inf
        self._flows[follower.node] = self._timers.start(self._make_stage(follower, stage_bytes))

    def _make_stage(self, follower: Follower, stage_bytes: float) -> Flow[None]:
        image = yield from self._replica.imaging()
        copy, has_rows = follower.copy, bool(image.table.row_count)
        if has_rows:
            self._comparison.copied[follower.node] = image.position.index
        if copy and self._log.has(copy.position):
            copy.begin_stage(image, self._log.entries_after(copy.position), stage_bytes)
        else:
            copy = OutgoingCopy(self._host.limits.part_bytes)
            copy.begin_stage(image, (), stage_bytes)
            if has_rows:
                self._host.record_event(self._replica.database, LogEvent.COPYING, follower.node)
        follower.become(FollowerState.COPYING, copy)
        self.ask(follower)

    def _send_copy(self, follower: Follower, copy: OutgoingCopy, status: LogStatus) -> bool:
        """Send the next part of a copy, or the last one again. Returns False after a stage."""
        part, registration, number = copy.part, self._quorum.registration, self._number + 1
        if part is None or copy.has_arrived(status):
            if (content := copy.take()) is None:
                return False
            part = LogCopy(
                self._term, self._log.origin, number, status.life,
                part.first if part else number, part.at + 1 if part else 0,
                follower.node in registration.members, copy.position, content.leaves,
                content.pieces, content.is_last, registration.gaps, content.changes,
            )  # fmt: skip
            self._extend(self._log.table.size_bytes if content.is_last else 0)
        follower.number = self._number = number
        copy.part = attrs.evolve(part, number=follower.number)
        send_by(self._host, follower.way, follower.node, self._replica.database, copy.part)
        return True
