"""Holds an owner's answers until the keys that they are about are on its disk.

Invariant: an answer counts towards a quorum only once its keys are saved. This applies to answers
to peers, to clients on the direct path, and to the node's own rounds. A client therefore sees
nothing at QUORUM that a crash of all nodes could undo.

Example: n1 coordinates a write. It sends the record to n2 and n3 immediately, so all three disks
sync in parallel. Its own answer is held like theirs, and the first two to be released complete the
write. If the disk of n1 hangs, these are the answers of n2 and n3.

A listing reveals deletes by omitting keys, so each of its pages waits too (`hold_listing`). It
waits only for the changes made before it was read, so that later writes cannot starve it.

With an `--fsync-interval`, only answers about reserved keys (`core.reserved_keys`) are held.

While the disk is busy, many answers wait for the same flush. If the disk hangs or fails, they are
dropped after `HELD_MAX_S`, by which time their requests have timed out, or earlier if they exceed
`HELD_BYTES_MAX`. A dropped answer is like a lost one: the request completes elsewhere or times out.

Flushes are numbered consecutively. *Answers* go to peers, and *replies* to clients.
"""

from collections import OrderedDict
from collections.abc import Iterator, Sequence
from itertools import takewhile
from math import inf
from typing import Final

import attrs

from actors import Reply, TraceLog
from actors.calls import UNFINISHED
from cluster.core.journal.ledger import JournalLedger
from cluster.core.messages.operations import (
    DirectRead,
    DirectWrite,
    ReplicaReadReply,
    ReplicaReply,
    ReplicaWrite,
    chain_of,
)
from cluster.core.messages.paxos import RegisterPromise
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.output import NodeReply, NodeRequest
from cluster.core.reserved_keys import PREFIX
from cluster.core.storage.promises import AWAITED
from cluster.core.telemetry.metrics import Registry
from cluster.errors import Unavailable
from cluster.services.hops import flush_id
from cluster.services.messages.replicator import AwaitSaved
from cluster.services.replicator.destinations import AnswersByNode, RepliesBySession

HELD_MAX_S: Final = 60.0
"""Age at which held replies may be dropped; equal to the longest request timeout."""
HELD_BYTES_MAX: Final = 32 << 20
"""Total size above which the oldest held replies are dropped, once they are `HELD_MIN_S` old."""
HELD_MIN_S: Final = 1.0
"""Younger replies are kept, so that a burst of large reads loses nothing while the disk works."""
REPLY_BYTES: Final = 1_400
"""Estimated memory of a reply without its records, if it is the only one in its batch."""
TRACED_S: Final = 0.001
"""The part of a wait that is not disk I/O is traced only if it lasts at least this long."""
OVERDUE_S: Final = 0.1
"""A longer wait is also traced while it lasts, since a disk that fails or hangs never ends it."""
PROBE_KEY: Final = PREFIX + b"probe"
"""A key that never exists. A probe has the journal save its absence."""


@attrs.define
class ReplyBatch:
    """Answers and replies that are held together.

    Attributes:
        flush: the journal flush that they wait for.
        at: their creation time, in seconds on the node's clock.
        disk_s: the value of `ChangesSaved.disk_s` at their creation.
        answers: for peers, by node.
        replies: for clients, by session.
        rounds: the ids of this node's rounds whose local answers wait.
        listings: the `AwaitSaved` and `ProbeDisk` requests that wait.
        count: the number of all these.
        size_bytes: their estimated memory.
    """

    flush: int
    at: float
    disk_s: float
    answers: AnswersByNode = attrs.field(factory=dict)
    replies: RepliesBySession = attrs.field(factory=dict)
    rounds: list[int] = attrs.field(factory=list)
    listings: list[Reply[None]] = attrs.field(factory=list)
    count: int = 0
    size_bytes: int = 0

    def trace_wait(self, trace: TraceLog, actor: str, took_s: float, disk_s: float) -> None:
        """Trace each request's wait, split into disk I/O and the rest of the flush.

        Args:
            trace: the node's trace.
            actor: path of the waiting actor.
            took_s: the total wait.
            disk_s: the cumulative disk time in the `ChangesSaved` that ended the wait.
        """
        on_disk_s = min(took_s, disk_s - self.disk_s)
        rest_s = took_s - on_disk_s
        for chain, cause in self.requests(with_own=took_s >= OVERDUE_S):
            if trace.hops:
                trace.hops.lead(cause, flush_id(trace, self.flush))
            if rest_s >= TRACED_S:
                trace.add(
                    "wait", actor, "journal", chain=chain, cause=cause, took=rest_s, ago=on_disk_s
                )
            trace.add("wait", actor, "disk", chain=chain, cause=cause, took=on_disk_s)

    def requests(self, *, with_own: bool) -> Iterator[tuple[int, int]]:
        """Yield the `chain` and `cause` with which to trace each answered request.

        For a client's request, both values are its trace id. For a peer's request, `chain` is 0 and
        `cause` is the round id. The same holds for this node's own rounds, which are left out of
        short waits to keep tracing cheap.
        """
        if with_own:
            yield from ((0, round_id) for round_id in self.rounds)
        for answers in self.answers.values():
            yield from ((0, each.round_id) for each in answers if isinstance(each, NodeReply))
        for session_id, replies in self.replies.items():
            for each in replies:
                # A client on the direct path receives a `NodeReply`, just as a coordinator would.
                number = each.round_id if isinstance(each, NodeReply) else each.request_id
                chain = chain_of(session_id, number)
                yield chain, chain


def _size_of(answer: NodeReply) -> int:
    """Estimate the memory that an answer retains: its records may be replaced in the table."""
    if isinstance(answer, (ReplicaReadReply, RegisterPromise)):
        return REPLY_BYTES + 8 * len(answer.records) + sum(map(len, filter(None, answer.records)))
    return REPLY_BYTES + sum([len(record) for _, record in answer.higher])


class HeldReplies:
    """The queue of answers that are waiting for the disk."""

    def __init__(self, ledger: JournalLedger, time: BatchTime, registry: Registry) -> None:
        """Start with an empty queue. `ledger` tracks which flushes are on disk."""
        self._ledger: Final = ledger
        self._time: Final = time
        self._held: Final = OrderedDict[tuple[int, float], ReplyBatch]()
        """The batches by flush and creation time, oldest first."""
        self._size_bytes = 0
        self._traced_until = -inf
        """The batches created up to this time have been passed to `trace_overdue`."""
        registry.gauge(
            "hypercache_dist_journal_held_reply_bytes",
            "Estimated memory of the replies that wait for the disk.",
        ).follow(lambda: self._size_bytes)
        self._dropped: Final = registry.counter(
            "hypercache_dist_journal_dropped_replies_total",
            "Replies that were dropped because too many waited for the disk, or for too long.",
        ).labels()

    def __len__(self) -> int:
        """Return the number of held batches."""
        return len(self._held)

    def is_unsaved(self, keys: Sequence[bytes]) -> bool:
        """Return whether an answer about these keys would have to wait."""
        return self._ledger.awaited_by(keys) is not None

    @property
    def may_hold_listings(self) -> bool:
        """Whether a page of a listing that is read now must be followed by `AwaitSaved`."""
        return self._ledger.is_strict and not self._ledger.unsaved.is_empty

    def trouble(self, since: float | None = None) -> str:
        """Return why the disk holds up answers, or "" if it works.

        With `since`, a disk also counts as slow if it has saved no change made after that time.
        """
        ledger, now = self._ledger, self._time.now
        if ledger.saved.failure:
            return f"its disk is failing ({ledger.saved.failure})"
        is_late = since is not None and ledger.saved.at < since
        if is_late or ledger.holds_up_quorums(now, self._time.wall_ms):
            return f"its disk is slow or hangs ({now - ledger.saved.at:.1f} s behind)"
        return ""

    def hold_listing(self, request: AwaitSaved, reply: Reply[None]) -> None:
        """Answer once the listed range is saved, or fail at once if the disk does not work."""
        ledger = self._ledger
        if not ledger.unsaved.affects_listing(request.prefixes, request.partitions):
            reply.send(None)
        elif trouble := self.trouble():
            reply.fail(Unavailable(f"it cannot list unsaved changes, because {trouble}"))
        else:
            flush = ledger.flush + 1 if len(ledger.unsaved) else ledger.flush
            self._batch_of(flush, REPLY_BYTES).listings.append(reply)

    def hold_probe(self, reply: Reply[None]) -> None:
        """Answer once the disk has saved a new change, or fail at once if it does not work."""
        if trouble := self.trouble():
            reply.fail(Unavailable(trouble))
        else:
            self._ledger.unsaved.note([PROBE_KEY])
            self._batch_of(self._ledger.flush + 1, REPLY_BYTES).listings.append(reply)

    def hold_own(self, round_id: int, keys: Sequence[bytes]) -> bool:
        """Hold the local answer in a round if it must wait. Return whether it is held."""
        batch = self._batch_for(keys)
        if batch is not None:
            batch.rounds.append(round_id)
        return batch is not None

    def hold_answer(self, node: str, request: NodeRequest, answer: NodeReply) -> bool:
        """Hold an answer to a peer if it must wait. Return whether it is held."""
        # With an interval, acks of hints and repairs do not wait: they count towards no quorum.
        is_background = isinstance(request, ReplicaWrite) and request.origin not in AWAITED
        if answer.refused or (is_background and not self._ledger.is_strict):
            return False
        batch = self._batch_for(request.keys, answer)
        if batch is not None:
            batch.answers.setdefault(node, []).append(answer)
        return batch is not None

    def hold_direct(
        self, session_id: int, request: DirectRead | DirectWrite, reply: ReplicaReply
    ) -> bool:
        """Hold a reply on the direct path if it must wait. Return whether it is held."""
        if reply.refused or (isinstance(request, DirectRead) and request.is_at_one):
            return False
        batch = self._batch_for(request.keys, reply)
        if batch is not None:
            batch.replies.setdefault(session_id, []).append(reply)
        return batch is not None

    def _batch_for(
        self, keys: Sequence[bytes], answer: NodeReply | None = None
    ) -> ReplyBatch | None:
        """Request the flush that saves these keys, and return its batch; None if none is needed."""
        flush = self._ledger.awaited_by(keys)
        if flush is None:
            return None
        return self._batch_of(flush, REPLY_BYTES if answer is None else _size_of(answer))

    def _batch_of(self, flush: int, size_bytes: int) -> ReplyBatch:
        """Return the batch for a reply of this size, and count the reply."""
        held, now = self._held, self._time.now
        if (batch := held.get((flush, now))) is None:
            self._ledger.await_flush(flush)
            batch = held[flush, now] = ReplyBatch(flush, now, self._ledger.saved.disk_s)
        batch.count += 1
        batch.size_bytes += size_bytes
        self._size_bytes += size_bytes
        while now - (oldest := next(iter(held.values()))).at > (
            HELD_MIN_S if self._size_bytes > HELD_BYTES_MAX else HELD_MAX_S
        ):
            del held[oldest.flush, oldest.at]
            self._size_bytes -= oldest.size_bytes
            self._dropped.value += oldest.count
        return batch

    def trace_overdue(self, trace: TraceLog, actor: str) -> None:
        """Trace the waits that have become overdue since the last call, as unfinished."""
        now, since = self._time.now, self._traced_until
        self._traced_until = now - OVERDUE_S
        for batch in takewhile(lambda each: each.at > since, reversed(self._held.values())):
            if batch.at > self._traced_until:
                continue
            for chain, cause in batch.requests(with_own=True):
                took_s = now - batch.at
                trace.add(
                    "wait", actor, "disk", chain=chain, cause=cause, took=took_s, outcome=UNFINISHED
                )

    def release(self, flush: int) -> list[ReplyBatch]:
        """Remove and return the batches that waited for this flush or an earlier one."""
        due = [batch for batch in self._held.values() if batch.flush <= flush]
        for batch in due:
            del self._held[batch.flush, batch.at]
            self._size_bytes -= batch.size_bytes
        return due
