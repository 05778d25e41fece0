"""Runs procedures that wait for the store, without an event loop, and holds what they share.

A **flow** is a generator. It yields a request and gets the reply. Or it yields a time, and goes on
at that time or after anything has happened; it then checks again what it waits for.
"""

import random
from collections.abc import Callable, Collection, Generator, Iterable, Sequence
from itertools import count
from math import inf
from typing import Any, Final, TypeAlias, TypeVar

import attrs

from cluster.core.messages.operations import (
    Atomic,
    ClientRequest,
    FailureCode,
    Read,
    Refused,
    Write,
    chain_of,
)
from cluster.core.values import Level, NodeId
from cluster.redis.core.commands.answers import Answer
from cluster.redis.core.ordered.budget import BudgetAccess, LeaderBudget
from cluster.redis.core.ordered.transactions import OrderedMessage, TransactionBatch

T = TypeVar("T")

LATE_S: Final = 1.0
"""How long after its deadline a reply may still come."""
WAIT_MIN_S: Final = 0.001
"""Shorter waits are not traced."""
PAUSE_S: Final = 0.0005
PAUSE_SHARE: Final = 0.25
"""After a slice of long work, other work gets that time, and this share of the slice's."""


@attrs.frozen
class ListKeys:
    """Asks for the keys of the whole cluster that have a prefix; the reply is `KeysListed`."""

    request_id: int
    deadline: float
    prefix: bytes


@attrs.frozen
class KeysListed:
    """The reply to `ListKeys`."""

    request_id: int
    keys: Sequence[bytes]


@attrs.frozen
class RollCall:
    """Asks which of the transactions with these chains have lost a client; see `Absentees`."""

    request_id: int
    deadline: float
    chains: tuple[int, ...]


@attrs.frozen
class Absentees:
    """The reply to `RollCall`.

    Attributes:
        request_id: of the roll call.
        transactions: those of which a client has left, or has lost its right to the command. Each
            has its chain, and the positions of its clients that are still connected.
    """

    request_id: int
    transactions: tuple[tuple[int, frozenset[int]], ...]


FlowRequest: TypeAlias = ClientRequest | ListKeys | RollCall
Flow: TypeAlias = Generator[FlowRequest | float, Any, T]
ScriptCall: TypeAlias = Callable[[list[bytes]], Answer]
ScriptRunner: TypeAlias = Callable[
    [bytes, Sequence[bytes], Sequence[bytes], ScriptCall, int, Callable[[int], float]], Answer
]
"""Runs a script, given its source, keys, arguments, the function for its commands, a seed, and
`Rows.spend`. Raises `CommandError`, and whatever these functions raise."""


@attrs.frozen(kw_only=True)
class OrderedLimits:
    """Sizes and times.

    Attributes:
        value_max: most bytes of a value, also of the register and of a part of a page.
        timeout_s: for each request to the store.
        page_bytes: about the most bytes of a page of keys.
        checkpoint_bytes: a tail of this size is written into pages, beside further commits.
        tail_bytes_max: a commit with a larger tail waits for that.
        cache_bytes: most memory for the pages that the leader of a database keeps loaded.
        steps_max: most work of a transaction; see `rows`.
        slice_steps: the work of a long one between two pauses.
        copy_bytes: the leader pauses before it copies data of at least this size.
        bytes_max: most bytes that it writes, that it answers, and that one command reads.
        sweep_s: how often a leader looks for pages that nothing refers to.
        hand_over_commits: after each so many, a leader without a copy of the register asks an owner
            to lead instead. A database that is hardly used is not worth a takeover.
    """

    value_max: int
    timeout_s: float
    page_bytes: int = 2 * 1024
    checkpoint_bytes: int = 8 * 1024
    tail_bytes_max: int = 256 * 1024
    cache_bytes: int = 32 << 20
    steps_max: int = 10_000_000
    slice_steps: int = 1_000
    copy_bytes: int = 8 << 20
    bytes_max: int = 512 << 20
    sweep_s: float = 3600.0
    hand_over_commits: int = 100

    @property
    def give_up_s(self) -> float:
        """How long a transaction waits. After 5 s, redis-py would send it a second time."""
        return max(4.0, 2 * self.timeout_s)


@attrs.define
class OrderedCounts:
    """What has happened in all ordered databases at one node; see its metrics."""

    transactions: int = 0
    unavailable: int = 0
    unknown: int = 0
    overdue: int = 0
    commits: int = 0
    takeovers: int = 0
    relayed: int = 0
    repeats: int = 0
    slices: int = 0
    checkpoints: int = 0
    pages_loaded: int = 0
    pages_written: int = 0
    pages_removed: int = 0
    refused_full: int = 0
    memory_waits: int = 0
    redelivered: int = 0
    unprotected_pops: int = 0
    record_checks: int = 0


def answer_in(reply: Any) -> str:
    """`ok`, or the first failure in a reply of the store."""
    failures = [reply] if type(reply) is Refused else reply.failures
    return FailureCode(failures[0].code).name.lower() if failures else "ok"


class Flows:
    """The flows of one node, and their surroundings.

    Attributes:
        now: the time; the caller sets it.
        clock: returns the time for deadlines, which is later than `now` after a long command.
        wall_ms: the wall clock; the caller sets it.
        wary_until: by lost node, until when clients may fail to record tasks there; the same.
        in_turns: runs a function as a generator; None: long transactions run at once.
        owners_of: returns the owners of a key; none while they change, or are unknown.
        members: returns the other nodes of the ring, reachable or not, but none of 0.2.0.
        may_lead: whether this node takes over without a client of its own; the caller sets it.
        has_lua: whether it can run scripts; the same.
        hand_over_at: by database, when this node may ask another to lead again.
        failed_at: when a request has last lacked a majority; the caller sets it.
        disk_s: how long the last reply has waited for this node's disk alone; the same.
        budget: the memory for pages and large work; the caller may replace it at the start.
        reachable: the nodes that this one has a link to.
        requests: for the store and the Redis port; the caller takes them.
        messages: for nodes, also for this one, each with receiver and database; the same.
        lines: for the log, each with its level; the same.
        serving: the batches for which a flow works; its requests are traced as their parts.
        session: of the requests; the caller sets it, and the next two.
        record: adds kind, type, chain, linked chain, node and duration to the trace.
        emit_commit: ends the span of a commit, given the context of its parent and its start.
    """

    def __init__(
        self,
        node: NodeId,
        limits: OrderedLimits,
        rng: random.Random,
        run_script: ScriptRunner,
        reachable: Collection[NodeId],
        counts: OrderedCounts,
    ) -> None:
        self.node: Final = node
        self.limits: Final = limits
        self.rng: Final = rng
        self.run_script: Final = run_script
        self.counts: Final = counts
        self.now = 0.0
        self.clock: Callable[[], float] = lambda: self.now
        self.wall_ms = 0
        self.wary_until: dict[NodeId, float] = {}
        self.in_turns: Callable[[Callable[..., None]], Generator[Any, None, None]] | None = None
        self.owners_of: Callable[[bytes], Sequence[NodeId]] = lambda _: ()
        self.members: Callable[[], Collection[NodeId]] = lambda: reachable
        self.may_lead = self.has_lua = True
        self.hand_over_at: Final[dict[int, float]] = {}
        self.failed_at, self.disk_s = -inf, 0.0
        self.budget = LeaderBudget(BudgetAccess())
        self.reachable: Final = reachable
        self.requests: list[FlowRequest] = []
        self.messages: list[tuple[NodeId, int, OrderedMessage]] = []
        self.lines: list[tuple[str, str]] = []
        self.serving: Final[dict[Flow[None], Sequence[TransactionBatch]]] = {}
        self.session = 0
        self.record: Callable[[str, str, int, int, NodeId, float], None] = lambda *_: None
        self.emit_commit: Callable[[bytes, float], None] = lambda *_: None
        self._ids: Final = count(1)
        self._asking: Final[dict[int, tuple[Flow[None], float]]] = {}
        """By the id of their request, with the time at which it counts as lost."""
        self._sleeping: Final[dict[Flow[None], float]] = {}
        self._has_news = False

    def new_request(self) -> tuple[int, float]:
        """An id and a deadline."""
        return next(self._ids), self.clock() + self.limits.timeout_s

    @property
    def busy_s(self) -> float:
        """How long the flows have held up this node by now."""
        return self.clock() - self.now

    @property
    def first_open(self) -> int:
        """No request with a lower id waits for its reply."""
        return min(self._asking, default=0)

    def send(self, node: NodeId, database: int, message: OrderedMessage) -> None:
        """Send a message, which may be lost."""
        self.messages.append((node, database, message))

    def waited(self, chain: int, what: str, since: float) -> None:
        """Trace the end of a wait."""
        if chain and (took_s := self.clock() - since) >= WAIT_MIN_S:
            self.record("wait", what, chain, 0, "", took_s)

    def start(self, flow: Flow[None]) -> Flow[None]:
        """Add a flow; it begins at the next `run`."""
        self._sleeping[flow] = self.now
        self._has_news = True
        return flow

    def cancel(self, flow: Flow[None]) -> None:
        """End a flow where it waits, unless it has ended."""
        self._sleeping.pop(flow, None)
        for request_id in [key for key, (each, _) in self._asking.items() if each is flow]:
            del self._asking[request_id]
        flow.close()

    def close(self) -> None:
        """End all flows."""
        for flow in [*self._sleeping, *(each for each, _ in self._asking.values())]:
            self.cancel(flow)

    def nudge(self) -> None:
        """Note that something has happened for which a flow may wait."""
        self._has_news = True

    def on_reply(self, reply: Any) -> None:
        """Let the flow go on that waits for a reply."""
        if asking := self._asking.pop(reply.request_id, None):
            for batch in self.serving.get(asking[0], ()):
                link = chain_of(self.session, reply.request_id)
                self.record("answer", answer_in(reply), batch.number, link, self.node, 0.0)
            self._resume(asking[0], reply)
            self._has_news = True

    def run(self) -> None:
        """Let all flows go on, until each waits for something that is still to happen."""
        for request_id, (_, lost_at) in [*self._asking.items()]:
            if lost_at <= self.now:
                why = "this node had no answer in time"
                self.on_reply(Refused(request_id, FailureCode.TIMEOUT, why))
        self._has_news = self._has_news or min(self._sleeping.values(), default=inf) <= self.now
        sleeping = self._sleeping
        while self._has_news:
            self._has_news = False
            for flow in [*sleeping]:
                if sleeping.pop(flow, None) is not None:
                    if type(wanted := next(flow, None)) is float:  # nearly all sleep on
                        sleeping[flow] = wanted
                    else:
                        self._let_wait(flow, wanted)

    def _resume(self, flow: Flow[None], reply: Any) -> None:
        try:
            wanted = flow.send(reply)
        except StopIteration:
            wanted = None
        self._let_wait(flow, wanted)

    def _let_wait(self, flow: Flow[None], wanted: FlowRequest | float | None) -> None:
        if wanted is None:  # it has ended
            self._has_news = True
        elif isinstance(wanted, float):
            self._sleeping[flow] = wanted
        else:
            self._asking[wanted.request_id] = flow, wanted.deadline + LATE_S
            self.requests.append(wanted)
            for batch in self.serving.get(flow, ()):
                is_head = getattr(wanted, "level", None) is Level.LINEARIZABLE
                name = "Commit" if is_head else "LoadPages" if type(wanted) is Read else "SavePages"
                link = chain_of(self.session, wanted.request_id)
                self.record("attempt", name, batch.number, link, self.node, 0.0)
                if batch.traces and isinstance(wanted, Atomic | Read | Write):
                    wanted.trace = batch.traces[0]

    @property
    def wake_at(self) -> float:
        """When `run` has something to do, if nothing happens."""
        lost_at = [lost_at for _, lost_at in self._asking.values()]
        return min([inf, *self._sleeping.values(), *lost_at])

    def pause(self) -> Flow[None]:
        """Let the node do other work."""
        return self.sleep(self.busy_s * (1 + PAUSE_SHARE) + PAUSE_S)

    def before_copy(self, texts: Iterable[bytes]) -> Flow[None]:
        """Pause if these are large. After several copies in a row, others would take over."""
        if sum(map(len, texts)) >= self.limits.copy_bytes:
            yield from self.pause()

    def wait_for_memory(self, database: int, size_bytes: int) -> Flow[None]:
        """Wait until a database may do large work; `LoadedTree.trim` ends that."""
        if not self.budget.begin_large(database, size_bytes):
            self.counts.memory_waits += 1
            while not self.budget.begin_large(database, size_bytes):
                yield inf
            self.nudge()  # the next in the line may fit, too

    def sleep(self, seconds: float) -> Flow[None]:
        """Wait, whatever happens."""
        return self.wait_for(lambda: False, seconds)

    def wait_for(self, is_done: Callable[[], object], seconds: float) -> Flow[None]:
        """Wait for a condition, at most so long."""
        until = self.now + seconds
        while not is_done() and self.now < until:
            yield until
