"""What the worlds of real nodes share: the same scenarios over websockets, in real time.

Faults inside a node are ordered by the control topic `faults`, which nodes started with `--chaos`
offer. A fault between two nodes is ordered at both, since each node applies faults to the
connections that it dialled. A fault between a client and a node is applied in this process, around
the network of each client. Orders are sent in the background; an awaited call of the scenario
returns once they are in force.

Nothing here is deterministic except the choices of the workload.
"""

import abc
import contextlib
import math
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from itertools import pairwise
from typing import Any, ClassVar, Final

import attrs
import trio

from chaos.checkers.nodes.bounds import GaugeSample
from chaos.clients.ordered.backups import export
from chaos.clients.redis.link import RedisLink, RedisUse
from chaos.errors import NotPossible
from chaos.processes import watch
from chaos.processes.orders import Arguments, OrderQueue, RemoteNode
from chaos.processes.redis_streams import RealRedisStream, dial_redis, open_with_faults
from chaos.world import World
from chaos.world.base import HeldRows, Stop
from cluster.client import Cache, connect
from cluster.client.control.link import ask_node
from cluster.client.values import encode_prefix
from cluster.config.redis_ports import PortKind
from cluster.core.telemetry.calls import Call
from cluster.environment import RealEnvironment, random_stream
from cluster.errors import ClusterError, InternalError, Unavailable
from cluster.launch import LaunchError
from cluster.management.active_faults import PART
from cluster.management.control.fault_topic import fields_of
from cluster.net.interface import ConnectionLimits
from cluster.net.simulation.fault_rules import Fault, FaultRule, FaultTable, FaultTally
from cluster.net.simulation.faulty_transport import FaultyTransport
from cluster.net.tls.trust import Trust
from cluster.net.websocket.transport import WebSocketTransport
from cluster.plugins import StreamTransport

ANSWER_TIMEOUT_S: Final = 15.0
"""Timeout of a question: a node that lags needs many passes of its event loop to answer."""
LOOK_TIMEOUT_S: Final = 2.0
"""Timeout for polling a node that may be paused; it is polled again later."""
PERIOD_S: Final = 1.0
LOOKS_AT_REST: Final = 5
"""Samples of a node at rest. It still sends heartbeats and answers, so a single sample may show
messages; what really waits is in every sample.
"""
LOOK_AGAIN_S: Final = 0.15
REACHED_S: Final = 60.0
POLL_S: Final = 0.05
CLIENT_FRAME_BYTES_MAX: Final = 64 << 20
COUNT: Final[Arguments] = {"action": "list"}
"""The order whose answer says how many frames each fault has hit."""


@attrs.frozen(kw_only=True)
class NodeAccess:
    """How clients and control requests reach the nodes; by default over TCP, without a token."""

    streams: StreamTransport | None = None
    trust: Trust | None = None
    token: str | None = attrs.field(default=None, repr=False)

    async def ask(
        self, address: str, topic: str, arguments: Mapping[str, Any], timeout_s: float,
        node_id: str = "",
    ) -> Any:  # fmt: skip
        """Send a control request; see `ask_node`."""
        how = attrs.asdict(self, recurse=False)
        return await ask_node(address, topic, arguments, timeout_s, node_id=node_id, **how)


class RemoteWorld(World):
    """A cluster of real nodes, with its clients in this process."""

    simulated: ClassVar[bool] = False
    slowness: ClassVar[float] = 12.0

    def __init__(
        self, seed: int, nodes: Sequence[RemoteNode], nursery: trio.Nursery, access: NodeAccess
    ) -> None:
        """Take over nodes that were started with `--chaos`; see `WorldBase`."""
        self._access: Final = access
        self._started_at: Final = trio.current_time()
        self._table: Final = FaultTable()
        self._order_queues: Final[dict[str, OrderQueue]] = {}
        self._active_rules: Final[dict[str, FaultRule]] = {}
        """Active faults among nodes, to be ordered again at nodes that restart."""
        self._tallies: Final[dict[str, FaultTally]] = {}
        self._counted: Final = Counter[tuple[int, str]]()
        """The frames that the tallies have already, by process id and fault."""
        self._unconfirmed: Final[set[str]] = set()
        """The nodes whose latest orders may not be in force yet."""
        self._gate: Fault | None = None
        """Holds the frames of the scenario's own clients until all orders are in force."""
        self._crashes: Final[dict[tuple[int, str], int]] = {}
        """How many crashes of each actor are known, by process id and actor."""
        self._statuses: Final[dict[str, Any]] = {}
        """The first `status` of each node, which has the addresses of its Redis ports."""
        super().__init__(seed, tuple(each.id for each in nodes), nursery)
        self._redis_use = RedisUse(self.key_prefix, access.token)
        self._table.on_hit = self.traces.hits.append
        self.traces.start_s = self._started_at
        self.traces.anchor_s = time.time() - self._started_at  # noqa: TID251 - this world is real
        self.ended_s = 0.0
        """When the run ended."""
        for process in nodes:
            self._start_order_queue(process)
        self.spawn(self._keep_sampling)

    @abc.abstractmethod
    def _processes(self) -> Sequence[RemoteNode]:
        """Return all nodes that have an address."""

    @abc.abstractmethod
    def _process(self, node: str) -> RemoteNode:
        """Return one of them."""

    def close(self) -> None:
        """End the run."""
        self.ended_s = self.now_s()

    def _start_order_queue(self, process: RemoteNode) -> None:
        queue = self._order_queues[process.id] = OrderQueue(process, self._order)
        self.spawn(queue.work)

    # ------------------------------------------------------------------ time and questions

    def now_s(self) -> float:
        """Seconds since the start of the run."""
        return trio.current_time() - self._started_at

    async def confirmed(self) -> None:
        """Wait until all orders are in force."""
        for queue in list(self._order_queues.values()):
            await queue.confirmed()

    async def ask(self, node: str, topic: str, **arguments: Any) -> Any:
        """Ask a node about a control topic, over a new connection."""
        if "key" in arguments:
            arguments["key"] = self.key_prefix + arguments["key"]
        return await self._ask(node, topic, arguments, ANSWER_TIMEOUT_S)

    async def _look_at(self, node: str, topic: str) -> Any:
        """Ask as `ask` does, with a short timeout and without arguments."""
        return await self._ask(node, topic, {}, LOOK_TIMEOUT_S)

    async def _ask(
        self, node: str, topic: str, arguments: Mapping[str, Any], timeout_s: float
    ) -> Any:
        return await self._access.ask(self._process(node).ws, topic, arguments, timeout_s, node)

    async def copy_of(self, node: str, key: str) -> str | None:
        """Return the version of the node's own replica, or None.

        None stands for no replica, and for a deleted or expired one.
        """
        body = await self.ask(node, "record", key=key)
        if body is None:
            return None
        expiry_ms = body["expires_at_ms"]
        return f"{body['stamp']}{f' expires {expiry_ms}' if expiry_ms else ''}"

    async def traffic(self) -> dict[str, float]:
        """Return the counts of frames between nodes and of repairs."""
        flat: dict[str, float] = {}
        for name in self.up():
            counted = watch.traffic(await self.ask(name, "stats"))
            flat |= {f"{name} {counter}": value for counter, value in counted.items()}
        return flat

    async def counters(self) -> dict[str, float]:
        """Return the sums of all counters over the nodes that answer."""
        totals: Counter[str] = Counter()
        for name in self.up():
            with contextlib.suppress(ClusterError):  # then the sums are without it
                totals.update(watch.counters(await self.ask(name, "stats")))
        return dict(totals)

    async def all_reached(self) -> None:
        """Wait until every node reaches all others, and then `prepare` the run.

        Raises:
            LaunchError: they did not in time.
        """
        deadline_s = self.now_s() + REACHED_S
        while missing := await self.why_unwell():
            if self.now_s() > deadline_s:
                raise LaunchError(f"the cluster did not form: {'; '.join(missing)}")
            await trio.sleep(POLL_S)
        await self.prepare()

    async def prepare(self) -> None:
        """Learn how the nodes serve Redis clients."""
        for node in self.nodes:
            self._statuses[node] = await self.local_status(node)
        statuses = self._statuses.values()
        self.redis_ports = [port for port in PortKind if all(x.get(port) for x in statuses)]
        options = [each.get("options", {}) for each in statuses]
        self.begins_readonly = any(x.get("--read-consistency") == "ONE" for x in options)
        caches = {number for x in options for number in x.get("--resp-evict", "none").split(",")}
        self.cache_databases = [*map(int, caches - {"none"})]

    async def _keep_sampling(self) -> None:
        while True:
            await trio.sleep(PERIOD_S)
            await self.take_samples()
            await self.take_evictions()

    async def take_samples(self, *, quiet: bool = False) -> None:
        """Sample the gauges of each node that answers, and record crashes of its actors.

        With `quiet`, several samples are taken, and the lowest value of each gauge counts.
        """
        seen: dict[str, list[dict[str, float]]] = {}
        for turn in range(LOOKS_AT_REST if quiet else 1):
            if turn:
                await trio.sleep(LOOK_AGAIN_S)
            for name in self.up():
                gauges = await self._gauges_of(name)
                if gauges is not None:
                    self._add_sample(name, gauges)
                    seen.setdefault(name, []).append(gauges)
        if quiet:
            for name, looks in seen.items():
                self._add_sample(name, watch.lasting(looks), quiet=True)

    def _add_sample(self, name: str, gauges: dict[str, float], *, quiet: bool = False) -> None:
        self.samples.append(GaugeSample(at_s=self.now_s(), node=name, gauges=gauges, quiet=quiet))

    async def _gauges_of(self, name: str) -> dict[str, float] | None:
        """Return the gauges of a node and record its crashes; None if it does not answer."""
        pid = self._process(name).pid
        try:
            actors = await self._look_at(name, "actors")
        except ClusterError:
            return None  # it has no sample for this second
        stats = None
        with contextlib.suppress(ClusterError):  # the gauges of its mailboxes are still known
            stats = await self._look_at(name, "stats")
        for actor, (count, error) in watch.crashes(actors).items():
            if count > self._crashes.get((pid, actor), 0):
                self._crashes[pid, actor] = count
                self.product_failed(name, f"{actor} crashed: {error}")
        return watch.gauges(actors, stats)

    async def recovering(self) -> list[str]:
        """Return the nodes that are not ready or do not answer."""
        found = []
        for node in self.living():
            try:
                status = await self._look_at(node, "status")
            except ClusterError:
                found.append(node)
            else:
                if not status["ready"]:
                    found.append(node)
        return found

    async def _order(self, process: RemoteNode, order: Arguments) -> None:
        """Send an order, and add the new hits that its answer reports to the tallies."""
        if order["action"] == "crash":
            await self._order_crash(process, order)
            return
        answer = await self._ask(process.id, "faults", order, ANSWER_TIMEOUT_S)
        for fault_id in self._tallies.keys() & answer.get("frames", ()):
            new = max(0, answer["frames"][fault_id] - self._counted[process.pid, fault_id])
            self._counted[process.pid, fault_id] += new
            self._tallies[fault_id].frames += new

    async def _order_crash(self, process: RemoteNode, order: Arguments) -> None:
        """Crash an actor, and wait until the node has exited or confirms the crash.

        The crashed actor may be one that carries the answer, so the node's count decides.
        """
        before = (await self.ask(process.id, "faults", **COUNT))["crashes"]
        with contextlib.suppress(Unavailable, InternalError):
            await self.ask(process.id, "faults", **order)
        with trio.move_on_after(ANSWER_TIMEOUT_S):
            while process.running:
                await trio.sleep(POLL_S)
                with contextlib.suppress(Unavailable, InternalError):
                    if (await self.ask(process.id, "faults", **COUNT))["crashes"] > before:
                        return
            return
        raise Unavailable("it did not confirm the crash")

    async def count_hits(self, *nodes: str) -> None:
        """Add to the tallies the frames that faults have hit within these nodes."""
        if not self._tallies:
            return
        for queue in [self._order_queues[node] for node in nodes]:
            queue.give(COUNT)
            await queue.carried_out()

    def connect(
        self,
        name: str,
        *,
        timeout_s: float,
        near_s: float | None = None,
        direct: bool | None = None,
        **options: Any,
    ) -> AbstractAsyncContextManager[Cache]:
        """Connect a client of that name.

        Faults between it and the nodes are applied in this process.
        """
        limits = ConnectionLimits(frame_bytes_max=CLIENT_FRAME_BYTES_MAX)
        rng = random_stream(self.seed, f"faults/{name}")
        network = WebSocketTransport(limits, trust=self._access.trust, streams=self._access.streams)
        transport = FaultyTransport(network, name, self._table, self._name_of, rng, limits=limits)
        environment = RealEnvironment(
            random_stream(self.seed, f"client/{name}").getrandbits(64), transport
        )
        environment.on_call = partial(self._called, name)
        options = {"timeout": timeout_s, "near": near_s, "direct": direct} | options
        options["prefix"] = self.key_prefix.encode() + encode_prefix(options.get("prefix", ""))
        options.setdefault("token", self._access.token)
        return connect(*(each.ws for each in self._processes()), environment=environment, **options)

    @asynccontextmanager
    async def redis_link(self, name: str) -> AsyncIterator[RedisLink]:
        """Return the connection of a Redis client. Its faults are applied in this process."""
        if not self.redis_ports:
            raise NotPossible(f"Redis clients such as {name} need nodes with resp or resp_ordered")
        rng = random_stream(self.seed, name)

        def dial(node: str, port: PortKind) -> AbstractAsyncContextManager[RealRedisStream]:
            detour = partial(open_with_faults, self._table, rng, self.spawn, name, node)
            return dial_redis(self._statuses[node][port], self._access.trust, detour)

        link = RedisLink(dial, lambda: [*self._statuses], rng, self.redis_ports, self._redis_use)
        try:
            yield link
        finally:
            await link.close()

    def led_databases(self) -> list[int]:
        """Return the ordered databases of the run's workloads."""
        return [*self._used]

    async def _compare_rows(self, database: int) -> HeldRows:
        """Compare the run's keys in each owner's own copy. Other rows cannot be seen from here."""
        held = {}
        try:
            for node in (await self.ask(self.someone(), "ring", database=database))["owners"]:
                if node in self.up():
                    ask = partial(self.ask, node, rescue=True)
                    held[node] = await export(ask, database, self.key_prefix)
        except ClusterError as error:
            return HeldRows([f"the rows cannot be compared: {error}"], [], [], math.inf)
        differences = [
            f"{one} and {other} differ in {key!r:.80}"
            for one, other in pairwise(held)
            for key in sorted({*held[one], *held[other]})
            if held[one].get(key) != held[other].get(key)
        ]
        return HeldRows(differences, [], [], math.inf)

    def _called(self, client: str, call: Call) -> None:
        call.key = call.key.removeprefix(self.key_prefix.encode())  # as in the history
        self.traces.called(client, call)

    def _name_of(self, address: str) -> str:
        return next((each.id for each in self._processes() if each.ws == address), address)

    # ------------------------------------------------------------------ the network

    def _network_fault(self, rule: FaultRule) -> Stop:
        """Apply a rule to the clients in this process, and order its part between nodes."""
        nodes = frozenset(self.states)
        sources = rule.sources & nodes
        targets = rule.targets & nodes
        if sources and targets and rule.tally.frames_max < math.inf:
            raise NotPossible("times: node processes cannot share a count of frames")
        client_fault = self._table.add(rule)
        if not sources or not targets:
            return client_fault.stop
        number = len(self._tallies) + 1
        first = next((at for at, each in self._tallies.items() if each is rule.tally), None)
        fault_id = f"{first}{PART}{number}" if first else f"{self.key_prefix}f{number}"
        self._tallies[fault_id] = rule.tally
        self._active_rules[fault_id] = node_rule = attrs.evolve(
            rule, sources=sources, targets=targets
        )
        self._begin(fault_id, node_rule, *sorted(sources | targets))

        def stop() -> None:
            client_fault.stop()
            if self._active_rules.pop(fault_id, None) is not None:
                for node in sorted(sources | targets):
                    self._give(node, {"action": "stop", "id": fault_id})

        return stop

    def _begin(self, fault_id: str, rule: FaultRule, *nodes: str) -> None:
        """Order a fault at some nodes; skip it if a node concerned has not started yet.

        `_add_node` orders it when that node starts.
        """
        if rule.sources | rule.targets <= self._order_queues.keys():
            for node in nodes:
                self._give(node, _order_to_add(fault_id, rule, partial(self._name_in_rules, node)))

    def _name_in_rules(self, node: str, other: str) -> str:
        """Return what a node calls another in rules: its address, which needs no lookup."""
        return other if other == node else self._process(other).ws

    def _give(self, node: str, order: Arguments) -> None:
        """Give an order; calls that the scenario makes after it must not overtake it."""
        self._order_queues[node].give(order)
        self._unconfirmed.add(node)
        if self._own_clients and self._gate is None:
            self._gate = self._table.clog(self._own_clients, self.nodes)
            self.spawn(self._open_gate, self._gate)

    async def _open_gate(self, gate: Fault) -> None:
        while self._unconfirmed:
            await self._order_queues[self._unconfirmed.pop()].carried_out()
        self._gate = None
        gate.stop()

    # ------------------------------------------------------------------ nodes

    def _lag(self, node: str, ms: float) -> Stop:
        whole_ms = max(1, round(ms))
        return self._begin_node_fault(
            node, {"action": "lag", "ms": whole_ms}, {"action": "lag", "ms": 0}
        )

    def _set_skew(self, node: str, ms: int) -> None:
        self._give(node, {"action": "skew", "ms": ms})

    def _crash_actor(self, node: str, path: str) -> None:
        self._give(node, {"action": "crash", "actor": path})

    def _freeze(self, node: str, path: str) -> Stop:
        begin, end = ({"action": action, "actor": path} for action in ("freeze", "thaw"))
        return self._begin_node_fault(node, begin, end)

    def _squeeze(self, node: str, path: str) -> Stop:
        begin, end = ({"action": action, "actor": path} for action in ("squeeze", "release"))
        return self._begin_node_fault(node, begin, end)

    def _slow_actor(self, node: str, path: str, ms: float) -> Stop:
        raise NotPossible(
            f"slow_actor({node!r}, {path!r}, {ms:g}): real processes freeze an actor or let the "
            "whole node lag; a slow actor is available only in a simulation"
        )

    def _begin_node_fault(self, node: str, begin: Arguments, end: Arguments) -> Stop:
        pid = self._order_queues[node].process.pid
        self._give(node, begin)

        def stop() -> None:
            if self._order_queues[node].process.pid == pid:  # else the fault has ended already
                self._give(node, end)

        return stop


def _order_to_add(fault_id: str, rule: FaultRule, called: Callable[[str], str]) -> Arguments:
    """Build the order that adds a rule, with the names that its receiver knows."""
    return fields_of(fault_id, rule) | {
        "action": "add",
        "text": rule.tally.text,
        "sources": ",".join(map(called, sorted(rule.sources))),
        "targets": ",".join(map(called, sorted(rule.targets))),
    }
