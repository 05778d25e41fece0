"""The leader of an ordered database, from its takeover until its first failed commit (its *term*).

Invariant: every result comes from an unbroken chain of commits to the database's register, and each
batch takes effect at most once. It is therefore harmless if several nodes believe that they lead.

Example: n2 sends batch 8 with an INCR to the leader n1. n1 commits the new value together with the
batch number and the answer 42, but crashes before replying. n3 takes over, and n2 resends the
batch. n3 finds number 8 in the head and returns the stored 42. If n1 had instead stalled before its
commit, n3 would execute the batch, and n1's commit would fail because the stamp has changed.

`_Term.execute` compares a batch's number with the last one from the same node:

* An equal number is a resend. Writes get their stored answers (`answers`), and reads run again.
* A lower number is obsolete, and nothing is executed.
* A higher number is new. The leader records it, applies the batch's updates about pops, runs its
  transactions and stores the answers to its writes.

If nothing changed, the leader only reads the register to check that it still leads. This saves a
commit for each poll of an empty queue, but a delayed copy of that poll must not pop an element at
the next leader. A node therefore *binds* its batch to the term named in the last answer, and other
leaders ignore it. `_unsaved` lists the nodes whose bound batch has uncommitted answers. A commit is
forced (`_must_commit`) if such a batch arrives again unbound, or if an earlier batch from the node
could still take effect (`TransactionBatch.is_alone`).
"""

from collections.abc import Mapping, Sequence
from functools import partial
from itertools import count
from math import inf
from typing import Final

from cluster.core.types import NODE_ID_CHARS_MAX, NodeId, Stamp, hash_of
from cluster.redis.core.commands.answers import OK, ErrorCause, Problem, WrittenError, encoded
from cluster.redis.core.ordered.answers import stored
from cluster.redis.core.ordered.answers.ahead import AheadSender
from cluster.redis.core.ordered.budget import LARGE_WORK_BYTES
from cluster.redis.core.ordered.events.announcing import EventAnnouncer
from cluster.redis.core.ordered.head import NODE_BYTES, Head
from cluster.redis.core.ordered.leading import redelivery
from cluster.redis.core.ordered.leading.checkpoints import Checkpoints
from cluster.redis.core.ordered.leading.execution import SHARE_BYTES, SHARE_ROWS, SHARE_S, Executor
from cluster.redis.core.ordered.leading.group_commit import SLOW_COMMIT_S, GroupCommit
from cluster.redis.core.ordered.leading.queues import DatabaseQueues, QueueWatch
from cluster.redis.core.ordered.leading.shared import SharedLeaderState
from cluster.redis.core.ordered.leading.slices import in_slices
from cluster.redis.core.ordered.leading.space import DatabaseSpace
from cluster.redis.core.ordered.leading.waiters import STREAM
from cluster.redis.core.ordered.runtime.flows import Flow
from cluster.redis.core.ordered.runtime.host import OrderedHost
from cluster.redis.core.ordered.runtime.scheduler import FlowScheduler
from cluster.redis.core.ordered.script_digests import KeptScripts
from cluster.redis.core.ordered.storing import (
    DatabaseStore,
    EventSettingStore,
    LostPageError,
    StoreFailedError,
    register_key,
)
from cluster.redis.core.ordered.transactions import (
    LOAD_EVENT_SETTING,
    AnswersHeld,
    BatchCommitted,
    BatchUnderWay,
    Ending,
    LeadInstead,
    NotLeading,
    ScriptsMissing,
    TookOver,
    Transaction,
    TransactionBatch,
    TransactionKind,
    TransactionOutcome,
    WakePops,
    command_of,
)

UPKEEP_S: Final = 1.0
"""How soon after a change the leader looks for expired keys and deleted collections."""
UPKEEP_PAUSE_S: Final = 0.02
"""The pause between two steps of that, while more is due."""
UPKEEP_MAX_S: Final = 60.0
"""The longest wait for an expiry, since the wall clock may be set meanwhile."""
UPKEEP_RETRY_S: Final = 6.0
"""The pause after a step that could not load its pages."""
HAND_OVER_S: Final = 10.0
"""The least time between two requests to lead instead, since that owner may fail to."""
RESIGN_S: Final = 0.25
SUCCESSORS_MAX: Final = 3
"""A leader that stops asks so many nodes in turn, and waits so long for each."""
MAKE_WAY_S: Final = 0.1
"""With keyspace events, a leader begins no commit for so long after it has asked another node to
lead. A takeover may hide that such a commit has succeeded, and then its events would be lost."""
UNCHECKED_S: Final = 0.5
"""For so long after a commit or a check of the stamp, readers of streams are told to wait without
a further one: their clients learn nothing by that. A worker's pop has to fail soon if there is no
majority, or its client would time out first."""
LONG_S: Final = 1.0
"""A commit of this age is long, if no request has failed since it began."""
REPORT_S: Final = 0.2
"""How often a node is told that its large batch is under way; less than its time to resend."""
STALL_S: Final = 2.5
"""After so long a commit, the renewals of pops that have waited behind it come before upkeep."""

_HEAD_BYTES: Final = 160
_NODE_BYTES: Final = NODE_ID_CHARS_MAX + NODE_BYTES
"""Most bytes of the head without tail and nodes, and for each node."""
_ANSWERS_GONE: Final = TransactionOutcome(Ending.UNKNOWN, [b"its answers were lost"])


class DatabaseLeader:
    """See the module. It begins to take over when it is made.

    Attributes:
        has_ended: whether it leads no longer.
        failure: why not.
        damage: why a part of the database cannot be read; empty: no such part is known.
    """

    def __init__(
        self,
        scheduler: FlowScheduler,
        host: OrderedHost,
        shared: SharedLeaderState,
        database: int,
        store: DatabaseStore,
        space: DatabaseSpace,
    ) -> None:
        self._scheduler: Final = scheduler
        self._host: Final = host
        self._shared: Final = shared
        self._database: Final = database
        self._store: Final = store
        self._space: Final = space
        self._waiting: dict[NodeId, TransactionBatch] = {}
        self._under_way: dict[NodeId, TransactionBatch] = {}
        self._scripts: Final = KeptScripts(host)
        self._group: Final = GroupCommit(scheduler)
        self._term: _Term | None = None
        self.has_ended = False
        self.failure = ""
        self._began = inf
        self._commits_from = -inf
        self._taken_at: Final[dict[NodeId, float]] = {}
        self._senders: Final = set[NodeId]()
        """The nodes that have sent transactions since `_hand_over` was last called."""
        self._flow: Final = scheduler.start(self._lead())

    @property
    def damage(self) -> str:
        """See the class."""
        return "" if self._term is None or self.has_ended else self._term.damage

    def queues(self, until: float) -> Flow[DatabaseQueues] | None:
        """A flow that returns the queues, see `QueueWatch.look`; None unless it leads."""
        term = None if self.has_ended else self._term
        return None if term is None else term.queues.look(term.executor.waiters.counts(), until)

    def take(self, node: NodeId, batch: TransactionBatch) -> None:
        """Take a batch for the next commit. If it is known already, tell its node so."""
        if batch.term and (self._term is None or batch.term != self._term.number):
            return  # its node sends it again, unbound
        known = self._waiting.get(node) or self._under_way.get(node)
        if known is None or known.number < batch.number:
            whole = batch if node == self._host.node else self._scripts.completed(batch)
            if whole is None:
                self._host.outbox.send(node, self._database, ScriptsMissing(batch.number))
                return
            self._waiting[node], self._taken_at[node] = whole, self._host.clock()
            self._group.note_batch(node)
            if node != self._host.node and _is_large(whole):
                self._scheduler.start(self._report_under_way(node, batch.number))
            self._scheduler.nudge()
        elif known.number == batch.number:
            self._host.outbox.send(
                node, self._database, BatchUnderWay(batch.number, self._is_long())
            )

    def _report_under_way(self, node: NodeId, number: int) -> Flow[None]:
        """Keep a node informed about its batch. It could only ask by sending all of it again."""

        def is_over() -> bool:
            known = self._waiting.get(node) or self._under_way.get(node)
            return self.has_ended or known is None or known.number != number

        yield from self._scheduler.wait_for(is_over, REPORT_S)
        while not is_over():
            self._host.outbox.send(node, self._database, BatchUnderWay(number, self._is_long()))
            yield from self._scheduler.wait_for(is_over, REPORT_S)

    def _is_long(self) -> bool:
        """Whether the present commit began `LONG_S` ago, and no request has failed since."""
        return self._shared.failed_at < self._began <= self._host.clock() - LONG_S

    def on_answers_held(self, node: NodeId, held: AnswersHeld) -> None:
        """Note that a node holds the answers that were sent ahead."""
        if self._term is not None:
            self._term.ahead.on_held(node, held)

    def on_progress(self, node: NodeId) -> None:
        """Note that a large message to or from a node makes progress."""
        if self._term is not None:
            self._term.ahead.on_progress(node)

    def renew(self, node: NodeId, tickets: Sequence[int]) -> None:
        """Note the pops that sleep at a node, and wake those that should not."""
        if self._term is not None:
            waiters, now = self._term.executor.waiters, self._scheduler.now
            if missed := [each for each in tickets if not waiters.renew((node, each), now)]:
                self._host.outbox.send(node, self._database, WakePops(missed))

    def forget(self, node: NodeId) -> None:
        """Note that a node cannot be reached: it would not get what its pops take."""
        self._waiting.pop(node, None)
        if self._term is not None:
            self._term.executor.waiters.drop(node)
            self._term.ahead.forget(node)
            self._scheduler.nudge()

    def _lead(self) -> Flow[None]:
        """Take over, commit until that fails, and then tell all nodes that wait for this one."""
        why = ""
        try:
            stamp, head = yield from self._store.take_over()
            self._host.counts.takeovers += 1
            for node in self._host.reachable:
                if node != self._host.node:
                    self._host.outbox.send(node, self._database, TookOver())
            self._host.outbox.log("info", f"this node leads ordered database {self._database}")
            self._host.record_leading(self._database, True)
            self._term = _Term(
                self._scheduler,
                self._host,
                self._shared,
                self._database,
                self._store,
                self._space,
                stamp,
                head,
            )
            yield from self._term.events.begin()
            if self._space.is_full:
                yield from self._space.ask_for_room()
            yield from self._commit_all(self._term)
        except StoreFailedError as error:
            why = str(error)
        self._host.outbox.log(
            "info", f"this node does not lead ordered database {self._database}: {why}"
        )
        if self._term is not None:
            self._host.record_leading(self._database, False)
        self.has_ended, self.failure = True, why
        self._shared.tracer.end(self._flow)
        waiting = [] if self._term is None else self._term.end()
        for node in dict.fromkeys([self._host.node, *self._under_way, *self._waiting, *waiting]):
            self._host.outbox.send(node, self._database, NotLeading())

    def _commit_all(self, term: "_Term") -> Flow[None]:
        """Commit whenever batches wait or work is due. Now and then, look for a better leader."""
        for commits in count(1):
            while not self._waiting and (due_at := term.due_at) > self._scheduler.now:
                yield due_at
            while self._commits_from > self._scheduler.now:
                yield self._commits_from
            yield from self._commit_waiting(term, is_first=commits == 1)
            if not commits % self._host.limits.hand_over_commits:
                self._hand_over()

    def _commit_waiting(self, term: "_Term", *, is_first: bool) -> Flow[None]:
        """Execute the batches that wait, commit them together, and answer them.

        `is_first`: no commit of this term came before, so traces show that the batches have waited
        for the takeover.
        """
        self._under_way, self._waiting = self._waiting, {}
        outcomes = dict[NodeId, list[TransactionOutcome]]()
        began = self._began = self._trace_start(is_first=is_first)
        for node, batch in self._under_way.items():
            outcomes[node] = yield from term.execute(node, batch)
            if batch.transactions:
                self._senders.add(node)
        for node, batch in self._under_way.items():
            if self._is_long():  # `take` then tells the node that its batch is under way
                self.take(node, batch)
            self._host.record_wait(batch.number, "execution", max(began, self._scheduler.now))
        term.postpone_upkeep_if_stalled(began)
        term.note_commit(sum(map(len, outcomes.values())))
        yield from term.commit(has_answers=self._needs_check(term, outcomes))
        term.postpone_upkeep_if_stalled(began)
        for batch in self._shared.tracer.end(self._flow):
            for trace in batch.traces:
                self._host.emit_commit(trace, began)
        for node, batch in self._under_way.items():
            self._host.outbox.send(node, self._database, term.answer(node, batch, outcomes[node]))
        answered, self._under_way = self._under_way, {}
        if (took_s := self._scheduler.now - began) >= SLOW_COMMIT_S:
            yield from self._group.wait_for_batches(answered, took_s)

    def _needs_check(
        self, term: "_Term", outcomes: Mapping[NodeId, Sequence[TransactionOutcome]]
    ) -> bool:
        """Whether the batches under way are answered only if this node still leads."""
        if self._scheduler.now >= term.checked_at + UNCHECKED_S:
            return bool(outcomes)
        return not all(_only_waits(self._under_way[node], outcomes[node]) for node in outcomes)

    def _trace_start(self, *, is_first: bool) -> float:
        """Trace what the batches under way have waited for; returns the present time."""
        what = "the takeover" if is_first else "the commit before"
        self._shared.tracer.begin(self._flow, [*self._under_way.values()])
        for node, batch in self._under_way.items():
            self._host.record_wait(batch.number, what, self._taken_at.pop(node))
        return self._host.clock()

    def _hand_over(self) -> None:
        """Ask another node to lead if that would be faster, unless one was asked a while ago."""
        better = self._better_leaders()
        self._senders.clear()
        is_due = self._shared.hand_over_at.get(self._database, -inf) <= self._scheduler.now
        if better and is_due:
            self._shared.hand_over_at[self._database] = self._scheduler.now + HAND_OVER_S
            self._ask_to_lead(self._host.rng.choice(better))

    def _better_leaders(self) -> list[NodeId]:
        """Return the owners of the register that would answer sooner than this node.

        Commits take two rounds if the leader is no owner. Transactions take a further round unless
        they come from its own clients.
        """
        owners = self._host.owners_of(register_key(self._database))
        reachable = [each for each in owners if each in self._host.reachable]
        if self._host.node not in owners:
            return reachable
        return [each for each in reachable if self._senders == {each}]

    def resign(self) -> Flow[None]:
        """Ask other nodes to lead, owners first. It serves until one of them does."""
        owners = self._host.owners_of(register_key(self._database))
        successors = sorted(self._host.reachable, key=lambda each: each not in owners)
        for node in successors[:SUCCESSORS_MAX]:
            if not self.has_ended and node in self._host.reachable:
                self._ask_to_lead(node)
                yield from self._scheduler.wait_for(lambda: self.has_ended, RESIGN_S)

    def _ask_to_lead(self, node: NodeId) -> None:
        if self._term is not None and self._term.events.log.is_on:
            self._commits_from = self._scheduler.now + MAKE_WAY_S
        self._host.outbox.send(
            node, self._database, LeadInstead(self._host.limits.value_max, self._host.has_lua)
        )


class _Term:
    """The state of a leader that has taken over: the last commit, and the changes since."""

    def __init__(
        self,
        scheduler: FlowScheduler,
        host: OrderedHost,
        shared: SharedLeaderState,
        database: int,
        store: DatabaseStore,
        space: DatabaseSpace,
        stamp: Stamp,
        head: Head,
    ) -> None:
        self._scheduler: Final = scheduler
        self._host: Final = host
        self._shared: Final = shared
        self._database: Final = database
        self._store: Final = store
        self._space: Final = space
        self._stamp = stamp
        self._head: Final = head
        self.number: Final = hash_of(stamp) or 1
        self.checked_at = scheduler.now
        """When the register was last seen to have this leader's stamp."""
        self._unsaved: Final = set[NodeId]()
        """The nodes whose last batch has answers of writes that no commit has yet."""
        self.ahead: Final = AheadSender(scheduler, host, database, self.number)
        self._tree: Final = Checkpoints(
            scheduler, host, shared, store, space, head, self._tail_bytes_max()
        )
        self._rows: Final = self._tree.rows
        self.queues: Final = QueueWatch(scheduler, database, self._tree)
        self.events: Final = EventAnnouncer(
            host, database, EventSettingStore(scheduler, host), head
        )
        self.executor: Final = Executor(
            scheduler, host, database, self._rows, stamp, self.events.log
        )
        self._upkeep_at = scheduler.now + UPKEEP_S
        self.damage = ""
        self._suspected_damage = ""
        """A page was missing. It is lost if the next commit shows that this node still leads."""
        self._clears, self._must_commit = 0, False
        space.begin()
        self._checkpoints: Final = scheduler.start(self._tree.run())
        self._trims: Final = scheduler.start(self._tree.follow_budget())

    def end(self) -> list[NodeId]:
        """Stop; returns the nodes whose pops wait here."""
        self._scheduler.cancel(self._checkpoints)
        self._scheduler.cancel(self._trims)
        self._tree.close()
        self._space.end()
        return self.executor.waiters.nodes

    def postpone_upkeep_if_stalled(self, began: float) -> None:
        """Put upkeep off if a commit began long ago; see `STALL_S`."""
        if self._scheduler.now >= began + STALL_S:
            self._upkeep_at = max(self._upkeep_at, self._scheduler.now + UPKEEP_S)

    def note_commit(self, transactions: int) -> None:
        """Note that a commit of so many transactions begins; see `Checkpoints.note_commit`."""
        self._tree.note_commit(transactions)

    def _tail_bytes_max(self) -> int:
        limits = self._host.limits
        left = limits.value_max - _HEAD_BYTES - _NODE_BYTES * len(self._head.numbers)
        return max(0, min(limits.tail_bytes_max, left))

    @property
    def due_at(self) -> float:
        """When there is something to do without a batch."""
        if self._rows.root != self._head.root or self._space.listed is not None:
            return -inf
        if self._tree.damage and not self.damage:
            return -inf
        return min(self._upkeep_at, self.executor.waiters.due_at, self._tree.kept.due_at)

    # ------------------------------------------------------------------ batches

    def execute(self, node: NodeId, batch: TransactionBatch) -> Flow[list[TransactionOutcome]]:
        """Execute a batch, unless that was done before; returns its outcomes."""
        self._tree.is_in_use = True
        if batch.number == self._head.numbers.get(node):
            self._host.counts.repeats += 1
            self._must_commit |= node in self._unsaved and not batch.term
            return (yield from self._repeat(node, batch))
        if batch.number <= self._head.last_of(node):
            return [_ANSWERS_GONE] * len(batch.transactions)
        if _is_large(batch):
            yield from self._prepare_large(batch.transactions[-1])
        self._must_commit |= not batch.is_alone
        self._unsaved.discard(node)
        room_bytes = self._host.limits.value_max - _HEAD_BYTES
        for forgotten in self._head.note(node, batch.number, room_bytes):
            self._rows.delete(stored.row_key(forgotten))
        for ticket in batch.confirmed:
            redelivery.confirm(self._rows, (node, ticket))
        for ticket in batch.renewed:
            redelivery.renew(self._rows, (node, ticket), self._scheduler.wall_ms)
        for ticket in batch.left:
            self.executor.waiters.remove((node, ticket))
        self._keep()
        outcomes = yield from self._run_all(node, batch.transactions)
        return (yield from self._keep_answers(node, batch, outcomes))

    def _keep_answers(
        self, node: NodeId, batch: TransactionBatch, outcomes: list[TransactionOutcome]
    ) -> Flow[list[TransactionOutcome]]:
        """See to it that any leader can answer the writes again; returns what this one answers."""
        writes = [
            outcome if each.may_write else None
            for each, outcome in zip(batch.transactions, outcomes, strict=True)
        ]
        if not any(writes):
            return outcomes
        if large := self.ahead.large_among(writes):
            receipts = yield from self.ahead.send(node, batch.number, large)
            for position, receipt in receipts.items():
                writes[position] = receipt
                outcomes[position] = receipt  # the node has the answer, so it need not travel again
        pieces = stored.row_pieces(batch.number, writes)
        yield from self._shared.before_copy(pieces)
        row = b"".join(pieces)
        yield from self._shared.before_copy([row])
        self._rows.put(stored.row_key(node), row)
        if batch.term:
            self._rows.keep()  # the next commit saves it, together with the batch's number
            self._unsaved.add(node)
        else:
            self._keep()
        return outcomes

    def _prepare_large(self, transaction: Transaction) -> Flow[None]:
        """Wait for memory, store earlier large changes, and learn whether the owners have room.

        Pages are taken beyond the owners' limit, so the next checkpoint would learn that too late.
        """
        yield from self._shared.wait_for_memory(self._database, transaction.size_bytes)
        if transaction.may_write:
            yield from self._tree.shorten_tail(self._tail_bytes_max())
            self._space.note_room((yield from self._store.has_room()), self._rows.tail_bytes)

    def answer(
        self, node: NodeId, batch: TransactionBatch, outcomes: Sequence[TransactionOutcome]
    ) -> BatchCommitted:
        """Return the answer to a batch, after `commit`."""
        last = self._head.last_of(node)
        is_unsaved = node in self._unsaved
        keeps_scripts = node != self._host.node  # its own batches do not travel
        return BatchCommitted(batch.number, outcomes, last, self.number, is_unsaved, keeps_scripts)

    def _keep(self) -> None:
        self.executor.has_changed |= self._rows.keep()

    def _repeat(self, node: NodeId, batch: TransactionBatch) -> Flow[list[TransactionOutcome]]:
        """Answer a batch again: writes as before, and reads as of now."""
        writes = [each.may_write for each in batch.transactions]
        known = (yield from self._stored_outcomes(node, batch.number)) if any(writes) else {}
        reads = [each for each, write in zip(batch.transactions, writes, strict=True) if not write]
        self.executor.is_repeating = True
        read = iter((yield from self._run_all(node, reads)))
        self.executor.is_repeating = False
        return [  # a leader stores no answer to a command that it does not know
            known.get(at, _ANSWERS_GONE) if write else next(read) for at, write in enumerate(writes)
        ]

    def _stored_outcomes(self, node: NodeId, number: int) -> Flow[dict[int, TransactionOutcome]]:
        try:
            row = yield from self._tree.loading(partial(self._rows.get, stored.row_key(node)))
        except LostPageError as error:
            self._suspected_damage = str(error)
            return {}
        yield from self._shared.before_copy([row or b""])
        return stored.outcomes_in(row, number)

    def _run_all(
        self, node: NodeId, transactions: Sequence[Transaction]
    ) -> Flow[list[TransactionOutcome]]:
        """Execute transactions until the batch has had its share; the rest ends as `LATER`."""
        outcomes: list[TransactionOutcome] = []
        answer_bytes = 0
        has_store_failed = False
        rows_max = self.executor.rows_used + SHARE_ROWS
        for transaction in transactions:
            is_over = answer_bytes > SHARE_BYTES or self.executor.rows_used > rows_max
            if has_store_failed or is_over or (outcomes and self._scheduler.busy_s > SHARE_S):
                outcomes.append(TransactionOutcome(Ending.LATER))
                continue
            try:
                outcome = yield from self._run(node, transaction)
            except LostPageError as error:
                self._suspected_damage = str(error)
                outcome = _refused(str(error))
            except StoreFailedError as error:
                has_store_failed = True
                outcome = TransactionOutcome(Ending.UNAVAILABLE, [str(error).encode()])
            outcomes.append(outcome)
            answer_bytes += sum(map(len, outcome.answers))
        return outcomes

    def _run(self, node: NodeId, transaction: Transaction) -> Flow[TransactionOutcome]:
        if transaction.kind is TransactionKind.KEEP_PAGES:
            return TransactionOutcome(Ending.DONE, self._tree.kept.keep(transaction))
        if transaction.commands == LOAD_EVENT_SETTING:
            yield from self.events.load()
            return TransactionOutcome(Ending.DONE, [encoded(OK)])
        if self._tree.damage and transaction.may_write and not _flushes(transaction):
            return _refused(self._tree.damage)
        has_reserve = self._space.is_full and self._space.has_reserve(transaction.size_bytes)
        run = partial(
            self.executor.run,
            node,
            transaction,
            is_full=self._space.is_full,
            has_reserve=has_reserve,
        )
        outcome = yield from in_slices(self._scheduler, self._host, self._tree, transaction, run)
        if self._rows.clears != self._clears:  # after FLUSHDB, no lost page is needed
            self._clears = self._rows.clears
            self.damage = self._suspected_damage = ""
            self._tree.changed()
        return outcome

    # ------------------------------------------------------------------ commits

    def commit(self, *, has_answers: bool) -> Flow[None]:
        """Do what is due, and replace the register; raises `StoreFailedError`."""
        executor = self.executor
        self._tree.is_in_use = True
        if self._upkeep_at <= self._scheduler.now:
            yield from self._upkeep()
        for node, tickets in executor.wake().items():  # asking again does no harm
            self._host.outbox.send(node, self._database, WakePops(tickets))
        has_changed, executor.has_changed = executor.has_changed, False
        if has_changed:
            self._upkeep_at = min(self._upkeep_at, self._scheduler.now + UPKEEP_S)
            self._tree.changed()
        yield from self._tree.shorten_tail(self._tail_bytes_max())
        unused = yield from self._swept()
        suspicion, self._suspected_damage = self._suspected_damage or self._tree.damage, ""
        began_ms = self._scheduler.wall_ms
        if has_changed or self._must_commit or self._is_head_outdated():
            unused += self._tree.take_replaced()
            yield from self._replace_head()
        elif has_answers or unused or suspicion:
            yield from self._store.confirm(self._stamp)
            self.checked_at = self._scheduler.now
        self._space.add_keys(self._tree.kept.committed(unused, began_ms))
        if suspicion and not self.damage:
            self.damage = suspicion
            self._host.outbox.log("error", f"ordered database {self._database}: {suspicion}")
        self._tree.is_in_use = False
        self._tree.trim()

    def _is_head_outdated(self) -> bool:
        """Whether a checkpoint, a backup or keyspace events need a commit."""
        kept = self._tree.kept
        return (
            self._head.root != self._rows.root
            or self._head.keep_until_ms < kept.until_ms
            or kept.due_at <= self._scheduler.now
            or self.events.has_changed
            or self.events.log.size_bytes > 0
        )

    def _replace_head(self) -> Flow[None]:
        """Write the present state into the register, and then send its keyspace events."""
        self._head.root = self._rows.root
        self._head.tail = self._rows.tail()
        self._head.keep_until_ms = self._tree.kept.until_ms
        self._must_commit = False
        events = self.events.prepare()
        self._stamp = yield from self._store.commit(self._stamp, self._head)
        if events is not None:
            self.events.send(events)
        self.checked_at = self._scheduler.now
        self._unsaved.clear()
        self._host.counts.commits += 1

    def _upkeep(self) -> Flow[None]:
        """Remove some of what has expired, undo late pops, and plan the next such step."""
        has_time = self._space.has_few_unused and self._tree.keeps_up
        try:
            due_ms = yield from self._tree.loading(partial(self.executor.upkeep, has_time=has_time))
        except StoreFailedError as error:
            self._note(error, "expired keys cannot be removed now")
            self._upkeep_at = self._scheduler.now + UPKEEP_RETRY_S
            return
        if due_ms is None:
            wait_s = inf
        elif due_ms <= self._scheduler.wall_ms:  # more has expired than one step removes
            wait_s = UPKEEP_PAUSE_S
        else:
            due_in_s = (due_ms - self._scheduler.wall_ms) / 1000
            wait_s = min(max(due_in_s, UPKEEP_S), UPKEEP_MAX_S)
        self._upkeep_at = self._scheduler.now + wait_s

    def _swept(self) -> Flow[list[bytes]]:
        """The keys of a sweep that are unused, once a commit that begins now has succeeded.

        The writer of a listed page took over before the list was made. So it is this leader,
        or one that can never commit again.
        """
        listed, self._space.listed = self._space.listed, None
        try:
            return (yield from self._tree.unused_among(listed)) if listed else []
        except StoreFailedError as error:
            self._note(error, "unused pages cannot be found now")
            if not isinstance(error, LostPageError):
                self._space.sweep_soon()
            return []

    def _note(self, error: StoreFailedError, what: str) -> None:
        """Suspect damage if a page is lost; log any other failure of the store."""
        if isinstance(error, LostPageError):
            self._suspected_damage = str(error)
        else:
            self._host.outbox.log("warning", f"{what}: {error}")


def _is_large(batch: TransactionBatch) -> bool:
    """Whether a batch has a large transaction, which is always its last."""
    return bool(batch.transactions) and batch.transactions[-1].size_bytes >= LARGE_WORK_BYTES


def _only_waits(batch: TransactionBatch, outcomes: Sequence[TransactionOutcome]) -> bool:
    """Whether a batch only lets readers of streams wait. An unbound one also asks who leads."""
    if not batch.term or batch.confirmed or batch.renewed:
        return False
    if any(each.ending is not Ending.BLOCKED for each in outcomes):
        return False
    commands = (command_of(each.commands[0]) for each in batch.transactions if each.commands)
    return all(each is not None and each.group == STREAM for each in commands)


def _refused(why: str) -> TransactionOutcome:
    problem = Problem(f"ERR {why}", cause=ErrorCause.CLUSTER)
    return TransactionOutcome(Ending.REFUSED, [WrittenError.of(problem)])


def _flushes(transaction: Transaction) -> bool:
    return bool(transaction.commands) and transaction.commands[0][0].lower() == b"flushdb"
