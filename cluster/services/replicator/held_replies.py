"""Holds replies until the data that they expose is on disk.

A reply may acknowledge a write or return a value. With `--fsync-interval 0`, each reply waits until
all changes made before it have been saved. Even a crash of all nodes then loses nothing that a
client has seen. Requests to other nodes do not wait, because those nodes save the records before
acknowledging them.

With any other interval, only replies about reserved keys (`core.reserved_keys`) are held, and they
wait only until those keys are saved.

While the disk is busy, replies from many batches wait for the same flush. If the disk hangs,
replies are dropped after `HELD_MAX_S`, by which time their requests have timed out.

Flushes are numbered consecutively. *Answers* go to peers, and *replies* to clients.
"""

from collections import deque
from collections.abc import Iterable, Iterator
from typing import Final

import attrs

from actors import TraceLog
from cluster.core.journal.ledger import JournalLedger
from cluster.core.messages.operations import (
    AboutRequests,
    ClientReply,
    ClientRequest,
    ReplicaReply,
    ReplicaWrite,
    chain_of,
)
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.output import Effects, NodeReply, NodeRequest
from cluster.core.replicator.own_replicas import OwnReplicas
from cluster.core.reserved_keys import PREFIX, reserved_prefix
from cluster.core.storage.promises import AWAITED
from cluster.services.hops import flush_id
from cluster.services.replicator.destinations import AnswersByNode, RepliesBySession

HELD_MAX_S: Final = 60.0
"""Age at which held replies may be dropped; equal to the longest request timeout."""
TRACED_S: Final = 0.001
"""The part of a wait that is not disk I/O is traced only if it lasts at least this long."""
STUCK_S: Final = 1.0
"""The disk counts as stuck once a reply has waited this long."""


@attrs.frozen
class ReplyBatch:
    """Answers and replies that are held together.

    Attributes:
        flush: the journal flush that they wait for.
        at: their creation time, in seconds on the node's clock.
        answers: for peers, by node.
        replies: for clients, by session.
        disk_s: the value of `ChangesSaved.disk_s` at their creation.
    """

    flush: int
    at: float
    answers: AnswersByNode
    replies: RepliesBySession
    disk_s: float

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
        for chain, cause in self.requests():
            if trace.hops:
                trace.hops.lead(cause, flush_id(trace, self.flush))
            if rest_s >= TRACED_S:
                trace.add(
                    "wait", actor, "journal", chain=chain, cause=cause, took=rest_s, ago=on_disk_s
                )
            trace.add("wait", actor, "disk", chain=chain, cause=cause, took=on_disk_s)

    def requests(self) -> Iterator[tuple[int, int]]:
        """Yield the `chain` and `cause` with which to trace each answered request.

        For a client's request, both values are its trace id. For a peer's request, `chain` is 0 and
        `cause` is the round id.
        """
        for answers in self.answers.values():
            yield from ((0, each.round_id) for each in answers if isinstance(each, NodeReply))
        for session_id, replies in self.replies.items():
            for each in replies:
                # A client on the direct path receives a `NodeReply`, just as a coordinator would.
                number = each.round_id if isinstance(each, NodeReply) else each.request_id
                chain = chain_of(session_id, number)
                yield chain, chain


class HeldReplies:
    """The queue of replies that are waiting for the disk."""

    def __init__(self, ledger: JournalLedger) -> None:
        """Start with an empty queue. `ledger` tracks which flushes are on disk."""
        self._ledger: Final = ledger
        self._held = deque[ReplyBatch]()

    def __len__(self) -> int:
        """Return the number of held batches."""
        return len(self._held)

    def is_stuck(self, now: float) -> bool:
        """Whether the disk is failing, or a held reply has waited at least `STUCK_S`."""
        return bool(
            self._ledger.saved.failure or (self._held and now - self._held[0].at >= STUCK_S)
        )

    def hold_all(self, answers: AnswersByNode, replies: RepliesBySession, now: float) -> bool:
        """Request a flush of all changes, and hold the replies until that flush completes.

        Return whether any replies or answers are held.
        """
        flush = self._ledger.next_saved
        self._ledger.await_flush(flush)
        return bool(answers or replies) and self.hold(flush, answers, replies, now)

    def hold(
        self, flush: int, answers: AnswersByNode, replies: RepliesBySession, now: float
    ) -> bool:
        """Hold replies unless `flush` is already on disk. Return whether they are held."""
        if flush <= self._ledger.saved.flush:
            return False
        self._ledger.await_flush(flush)
        while self._held and now - self._held[0].at > HELD_MAX_S:
            self._held.popleft()  # its requests have timed out
        self._held.append(ReplyBatch(flush, now, answers, replies, self._ledger.saved.disk_s))
        return True

    def release(self, flush: int) -> list[ReplyBatch]:
        """Remove and return the batches that waited for this flush or an earlier one."""
        due = [batch for batch in self._held if batch.flush <= flush]
        if due:
            self._held = deque(batch for batch in self._held if batch.flush > flush)
        return due


class ReservedReplies:
    """Holds the replies about reserved keys, on a node that sends other replies immediately.

    A round's keys are either all reserved or all ordinary, so only the first key is checked. While
    the disk is stuck, this node coordinates requests without counting its own replicas, so its
    replies need not wait.

    Attributes:
        sessions: the session ids used by this node's `ordered` actor.
    """

    def __init__(
        self, ledger: JournalLedger, held: HeldReplies, time: BatchTime, replicas: OwnReplicas
    ) -> None:
        self._ledger: Final = ledger
        self._held: Final = held
        self._time: Final = time
        self._replicas: Final = replicas
        self._abstained: Final[set[tuple[int, int]]] = set()
        """The session and request ids of open requests in which the local replicas have not voted,
        because the disk has been stuck since they began."""
        self.sessions: Final[set[int]] = set()
        self._flush = 0
        """The flush that replies to `sessions` must wait for."""

    def asked(self, session_id: int, requests: Iterable[ClientRequest | AboutRequests]) -> None:
        """Register requests from the `ordered` actor, before they are submitted.

        This also tells the coordinator whether the disk is stuck. If so, the local replicas do not
        vote in these requests, and the replies need not wait for the disk.
        """
        self.sessions.add(session_id)
        self._replicas.note_disk(is_stuck=self._held.is_stuck(self._time.now))
        if not self._replicas.is_disk_stuck:
            self._abstained.clear()  # the local replicas may now vote in open requests too
            return
        ids = (each.request_id for each in requests if not isinstance(each, AboutRequests))
        self._abstained.update((session_id, each) for each in ids)

    def hold_answer(self, node: str, message: NodeRequest, answer: NodeReply, now: float) -> bool:
        """Hold an answer to a peer if it must wait for the disk. Return whether it is held."""
        if not _needs_disk(message) or answer.refused:
            return False
        flush = self._ledger.flush_of(message.keys)
        return self._held.hold(flush, answers={node: [answer]}, replies={}, now=now)

    def hold_own(self, output: Effects | None, replies: RepliesBySession, now: float) -> None:
        """Hold the replies that may depend on unsaved records, and remove them from `replies`."""
        if output is not None:
            self._note_output(output)
        for session_id in [each for each in replies if each in self.sessions]:
            free = self._hold_for_session(session_id, replies.pop(session_id), now)
            if free:
                replies[session_id] = free

    def _note_output(self, output: Effects) -> None:
        """Record which flush saves the reserved keys of finished requests.

        Also request a flush for keys that are being sent to other owners, so that all owners save
        them in parallel.
        """
        ledger = self._ledger
        for messages in output.sends.values():
            for message in filter(_needs_disk, messages):
                ledger.await_flush(ledger.flush_of(message.keys))
        for done in output.finished:
            if reserved_prefix(done.keys[0]) == PREFIX:
                self._flush = max(self._flush, ledger.flush_of(done.keys))

    def _hold_for_session(
        self, session_id: int, replies: list[ClientReply | ReplicaReply], now: float
    ) -> list[ClientReply | ReplicaReply]:
        """Hold a session's replies that must wait, and return those that can be sent now."""
        free: list[ClientReply | ReplicaReply] = []
        need_disk: list[ClientReply | ReplicaReply] = []
        for reply in replies:
            assert not isinstance(reply, ReplicaReply), "ordered databases take no direct path"
            request = session_id, reply.request_id
            if request in self._abstained:
                self._abstained.remove(request)
                free.append(reply)
            else:
                need_disk.append(reply)
        if need_disk:
            to_hold = {session_id: need_disk}
            is_held = self._held.hold(self._flush, answers={}, replies=to_hold, now=now)
            if not is_held:  # that flush is already on disk
                free += need_disk
        return free


def _needs_disk(message: NodeRequest) -> bool:
    """Whether the answer to a message must wait for the disk.

    An answer must wait if it counts towards a quorum for reserved keys. The ack of a background
    write, such as a hint or a repair, need not wait.
    """
    if not message.keys or reserved_prefix(message.keys[0]) != PREFIX:
        return False
    return not isinstance(message, ReplicaWrite) or message.origin in AWAITED
