"""The world: nodes and clients that play steps.

A step is a call such as `set n1 x`, or names a `do_` method of the world, its network or a part.
After each step, frames move until only held links have any, and the parts check their invariants.

The steps stand in for membership, and for the timers of pulls and repairs. The step `ring` decides
at once if it has a majority; the part `keepers` plays the votes, and the founding.
"""

import contextlib
import functools
import itertools
import random
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from types import ModuleType
from typing import Final

from chaos._selftest.explore.calls import (
    EPOCH_MS,
    KEYS,
    PARTITION_OF,
    PARTITIONS,
    TOUCH_MS,
    PlayedCall,
)
from chaos._selftest.explore.client import ClientHost, address_of
from chaos._selftest.explore.history import (
    KINDS,
    READS,
    VARIANTS,
    WRITES,
    Broken,
    ClockError,
    KeyOperation,
    judge,
)
from chaos._selftest.explore.network import Network, Signal
from chaos._selftest.explore.node import NodeHost
from chaos._selftest.explore.schedule import ScheduleError, Setup, Step, parse_steps
from cluster.core.messages.operations import FailureCode, Origin
from cluster.core.messages.transfer import WarmBitsHeard
from cluster.core.replicator.requests.replica import ROOM_BYTES_MAX
from cluster.core.ring import decisions
from cluster.core.ring.placement import limits
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember
from cluster.core.ring_automation import absence
from cluster.core.ring_keeper.ring_consensus import is_majority
from cluster.core.storage import overwritten
from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.types import COUNTER_BITS
from cluster.core.values import quorum

CALLS: Final = frozenset((*KINDS, *VARIANTS))
PROBES: Final = ("get", "set")
"""The calls that have to succeed after the troubles."""

_UNITS: Final = {"set": 1000, "add": 1000, "replace": 1000, "incr": 1}
"""The value of a call is its number in the history times this."""

_CONTINUED: Final = {"renew": "add", "release": "add", "store": "claim", "abandon": "claim"}
"""Kinds of calls whose condition comes from an earlier call, and the kind of that one."""

_ROUNDING_MS: Final = 2
"""Clocks show whole milliseconds, both when an expiry is set and when it is judged."""


class WorldPart:
    """A further subject or observer of a world. Its `do_` methods are steps."""

    removes_records = False
    """Whether an owner may rightly have no record of a key that was written."""

    def __init__(self, world: "World") -> None:
        self.world: Final = world

    def started(self, node: NodeHost) -> None:
        """Give a new boot its extensions, handlers and sessions, before it has ring and peers."""

    def stepping(self, step: Step) -> None:
        """Note a step that is about to be played."""

    def ended(self, operation: KeyOperation) -> None:
        """Note an operation that has its outcome."""

    def check(self) -> None:
        """Raise `Broken` unless the invariants hold; called after each step."""

    def healed(self) -> None:
        """Check the calls that are still open 0.7 s after the troubles have ended."""

    def finish(self) -> None:
        """Judge the whole schedule; called after the troubles have ended."""

    def move(self, rng: random.Random) -> Iterable[Step]:  # noqa: ARG002 - for subclasses
        """Draw the next few steps of a search; each is played before the next one is taken."""
        return ()

    def situations(self) -> Iterable[tuple[Hashable, int]]:
        """Name the current state coarsely for the search, each time with a danger from 0 to 6."""
        return ()


class World:
    """A cluster whose nodes have long known each other, and hold no records."""

    def __init__(
        self, setup: Setup | str = "", parts: Iterable[Callable[["World"], WorldPart]] = ()
    ) -> None:
        self.setup = setup = Setup.parse(setup) if isinstance(setup, str) else setup
        self.network: Final = Network(setup.order, batches=bool(setup.batches))
        self.names: Final = [f"n{number + 1}" for number in range(setup.nodes)]
        if not {"n" + each for each in setup.ring}.issubset(self.names):
            raise ScheduleError("the ring names an unknown node: raise `nodes`")
        self.view = _first_view(
            setup.ring, setup.copies, setup.options.get("partitions", PARTITIONS)
        )
        """The last ring that was decided."""
        self.nodes: Final[dict[str, NodeHost]] = {}
        """The running nodes."""
        self.clients: Final[dict[str, ClientHost]] = {}
        self.history: Final[list[KeyOperation]] = []
        self._killed: Final[dict[str, NodeHost]] = {}
        self._reports: Final[set[tuple[int, str]]] = set()
        """Epochs and nodes: a boot that has ended had all its replicas for that ring change."""
        self._last_values: Final[dict[str, int | None]] = {}
        self._ttl_ms: int | None = None
        """The time to live that the last `ttl` step has set."""
        self._skews_ms: Final = {0}
        """All amounts by which a clock has been ahead."""
        self._is_gathering = False
        self.parts: Final[list[WorldPart]] = []
        for make in parts:  # a part may look for earlier ones
            self.parts.append(make(self))
        skews = itertools.chain(setup.skew.split(","), itertools.repeat(""))
        for name, skew in zip(self.names, skews, strict=False):
            node = self._boot(name, EPOCH_MS, int(skew or 0), self.view)
            node.voting.enter_ring(self.view, node.boot, {})
            node.voting.set_votes(-1, votes=True)
            node.coordinator.time.wall_ms = EPOCH_MS
            node.coordinator.clock.advance_to(node.boot)  # as by the frames of the bootstrap
            node.adopt(self.view, confirmed=True)
        for node, peer in itertools.permutations(self.nodes.values(), 2):
            node.peer_up(peer)
        for node in self.nodes.values():
            node.recovery.announcer.refresh()
            for name, news in node.recovery.announcer.due():
                node.recovery.announcer.on_heard(
                    name, node.links[name].boot, WarmBitsHeard(news.version)
                )

    def _boot(self, name: str, boot_ms: int, skew_ms: int, view: RingView) -> NodeHost:
        boot = boot_ms << COUNTER_BITS | int(name[1]) * 5000
        node = NodeHost(self.network, self.setup, name, boot, skew_ms, view)
        self._skews_ms.add(skew_ms)
        self.nodes[name] = self.network.hosts[name] = node
        for part in self.parts:
            part.started(node)
        return node

    def play(self, text: str) -> list[KeyOperation]:
        """Play steps in their text form. Returns the operations that they have begun."""
        before = len(self.history)
        for step in parse_steps(text):
            self.step(step)
        return self.history[before:]

    def call(self, text: str) -> KeyOperation:
        """Play steps, and return the last operation that they have begun; it may still be open."""
        return self.play(text)[-1]

    def step(self, step: Step) -> None:
        """Play one step."""
        for part in self.parts:
            part.stepping(step)
        with _patched(limits, "VIRTUAL_NODES_MIN", PARTITIONS):
            self.action(step[0])(*step[1:])
            self.network.drain()
        for part in self.parts:
            part.check()

    def action(self, name: str) -> Callable[..., object]:
        """Find the method that plays steps of this name."""
        if name in CALLS:
            return functools.partial(self._call, name)
        for each in (self.network, self, *self.parts):
            method: Callable[..., object] | None = getattr(each, "do_" + name, None)
            if method is not None:
                return method
        raise ScheduleError(f"unknown step {name!r}: see docs/internals/explorer.md")

    def owners_of(self, key: str) -> list[str]:
        """Return the owners of a key in either table of the last ring, without placeholders."""
        owners = self.view.rows[PARTITION_OF[key]]
        return [name for name in owners if name not in self.view.placeholders]

    def awake(self, name: str) -> NodeHost | None:
        """Return a node with its time set; None if it is killed or paused."""
        node = self.nodes.get(name)
        return node.timed() if node and name not in self.network.paused else None

    # ------------------------------------------------------------------ calls

    def _call(self, kind: str, caller: str, keys: str, level: str = "Q", value: str = "") -> None:
        """Begin a call. Each has another value; a condition names the last one that was seen."""
        network = self.network
        if caller[0] == "c":
            self.do_connect(caller)
        host = self.clients.get(caller) or self.nodes.get(caller)
        if host is None or caller in network.paused:
            return
        if kind in _CONTINUED:
            keys = "".join(key for key in keys if self._continued(kind, caller, key))
        if not keys:
            return
        unit = _UNITS.get(VARIANTS.get(kind, kind), 0)
        number = int(value or unit * (len(self.history) + 1))
        level = level if kind in (*READS, *WRITES, "fill") else "L"
        began = network.new_id()
        some = [KeyOperation(caller, kind, key, level, began, number) for key in keys]
        for operation in some:
            self._begin(operation)
        deadline = network.now + self.setup.timeout_ms / 1000
        texts = {each.value for each in self.history if each.kind == "KEEPTTL"}
        host.submit(PlayedCall(some, deadline, texts, self._on_end))
        if self._is_gathering:
            self._is_gathering, host.wake_at = False, network.now
        else:
            host.settle()

    def _begin(self, operation: KeyOperation) -> None:
        """Give an operation its times and its condition, and add it to the history."""
        kind = operation.kind
        operation.began_ms = self.network.now * 1000
        operation.ttl_ms = self._ttl_ms_of(kind)
        earlier = self._continued(kind, operation.caller, operation.key)
        if kind in ("replace", "remove", "update"):
            operation.expected = self._last_values.get(operation.key)
        elif kind in ("store", "abandon"):
            operation.claim = earlier
        elif earlier is not None:
            operation.expected = earlier.value
            operation.value = earlier.value if kind == "renew" else 0
        self.history.append(operation)

    def _continued(self, kind: str, caller: str, key: str) -> KeyOperation | None:
        """Return the caller's last `add`, or its last answered `claim`, if a kind needs one."""
        if kind not in _CONTINUED:
            return None
        for each in reversed(self.history):
            is_own = each.kind == _CONTINUED[kind] and each.caller == caller and each.key == key
            if is_own and (each.kind == "add" or each.outcome == "ok"):
                return each
        return None

    def _ttl_ms_of(self, kind: str) -> int:
        if kind == "touch":
            return self._ttl_ms or TOUCH_MS
        if kind in ("expire", "EXPIRE"):
            return TOUCH_MS if self._ttl_ms is None else self._ttl_ms
        if kind in ("set", "add", "replace", "renew", "incr", "store"):
            return self.setup.ttl_ms if self._ttl_ms is None else self._ttl_ms
        return 0

    def _on_end(self, operation: KeyOperation) -> None:
        operation.ended = self.network.new_id()
        may_be_under_way = operation.outcome == "unknown" and operation.caller in self.clients
        if not may_be_under_way:
            operation.ended_ms = self.network.now * 1000
        returns_value = operation.action in ("get", "incr")
        self._last_values[operation.key] = (
            operation.result if returns_value else operation.value or None
        )
        for part in self.parts:
            part.ended(operation)

    def do_ttl(self, ms: str) -> None:
        """Set the time to live that later calls give; 0: no expiry."""
        self._ttl_ms = int(ms)

    def do_gather(self) -> None:
        """Let the next call share its batch of mail with the following event at its caller."""
        self._is_gathering = True

    def do_connect(self, name: str) -> None:
        """Start a client; its first call does so, too."""
        if name not in self.clients:
            self.clients[name] = self.network.hosts[name] = ClientHost(
                self.network, name, self.nodes
            )

    # ------------------------------------------------------------------ troubles

    def do_cut(self, name: str, node: str) -> None:
        """Break the connection of a client to a node."""
        if client := self.clients.get(name):
            client.cut(node)
            client.settle()

    def do_suspect(self, name: str, peer: str) -> None:
        """Let a node take a peer for unreachable."""
        if node := self.awake(name):
            node.peer_down(peer)
            node.settle()

    def do_trust(self, name: str, peer: str) -> None:
        """Let a node take a running peer for reachable."""
        node, other = self.awake(name), self.nodes.get(peer)
        if node and other and node.links.get(peer) is not other:
            node.peer_up(other)
            node.settle()

    def do_refuse(self, name: str, code: str = "") -> None:
        """Let a node refuse records as `FULL`, or requests as `OVERLOADED`; no code: end that."""
        if node := self.nodes.get(name):
            node.refusal = FailureCode[code] if code else None
            vars(node.dispatcher.replica).pop("refusal", None)
            if node.refusal is FailureCode.OVERLOADED:
                vars(node.dispatcher.replica)["refusal"] = lambda **_: FailureCode.OVERLOADED
            if not node.coordinator.settings.memory_max:
                _set_fullness(node, is_full=node.refusal is FailureCode.FULL)

    def do_clock(self, name: str, ms: str) -> None:
        """Let the wall clock of a node jump, so that it is this far ahead of the true time."""
        if node := self.nodes.get(name):
            node.skew_ms = int(ms)
            self._skews_ms.add(node.skew_ms)

    def do_forget(self, name: str) -> None:
        """Let an owner end a period of its marks of overwritten records, as if it had too many."""
        if node := self.awake(name):
            with _patched(overwritten, "MARKS_MAX", -1):
                node.settle()

    def do_kill(self, name: str) -> None:
        """End a node, unless a majority of some owners would then have lost their memory."""
        for partition, owners in enumerate(self.view.holders):
            lost = [each for each in owners if each == name or not self._is_whole(each, partition)]
            if len(lost) >= quorum(len(owners)):
                return
        if node := self.nodes.pop(name, None):
            self._killed[name] = node
            if not (node.is_lacking or node.recovery.rows.unsynced):
                self._reports.add((node.view.epoch, name))
            del self.network.hosts[name]
            self.network.paused.discard(name)
            for host in self.network.hosts.values():
                node.send(host, [Signal.CLOSED])

    def _is_whole(self, name: str, partition: int) -> bool:
        if (node := self.nodes.get(name)) is None or not node.voting.confirmed:
            return False
        # A node waits for rows only after its last partition, and is not ready until it has them.
        may_lack_rows = node.voting.recovering_bits and "ordered" in self.setup.parts
        if may_lack_rows or node.recovery.rows.recovering:
            return False
        is_current = node.view.table_number == self.view.table_number
        lacking = node.voting.recovering_bits | (0 if is_current else node.voting.unsynced)
        return not lacking >> partition & 1

    def do_start(self, name: str, ring_of: str = "") -> None:
        """Restart a killed node, empty. With a peer, it has the ring of that peer, unconfirmed."""
        if name in self._killed:
            peers = list(self.nodes.values())
            node = self.boot_again(name, ring_of)
            for peer in peers:
                node.send(peer, [Signal.OPENED])
                peer.send(node, [Signal.OPENED])

    def boot_again(self, name: str, ring_of: str = "") -> NodeHost:
        """Return the next boot of a killed node, with a right clock and without connections."""
        before = self._killed.pop(name)
        before.clock_error_ms = 0
        self.network.do_wait("2")
        boot_ms = max(before.wall_ms, (before.boot >> COUNTER_BITS) + 1)
        view = self.nodes.get(ring_of, self).view
        node = self._boot(name, boot_ms, before.skew_ms, view).timed()
        node.adopt(view, confirmed=not ring_of)
        return node

    def do_pull(self, name: str, keys: str = "xy", sources: str = "123456789") -> None:
        """Let a node confirm the ring, and pull the partitions of keys from nodes, by digits."""
        if (node := self.awake(name)) and node.is_lacking:
            if not node.voting.confirmed:
                node.adopt(self.view, confirmed=True)
            node.pull([PARTITION_OF[key] for key in keys], ["n" + each for each in sources])
            node.settle()

    def do_repair(self, name: str, peer: str, key: str, origin: str = "REPAIR") -> None:
        """Let an owner send its record to another one, as a `REPAIR` or a `HINT`."""
        node, network = self.awake(name), self.network
        if node and {name, peer} <= set(node.view.rows[PARTITION_OF[key]]):
            deliver = node.coordinator.pusher.deliver
            deliver(network.new_id(), peer, [KEYS[key]], None, Origin[origin], network.now + 2)
            node.settle()

    def do_ring(self, driver: str, decision: str) -> None:
        """Decide the next ring: `finish`, `cancel`, or begin a change to members, by digits.

        Killed members that leave are removed as dead. `void` with digits, or with none, begins the
        change after which exactly these members are void.
        `return` lets the driver return, if it is void.
        """
        view, node = self.view, self.awake(driver)
        ready = {
            n: e for n, e in self.nodes.items() if e.view.epoch == view.epoch and e.voting.confirmed
        }
        has_votes = is_majority(view, ready)
        is_begin = decision not in ("finish", "cancel")
        if not (node and driver in ready and has_votes) or is_begin == view.is_changing:
            return
        target = [each.id for each in view.target if not each.is_void]
        unsynced = [x for x in target if x not in ready or ready[x].recovery.announcer.unsynced]
        # The driver may still go by the report of a member that has lost its memory since.
        is_reported = all((view.epoch, name) in self._reports for name in unsynced)
        is_minority = len(unsynced) < quorum(min(len(target) or 1, self.setup.copies))
        if decision != "finish" or (is_reported and is_minority):
            if decision != "return":
                self.view = _next_view(view, decision, frozenset(self._killed))
            elif driver in view.void:
                self.view = RingView.of(decisions.reinstate(view.spec, driver, EPOCH_MS))
            for peer in node.links.values():
                node.send(peer, [self.view])
            node.adopt(self.view, confirmed=True)
            node.settle()

    # ------------------------------------------------------------------ the end

    def do_heal(self) -> None:
        """End pauses, refusals and suspicions, and deliver all frames."""
        network, self._is_gathering = self.network, False
        network.held.clear()
        network.paused.clear()
        for name, node in self.nodes.items():
            if node.refusal:
                self.do_refuse(name)
        network.drain()
        for link in list(network.parked):
            network.do_unpark(*link)
            network.drain()
        for name, node in self.nodes.items():
            for peer in sorted(self.nodes.keys() - node.links.keys() - {name}):
                self.do_trust(name, peer)

    def restore(self) -> None:
        """Bring all nodes back, with the last ring, equal clocks and all their replicas."""
        for name in list(self._killed):
            self.step(("start", name))
        latest_ms = max(node.timed().header().clock for node in self.nodes.values()) >> COUNTER_BITS
        for node in self.nodes.values():
            node.skew_ms += latest_ms - node.coordinator.time.wall_ms - self.network.rewound_ms
            self._skews_ms.add(node.skew_ms)
            node.send(node, [self.view])
            # Comparisons of replicas carry clocks between all nodes.
            for peer in node.links.values():
                node.send(peer, [WarmBitsHeard(0)])
        for _ in range(3):
            self._pull_and_wait("1000")

    def _pull_and_wait(self, ms: str) -> None:
        for name, node in self.nodes.items():
            if node.is_lacking:
                self.step(("pull", name))
        self.step(("wait", ms))

    def _await_calls(self) -> None:
        for ms in ("60", "200", "450"):
            is_open = any(node.coordinator.pending for node in self.nodes.values())
            if is_open or any(client.calls for client in self.clients.values()):
                self._pull_and_wait(ms)

    def _succeeds(self, text: str) -> bool:
        operations = self.play(text)
        if any(each.outcome == "open" for each in operations):
            self._await_calls()
        return all(each.outcome == "ok" for each in operations)

    def finish(self, probes: Sequence[str] = PROBES) -> None:
        """End the troubles, make calls of these kinds for each key, and judge; raises `Broken`."""
        self.step(("heal",))
        self._await_calls()
        for part in self.parts:
            part.healed()
        keys = sorted(KEYS.keys() & {each.key for each in self.history})
        caller = list(self.nodes)[len(self.history) % len(self.nodes)]
        for kind, key in itertools.product(probes, keys):
            if not self._succeeds(text := f"{kind} {caller} {key}"):
                self.restore()
                if not self._succeeds(text):
                    raise Broken("a call fails after the troubles", self.history[-1])
        for part in self.parts:
            part.finish()
        lag_ms = max((client.lag_ms for client in self.clients.values()), default=0.0)
        apart_ms = max(self._skews_ms) - min(self._skews_ms) + lag_ms + _ROUNDING_MS
        judge(self.history, ClockError(apart_ms, apart_ms + self.network.rewound_ms))


class _NoRoom(MemoryLimit):
    """The limit of a full node at which every record would be larger than the one it replaces."""

    def has_room_for(self, keys: Sequence[bytes], records: Sequence[bytes], origin: int) -> bool:
        del origin
        held = self._table.get_many(keys)
        return all(
            record <= (replica or b"") for record, replica in zip(records, held, strict=True)
        )


def _set_fullness(node: NodeHost, *, is_full: bool) -> None:
    """Fill a node without `memory_max`, or give it room. As a real one, it keeps a limit then."""
    if is_full:
        node.coordinator.replicas.memory_limit = _NoRoom(node.table, 1, evicts=False)
    elif node.coordinator.replicas.memory_limit is not None:
        node.coordinator.replicas.memory_limit = MemoryLimit(
            node.table, ROOM_BYTES_MAX, evicts=False
        )


@contextlib.contextmanager
def _patched(module: ModuleType, name: str, value: int) -> Iterator[None]:
    before = getattr(module, name)
    setattr(module, name, value)
    try:
        yield
    finally:
        setattr(module, name, before)


def _members(digits: str) -> tuple[RingMember, ...]:
    return tuple(RingMember("n" + each, address_of("n" + each)) for each in digits)


@functools.cache
def _first_view(digits: str, replicas: int, partitions: int) -> RingView:
    with _patched(limits, "VIRTUAL_NODES_MIN", PARTITIONS):
        return RingView(1, _members(digits), partitions, replicas)


@functools.lru_cache(maxsize=4096)
def _next_view(view: RingView, decision: str, killed: frozenset[str]) -> RingView:
    if decision.startswith("void"):
        away = {"n" + each for each in decision.removeprefix("void") if view.member("n" + each)}
        change = absence.change_without(view, away)
        if change is None or away == view.void:
            return view
        return RingView.of(decisions.begin(view.spec, change.target, removed=change.removed))
    if not decision.isdigit():
        decide = {"finish": decisions.finish, "cancel": decisions.cancel}[decision]
        return RingView.of(decide(view.spec))
    if _members(decision) == view.members:
        return view
    removed = [each.id for each in view.members if each.id in killed and each.id[1] not in decision]
    return RingView.of(decisions.begin(view.spec, _members(decision), removed=removed))
