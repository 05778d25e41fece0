"""Brings the transactions of one node to the leader of a database, and takes over if there is none.

The register names the leader. One batch is under way at a time, and what comes meanwhile leaves
together in the next one. A batch is sent until a leader answers it, or its time is over.
"""

from collections import deque
from collections.abc import Callable
from math import inf
from typing import Final

import attrs

from cluster.core.backoff import RetryDelays
from cluster.core.ordered.confirmations import PopConfirmations
from cluster.core.ordered.flows import Flow, Flows
from cluster.core.ordered.leading import redelivery, tasks
from cluster.core.ordered.leading.leader import DatabaseLeader
from cluster.core.ordered.leading.space import DatabaseSpace
from cluster.core.ordered.storing import DatabaseStore, StoreFailedError
from cluster.core.ordered.transactions import (
    POPS,
    BatchCommitted,
    BatchUnderWay,
    Ending,
    NotLeading,
    OrderedMessage,
    TookOver,
    Transaction,
    TransactionBatch,
    TransactionKind,
    TransactionOutcome,
    WakePops,
)
from cluster.core.values import NodeId

BATCH_TRANSACTIONS_MAX: Final = 256
BATCH_BYTES_MAX: Final = 128 * 1024
"""A batch takes no further transaction once it has so many, or so many bytes."""
RESEND_S: Final = 0.25
RESEND_BYTES_S: Final = 4 << 20
"""A batch is sent again after that time, and a second more for so many of its bytes."""
UNANSWERED_MAX: Final = 6
"""After so many messages without a word from the leader, this node takes over."""
PATIENT_UNANSWERED_MAX: Final = 20
PATIENT_S: Final = 10.0
"""For this time after a leader was displaced, it waits for so many. A long command may have held up
that leader, and will hold up the next one."""
PAUSE_FIRST_S: Final = 0.02
PAUSE_MAX_S: Final = 0.5
"""Random pauses before it looks for a leader again, so that nodes do not displace each other."""
ASK_AGAIN_S: Final = 1.0
"""How often pops ask again without being woken, since a message or the leader may be lost."""
TIMEOUTS_S: Final = 0.02
"""Timeouts of pops are checked at most this often."""

_COUNTER_BITS: Final = 20
_FAILED: Final = frozenset((Ending.REFUSED, Ending.UNKNOWN, Ending.UNAVAILABLE))


@attrs.define(eq=False)
class PendingTransaction:
    """A transaction until its client has the outcome.

    Attributes:
        transaction: what the client wants.
        end: takes the outcome.
        is_there: returns whether the client of a pop still waits.
        blocks_until: when a pop ends without an element.
        deadline: when it ends as unavailable, if it is still in the queue.
        chain: its id in traces; 0: it has none.
        trace: the context of its span; empty: it has none.
        queued_at: when it has last entered the queue.
        blocked_s: how long a pop had waited by then.
        is_asleep: whether a pop waits to be woken.
        is_woken: whether it was woken since it was last sent.
        confirms: the ticket of the pop whose task it records; 0: none.
    """

    transaction: Transaction
    end: Callable[[TransactionOutcome], None]
    is_there: Callable[[], bool] = lambda: True
    blocks_until: float = inf
    deadline: float = 0.0
    chain: int = 0
    trace: bytes = b""
    queued_at: float = 0.0
    blocked_s: float = 0.0
    is_asleep: bool = False
    is_woken: bool = False
    confirms: int = 0


class DatabaseSender:
    """See the module.

    Attributes:
        leader: the leader of this node, if it has one.
        confirmations: of the pops of its clients.
    """

    def __init__(self, flows: Flows, database: int) -> None:
        self._flows: Final = flows
        self._database: Final = database
        self._store: Final = DatabaseStore(flows, database)
        self._space: DatabaseSpace | None = None
        self.leader: DatabaseLeader | None = None
        self._target: NodeId | None = None
        """Where batches go; None: the register has to tell."""
        self._avoided: NodeId | None = None
        self._is_asked_to_lead = False
        self._why = "no node leads the database"
        self._pauses: Final = RetryDelays(PAUSE_FIRST_S, PAUSE_MAX_S, flows.rng)
        self._number = 0
        self._answer: BatchCommitted | None = None
        self._unanswered = 0
        self._patient_until = -inf
        self._resend_at = 0.0
        """Each part of an answer puts this off, since a repeat would send all of it again."""
        self._queue: Final = deque[PendingTransaction]()
        self._pops: Final[dict[int, PendingTransaction]] = {}
        """By ticket, the oldest first."""
        self._left: list[int] = []
        self._chains: list[int] = []
        """Of the transactions under way."""
        self._awaited = ""
        """What the queue waits for."""
        self.confirmations: Final = PopConfirmations(flows)
        self._ask_again_at = self._timeout_at = inf
        flows.start(self._send_all())
        flows.start(self._keep_times())

    @property
    def blocked(self) -> int:
        """How many blocking pops have no answer yet."""
        return len(self._pops)

    # ------------------------------------------------------------------ clients

    def submit(self, pending: PendingTransaction) -> None:
        """Take a transaction."""
        if pending.transaction.kind in POPS:
            self._pops[pending.transaction.ticket] = pending
        elif tag := tasks.recorded_by(pending.transaction):
            pending.confirms = self.confirmations.claim(tag)
        self._enqueue(pending)

    def drain(self) -> None:
        """Note that this node stops."""
        self.confirmations.drain()
        self.ask_again()

    def ask_again(self) -> None:
        """Let all pops ask again now. That also ends those whose clients have left."""
        self._ask_again_at = inf
        for pending in self._pops.values():
            self._wake(pending)
        self._flows.nudge()

    def _enqueue(self, pending: PendingTransaction) -> None:
        pending.deadline = self._flows.now + self._flows.limits.give_up_s
        pending.queued_at = self._flows.now
        self._queue.append(pending)
        self._flows.nudge()

    def _wake(self, pending: PendingTransaction) -> None:
        pending.is_woken = True
        if pending.is_asleep:
            pending.is_asleep = False
            pending.blocked_s += self._flows.now - pending.queued_at
            self._enqueue(pending)

    def _end(self, pending: PendingTransaction, outcome: TransactionOutcome) -> None:
        transaction, counts = pending.transaction, self._flows.counts
        self._pops.pop(transaction.ticket, None)
        if outcome.ending is Ending.UNKNOWN and not transaction.may_write:
            outcome = TransactionOutcome(Ending.UNAVAILABLE, outcome.answers)
        counts.transactions += 1
        counts.unknown += outcome.ending is Ending.UNKNOWN
        counts.unavailable += outcome.ending is Ending.UNAVAILABLE
        if outcome.ending in _FAILED:
            self.confirmations.doubt_all()
        elif pending.confirms and outcome.ending is Ending.DONE:
            self.confirmations.confirm(pending.confirms)
        elif transaction.redelivers_tasks and outcome.answers and pending.is_there():
            self._note_pop(transaction, outcome)
        pending.end(outcome)

    def _note_pop(self, pop: Transaction, outcome: TransactionOutcome) -> None:
        push = redelivery.undoing(pop.commands[0], outcome.answers[0])
        if outcome.ending is Ending.HELD:
            tag = tasks.tag_of(push)
            self.confirmations.delivered(pop.ticket, tag, is_unrecorded=outcome.is_unrecorded)
        elif push and pop.kind in POPS and len(push[-1]) > 1:  # locks signal by a single byte
            self._flows.counts.unprotected_pops += 1

    def _keep_times(self) -> Flow[None]:
        flows, queue = self._flows, self._queue
        while True:
            while queue and queue[0].deadline <= flows.now:
                flows.waited(queue[0].chain, self._awaited, queue[0].queued_at)
                self._end(
                    queue.popleft(), TransactionOutcome(Ending.UNAVAILABLE, [self._why.encode()])
                )
            if self._ask_again_at <= flows.now:
                self.ask_again()
            if self._timeout_at <= flows.now:
                self._wake_late_pops()
            deadline = queue[0].deadline if queue else inf
            yield min(deadline, self._ask_again_at, self._timeout_at)

    def _wake_late_pops(self) -> None:
        now, next_at = self._flows.now, inf
        for pending in self._pops.values():
            if pending.blocks_until <= now:
                self._wake(pending)
            else:
                next_at = min(next_at, pending.blocks_until)
        self._timeout_at = max(next_at, now + TIMEOUTS_S)

    # ------------------------------------------------------------------ other nodes

    def on_message(self, node: NodeId, message: OrderedMessage) -> None:
        """Take a message of a node, which may be this one."""
        if isinstance(message, TransactionBatch):
            if self.leader is None or self.leader.has_ended:
                self._flows.send(node, self._database, NotLeading())
            else:
                self.leader.take(node, message)
        elif isinstance(message, NotLeading | TookOver):
            self._on_change(node, message)
        elif isinstance(message, WakePops):
            for pending in filter(None, map(self._pops.get, message.tickets)):
                self._wake(pending)
        elif isinstance(message, BatchCommitted | BatchUnderWay) and message.number == self._number:
            self.heard(node)
            if isinstance(message, BatchCommitted):
                self._trace("answer", "ok", node)
                self._answer = message
                self._flows.nudge()

    def _on_change(self, node: NodeId, message: NotLeading | TookOver) -> None:
        if isinstance(message, TookOver):
            if self._target not in (node, self._flows.node):
                self._target = None
            self.ask_again()
        elif node != self._flows.node:
            self._replace(node, f"{node} could not commit")
        elif self.leader is not None and self.leader.has_ended:
            self._replace(node, f"{node} could not commit ({self.leader.failure})")

    def lead_instead(self, node: NodeId) -> None:
        """Take over from a node, if the register still names that."""
        if self._target != self._flows.node or self.leader is None or self.leader.has_ended:
            self._target, self._avoided, self.leader = None, node, None
        self._is_asked_to_lead = True  # if it believes that it leads, an empty batch tests that
        self.ask_again()

    def heard(self, node: NodeId) -> None:
        """Note that a node is working for this one."""
        if node == self._target:
            self._unanswered = 0
            self._resend_at = max(self._resend_at, self._flows.now + RESEND_S)

    def on_down(self, node: NodeId) -> None:
        """Note that a node cannot be reached."""
        self._lose(node, f"{node}, which led the database, cannot be reached")
        if self.leader is not None:
            self.leader.forget(node)

    def _replace(self, node: NodeId, why: str) -> None:
        if node == self._target:
            self._patient_until = self._flows.now + PATIENT_S
        self._lose(node, why)

    def _is_silent(self) -> bool:
        is_patient = self._flows.now < self._patient_until
        return self._unanswered >= (PATIENT_UNANSWERED_MAX if is_patient else UNANSWERED_MAX)

    def _lose(self, node: NodeId, why: str) -> None:
        if node == self._target:
            self._target, self._avoided, self._why, self.leader = None, node, why, None
            self.ask_again()

    # ------------------------------------------------------------------ batches

    def _send_all(self) -> Flow[None]:
        while True:
            must_confirm = self.confirmations.due_at <= self._flows.now
            has_work = self._queue or must_confirm or self._is_asked_to_lead
            if self._target is None and has_work:
                yield from self._find_leader(may_renumber=True)
            elif self._target is not None and (has_work or self._left):
                yield from self._send_batch()
            else:
                yield self.confirmations.due_at

    def _find_leader(self, *, may_renumber: bool) -> Flow[None]:
        """Try once to learn who leads, or to take over."""
        flows = self._flows
        self._is_asked_to_lead, self._awaited = False, "a leader"
        is_first, pause_s = not self._pauses.failures, self._pauses.next_delay()
        yield from flows.sleep(0.0 if is_first and not self._number else pause_s)
        try:
            head = yield from self._store.read_head()
        except StoreFailedError as error:
            self._why = str(error)
            return
        last = head.last_of(flows.node)
        if may_renumber:
            self._number_above(last)
        self._unanswered = 0
        if head.leader in flows.reachable and head.leader not in (self._avoided, flows.node):
            self._target = head.leader
            return
        self._space = self._space or DatabaseSpace(flows, self._store)
        self._target = flows.node
        self.leader = DatabaseLeader(flows, self._database, self._store, self._space)

    def _number_above(self, last: int) -> None:
        """Go past the numbers of an earlier process, also those that may still be on their way."""
        if last > self._number:
            self._number = last + (1 << _COUNTER_BITS) + self._flows.rng.getrandbits(_COUNTER_BITS)

    def _send_batch(self) -> Flow[None]:
        flows, (sent, size_bytes) = self._flows, self._take_from_queue()
        # The clock only makes it unlikely that a number is too low for the leader.
        by_clock = flows.wall_ms << _COUNTER_BITS | flows.rng.getrandbits(_COUNTER_BITS - 1)
        self._number, self._answer = max(self._number + 1, by_clock), None
        transactions = [each.transaction for each in sent]
        confirmed, aged, renewed = self.confirmations.take()
        batch = TransactionBatch(self._number, transactions, self._left, confirmed + aged, renewed)
        self._left, self._is_asked_to_lead = [], False
        batch.traces = tuple([each.trace for each in sent if each.trace])
        self._chains, self._awaited = [x.chain for x in sent if x.chain], "the commit before"
        answer = yield from self._exchange(batch, RESEND_S + size_bytes / RESEND_BYTES_S)
        if answer is None or len(answer.outcomes) != len(sent):
            self.confirmations.repeat(confirmed)
            for pending in sent:
                self._end(pending, TransactionOutcome(Ending.UNKNOWN, [self._why.encode()]))
            return
        self._pauses.reset()
        if not self._is_asked_to_lead:
            self._avoided = None
        self._number_above(answer.last)
        self._take_outcomes(sent, answer)

    def _take_from_queue(self) -> tuple[list[PendingTransaction], int]:
        sent, size_bytes = list[PendingTransaction](), 0
        while self._queue and len(sent) < BATCH_TRANSACTIONS_MAX and size_bytes < BATCH_BYTES_MAX:
            pending = self._queue.popleft()
            transaction, pending.is_woken = pending.transaction, False
            if transaction.kind in POPS and not pending.is_there():
                self._left.append(transaction.ticket)
                self._end(pending, TransactionOutcome(Ending.BLOCKED))
                continue
            if transaction.kind in POPS and pending.blocks_until <= self._flows.now:
                pending.transaction = attrs.evolve(transaction, kind=TransactionKind.POP_LAST)
            self._flows.waited(pending.chain, self._awaited, pending.queued_at)
            sent.append(pending)
            size_bytes += transaction.size_bytes
        return sent, size_bytes

    def _exchange(self, batch: TransactionBatch, resend_s: float) -> Flow[BatchCommitted | None]:
        flows = self._flows
        until = flows.now + flows.limits.give_up_s
        self._why = "its commit took too long"
        while not self._is_answered() and flows.now < until:
            if (target := self._target) is None:
                since = flows.now
                yield from self._find_leader(may_renumber=False)
                for chain in self._chains:
                    flows.waited(chain, self._awaited, since)
            elif self._is_silent() and target != flows.node:
                self._replace(target, f"{target}, which led the database, does not answer")
            else:
                flows.send(target, self._database, batch)
                self._trace("attempt", "LeaderBatch", target)
                self._unanswered += 1
                self._resend_at = flows.now + resend_s
                while not self._is_answered() and self._target == target:
                    if (wake_at := min(self._resend_at, until)) <= flows.now:
                        break
                    yield wake_at
        return self._answer

    def _trace(self, kind: str, name: str, node: NodeId) -> None:
        for chain in self._chains:
            self._flows.record(kind, name, chain, self._number, node, 0.0)

    def _is_answered(self) -> bool:
        return self._answer is not None

    def _take_outcomes(self, sent: list[PendingTransaction], answer: BatchCommitted) -> None:
        later = list[PendingTransaction]()
        for pending, outcome in zip(sent, answer.outcomes, strict=True):
            if outcome.ending is Ending.LATER:
                pending.queued_at = self._flows.now
                later.append(pending)
            elif outcome.ending is Ending.BLOCKED:
                self._let_sleep(pending, int.from_bytes(b"".join(outcome.answers)))
            else:
                self._end(pending, outcome)
        self._queue.extendleft(reversed(later))
        self._flows.nudge()

    def _let_sleep(self, pending: PendingTransaction, place: int) -> None:
        pending.transaction = attrs.evolve(
            pending.transaction, kind=TransactionKind.POP_AGAIN, place=place
        )
        pending.is_asleep = True
        self._ask_again_at = min(self._ask_again_at, self._flows.now + ASK_AGAIN_S)
        self._timeout_at = min(self._timeout_at, pending.blocks_until)
        if pending.is_woken:
            self._wake(pending)
