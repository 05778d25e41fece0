"""The base class of every world: nodes, clients, events, and hooks for the implementations.

A world tracks its nodes and clients by name, and records the history, events and violations. The
simulation and real processes differ in how they implement the hooks. Times are seconds since the
start of the run.
"""

import abc
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from functools import partial
from typing import Any, ClassVar, Final

import attrs
import trio

from chaos.checkers.nodes.bounds import GaugeSample
from chaos.checkers.nodes.shares import AtRest, Planned
from chaos.checkers.power_cuts import Doubt
from chaos.clients.hypercache import Client
from chaos.clients.recorder import Recorder
from chaos.clients.redis.link import RedisLink, RedisUse
from chaos.clients.shared_host import SharedHost
from chaos.errors import NotPossible, ScenarioError, UnknownName
from chaos.history.evictions import Evictions
from chaos.history.memory_samples import MemorySample
from chaos.history.operations import History
from chaos.history.result import FaultRow, RunEvent
from chaos.history.violation import NO_CRASH, Violation
from chaos.world.names import Names, NoNodes, Selection, needs_nodes, select
from chaos.world.traces import RunTraces
from cluster.client import Cache, Near
from cluster.client.control.answers import ask_any_release
from cluster.client.methods.arguments import TIMEOUT_S_DEFAULT
from cluster.config.redis_ports import PortKind
from cluster.core.values import Consistency
from cluster.errors import ClusterError, Unavailable
from cluster.net.simulation.fault_rules import FaultRule
from cluster.services.replicator.memory_manager import PAGE_MAX

Stop = Callable[[], None]
"""An idempotent function that ends a fault."""

UP: Final = "up"
PAUSED: Final = "paused"
CRASHED: Final = "crashed"
STOPPED: Final = "stopped"
FAILED: Final = "failed"
STARTING: Final = "starting"
UNREACHABLE: Final = "unreachable"
"""The state of a node that is up but that no other node can reach. It appears only in `members`."""

RING: Final = "ring"
"""The name of the ring's control topic, and the event kind of a ring change."""

CONNECT_PATIENCE_S: Final = 30.0
CONNECT_AGAIN_S: Final = 0.1

SYNC_INTERVAL_S: Final = 10.0
"""Default for the maximum interval between anti-entropy comparisons, in seconds."""


@attrs.frozen(kw_only=True)
class DiskFault:
    """The faults of a node's disk.

    Attributes:
        delay_s: seconds that each access takes.
        error: the errno with which each access fails; 0 for none.
        is_lost: whether all files are gone.
    """

    delay_s: float = 0.0
    error: int = 0
    is_lost: bool = False


@attrs.frozen
class HeldRows:
    """What is wrong with the rows of an ordered database that the nodes hold.

    Attributes:
        differences: says for each owner that differs from the first one, in which row.
        strangers: the nodes that hold rows but are not owners.
        garbage: the rows that belong to no key.
        upkeep_at_s: when the leader next looks for expired keys; infinite if that is not scheduled.
    """

    differences: list[str]
    strangers: list[str]
    garbage: list[str]
    upkeep_at_s: float


@attrs.frozen(order=True)
class DifferingLeaf:
    """A leaf of the Merkle tree in which two owners differ.

    Attributes:
        owners: the two nodes.
        leaf: its index among the leaves of all partitions.
        difference: the XOR of both digests. It stays the same while the same records differ.
    """

    owners: tuple[str, str]
    leaf: int
    difference: int


class WorldBase(abc.ABC):
    """The state and hooks that all parts of `World` share."""

    simulated: ClassVar[bool]
    slowness: ClassVar[float] = 1.0
    """Multiplier for timeouts, since real processes may have to wait for a CPU."""
    key_prefix = ""
    """What clients prepend to the scenario's keys, on nodes that also hold other keys."""

    def __init__(self, seed: int, nodes: tuple[str, ...], nursery: trio.Nursery) -> None:
        """Create a world from nodes that are already running and connected to each other.

        Args:
            seed: the source of all randomness.
            nodes: `n1`, `n2`, ...
            nursery: runs background tasks, and is cancelled when the scenario ends.
        """
        self.seed: Final = seed
        self.history: Final = History()
        self.violations: Final[list[Violation]] = []
        self.events: Final[list[RunEvent]] = []
        self.traces: Final = RunTraces()
        self.samples: Final[list[GaugeSample]] = []
        """The gauges of each node, sampled once a second."""
        self.memory_samples: Final[list[MemorySample]] = []
        """The memory use of each simulated node, sampled once a second."""
        self.members: Final[list[tuple[float, str, str]]] = []
        """Each change of a node's state: its time, the node, and the new state."""
        self.states: Final[dict[str, str]] = {}
        """Each node's state: `up`, `paused`, `crashed`, `stopped`, `failed` or `starting`."""
        self.clients: Final[list[str]] = []
        self.redis_servers: Final[dict[str, Any]] = {}
        """The in-memory Redis servers by name, which a test with `redis` has instead of nodes."""
        self._own_clients: Final[set[str]] = set()
        """Clients that the scenario calls directly, as opposed to those of a background load."""
        self.planned: Final[list[Planned]] = []
        """The plans of the ring changes that the scenario has started."""
        self.at_rest: AtRest | None = None
        """The replica distribution after the ring changes, as recorded by `settle`."""
        self.evictions: Final = Evictions()
        self.may_evict = False
        """Whether nodes may reach a memory limit, and so must be polled for evictions."""
        self.has_disks = False
        """Whether nodes have disks, so that they are not empty after a restart."""
        self.redis_ports: Sequence[PortKind] = ()
        """The Redis ports that all nodes have."""
        self._redis_use = RedisUse()
        self.fault_rows: list[FaultRow] = []
        """What each fault of a drill did to its load."""
        self.begins_readonly = False
        """Whether Redis connections start in READONLY mode."""
        self.cache_databases: Collection[int] = ()
        """The Redis databases that `--resp-evict` declares to be caches."""
        self.sync_interval_s = SYNC_INTERVAL_S
        """The maximum interval between anti-entropy comparisons, in seconds."""
        self.clock_error_ms = 0
        """The largest error of any wall clock so far, in milliseconds."""
        self._recorder: Final = Recorder(self.history, self.now_s)
        self.recorded: Final = self._recorder.transactions
        """The recorded transactions on ordered databases."""
        self._nursery: Final = nursery
        self._has_connected = False
        self._reported: Final[set[tuple[str, str]]] = set()
        for name in nodes:
            self.states[name] = UP
            self.members.append((0.0, name, UP))

    # ------------------------------------------------------------------ nodes and names

    @property
    def nodes(self) -> tuple[str, ...]:
        """All nodes so far, in the order of joining."""
        return tuple(self.states) or NoNodes()

    @property
    def sessions(self) -> dict[str, int]:
        """Maps each client that has sent a request to the upper half of its trace ids."""
        return self._recorder.sessions

    @property
    def has_redis(self) -> bool:
        """Whether nodes have the cache port."""
        return PortKind.ALL in self.redis_ports

    def checked_ports(self) -> dict[str, bool]:
        """Return the ports for clients by name, each with whether a recorded client has used it."""
        names = {PortKind.ALL: "cache", PortKind.ORDERED: "ordered"}
        redis = {names[each]: each in self._redis_use.ports for each in self.redis_ports}
        return {"websocket": self._has_connected} | redis

    def up(self) -> list[str]:
        """Return the running nodes that are not paused."""
        return [name for name, state in self.states.items() if state == UP]

    def someone(self) -> str:
        """Return the first node that is up, or raise `Unavailable`."""
        self._need_nodes("this call")
        up = self.up()
        if not up:
            raise Unavailable("no node is up")
        return up[0]

    def living(self) -> list[str]:
        """Return the running nodes, including paused and starting ones."""
        return [name for name, state in self.states.items() if state in (UP, PAUSED, STARTING)]

    def everyone(self) -> list[str]:
        """Return the names of all nodes, Redis servers and clients."""
        return [*self.states, *self.redis_servers, *self.clients]

    def select(self, names: Names) -> Selection:
        """Validate names and patterns, and return them as a `Selection`.

        Raises:
            UnknownName: a name or pattern matches nothing.
        """
        patterns = select(names, self.everyone(), self._unknown_node).patterns
        if not self.redis_servers:
            return Selection(patterns)
        # Without nodes, `n*` still stands for whatever serves the clients.
        return Selection(tuple("redis*" if each == "n*" else each for each in patterns))

    def _unknown_node(self, name: str) -> None:
        if not self.states and name.startswith("n"):
            servers = ", ".join(map(repr, self.redis_servers))
            other = f". To keep the in-memory Redis, name {servers} instead" if servers else ""
            raise NotPossible(f"{needs_nodes(f'the name {name!r:.80}')}{other}")

    def _need_nodes(self, what: str) -> None:
        if not self.states:
            raise needs_nodes(what)

    def node(self, name: str, *states: str) -> str:
        """Return `name` after checking that the node exists and is in one of `states`, if given.

        Raises:
            UnknownName: there is no such node.
            NotPossible: the node is in another state.
        """
        if name not in self.states:
            if type(name) is not str:
                raise UnknownName(f"expected a name such as 'n1' or worker.name, not {name!r:.80}")
            self._unknown_node(name)
            if name in self.redis_servers:
                raise needs_nodes(f"this fault of {name}")
            known = ", ".join(self.states or self.everyone())
            raise UnknownName(f"unknown node {name!r:.80}; choose from {known}")
        if states and self.states[name] not in states:
            raise NotPossible(f"node {name} is {self.states[name]}, not {' or '.join(states)}")
        return name

    def _to_state(self, name: str, state: str) -> None:
        if self.states.get(name) != state:
            self.states[name] = state
            self.members.append((self.now_s(), name, state))

    # ------------------------------------------------------------------ events and violations

    def moment_s(self) -> float:
        """Return the current time, adjusted to be later than any time in the history."""
        return self.history.moment(self.now_s())

    def calls_so_far(self) -> int:
        """Return a counter that increases with every client call."""
        return len(self.history.operations) + len(self.recorded) + self.traces.outcomes.total()

    def event(self, kind: str, text: str, *subjects: str, lasting: bool = False) -> int:
        """Record an event that begins now, and return its number for `event_over`."""
        at_s = self.now_s()
        end_s = None if lasting else at_s
        self.events.append(
            RunEvent(at_s=at_s, end_s=end_s, kind=kind, text=text, subjects=subjects)
        )
        return len(self.events) - 1

    def event_over(self, number: int, text: str = "") -> None:
        """End a lasting event; `text`, if given, replaces its description."""
        event = self.events[number]
        self.events[number] = attrs.evolve(event, end_s=self.now_s(), text=text or event.text)

    @abc.abstractmethod
    def _record_skipped(self, text: str) -> None:
        """Record that a check was skipped, and why."""

    def found(self, violations: list[Violation]) -> None:
        """Record violations, keeping only the first for each property and key.

        Violations without a key are distinguished by their text.
        """
        for each in violations:
            subject = (each.property, each.key or each.text)
            if subject not in self._reported:
                self._reported.add(subject)
                self.violations.append(each)

    def node_failed(self, node: str, reason: str) -> None:
        """Report that a node exited although no injected fault explains it."""
        self._to_state(node, FAILED)
        self.event("node", f"{node} failed: {reason}", node)
        self.product_failed(node, f"node {node} exited unexpectedly: {reason}")

    def product_failed(self, node: str, text: str) -> None:
        """Report a crash in the product that no injected fault explains."""
        self.found([Violation(property=NO_CRASH, text=text, at_s=self.now_s(), nodes=(node,))])

    # ------------------------------------------------------------------ clients

    def new_client(self) -> str:
        """Register another client and return its name."""
        name = f"c{len(self.clients) + 1}"
        self.clients.append(name)
        self._joined(name)
        return name

    @asynccontextmanager
    async def client(
        self,
        *,
        level: str = "QUORUM",
        timeout_s: float = 2.0,
        patience_s: float = CONNECT_PATIENCE_S,
        name: str = "",
        near_s: float = 0.0,
        direct: bool | None = None,
        host: SharedHost | None = None,
    ) -> AsyncIterator[Client]:
        """Connect a client with its own session, whose operations are recorded.

        Args:
            level: default level of its operations: ONE, QUORUM, ALL or LINEARIZABLE.
            timeout_s: default timeout of its operations, in seconds.
            patience_s: how long to try to connect, in seconds.
            name: a name from `new_client`; by default, a new one.
            near_s: near cache lease in seconds; 0 disables it.
            direct: whether it uses the direct path; by default, the client decides.
            host: the near cache that it shares with other clients; `near_s` is then its `age`.

        Raises:
            Unavailable: the client could not connect within `patience_s`.
        """
        level_of(level)
        if not name:
            self._own_clients.add(name := self.new_client())
        options: dict[str, Any] = {
            "timeout_s": timeout_s,
            "near_s": near_s or None,
            "direct": direct,
        }
        if host is not None:
            options["near"] = Near(shared=host, age=near_s)
        elif not near_s:
            options["read_consistency"] = level
        async with self._connected(name, patience_s, options) as cache:
            yield Client(
                name,
                cache,
                self._recorder,
                level=level,
                timeout_s=timeout_s,
                near_s=near_s,
                host="" if host is None else host.name,
            )

    def cache(self, *, name: str = "", **options: Any) -> AbstractAsyncContextManager[Cache]:
        """Connect a real trio client. Its calls are traced, but only your assertions check them.

        Args:
            name: a name from `new_client`; by default, a new one.
            options: arguments of `cluster.client.connect`, such as `timeout` or `serializer`.
        """
        self._own_clients.add(name := name or self.new_client())
        return self._connected(name, CONNECT_PATIENCE_S, {"timeout_s": TIMEOUT_S_DEFAULT} | options)

    @asynccontextmanager
    async def _connected(
        self, name: str, patience_s: float, options: dict[str, Any]
    ) -> AsyncIterator[Cache]:
        if name in self._own_clients:
            await self.confirmed()
        deadline_s = self.now_s() + patience_s
        async with AsyncExitStack() as stack:
            while True:
                try:
                    cache = await stack.enter_async_context(self.connect(name, **options))
                    break
                except Unavailable:
                    if self.now_s() >= deadline_s:
                        raise
                await trio.sleep(CONNECT_AGAIN_S)
            self._has_connected = True
            yield cache

    def redis_link(self, name: str) -> AbstractAsyncContextManager[RedisLink]:
        """Return a Redis client's connection. This requires nodes with a Redis port."""
        raise NotPossible(f"Redis clients such as {name} need nodes with resp or resp_ordered")

    # ------------------------------------------------------------------ implementation hooks

    @abc.abstractmethod
    def now_s(self) -> float:
        """Return the seconds since the start of the run."""

    @abc.abstractmethod
    def connect(
        self,
        name: str,
        *,
        timeout_s: float,
        near_s: float | None = None,
        direct: bool | None = None,
        **options: Any,
    ) -> AbstractAsyncContextManager[Cache]:
        """Connect a client with this name. The caller retries after `Unavailable`."""

    @abc.abstractmethod
    async def ask(self, node: str, topic: str, **arguments: Any) -> Any:
        """Send a control request to a node and return its answer, or raise `ClusterError`."""

    async def local_status(self, node: str) -> Any:
        """Return a node's status without letting it ask its peers, which would sync their disks."""
        return await ask_any_release(partial(self.ask, node, "status"), local=1)

    @abc.abstractmethod
    async def recovering(self) -> list[str]:
        """Return the running nodes that are not ready, and so may still lack replicas."""

    @abc.abstractmethod
    async def confirmed(self) -> None:
        """Wait until all injected faults have taken effect."""

    async def saved(self) -> None:
        """Wait until all acknowledged writes are on disk. Raises `NotPossible` without disks."""
        raise NotPossible("these nodes have no disks")

    def _break_disk(self, node: str, fault: DiskFault) -> Stop:
        """Inject a fault into a node's disk.

        Raises:
            NotPossible: the node has no simulated disk.
        """
        raise NotPossible(f"node {node} has no simulated disk: {fault}")

    def _busy(self, node: str, ms: float) -> Stop:
        """Make a node read its incoming frames only once every `ms`."""
        raise NotPossible(f"only a simulated {node} can be busy for {ms:g} ms: use lag")

    def _limit_cpu(self, nodes: Selection, share: float) -> Stop:
        """Multiply the CPU share of these nodes by `share`."""
        raise NotPossible(
            f"only simulated nodes can be limited to {share:g} of a core: let {nodes} lag"
        )

    def _note_stall(self, node: str) -> Stop:
        """Record that a node cannot write to its disk until the returned function is called."""
        self.node(node)
        return lambda: None

    @property
    def majority_crashes(self) -> int:
        """How often a majority of some key's owners has lost unsynced writes in a crash."""
        return 0

    def doubts(self) -> list[Doubt]:
        """Return the periods whose writes may be lost because a majority crashed before syncing."""
        return []

    def held_rows(self, database: int) -> HeldRows:
        """Compare the rows of an ordered database that the running nodes hold."""
        raise NotPossible(f"only simulated nodes show the rows of database {database}")

    def led_databases(self) -> list[int]:
        """Return the ordered databases that have a leader, as far as this world can tell."""
        return []

    def end_waits(self) -> None:
        """Make nodes stop waiting for clients to confirm pops, and for exports to continue."""
        raise NotPossible("only the waits of simulated nodes can be ended")

    async def _compare_rows(self, database: int) -> HeldRows:
        """Like `held_rows`, as far as this world can see them."""
        return self.held_rows(database)

    async def copy_of(self, node: str, key: str) -> str | None:
        """Return the version of `key` at `node` as a string, or None if the node has no replica."""
        body = await self.ask(node, "record", key=key)
        return None if body is None else str(body["stamp"])

    @abc.abstractmethod
    async def take_samples(self, *, quiet: bool = False) -> None:
        """Sample the gauges of the nodes.

        Args:
            quiet: whether the cluster has been idle for a while.
        """

    async def take_evictions(self) -> None:
        """Ask the nodes for their evictions, if they have a memory limit."""
        if not self.may_evict:
            return
        for node in self.up():
            try:
                has_more = True
                while has_more:
                    page = await self.ask(node, "evictions", after=self.evictions.after(node))
                    has_more = self.evictions.take(node, page, self.now_s(), self.key_prefix)
                    has_more |= len(page["evictions"]) == PAGE_MAX  # all may be of other keys
            except ClusterError:
                continue  # the node keeps its evictions, so the next call fetches them

    @abc.abstractmethod
    async def traffic(self) -> dict[str, float]:
        """Return the frame counts, and each node's counters from `gauges.work_of`."""

    def differing_leaves(self) -> set[DifferingLeaf]:
        """Return the leaves in which the digests of two owners differ.

        Raises:
            NotPossible: the nodes are real processes.
        """
        raise NotPossible("only simulated nodes show their digests")

    @abc.abstractmethod
    def _network_fault(self, rule: FaultRule) -> Stop:
        """Activate a rule on the network."""

    @abc.abstractmethod
    def _pause(self, node: str) -> None:
        """Suspend a node, and hold everything sent to it, until `_resume`."""

    @abc.abstractmethod
    def _resume(self, node: str) -> None:
        """Let a node run again, and deliver the frames that arrived while it was paused."""

    @abc.abstractmethod
    def _lag(self, node: str, ms: float) -> Stop:
        """Repeatedly suspend a node for `ms`."""

    @abc.abstractmethod
    def _set_skew(self, node: str, ms: int) -> None:
        """Set how far the wall clock of a node is ahead."""

    @abc.abstractmethod
    def _freeze(self, node: str, path: str) -> Stop:
        """Stop one actor from handling messages."""

    @abc.abstractmethod
    def _slow_actor(self, node: str, path: str, ms: float) -> Stop:
        """Repeatedly suspend one actor for `ms`."""

    @abc.abstractmethod
    def _squeeze(self, node: str, path: str) -> Stop:
        """Make one actor's mailbox refuse messages."""

    @abc.abstractmethod
    async def _crash(self, node: str) -> None:
        """End a node without running any of its code; its memory is lost."""

    @abc.abstractmethod
    async def _restart(self, node: str) -> None:
        """Restart a node with the same name and address; return once it listens."""

    @abc.abstractmethod
    async def _stop_node(self, node: str) -> None:
        """Shut a node down cleanly; return once it has ended."""

    @abc.abstractmethod
    async def _add_node(self, node: str) -> None:
        """Start a new node; return once it listens."""

    @abc.abstractmethod
    def _joined(self, name: str) -> None:
        """Apply the active network faults to a new node or client."""

    def spawn(self, function: Callable[..., Awaitable[object]], *arguments: object) -> None:
        """Run a background task until it finishes or the scenario ends."""
        self._nursery.start_soon(function, *arguments)


def level_of(text: str) -> Consistency:
    """Return the consistency level with this name.

    Raises:
        ScenarioError: the name is unknown.
    """
    try:
        return Consistency[text]
    except KeyError:
        known = ", ".join(each.name for each in Consistency)
        raise ScenarioError(f"unknown level {text!r:.80}; choose from {known}") from None
