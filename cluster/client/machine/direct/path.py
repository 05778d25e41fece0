"""The direct path: the client sends to a key's replicas and counts their answers itself.

Skipping the coordinator saves one hop in each direction, and halves the work for a batch.

A round (`rounds`) sends each node one message with the keys that it owns. Concurrent single-key
operations share a round, and a batch uses one per thousand keys. A round has these stages:

* unsent: more keys can join it (`unsent`),
* open: it has been sent, and callers are waiting for the answers,
* done (writes only): every caller has its outcome, and only stragglers have yet to answer,
* closed: further answers are ignored.

The client handles only the common cases: a write that enough owners accept, restamped if a majority
refuses the first stamp, and a read whose answers all agree. Everything else is handed over to a
coordinator through `in_flight.operations`: unreachable, recovering, late or refusing owners,
answers that differ or are stale for the session, registers, and ring changes.

A handed-over write carries the stamps that were already tried (`BatchOperation.tried`), because an
owner may have stored it. The coordinator continues with the latest stamp.

If owners are late or overloaded, a hand-over makes busy nodes repeat work, so it counts as a retry
(`in_flight.budget`). When the budget is empty, a late round waits until half of its time has
passed, and a refused round fails unless enough other owners have had no recent refusals.

An owner that does not acknowledge a completed write may have missed it. The client then asks an
owner that has the write to keep a hint. If the client exits first, the effect is the same as when a
coordinator exits.
"""

from collections.abc import Callable, Iterable, Sequence
from math import inf
from typing import Any, Final

from cluster.client.machine.direct.choice import PathChoice, suits_direct_path
from cluster.client.machine.direct.cluster_clock import ClusterClock, SessionStamps
from cluster.client.machine.direct.outcomes import DirectOutcomes
from cluster.client.machine.direct.owners import OwnerChoice
from cluster.client.machine.direct.rounds import (
    NOT_SENT,
    AnswerFindings,
    DirectReads,
    DirectRound,
    Way,
)
from cluster.client.machine.direct.unsent import UnsentRounds
from cluster.client.machine.health import ResponseTimes
from cluster.client.machine.in_flight.operations import OperationsInFlight
from cluster.client.machine.in_flight.refusals import RefusedKey, refusal_of
from cluster.client.machine.in_flight.requests import Piece
from cluster.client.machine.links import ClientLink
from cluster.client.machine.operation import (
    BatchOperation,
    ReadOperation,
    rows,
)
from cluster.client.machine.routing import Router, split
from cluster.client.machine.seen_stamps import SeenStamps
from cluster.core.key_limits import DIRECT_BATCH_KEYS_MAX
from cluster.core.messages.operations import (
    DirectMissed,
    FailureCode,
    Refused,
    ReplicaReadReply,
    ReplicaWriteReply,
    answer_name,
    chain_of,
    sum_of,
)
from cluster.core.owners.recent_refusals import RecentRefusals
from cluster.core.rare_branches import Rare, reach
from cluster.core.replicator.replication.shares import TOGETHER_S
from cluster.core.storage.clock import STAMP_BYTES, hlc_of, is_ballot
from cluster.core.telemetry.calls import NO_WAIT
from cluster.core.types import NO_BOOT, BootId, NodeId

_REPLIES: Final = frozenset((ReplicaWriteReply, ReplicaReadReply, Refused))
"""The types of messages that may answer a round."""

DELIVERY_S: Final = 0.5
"""An owner that has not acknowledged a completed write after this time is assumed to lack it."""

_LASTING: Final = frozenset(
    (FailureCode.FULL, FailureCode.OVERLOADED, FailureCode.WARMING, FailureCode.CLOCK_SKEW)
)
"""Refusals that are likely to recur on the next write."""


class DirectQuorums:
    """The direct path of one client, which tracks the rounds that have been sent.

    Args:
        always: whether to use the direct path wherever possible, or only where it is faster.
        session_id: this client's session id.
        session: the stamps that the session has seen.
        router: provides the owners.
        operations: takes over the operations that need a coordinator.
        times: provides the usual response time.
        on_refusal: demotes an overloaded node, so that it gets no hand-overs.
    """

    def __init__(
        self,
        session_id: int,
        session: SeenStamps,
        router: Router,
        operations: OperationsInFlight,
        times: ResponseTimes,
        on_refusal: Callable[[ClientLink, list[RefusedKey], float], None],
        *,
        always: bool,
    ) -> None:
        self.wake_at = inf
        """When `tick` must be called."""
        self.begun = 0
        """Number of operations that were started on the direct path."""
        self.clock: Final = ClusterClock()
        self._operations: Final = operations
        self._router: Final = router
        self._times: Final = times
        self._on_refusal: Final = on_refusal
        self._stamps: Final = SessionStamps(self.clock, session, session_id)
        self._choice: Final = PathChoice(router, always=always)
        self._owners: Final = OwnerChoice(router)
        self._unsent: Final = UnsentRounds(self._owners, operations.requests)
        self._outcomes: Final = DirectOutcomes(session, router, operations, self._choice)
        self._recent_refusals: Final = RecentRefusals()
        self._sent: dict[int, DirectRound] = {}
        """Rounds that are open or done, by request id and in the order of sending."""
        self._boots: dict[NodeId, BootId] = {}
        """Each node's latest known boot id. Answers from earlier boots no longer count."""
        self._heard_at = 0.0
        """When the last message arrived. Used as the current time where no `now` is passed."""

    @property
    def handed_over(self) -> int:
        """How often an operation, or some of its keys, had to be handed over to a coordinator."""
        return self._outcomes.handed_over

    # ---------------------------------------------------------------- callers

    def submit(self, operation: BatchOperation) -> None:
        """Start an operation on the direct path if possible, or else through a coordinator."""
        operations = self._operations
        may_go_direct = (
            self.clock.is_known
            and self._choice.choose_direct(operations.open.count)
            and suits_direct_path(operation, operations.placement.request_bytes_max)
        )
        ways = self._owners.ways_of(operation.keys) if may_go_direct else ()
        if not ways or (self._recent_refusals.refused_at and self._is_risky_write(operation, ways)):
            operations.submit(operation)
            return
        if not operations.open.admit(operation):
            return
        indices = range(len(operation.keys))
        if operation.trace:  # Only coordinators write spans.
            operations.take_over(operation, indices)
            return
        self.begun += 1
        if len(indices) <= DIRECT_BATCH_KEYS_MAX:
            self._unsent.add(operation, indices, ways)
            return
        for some in split(indices, DIRECT_BATCH_KEYS_MAX):
            self._unsent.add(operation, some, self._owners.ways_of(rows(operation.keys, some)))

    def _is_risky_write(self, operation: BatchOperation, ways: Sequence[Way]) -> bool:
        """Whether this is a write that must not guess its stamp because of a recent refusal."""
        owners = (link.node_id for way in ways for link in way)
        are_healthy = self._recent_refusals.are_healthy(owners, self._heard_at)
        return not are_healthy and type(operation) is not ReadOperation

    def renew_session(self, session_id: int) -> None:
        """Use a new session id in later stamps."""
        self._stamps.renew_session(session_id)

    # ---------------------------------------------------------------- sending

    def fetch(self, link: ClientLink, now: float) -> list[Any]:
        """Take the messages that are queued for a node, and mark them as sent."""
        waiting = link.direct
        link.direct = []
        messages: list[Any] = []
        for each in waiting:
            if isinstance(each, DirectMissed):
                messages.append(each)
                continue
            round_: DirectRound = each
            if round_.request_id == NOT_SENT:
                self._begin(round_, now)
            if round_.request_id in self._sent and link in round_.asked:
                link.outstanding += 1
                if link.unanswered_since == inf:
                    link.unanswered_since = now
                round_.waits_for[link.node_id] = link
                message = round_.message(link)
                messages.append(message)
                name = type(message).__name__
                round_.steps.append((now, "attempt", name, link.node_id, round_.chain, NO_WAIT))
        return messages

    def _begin(self, round_: DirectRound, now: float) -> None:
        """Open an unsent round: give it an id, a stamp and its timers."""
        self._unsent.remove(round_)
        round_.end_joining()
        if not round_.pieces:  # Its callers have stopped waiting, or it was handed over.
            return
        requests = self._operations.requests
        round_.sent_at = now
        round_.begin(requests.new_id(), self._stamps.new_stamp)
        round_.chain = chain_of(requests.session_id, round_.request_id)
        operation, _ = round_.pieces[0]
        if len(round_.pieces) == 1 and not operation.chain:
            operation.chain = round_.chain
        if type(round_) is DirectReads and len(round_.column) == 1:
            self._owners.note_single_read(now)
        if round_.is_mixed:
            round_.spread(self._owners.owners_by_key(round_.column))
            round_.separate_at = min(now + TOGETHER_S, round_.half_time_at)
            self._wake_by(round_.separate_at)
        self._sent[round_.request_id] = round_
        round_.overdue_at = now + self._times.late_after_s
        if self._router.has_distant:
            round_.overdue_at += max(link.travel_s for link in round_.asked)
        self._wake_by(round_.overdue_at)

    def unsendable(self, request_id: int) -> bool:
        """Hand over a round that cannot be encoded. Return False if no round has this id."""
        round_ = self._sent.get(request_id)
        if round_ is not None:
            self._continue_by_coordinator(round_)
        return round_ is not None

    # ---------------------------------------------------------------- answers

    def take(self, link: ClientLink, reply: Any, now: float) -> bool:
        """Handle a message from a node. Return False if it does not belong to the direct path."""
        self._heard_at = now
        kind = type(reply)
        if kind not in _REPLIES:
            return False
        if kind is Refused:
            return self._take_refusal(link, reply, now)
        node = link.node_id
        if reply.boots or reply.boot != self._boots.get(node):
            self._learn_boots(link, reply)
            if reply.boot < self._boots[node]:  # The node has restarted since it answered.
                return True
        round_ = self._sent.get(reply.round_id)
        if round_ is not None:
            is_ok = not (reply.refused or (kind is ReplicaWriteReply and reply.higher))
            round_.note_answer(node, "ok" if is_ok else answer_name(reply), now)
            if reply.refused:
                self._note_refusal(round_, node, reply.refused, now)
                if reply.refused == FailureCode.CLOCK_SKEW:
                    self.clock.fall_back(round_.sent_at)
            elif not self._count(round_, node, reply, now):
                return True
            self._advance(round_, now)
        return True

    def _count(
        self,
        round_: DirectRound,
        node: NodeId,
        reply: ReplicaWriteReply | ReplicaReadReply,
        now: float,
    ) -> bool:
        """Count an answer. Return False if the round only has to wait for more answers."""
        try:
            findings = round_.take(node, reply, self.clock, now)
        except ValueError:  # The answer is malformed, so the owner may have done anything.
            round_.refused[node] = FailureCode.INTERNAL
            return True
        if findings is not None:
            if findings.to_hand_over:  # A fast clock may have made values look expired.
                self.clock.fall_back(round_.sent_at)
            self._apply(round_, findings, now)
        if round_.settles_separately and not round_.is_over:
            self._apply(round_, round_.settle_some(self.clock, now), now)
        return findings is not None or not round_.waits_for or bool(round_.refused)

    def _learn_boots(self, link: ClientLink, reply: ReplicaWriteReply | ReplicaReadReply) -> None:
        """Record the boot ids in a reply: the sender's, and those that it reports for its peers."""
        if reply.boots:
            link.boots_heard = sum_of((*reply.boots, (link.node_id, reply.boot)))
            for other, boot in reply.boots:
                self.learn_boot(other, boot)
        self.learn_boot(link.node_id, reply.boot)

    def _take_refusal(self, link: ClientLink, reply: Refused, now: float) -> bool:
        """Handle a refusal. Return False if it does not belong to a round."""
        round_ = self._sent.get(reply.request_id)
        if round_ is None:
            return False
        round_.note_answer(link.node_id, answer_name(reply), now)
        self._note_refusal(round_, link.node_id, reply.code, now)
        # Without `retry_after_ms`, OVERLOADED only means that the request was too large.
        if reply.code is FailureCode.OVERLOADED and reply.retry_after_ms:
            self._on_refusal(link, [refusal_of(index=0, reply=reply)], now)
            if self._recent_refusals.count_among(round_.owners, now) > round_.spare_owners:
                round_.overload = reply
        self._advance(round_, now)
        return True

    def _note_refusal(self, round_: DirectRound, node: NodeId, code: int, now: float) -> None:
        """Record a refusal in its round, and for later writes if its cause is likely to last."""
        round_.refused[node] = code
        if code in _LASTING:
            self._recent_refusals.note_refusal(node, now)

    def learn_boot(self, node: NodeId, boot: BootId) -> None:
        """Record a node's boot id, and hand over open rounds that counted an earlier boot."""
        known = self._boots.get(node, NO_BOOT)
        if boot <= known:
            return
        self._boots[node] = boot
        if known == NO_BOOT:  # No answer of this node has been counted yet.
            return
        for round_ in list(self._sent.values()):
            if round_.void(node, boot):
                self._continue_by_coordinator(round_)

    def _apply(self, round_: DirectRound, findings: AnswerFindings, now: float) -> None:
        """Complete, restamp or hand over a round's keys according to `findings`."""
        for piece, outcome in findings.settled:
            self._outcomes.settle(piece, outcome, round_.asked_per_key)
        for piece in findings.to_restamp:
            self._restamp(piece, findings.above, now)
        if findings.settled:
            if round_.waits_for and (round_.is_done or round_.is_over):
                round_.stop_waiting()  # no caller needs the stragglers, so they are not late
            self._choice.note_success()
        if findings.to_hand_over:
            self._hand_over(round_, findings.to_hand_over)

    def _restamp(self, piece: Piece, held: bytes, now: float) -> None:
        """Write keys again in a new round, with a stamp above the one that an owner holds.

        Hand them over instead if `held` is a register's ballot or too far ahead of the clock, or if
        an owner is no longer usable.
        """
        operation, indices = piece
        if operation.done:
            return
        ways = () if is_ballot(held) else self._owners.ways_of(rows(operation.keys, indices))
        assert len(operation.tried[indices[0]]) == STAMP_BYTES, "the second stamp is final"
        if ways and self.clock.reach(hlc_of(held), now):
            reach(Rare.CLIENT_RESTAMPED)
            self._unsent.add(operation, indices, ways)
        else:
            self._outcomes.hand_over([piece])

    # ---------------------------------------------------------------- finishing rounds

    def _advance(self, round_: DirectRound, now: float) -> None:
        """Close a round, pass it to a coordinator or wait, depending on its answers."""
        if round_.is_over:
            self._close(round_)
        elif round_.is_done:
            self._wait_until(round_, now + DELIVERY_S)
        elif round_.is_hopeless or not (round_.waits_for or round_.is_partly_unsent):
            self._cut_short(round_, now)

    def _cut_short(self, round_: DirectRound, now: float) -> None:
        """Settle the keys that have enough answers, and hand over the rest."""
        findings = round_.cut_short(self.clock, now)
        if findings is None:
            self._continue_by_coordinator(round_)
        else:
            self._apply(round_, findings, now)
            self._advance(round_, now)

    def _close(self, round_: DirectRound) -> None:
        """Forget a sent round, so that further answers to it are ignored."""
        if round_.waits_for:
            round_.stop_waiting()
        self._sent.pop(round_.request_id, None)

    def _continue_by_coordinator(self, round_: DirectRound) -> None:
        """Close a sent round. Request hints for its written keys, and hand over the rest."""
        assert round_.request_id != NOT_SENT, "an unsent round is dissolved instead"
        if round_.is_done:
            self._request_hints(round_)
            return
        self._close(round_)
        # Do not repeat keys that reached their quorum: another client may have overwritten them.
        for piece, outcome in round_.written():
            self._outcomes.settle(piece, outcome, round_.asked_per_key)
        self._request_hints(round_)
        if len(round_.refused) == len(round_.asked) and not round_.is_doubtful:
            round_.untry()  # No owner has stored anything under its stamp.
        self._hand_over(round_, round_.open_pieces())

    def _hand_over(self, round_: DirectRound, pieces: Iterable[Piece]) -> None:
        """Hand a round's keys over to a coordinator, after a pause if its owners are busy."""
        if round_.overload is None:
            self._outcomes.hand_over(pieces)
        else:
            self._outcomes.hand_over_later(pieces, round_.overload, self._heard_at)

    def _dissolve(self, round_: DirectRound) -> None:
        """Hand an unsent round over to a coordinator."""
        assert round_.request_id == NOT_SENT, "owners may have executed a round that was sent"
        pieces = round_.open_pieces()
        round_.pieces = []  # Links still have the round in their queues, and skip it if empty.
        self._unsent.remove(round_)
        self._outcomes.hand_over(pieces)

    def _request_hints(self, round_: DirectRound) -> list[ClientLink]:
        """Close a round, ask owners to keep hints for its stragglers, and return the stragglers."""
        self._close(round_)
        stragglers, keys_by_keeper = round_.missed()
        for keeper, keys in keys_by_keeper.items():
            keeper.direct.append(DirectMissed(keys, [link.node_id for link in stragglers]))
            self._operations.requests.send_now(keeper)
        return stragglers

    # ---------------------------------------------------------------- time

    def tick(self, now: float) -> list[ClientLink]:
        """Handle overdue rounds, and return the connected owners that missed a write."""
        if now < self.wake_at:
            return []
        self.wake_at = inf
        stragglers: list[ClientLink] = []
        for round_ in list(self._sent.values()):
            if round_.separate_at <= now:
                self._settle_separately(round_, now)
            self._wake_by(round_.separate_at)
            if round_.overdue_at <= now:
                stragglers += self._handle_overdue(round_, now)
            else:
                self._wake_by(round_.overdue_at)
        return [link for link in dict.fromkeys(stragglers) if link.is_up]

    def _settle_separately(self, round_: DirectRound, now: float) -> None:
        """Let the keys of a mixed round complete without waiting for the owners of other keys."""
        assert round_.is_mixed, "keys with the same owners complete together"
        round_.separate_at = inf
        round_.settles_separately = len(round_.pieces) > 1
        self._apply(round_, round_.settle_some(self.clock, now), now)

    def _handle_overdue(self, round_: DirectRound, now: float) -> list[ClientLink]:
        """End or extend an overdue round. Return the owners that missed a completed write."""
        late_after_s = self._times.late_after_s
        if now - round_.overdue_at > late_after_s and not round_.was_late:
            # The tick itself is late, so this client was busy and may have unread answers.
            round_.was_late = True
            self._wait_until(round_, now + late_after_s)
        elif round_.is_done:
            return self._request_hints(round_)
        elif any(
            link.is_transferring(now) and (link.outstanding == 1 or now < round_.half_time_at)
            for link in round_.waits_for.values()
        ):  # the same rule as in `OperationsInFlight.bypass`
            self._wait_until(round_, now + late_after_s)
        elif now >= round_.half_time_at or self._operations.budget.take(now):
            round_.overload = None  # The hand-over must not be charged to the budget again.
            self._cut_short(round_, now)
        else:
            self._wait_until(round_, round_.half_time_at)
        return []

    def _wait_until(self, round_: DirectRound, at: float) -> None:
        round_.overdue_at = at
        self._wake_by(at)

    def _wake_by(self, at: float) -> None:
        """Make sure that `tick` runs no later than `at`."""
        if at < self.wake_at:
            self.wake_at = at
            self._operations.wake_by(at)

    # ---------------------------------------------------------------- nodes and ring

    def set_links(self, links: Iterable[ClientLink]) -> None:
        """Set the nodes that new rounds can ask."""
        self._owners.set_links(links)

    def lost(self, link: ClientLink, now: float) -> None:
        """Handle a closed connection, on which no more answers will arrive."""
        waiting = link.direct
        link.direct = []
        for each in waiting:
            if not isinstance(each, DirectMissed) and each.request_id == NOT_SENT:
                self._dissolve(each)
        for round_ in [each for each in self._sent.values() if link in each.asked]:
            round_.note_answer(link.node_id, "lost", now)
            round_.refused[link.node_id] = FailureCode.INTERNAL  # It may have executed the round.
            if round_.is_done:
                self._request_hints(round_)
            else:
                self._advance(round_, now)

    def unheard(self, now: float) -> list[ClientLink]:
        """Return the awaited owners that have sent nothing recently but are not yet marked late."""
        since = now - self._times.late_after_s
        rounds = self._sent.values()
        asked = dict.fromkeys(link for each in rounds for link in each.waits_for.values())
        return [link for link in asked if link.heard_at < since and not link.is_late]

    def restart(self) -> None:
        """End all rounds and hand over their open keys, as a ring change invalidates answers."""
        self._owners.forget_ways()
        for round_ in self._unsent.in_order():
            self._dissolve(round_)
        for round_ in list(self._sent.values()):
            self._continue_by_coordinator(round_)
