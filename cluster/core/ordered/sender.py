"""Brings the transactions of one node to the leader of a database, and takes over if there is none.

The register names the leader. One batch is under way at a time, and what comes meanwhile leaves
together in the next one. A batch is sent until a leader answers it, or no client waits for it.

A node that does not reach the leader tries **relays**, which are other nodes, before it takes over.
"""

from collections import deque
from collections.abc import Callable, Mapping, Sequence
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
    CheckRecords,
    Ending,
    LeaderProbe,
    LeaderProbed,
    NotLeading,
    OrderedMessage,
    RecordsChecked,
    RecordsFailed,
    Relayed,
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
UNANSWERED_DIRECT: Final = 2
UNANSWERED_MAX: Final = 6
"""After so many messages without a word from the leader, this node tries relays, and takes over."""
PATIENT_UNANSWERED_MAX: Final = 12
PATIENT_S: Final = 10.0
"""For this time after a leader was displaced, it waits for so many. What has held up that leader
may hold up the next one."""
RELAYS_MAX: Final = 3
RELAYS_S: Final = 0.5
"""How many relays are tried at once, and for how long if the leader is unreachable."""
CHECK_S: Final = 1.0, 3.0
"""After a random time between these, a node without clients sees to it that there is a leader."""
LATE_START_S: Final = 0.5
"""A transaction is not begun with less time left, nor after so long if its client has left."""
LONG_MAX_S: Final = 600.0
"""How much longer it waits while the leader works on a long command."""
USUAL_CLIENT_S: Final = 1.0
"""redis-py gives up this long after a transaction's deadline. A long command that runs beyond that
has a patient client, so it gets enough further time for a takeover."""
PAUSE_FIRST_S: Final = 0.02
PAUSE_MAX_S: Final = 0.5
"""Random pauses before it looks for a leader again, so that nodes do not displace each other."""
RENEW_S: Final = 1.0
"""How often the leader is told which pops sleep, since a message or the leader may be lost."""
LOOKS_MAX: Final = 50
"""Each time, the sockets of so many pops are looked at; of all, if one of those has closed."""
TIMEOUTS_S: Final = 0.02
"""Timeouts of pops are checked at most this often."""

_COUNTER_BITS: Final = 20
_ABANDONED: Final = [b"abandoned"]
"""Keeps the position of a command. No leader knows it, so it only gets an error."""
_FAILED: Final = frozenset((Ending.REFUSED, Ending.UNKNOWN, Ending.UNAVAILABLE))


@attrs.define(eq=False)
class PendingTransaction:
    """A transaction until its client has the outcome.

    Attributes:
        transaction: what the client wants.
        end: takes the outcome.
        is_there: returns whether the client still waits.
        blocks_until: when a pop ends without an element.
        deadline: when it is given up, unless the leader works on a long command.
        chain: its id in traces; 0: it has none.
        trace: the context of its span; empty: it has none.
        queued_at: when it has last entered the queue.
        blocked_s: how long a pop had waited by then.
        is_asleep: whether a pop waits to be woken.
        is_woken: whether it was woken since it was last sent.
        confirms: the ticket of the pop whose task it records; 0: none.
        patience_s: how long a write that was sent waits for its outcome; 0: until its deadline.
        connected: returns for each client whether it could still take that outcome. Several
            clients have one command each.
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
    patience_s: float = 0.0
    connected: Callable[[], Sequence[bool]] = tuple

    def without_abandoned(self) -> Transaction:
        """Return the transaction without the commands of clients that shared it and have left."""
        connected = self.connected()
        if len(connected) <= 1:
            return self.transaction
        pairs = zip(self.transaction.commands, connected, strict=True)
        commands = [words if is_connected else _ABANDONED for words, is_connected in pairs]
        return attrs.evolve(self.transaction, commands=commands)


class DatabaseSender:
    """See the module.

    Attributes:
        leader: the leader of this node, if it has one.
        confirmations: of the pops of its clients.
        relays: by node, the relay for messages to it; none or empty: they go directly.
        is_leaving: whether this node stops, and has yet to hand over.
    """

    def __init__(self, flows: Flows, database: int) -> None:
        self._flows: Final = flows
        self._database: Final = database
        self._store: Final = DatabaseStore(flows, database)
        self._space: DatabaseSpace | None = None
        self.leader: DatabaseLeader | None = None
        self._target: NodeId | None = None
        """Where batches go; None: the register has to tell."""
        self._term = 0
        """The target's term, to which batches are bound; 0: none. Only an answer tells it."""
        self._avoided: NodeId | None = None
        self._rival = ""
        """The last node that has taken over while this one led."""
        self._must_send = self.is_leaving = False
        self.relays: Final[dict[NodeId, NodeId]] = {}
        self._probed = ""
        self._ways: list[NodeId] = []
        """The node that has not answered the last probe, and by which relays it still may."""
        self._why = "no node leads the database"
        self._pauses: Final = RetryDelays(PAUSE_FIRST_S, PAUSE_MAX_S, flows.rng)
        self._number = 0
        self._answer: BatchCommitted | None = None
        self._has_sent_unbound = False
        """Whether any leader may execute a copy of the last batch."""
        self._unanswered = 0
        self._patient_until = self._works_until = self._outlasts_until = -inf
        self._travel_s = 0.0
        """Of the last batch: it is repeated so much later, and arrives so much later again."""
        self._resend_at = 0.0
        """Each part of an answer puts this off, since a repeat would send all of it again."""
        self._queue: Final = deque[PendingTransaction]()
        self._sent: Final = deque[PendingTransaction]()
        """Those under way that have time left. Both are in the order of their deadlines."""
        self._overdue: Final[list[PendingTransaction]] = []
        """Those under way that are awaited beyond their deadlines."""
        self._pops: Final[dict[int, PendingTransaction]] = {}
        """By ticket, the oldest first."""
        self._left: list[int] = []
        self._next_look = 0
        self._chains: list[int] = []
        """Of the transactions under way."""
        self._awaited = ""
        """What the queue waits for."""
        self.confirmations: Final = PopConfirmations(flows, database)
        self._renew_at = self._timeout_at = self._check_at = inf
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
        self._ask_again()
        self.is_leaving = True
        self._flows.start(self._leave())

    def _leave(self) -> Flow[None]:
        def is_done() -> object:
            return self._answer and not self._queue and self.confirmations.due_at == inf

        yield from self._flows.wait_for(is_done, RESEND_S)
        if self.leader is not None:
            yield from self.leader.resign()
        self.is_leaving = False

    def _ask_again(self) -> None:
        """Prepare for another leader."""
        self._term = 0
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
            if tag := tasks.recorded_by(transaction):
                self.confirmations.record_failed(tag)
        elif pending.confirms and outcome.ending is Ending.DONE:
            self.confirmations.confirm(pending.confirms)
        elif transaction.redelivers_tasks and outcome.answers and pending.is_there():
            self._note_pop(transaction, outcome, pending.queued_at)
        pending.end(outcome)

    def _note_pop(self, pop: Transaction, outcome: TransactionOutcome, asked_at: float) -> None:
        push = redelivery.undoing(pop.commands[0], outcome.answers[0])
        if outcome.ending is Ending.HELD:
            self.confirmations.delivered(pop.ticket, tasks.tag_of(push), asked_at, outcome.expected)
        elif push and pop.kind in POPS and len(push[-1]) > 1:  # locks signal by a single byte
            self._flows.counts.unprotected_pops += 1

    def _keep_times(self) -> Flow[None]:
        flows = self._flows
        while True:
            if self._renew_at <= flows.now:
                self._renew()
            if self._timeout_at <= flows.now:
                self._wake_late_pops()
            if self._check_at <= flows.now:
                self._check_at, self._must_send = inf, self._must_send or flows.may_lead
                flows.nudge()
            sent_until = self._give_up(self._sent, Ending.UNKNOWN, 0.0)
            queued_until = self._give_up(self._queue, Ending.UNAVAILABLE, LATE_START_S)
            times = self._renew_at, self._timeout_at, self._check_at, self.confirmations.check()
            yield min(sent_until, queued_until, *times)

    def _give_up(self, waiting: deque[PendingTransaction], ending: Ending, early_s: float) -> float:
        """End the transactions whose time is over; returns when that of the next one is."""
        while waiting:
            first = waiting[0]
            until = max(self._works_until, self._outlasts_until if self._sent else -inf)
            deadline = min(max(first.deadline, until), first.deadline + LONG_MAX_S)
            if deadline - early_s > self._flows.now:
                return deadline - early_s
            if waiting is self._queue:
                self._flows.waited(first.chain, self._awaited, first.queued_at)
            waiting.popleft()
            if waiting is self._sent and self._is_awaited(first):
                self._flows.counts.overdue += 1
                self._overdue.append(first)
            else:
                self._fail(first, ending)
        return inf

    def _fail(self, pending: PendingTransaction, ending: Ending) -> None:
        self._end(pending, TransactionOutcome(ending, [self._why.encode()]))
        self._flows.nudge()

    def _is_awaited(self, pending: PendingTransaction) -> bool:
        has_time = self._flows.now < pending.queued_at + pending.patience_s
        return has_time and pending.transaction.may_write and any(pending.connected())

    def _end_abandoned(self) -> bool:
        """End overdue transactions that are awaited no longer; returns whether there were any."""
        abandoned = [each for each in self._overdue if not self._is_awaited(each)]
        for pending in abandoned:
            self._overdue.remove(pending)
            self._fail(pending, Ending.UNKNOWN)
        return bool(abandoned)

    def _under_way(self) -> list[PendingTransaction]:
        """The transactions of the present batch that are not given up."""
        return [*self._overdue, *self._sent]

    def _renew(self) -> None:
        """Probe the leader, and test by a batch that it still leads. 0.2.0 answers no probes."""
        self._renew_at = inf
        pops = [*self._pops.values()]
        first = self._next_look if self._next_look < len(pops) else 0
        self._next_look = first + LOOKS_MAX
        if self._probed or not all(each.is_there() for each in pops[first : self._next_look]):
            for pending in pops:
                if self._probed or not pending.is_there():
                    self._wake(pending)
        if self._target is not None:
            self._probe(self._target, tries_relays=False)
        self._must_send |= bool(self._pops)
        self._flows.nudge()

    def _wake_late_pops(self) -> None:
        now, next_at = self._flows.now, inf
        for pending in self._pops.values():
            if pending.blocks_until <= now:
                self._wake(pending)
            else:
                next_at = min(next_at, pending.blocks_until)
        self._timeout_at = max(next_at, now + TIMEOUTS_S)

    # ------------------------------------------------------------------ other nodes

    def on_message(self, node: NodeId, message: OrderedMessage, relay: NodeId) -> None:
        """Take a message of a node, which may be this one."""
        if isinstance(message, NotLeading | TookOver):
            self._on_change(node, message)
        elif isinstance(message, LeaderProbed):
            if node == self._probed and relay in self._ways:
                self._ways.remove(relay)
                if message.is_reached:  # the quickest way is taken
                    self.relays[node], self._probed, self._ways = relay, "", []
                self._flows.nudge()
        elif isinstance(message, RecordsFailed | CheckRecords | RecordsChecked):
            self._on_records(node, message)
        elif isinstance(message, WakePops):
            for pending in filter(None, map(self._pops.get, message.tickets)):
                self._wake(pending)
        elif isinstance(message, BatchCommitted | BatchUnderWay) and message.number == self._number:
            self.heard(node, is_long=isinstance(message, BatchUnderWay) and message.is_long)
            if isinstance(message, BatchCommitted):
                self._on_answer(node, message)

    def _on_answer(self, node: NodeId, answer: BatchCommitted) -> None:
        if answer.is_unsaved and self._has_sent_unbound:
            return  # a later leader could still execute that copy, so this one has to commit it
        self._trace("answer", "ok", node)
        self._answer = answer
        self._term = answer.term if node == self._target else 0
        self._flows.nudge()

    def _on_records(
        self, node: NodeId, message: RecordsFailed | CheckRecords | RecordsChecked
    ) -> None:
        if isinstance(message, RecordsFailed):
            self.confirmations.doubt(message.tags)
        elif isinstance(message, CheckRecords):
            unanswered = *self._under_way(), *self._queue
            tags = (tasks.recorded_by(each.transaction) for each in unanswered)
            self.confirmations.answer_check(node, message.number, [*filter(None, tags)])
        else:
            self.confirmations.on_checked(node, *message.numbers)

    def _on_change(self, node: NodeId, message: NotLeading | TookOver) -> None:
        if isinstance(message, TookOver):
            if self._target not in (None, node):
                self._patient_until = self._flows.now + PATIENT_S
            if self._target == self._flows.node:
                self._rival, self._must_send = node, True  # a batch tells who came later
            elif self._number:
                self._target, self._unanswered = node, 0
            self._ask_again()
        elif node != self._flows.node:
            self._replace(node, f"{node} could not commit")
        elif self.leader is not None and self.leader.has_ended:
            self._replace(node, f"{node} could not commit ({self.leader.failure})")
            if self._rival in self._flows.reachable:
                self._target, self._rival, self._unanswered = self._rival, "", 0

    def lead_instead(self, node: NodeId) -> None:
        """Take over from a node, if the register still names that."""
        if self._target != self._flows.node or self.leader is None or self.leader.has_ended:
            self._target, self._avoided, self.leader = None, node, None
        self._must_send = True  # if it believes that it leads, an empty batch tests that
        self._ask_again()

    def check_soon(self) -> None:
        """Note that there may be no leader. Nodes that can run scripts come first."""
        wait_s = self._flows.rng.uniform(*CHECK_S) + (0.0 if self._flows.has_lua else CHECK_S[1])
        self._check_at = min(self._check_at, self._flows.now + wait_s)
        self._flows.nudge()

    def heard(self, node: NodeId, *, is_long: bool) -> None:
        """Note that a node is working for this one. For long work, transactions wait longer."""
        if self._target is not None and node in (self._target, self.relays.get(self._target)):
            self._unanswered = 0
            self._resend_at = max(self._resend_at, self._flows.now + RESEND_S)
            if is_long:
                more_s = RESEND_S + 2 * self._travel_s + self._flows.limits.give_up_s / 2
                self._works_until = self._flows.clock() + more_s
                if self._sent and self._works_until > self._sent[0].deadline + USUAL_CLIENT_S:
                    self._outlasts_until = self._works_until + self._flows.limits.give_up_s

    def _probe(self, node: NodeId, *, tries_relays: bool) -> None:
        flows = self._flows
        others = [each for each in flows.reachable if tries_relays and each != node]
        chosen = flows.rng.sample(others, min(len(others), RELAYS_MAX))
        ways = dict.fromkeys(["", self.relays.get(node, ""), *chosen])
        self._ways = [x for x in ways if (x or node) in flows.reachable or node == flows.node]
        self._probed = node
        probe = LeaderProbe([ticket for ticket, pop in self._pops.items() if pop.is_asleep])
        for relay in self._ways:
            flows.send(relay or node, self._database, Relayed(flows.node, node, probe))

    def on_down(self, node: NodeId) -> None:
        """Note that a node cannot be reached."""
        for each in [node, *(key for key, relay in self.relays.items() if relay == node)]:
            self.relays.pop(each, None)
            self._lose(each, f"{each}, which led the database, cannot be reached")
        if self.leader is not None:
            self.leader.forget(node)

    def _replace(self, node: NodeId, why: str) -> None:
        if node == self._target:
            self._avoided, self._patient_until = node, self._flows.now + PATIENT_S
        self._lose(node, why)

    def _is_silent(self) -> bool:
        is_patient = self._flows.now < self._patient_until
        return self._unanswered >= (PATIENT_UNANSWERED_MAX if is_patient else UNANSWERED_MAX)

    def _lose(self, node: NodeId, why: str) -> None:
        if node == self._target:
            self._target, self._why, self.leader = None, why, None
            self.check_soon()
            self._ask_again()

    # ------------------------------------------------------------------ batches

    def _send_all(self) -> Flow[None]:
        while True:
            must_confirm = self.confirmations.due_at <= self._flows.now
            has_work = self._queue or must_confirm or self._must_send
            if self._target is None and has_work:
                yield from self._find_leader(may_renumber=True)
            elif self._target is not None and (has_work or self._left):
                yield from self._send_batch()
            else:
                yield self.confirmations.due_at

    def _find_leader(self, *, may_renumber: bool) -> Flow[None]:
        """Try once to learn who leads, or to take over."""
        flows = self._flows
        is_first, pause_s = not self._pauses.failures, self._pauses.next_delay()
        self._awaited, pause_s = "a leader", 0.0 if is_first and not self._number else pause_s
        yield from flows.wait_for(lambda: self._target, pause_s)
        try:
            head = None if self._target else (yield from self._store.read_head())
        except StoreFailedError as error:
            head, self._why, self._must_send = None, str(error), False
            self.check_soon()
        if head is None:
            return
        if may_renumber:
            self._number_above(head.last_of(flows.node))
        follows = head.leader not in ("", self._avoided, flows.node)
        if follows and head.leader not in flows.reachable:
            self._probe(head.leader, tries_relays=True)
            yield from flows.wait_for(lambda: self._target or not self._ways, RELAYS_S)
            follows = not self._probed
        self._unanswered = 0
        if self._target or follows:  # a new leader may have announced itself meanwhile
            self._target = self._target or head.leader
            return
        self._space = self._space or DatabaseSpace(flows, self._store)
        self._target, self._must_send = flows.node, False
        self.leader = DatabaseLeader(flows, self._database, self._store, self._space)

    def _number_above(self, last: int) -> None:
        """Go past the numbers of an earlier process, also those that may still be on their way."""
        if last > self._number:
            self._number = last + (1 << _COUNTER_BITS) + self._flows.rng.getrandbits(_COUNTER_BITS)

    def _send_batch(self) -> Flow[None]:
        flows, (sent, size_bytes) = self._flows, self._take_from_queue()
        is_alone = self._answer is not None and self._answer.last == self._number
        # The clock only makes it unlikely that a number is too low for the leader.
        by_clock = flows.wall_ms << _COUNTER_BITS | flows.rng.getrandbits(_COUNTER_BITS - 1)
        self._number, self._answer = max(self._number + 1, by_clock), None
        transactions = [each.transaction for each in sent]
        confirmed, aged, renewed = self.confirmations.take()
        batch = TransactionBatch(self._number, transactions, self._left, confirmed + aged, renewed)
        self._left, self._must_send, batch.is_alone = [], False, is_alone
        self._has_sent_unbound = False
        self._sent.extend(sent)
        batch.traces = tuple([each.trace for each in sent if each.trace])
        self._chains, self._awaited = [x.chain for x in sent if x.chain], "the commit before"
        answer = yield from self._exchange(batch, sent, size_bytes / RESEND_BYTES_S)
        unanswered = dict.fromkeys(self._under_way())
        self._sent.clear()
        self._overdue.clear()
        if answer is None or len(answer.outcomes) != len(sent):
            self.confirmations.repeat(confirmed)
            for pending in unanswered:
                self._fail(pending, Ending.UNKNOWN)
            self._must_send |= bool(sent)  # once the next batch is committed, this one cannot be
            self.check_soon()
            return
        self._pauses.reset()
        if self._target is not None:
            self._avoided, self._check_at = None, inf
        self._number_above(answer.last)
        outcomes = zip(sent, answer.outcomes, strict=True)
        self._take_outcomes({each: outcome for each, outcome in outcomes if each in unanswered})
        if self._pops or self.relays.get(self._target or ""):
            self._renew_at = min(self._renew_at, flows.now + RENEW_S)

    def _take_from_queue(self) -> tuple[list[PendingTransaction], int]:
        sent, size_bytes = list[PendingTransaction](), 0
        while self._queue and len(sent) < BATCH_TRANSACTIONS_MAX and size_bytes < BATCH_BYTES_MAX:
            pending = self._queue.popleft()
            transaction, pending.is_woken = pending.transaction, False
            if transaction.kind in POPS and not pending.is_there():
                self._left.append(transaction.ticket)
                self._end(pending, TransactionOutcome(Ending.BLOCKED))
                continue
            if self._flows.now > pending.queued_at + LATE_START_S and not pending.is_there():
                self._end(pending, TransactionOutcome(Ending.UNAVAILABLE, [b"its client has left"]))
                continue
            if transaction.kind in POPS and pending.blocks_until <= self._flows.now:
                pending.transaction = attrs.evolve(transaction, kind=TransactionKind.POP_LAST)
            self._flows.waited(pending.chain, self._awaited, pending.queued_at)
            sent.append(pending)
            size_bytes += transaction.size_bytes
        return sent, size_bytes

    def _exchange(
        self, batch: TransactionBatch, sent: Sequence[PendingTransaction], travel_s: float
    ) -> Flow[BatchCommitted | None]:
        flows, self._why = self._flows, "its commit took too long"
        until, self._travel_s = flows.now + flows.limits.give_up_s, travel_s
        self._works_until = max(self._works_until, flows.now + 2 * travel_s)
        self._outlasts_until = -inf

        def is_open() -> bool:
            if self._answer is not None or batch.transactions:
                return self._answer is None and bool(self._sent or self._overdue)
            is_needed = self._target or batch.confirmed or batch.renewed
            return bool(is_needed) and flows.now < max(until, self._works_until)

        while is_open():
            if self._end_abandoned():
                continue
            if (target := self._target) is None:
                since = flows.now
                yield from self._find_leader(may_renumber=False)
                for chain in self._chains:
                    flows.waited(chain, self._awaited, since)
            elif self._is_silent() and target != flows.node:
                self._replace(target, f"{target}, which led the database, does not answer")
            else:
                flows.send(target, self._database, self._bound(self._still_wanted(batch, sent)))
                self._trace("attempt", "LeaderBatch", target)
                if self._unanswered >= UNANSWERED_DIRECT:
                    self._probe(target, tries_relays=target != flows.node)
                self._unanswered += 1
                self._resend_at = flows.now + RESEND_S + travel_s
                while is_open() and self._target == target and flows.now < self._resend_at:
                    yield self._resend_at
        return self._answer

    def _bound(self, batch: TransactionBatch) -> TransactionBatch:
        """Bind a batch to the leader that has answered last, unless that may have ended."""
        if not (self._term and batch.is_alone) or self._unanswered >= UNANSWERED_DIRECT:
            self._has_sent_unbound = True
        return batch if self._has_sent_unbound else attrs.evolve(batch, term=self._term)

    def _still_wanted(
        self, batch: TransactionBatch, sent: Sequence[PendingTransaction]
    ) -> TransactionBatch:
        """Empty the transactions that were given up, or they could take effect minutes later.

        The others keep their positions, by which a leader finds their stored answers.
        """
        if not self._overdue:
            return batch
        wanted = {*self._under_way()}
        transactions = [
            each.without_abandoned() if each in wanted else Transaction([]) for each in sent
        ]
        return attrs.evolve(batch, transactions=transactions)

    def _trace(self, kind: str, name: str, node: NodeId) -> None:
        for chain in self._chains:
            self._flows.record(kind, name, chain, self._number, node, 0.0)

    def _take_outcomes(self, outcomes: Mapping[PendingTransaction, TransactionOutcome]) -> None:
        later = list[PendingTransaction]()
        for pending, outcome in outcomes.items():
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
        self._timeout_at = min(self._timeout_at, pending.blocks_until)
        if pending.is_woken:
            self._wake(pending)
