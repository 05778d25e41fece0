"""Short schedules of ordinary and atomic operations on one key or two, played under faults.

Real coordinators and replicas (`world`) get the requests, and the history is searched for one order
of all operations that explains every answer (`one_order`). A schedule is plain data: `mix_draw`
draws schedules, and shortens those that fail.

**The guarantees of each level.** At QUORUM, ALL and LINEARIZABLE every answered operation has taken
effect, once; only a set or delete that overlaps another ordinary write may be seen before and again
after that one. A write at ONE may take effect later, but not after an atomic operation that began
when it had been answered. It may be lost, unless no other write began for a while (`QUIET_S`)
before it, and no write or restart followed. A read at ONE shows a value that some client may have
written. A failed operation had no effect, except that the outcome of a timeout is unknown. Once all
faults are over, all nodes read the same, at every level.
"""

import enum
import functools
import itertools
from collections.abc import Iterator, Sequence
from math import inf
from typing import Any
from unittest.mock import patch

import attrs

from cluster.core.messages.operations import (
    Atomic,
    AtomicKind,
    ClientReply,
    ClientRequest,
    Delete,
    Expire,
    FailureCode,
    Read,
    Refused,
    Touch,
    Write,
)
from cluster.core.ring.placement import limits
from cluster.core.ring.ring import RingView
from cluster.core.storage import record as rec
from cluster.core.storage.integers import body_of_integer, integer_of_body
from cluster.core.values import Level
from tests.core.paxos.models.one_order import NOTHING, Does, Held, Told, is_explained
from tests.core.paxos.world import RegisterCluster
from tests.core.replication.coordination import START_MS, Cluster, Node, view_of

KEYS = (b"a", b"b")
PARTITIONS = 4
"""Fewer than in a real ring, since the cost of creating a cluster grows with them."""

END_MS = 1_000_000
"""The step between two expiries. No schedule lasts that long, so an expiry identifies the operation
that set it.
"""

SPACING = 100
"""The step between two values that are set. Fewer increments come between, so a sum identifies the
value that it was counted from.
"""

NO_VERSION = b"\1" * 16

NEVER_HELD = 7 * SPACING * SPACING

KINDS = {
    Does.ADD: AtomicKind.ADD,
    Does.REPLACE: AtomicKind.REPLACE,
    Does.REMOVE: AtomicKind.DELETE,
    Does.INCREMENT: AtomicKind.INCREMENT,
}

ENDINGS = {Does.TOUCH: Touch, Does.EXPIRE: Expire}

QUIET_S = 11.0
"""Seconds without other writes after which a write at ONE is safe.

A register's stamp may be ahead of such a write by `SUCCESSOR_MAX_MS` and the difference between two
clocks: then the register wins.
"""

NOT_DONE = frozenset((FailureCode.UNAVAILABLE, FailureCode.OVERLOADED))


@functools.cache
def small_ring(nodes: int, replication_factor: int) -> RingView:
    with patch.object(limits, "VIRTUAL_NODES_MIN", PARTITIONS):
        return view_of(nodes, replication_factor, PARTITIONS)


class MixCluster(RegisterCluster):
    """A cluster in which some messages arrive late, and chosen types of messages are lost."""

    late = 0.0
    """The fraction of messages that arrive late."""
    late_s = 0.0
    """The longest extra delay of a late message."""

    def __init__(self, nodes: int, seed: int, *, replication_factor: int) -> None:
        self.muted: set[tuple[str, type]] = set()
        """Nodes with the message types that they do not send."""
        self.was_restarted = False
        super().__init__(nodes, seed, replication_factor=replication_factor)

    def ring_of(self, nodes: int, replication_factor: int) -> RingView:
        return small_ring(nodes, replication_factor)

    def delay_of(self, source: Node) -> float:
        late_s = self.rng.random() * self.late_s if self.rng.random() < self.late else 0.0
        return super().delay_of(source) + late_s

    def send(self, source: Any, target: str, message: object) -> None:
        Cluster.send(self, source, target, (source.clock.last, message, self.nodes[target]))

    def deliver(self, source: Any, target: str, frame: Any) -> None:
        clock, message, receiver = frame
        is_there = self.nodes[target] is receiver  # messages to an earlier boot are lost
        if is_there and (source.id, type(message)) not in self.muted:
            self.tell_time(receiver)
            super().deliver(source, target, (clock, message))

    @property
    def is_known_to_be_warm(self) -> bool:
        """Whether all copies vote, and all nodes know it."""
        routes = [
            node.coordinator.routes.of_key(key) for node in self.nodes.values() for key in KEYS
        ]
        return self.is_warm and not any(route.warming for route in routes)

    def compare(self, keys: Sequence[bytes]) -> None:
        """Give each owner the records that it lacks, as comparisons between owners do."""
        for key in keys:
            owners = [self.nodes[owner] for owner in self.view.owners_of(key)]
            for one, other in itertools.permutations(owners, 2):
                record = other.table.get(key)
                if record is not None:
                    one.replica.merge_requested([key], [record])
                    self.pump(one)
        self.run(0.1)

    # ------------------------------------------------------------------ what makes it fast

    @property
    def now(self) -> float:
        return self._now

    @now.setter
    def now(self, now: float) -> None:
        self._now = now  # the next actor of the schedule gets the time

    def tick(self, node: Any) -> None:
        self.tell_time(node)
        super().tick(node)

    def restart(self, node_id: str) -> None:
        self.was_restarted = True
        super().restart(node_id)

    def pump(self, node: Any) -> None:
        if self.was_restarted:
            super().pump(node)
        else:
            Cluster.pump(self, node)

    def wake_at(self, node: Any) -> float | None:
        return super().wake_at(node) if self.was_restarted else Cluster.wake_at(self, node)


# --------------------------------------------------------------------------- schedules


class Condition(enum.Enum):
    """The value that a replace or delete expects."""

    NONE = "none"
    LAST = "last"
    """The value that the client last read or wrote."""
    VERSION = "version"
    """The version that the client received together with that value."""
    OTHER = "other"
    """A value that the key never holds."""


@attrs.frozen
class Ask:
    """A client sends a request to a node."""

    node: str
    does: Does
    level: Level
    keys: tuple[bytes, ...]
    value: int = 0
    end: int = 0
    condition: Condition = Condition.NONE
    timeout_s: float = 1.0

    def __call__(self, play: "Play") -> None:
        play.ask(self)


@attrs.frozen
class Repeat:
    """A client retries one of its last writes: the same request id, to the same node."""

    back: int

    def __call__(self, play: "Play") -> None:
        play.repeat(self.back)


@attrs.frozen
class Restart:
    """A node crashes and restarts at once, with empty memory."""

    node: str

    def __call__(self, play: "Play") -> None:
        play.restart(self.node)


@attrs.frozen
class Mute:
    """From now on a node's messages of these types are lost, and no other messages."""

    node: str
    kinds: tuple[type, ...] = ()

    def __call__(self, play: "Play") -> None:
        play.cluster.muted = {(self.node, kind) for kind in self.kinds}


@attrs.frozen
class Cut:
    """From now on, for each pair, all messages from the first node to the second one are lost."""

    pairs: tuple[tuple[str, str], ...] = ()

    def __call__(self, play: "Play") -> None:
        play.cluster.cut = set(self.pairs)


@attrs.frozen
class Calm:
    """All connections work again."""

    def __call__(self, play: "Play") -> None:
        play.cluster.cut, play.cluster.muted = set(), set()


@attrs.frozen
class Schedule:
    """The events of a run. The delays and losses of single messages are drawn from `seed`."""

    nodes: int
    owners: int
    seed: int
    skews_ms: tuple[int, ...]
    late: float
    late_s: float
    drop: float
    duplicate: float
    steps: tuple[tuple[Any, float], ...]
    """Each step, and the pause in seconds after it."""


# --------------------------------------------------------------------------- playing


@attrs.define(eq=False)
class Entry:
    """An operation on one key, and the answer that its client got."""

    ask: Ask
    told: Told
    answer: str = "no answer"
    has_failed: bool = False
    """Whether it certainly had no effect."""
    lasts: bool = False
    """Whether it must take effect although it ran at level ONE."""

    @property
    def is_ordinary_write(self) -> bool:
        return self.ask.does is not Does.GET and self.ask.level != Level.LINEARIZABLE

    def __str__(self) -> str:
        ask, told = self.ask, self.told
        what = f"{ask.does.value} {told.value or ''}"
        what += f" ends {told.end}" if told.end else ""
        what += f" if {told.expected}" if told.expected is not None else ""
        when = f"{told.start:3} to {told.stop:3}"
        return f"{when} at {ask.node} {ask.level.name:12} {what:24} {self.answer}"


class Play:
    """Plays a schedule and records the answers of the clients."""

    def __init__(self, schedule: Schedule) -> None:
        self.schedule = schedule
        self.cluster = cluster = MixCluster(
            schedule.nodes, schedule.seed, replication_factor=schedule.owners
        )
        for node, skew_ms in zip(cluster.nodes.values(), schedule.skews_ms, strict=True):
            node.skew_ms = skew_ms
        cluster.late, cluster.late_s = schedule.late, schedule.late_s
        cluster.drop, cluster.duplicate = schedule.drop, schedule.duplicate
        cluster.on_reply = self.on_reply
        self.ticks, self.ids = itertools.count(), itertools.count(1)
        self.history: dict[bytes, list[Entry]] = {key: [] for key in KEYS}
        self.open: dict[int, list[Entry]] = {}
        self.writes: list[tuple[Node, ClientRequest]] = []
        self.answers: dict[int, ClientReply] = {}
        self.last: dict[bytes, tuple[int | None, bytes]] = dict.fromkeys(KEYS, (None, b""))
        """The value and version of each key that a client has last read or written."""
        self.problems: list[str] = []
        self.quiet_at = 0.0
        """When the next write at ONE is safe, since no earlier operation can win over it any
        more.
        """

    def run(self) -> list[str]:
        """Play the schedule to its end and return the problems found."""
        for step, pause_s in self.schedule.steps:
            step(self)
            self.cluster.run(pause_s)
        self.mend()
        self.read_all()
        for key, history in self.history.items():
            self.problems += [f"{key!r}: {each}" for each in judged(history)]
        return self.problems

    # ------------------------------------------------------------------ steps

    def ask(self, ask: Ask) -> None:
        expected = [self._expected(ask.condition, key) for key in ask.keys]
        conditions = [b"" if each is None else body_of_integer(each) for each in expected]
        if ask.condition is Condition.VERSION:
            conditions = [b"\0" + (self.last[key][1] or NO_VERSION) for key in ask.keys]
        request = request_of(ask, next(self.ids), self.cluster.now, conditions)
        start = next(self.ticks)
        entries = []
        for key, each in zip(ask.keys, expected, strict=True):
            entries.append(Entry(ask, Told(ask.does, start, ask.value, ask.end, each)))
            self.history[key].append(entries[-1])
        self.open[request.request_id] = entries
        if ask.does is not Does.GET:
            self._yields(entries)
            self.quiet_at = self.cluster.now + ask.timeout_s + QUIET_S
            self.writes.append((self.cluster.nodes[ask.node], request))
        self.cluster.submit(ask.node, request)

    def _yields(self, entries: Sequence[Entry] = ()) -> None:
        """Note that a new write or a restart may undo all earlier writes at ONE.

        `entries` are the new operations: they are safe if no other write began for a while.
        """
        for entry in itertools.chain(*self.history.values()):
            entry.lasts = False
        is_quiet = self.cluster.now >= self.quiet_at
        for entry in entries:
            entry.lasts = is_quiet and entry.ask.does in (Does.SET, Does.DELETE)

    def _expected(self, condition: Condition, key: bytes) -> int | None:
        if condition in (Condition.LAST, Condition.VERSION):
            return self.last[key][0] or NEVER_HELD
        return None if condition is Condition.NONE else NEVER_HELD

    def repeat(self, back: int) -> None:
        if back < len(self.writes):
            node, request = self.writes[-1 - back]
            if self.cluster.nodes[node.id] is node:
                self.cluster.submit(node.id, request)

    def restart(self, node_id: str) -> None:
        if self.cluster.is_warm:  # else a majority might forget
            for request_id, entries in [*self.open.items()]:
                if entries[0].ask.node == node_id:
                    del self.open[request_id]
            self._yields()
            self.cluster.restart(node_id)

    def mend(self) -> None:
        """End all faults, and wait until all requests are answered and all copies have
        recovered.
        """
        cluster = self.cluster
        cluster.muted, cluster.cut = set(), set()
        cluster.late = cluster.drop = cluster.duplicate = 0.0
        for _ in range(20):
            cluster.run(0.5)
            if not self.open and cluster.is_known_to_be_warm:
                break
        cluster.run(0.5)
        for entries in self.open.values():
            self.problems.append(f"never answered: {entries[0]}")
        if not cluster.is_known_to_be_warm:
            self.problems.append("copies are not recovered")

    def read_all(self) -> None:
        """Read from all nodes at ALL, compare copies, and check that all nodes read the same."""
        cluster, turn = self.cluster, self.schedule.seed
        names, keys = [*cluster.nodes], tuple(key for key, each in self.history.items() if each)
        for name in names:
            self.ask(Ask(name, Does.GET, Level.ALL, keys))
            cluster.run(0.03)
        cluster.compare(keys)
        one, other = names[turn % len(names)], names[(turn + 1) % len(names)]
        asks = [(one, Level.QUORUM), (other, Level.LINEARIZABLE)]
        found: dict[bytes, Held | None] = {}
        for name, level in [*asks, *((name, Level.ONE) for name in names)]:
            self.ask(Ask(name, Does.GET, level, keys))
            cluster.run(0.01)
            for key in keys:
                entry = self.history[key][-1]
                if key in found:
                    self.history[key].pop()
                seen = entry.told.seen
                if seen is None or found.setdefault(key, seen) != seen:
                    self.problems.append(f"{key!r}: {found.get(key)} in the end, but {entry}")

    # ------------------------------------------------------------------ answers

    def on_reply(self, reply: ClientReply) -> None:
        entries = self.open.pop(reply.request_id, None)
        if entries is None:
            if self.answers.get(reply.request_id) != reply:
                self.problems.append(f"another answer to what was repeated: {reply}")
            return
        self.answers[reply.request_id] = reply
        stop, is_refused = next(self.ticks), isinstance(reply, Refused)
        failures = {} if is_refused else {each.index: each for each in reply.failures}
        for at, entry in enumerate(entries):
            failure = reply if is_refused else failures.get(at)
            if failure is None:
                self._answered(entry, stop, reply, at)
                continue
            entry.answer, entry.has_failed = failure.code.name, failure.code in NOT_DONE
            if not entry.has_failed and failure.code is not FailureCode.TIMEOUT:
                self.problems.append(f"{entry}: {failure.message}")

    def _answered(self, entry: Entry, stop: int, reply: Any, at: int) -> None:
        ask, told = entry.ask, entry.told
        told.sure, told.stop = True, stop
        if ask.does in KINDS or ask.does in ENDINGS:
            told.wrote = bool(reply.stamps[at])
        if ask.does in (Does.GET, Does.INCREMENT) or (ask.does in KINDS and not told.wrote):
            told.seen = held_of(reply.records[at])
        entry.answer = "wrote" if told.wrote else "did not write"
        if told.seen is not None:
            entry.answer = f"saw {told.seen.value}, ends {told.seen.end}"
        value = ask.value if told.seen is None else told.seen.value
        if told.wrote and ask.does not in ENDINGS:
            self.last[ask.keys[at]] = value, version_of(ask, reply, at)
        elif not told.wrote and ask.condition is Condition.VERSION:
            told.does = Does.GET  # the value may be the same under another version


def request_of(ask: Ask, request_id: int, now: float, conditions: list[bytes]) -> ClientRequest:
    """Build the request that a client sends."""
    keys, ttl_ms = list(ask.keys), ask.end * END_MS
    head = request_id, ask.level, now + ask.timeout_s, keys
    bodies = [body_of_integer(ask.value)] * len(keys)
    if ask.does is Does.GET:
        return Read(*head)
    if ask.does is Does.SET:
        return Write(*head, bodies, ttl_ms)
    if ask.does is Does.DELETE:
        return Delete(*head)
    if ask.does in ENDINGS:
        return ENDINGS[ask.does](*head, ttl_ms)
    bodies = [] if ask.does is Does.REMOVE else bodies
    return Atomic(*head, KINDS[ask.does], bodies, conditions, ttl_ms)


def version_of(ask: Ask, reply: Any, at: int) -> bytes:
    """Return the version of a key that a client learns from the reply to a read or write."""
    if ask.does is Does.GET:
        record = reply.records[at]
        return b"" if record is None else rec.stamp_of(record)
    if ask.does in KINDS:
        return reply.stamps[at]
    return dict(reply.restamped).get(at, reply.stamp)


def held_of(record: bytes | None) -> Held:
    """Decode a record as a client does."""
    if record is None or not record[rec.FLAGS_AT] & rec.ENCODING_MASK:
        return NOTHING
    expiry_ms = rec.expiry_of(record)
    return Held(
        integer_of_body(rec.body_of(record)), expiry_ms and (expiry_ms - START_MS) // END_MS
    )


# --------------------------------------------------------------------------- judging


def judged(history: Sequence[Entry]) -> Iterator[str]:
    """Yield the problems in the history of a key."""
    possible = [entry for entry in history if not entry.has_failed]
    for entry in possible:
        is_one = entry.ask.does is Does.GET and entry.ask.level == Level.ONE
        if is_one and entry.told.sure and not may_be_seen(entry.told, possible):
            yield f"nobody wrote what this saw: {entry}"
    if not is_explained([*promised(possible)]):
        yield "\n  ".join(["there is no order of", *map(str, history)])


def promised(history: Sequence[Entry]) -> Iterator[Told]:
    """Yield the operations that must have a place in the one order."""
    for entry in history:
        ask, told = entry.ask, entry.told
        is_read = ask.does is Does.GET
        if is_read and (ask.level == Level.ONE or not told.sure):
            continue
        if ask.level == Level.ONE:
            later = (each.told for each in history if each.told.start > told.stop)
            not_after = frozenset(
                each.start for each in later if each.sure and each.does in KINDS and each.wrote
            )
            sure, stop = (
                told.sure and entry.lasts,
                history[-1].told.start - 1 if entry.lasts else inf,
            )
            yield attrs.evolve(told, sure=sure, stop=stop, seen=None, not_after=not_after)
        elif entry.is_ordinary_write and ask.does not in ENDINGS:
            yield attrs.evolve(told, again=is_overlapped(entry, history))
        else:
            yield told


def is_overlapped(entry: Entry, history: Sequence[Entry]) -> bool:
    """Whether another ordinary write may be under way at the same time."""
    return any(
        other is not entry
        and other.is_ordinary_write
        and other.told.start < entry.told.stop
        and (entry.told.start < other.told.stop or other.ask.level == Level.ONE)
        for other in history
    )


def may_be_seen(told: Told, history: Sequence[Entry]) -> bool:
    """Whether the value that a read returned can come from operations that began before its
    answer.
    """
    if told.seen == NOTHING:
        return True
    before = [each.told for each in history if each.told.start < told.stop]
    value, end = told.seen
    sums = {each.value // SPACING for each in before if each.does is not Does.INCREMENT}
    increments = sum(each.does is Does.INCREMENT for each in before)
    is_value = value // SPACING in sums | {0} and value % SPACING <= increments
    return is_value and end in {0, *(each.end for each in before)}
