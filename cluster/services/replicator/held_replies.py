"""Holds replies until the disk has everything that they reveal.

A reply may acknowledge a write, or reveal a value. So with `--fsync-interval 0` it leaves only once
everything that this node held at that moment is on its disk. Then even a crash of all nodes loses
nothing that a client has received. Requests to other nodes do not wait: those nodes save the
records before they acknowledge them.

With any other interval the same holds for replies about reserved keys (`core.reserved_keys`), which
wait only for the keys that they are about.

While the disk is busy, the replies of many batches wait together for the journal's next flush. If
the disk hangs, replies are dropped after `HELD_MAX_S`: their requests have timed out by then.

The journal saves changes in numbered *flushes*. *Answers* go to peers, and *replies* to clients.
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
from cluster.core.replicator.common.own_replicas import OwnReplicas
from cluster.core.reserved_keys import PREFIX, reserved_prefix
from cluster.core.storage.promises import AWAITED
from cluster.services.hops import flush_id
from cluster.services.replicator.mail import AnswersByNode, RepliesBySession

HELD_MAX_S: Final = 60.0
"""How long replies are held: as long as a request may take."""
TRACED_S: Final = 0.001
"""The time that saving takes outside the disk is traced from this length on."""
STUCK_S: Final = 1.0
"""A disk for which a reply has waited so long counts as stuck."""


@attrs.frozen
class ReplyBatch:
    """The replies of one batch of mail.

    Attributes:
        flush: the flush of the journal after which they may leave.
        at: when they were made, in seconds on the node's clock.
        answers: for peers, by node.
        replies: for clients, by session.
        disk_s: `ChangesSaved.disk_s` when they were made.
    """

    flush: int
    at: float
    answers: AnswersByNode
    replies: RepliesBySession
    disk_s: float

    def trace_wait(self, trace: TraceLog, actor: str, took_s: float, disk_s: float) -> None:
        """Trace the wait of each request in two parts: for the disk, and for the journal's flush.

        Args:
            trace: the node's trace.
            actor: path of the actor that has waited.
            took_s: the whole wait.
            disk_s: the total time that the disk has worked, by the report that ends the wait.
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
        """Yield the chain and the id by which the trace knows each answered request.

        The chain is the id of a client's request. The round of a peer has none, which 0 stands for.
        """
        for answers in self.answers.values():
            yield from ((0, each.round_id) for each in answers if isinstance(each, NodeReply))
        for session_id, replies in self.replies.items():
            for each in replies:
                # On the direct path, a client gets the same kind of reply as a coordinator.
                number = each.round_id if isinstance(each, NodeReply) else each.request_id
                chain = chain_of(session_id, number)
                yield chain, chain


class HeldReplies:
    """The replies of one node that wait for its disk."""

    def __init__(self, ledger: JournalLedger) -> None:
        """Start without replies. The ledger has the number of the last flush on the disk."""
        self._ledger: Final = ledger
        self._held = deque[ReplyBatch]()

    def __len__(self) -> int:
        """Number of batches that wait."""
        return len(self._held)

    def is_stuck(self, now: float) -> bool:
        """Whether the disk fails, or replies have waited for it too long."""
        return bool(
            self._ledger.saved.failure or (self._held and now - self._held[0].at >= STUCK_S)
        )

    def hold_all(self, answers: AnswersByNode, replies: RepliesBySession, now: float) -> bool:
        """Have all changes saved, and hold these replies until then. Returns whether any wait."""
        flush = self._ledger.next_saved
        self._ledger.await_flush(flush)
        return bool(answers or replies) and self.hold(flush, answers, replies, now)

    def hold(
        self, flush: int, answers: AnswersByNode, replies: RepliesBySession, now: float
    ) -> bool:
        """Hold replies if a flush is not on the disk yet. Returns whether they are held."""
        if flush <= self._ledger.saved.flush:
            return False
        self._ledger.await_flush(flush)
        while self._held and now - self._held[0].at > HELD_MAX_S:
            self._held.popleft()  # its requests have timed out
        self._held.append(ReplyBatch(flush, now, answers, replies, self._ledger.saved.disk_s))
        return True

    def release(self, flush: int) -> list[ReplyBatch]:
        """Take the replies that waited for this flush or an earlier one."""
        due = [batch for batch in self._held if batch.flush <= flush]
        if due:
            self._held = deque(batch for batch in self._held if batch.flush > flush)
        return due


class ReservedReplies:
    """Picks the replies about reserved keys, on a node whose other replies do not wait.

    The keys of a round are all reserved or all ordinary, so its first key tells which. While the
    disk is stuck, this node coordinates without its own replicas, and has nothing to wait for.

    Attributes:
        sessions: of the node's own actor for ordered databases.
    """

    def __init__(
        self, ledger: JournalLedger, held: HeldReplies, time: BatchTime, replicas: OwnReplicas
    ) -> None:
        self._ledger: Final = ledger
        self._held: Final = held
        self._time: Final = time
        self._replicas: Final = replicas
        self._abstained: Final[set[tuple[int, int]]] = set()
        """Session and id of the open requests during all of which the disk has been stuck."""
        self.sessions: Final[set[int]] = set()
        self._flush = 0
        """The flush that the replies to these sessions wait for."""

    def asked(self, session_id: int, requests: Iterable[ClientRequest | AboutRequests]) -> None:
        """Note the requests of a session for ordered databases, before they begin.

        This also tells the coordinator whether the disk is stuck. If it is, the own replicas
        abstain from these requests, so their replies need not wait for the disk.
        """
        self.sessions.add(session_id)
        self._replicas.note_disk(is_stuck=self._held.is_stuck(self._time.now))
        if not self._replicas.is_disk_stuck:
            self._abstained.clear()  # from now on the own replicas may count in open requests, too
            return
        ids = (each.request_id for each in requests if not isinstance(each, AboutRequests))
        self._abstained.update((session_id, each) for each in ids)

    def hold_answer(self, node: str, message: NodeRequest, answer: NodeReply, now: float) -> bool:
        """Hold the answer to a peer if it has to wait. Returns whether it is held."""
        if not _needs_disk(message) or answer.refused:
            return False
        flush = self._ledger.flush_of(message.keys)
        return self._held.hold(flush, answers={node: [answer]}, replies={}, now=now)

    def hold_own(self, output: Effects | None, replies: RepliesBySession, now: float) -> None:
        """Take out of `replies` those that must wait, since the own replica may count in them."""
        if output is not None:
            self._note_output(output)
        for session_id in [each for each in replies if each in self.sessions]:
            free = self._hold_of_session(session_id, replies.pop(session_id), now)
            if free:
                replies[session_id] = free

    def _note_output(self, output: Effects) -> None:
        """Note the flush that saves the reserved keys of finished requests.

        What is sent to other owners now is saved here at the same time.
        """
        ledger = self._ledger
        for messages in output.sends.values():
            for message in filter(_needs_disk, messages):
                ledger.await_flush(ledger.flush_of(message.keys))
        for done in output.finished:
            if reserved_prefix(done.keys[0]) == PREFIX:
                self._flush = max(self._flush, ledger.flush_of(done.keys))

    def _hold_of_session(
        self, session_id: int, replies: list[ClientReply | ReplicaReply], now: float
    ) -> list[ClientReply | ReplicaReply]:
        """Hold the replies to one session that have to wait. Returns those that may leave now."""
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
            if not is_held:  # the disk has that flush already
                free += need_disk
        return free


def _needs_disk(message: NodeRequest) -> bool:
    """Whether the answer to a message has to wait for the disk.

    It has to if it counts in a quorum for reserved keys. The ack of a write that no client waits
    for, such as a hint or a repair, counts in none.
    """
    if not message.keys or reserved_prefix(message.keys[0]) != PREFIX:
        return False
    return not isinstance(message, ReplicaWrite) or message.origin in AWAITED
