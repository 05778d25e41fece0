"""The scenario API: nodes, clients, faults and checks.

A scenario is `async def scenario(world)`. The same code runs on real processes and in the
simulation, where time is virtual and all randomness derives from the seed. In both cases, the
scenario uses only `World`. Synchronous methods start a fault immediately and return a handle;
methods that take time are async.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, suppress
from difflib import get_close_matches
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any, Final, NoReturn

import trio

from chaos.checkers import channels
from chaos.checkers.guarantees import check_history
from chaos.checkers.key_history import CLOCK_ERROR_S
from chaos.checkers.nodes import bounds, shares, undisturbed
from chaos.clients.hypercache import Client
from chaos.clients.open_load import OpenLoad, Period
from chaos.clients.redis.client import RedisClient
from chaos.clients.redis.subscriber import Subscriber
from chaos.clients.workload import Workload, WorkloadPlan
from chaos.errors import NotPossible, ScenarioError, UnknownName
from chaos.world.base import CRASHED, FAILED, PAUSED, STARTING, STOPPED, UP
from chaos.world.changes import Changes
from chaos.world.faults import FaultHandle
from chaos.world.gauges import BASELINE, INSIDE_ONLY, LIMITS
from chaos.world.open_loads import OpenLoads
from chaos.world.redis import RedisFaults
from chaos.world.settling import NOT_LOOKED_AT, Settling
from chaos.world.workers import Application, Worker
from cluster.environment import random_stream

__all__ = [
    "Client",
    "FaultHandle",
    "NotPossible",
    "OpenLoad",
    "Period",
    "ScenarioError",
    "UnknownName",
    "Worker",
    "Workload",
    "World",
]

_SYNONYMS: Final = {
    "kill": "crash",
    "stop": "stop_node or crash",
    "freeze": "pause",
    "disconnect": "isolate",
    "failover": "fail_over",
    "time": "now_s",
}


class World(Application, RedisFaults, OpenLoads, Changes, Settling):
    """The running cluster that is passed to a scenario.

    Attributes:
        seed: the source of all randomness.
        simulated: False with `--processes`.
        nodes: all nodes so far, including stopped ones.
        clients: all clients so far.
        states: each node's state: `up`, `paused`, `crashed`, `stopped`, `failed` or `starting`.
        history: the operations of all clients.
        violations: the violations found so far.
        events: faults and changes, with their times.
    """

    def __init__(self, seed: int, nodes: tuple[str, ...], nursery: trio.Nursery) -> None:
        """Wrap nodes that are already running; see `WorldBase`."""
        super().__init__(seed, nodes, nursery)
        self._down_events: Final[dict[str, int]] = {}
        self._stopping: Final[set[str]] = set()
        """Nodes that are marked as stopped, but are still shutting down."""
        self._has_reported_unseen = False

    if not TYPE_CHECKING:  # `__getattr__` would hide misspelled names from type checkers

        def __getattr__(self, name: str) -> NoReturn:
            __tracebackhide__ = True
            known = [each for each in dir(World) if not each.startswith("_")]
            close = _SYNONYMS.get(name) or " or ".join(get_close_matches(name, known, 2, 0.7))
            hint = f"did you mean {close}?" if close else "see docs/reference/testing.md"
            raise AttributeError(f"the world has no {name!r}; {hint}", name=None, obj=self)

    # ------------------------------------------------------------------ time

    async def sleep(self, seconds: float) -> None:
        """Sleep, after all previously injected faults have taken effect."""
        if not seconds >= 0:
            raise ScenarioError(f"sleep: seconds must be 0 or more, not {seconds!r:.80}")
        await self.confirmed()
        await trio.sleep(seconds)

    # ------------------------------------------------------------------ node lifecycle

    async def crash(self, node: str) -> None:
        """Kill a node, Redis server or worker like SIGKILL: no cleanup, and memory is lost."""
        if self.node(node) in self._stopping:
            self._stopping.remove(node)
            self._to_state(node, CRASHED)
            self.event("node", f"crash {node} during its shutdown", node)
            await self._crash(node)
            return
        self.node(node, UP, PAUSED)
        await self._end(node, CRASHED, f"crash {node}", self._crash)

    async def stop_node(self, node: str) -> None:
        """Shut a node down cleanly, finishing the requests in flight."""
        self.node(node, UP)
        await self._end(node, STOPPED, f"stop {node}", self._shut_down)

    async def _shut_down(self, node: str) -> None:
        self._stopping.add(node)
        try:
            await self._stop_node(node)
        finally:
            self._stopping.discard(node)

    async def _end(
        self, node: str, state: str, text: str, end: Callable[[str], Awaitable[None]]
    ) -> None:
        await self.confirmed()
        await self.take_evictions()
        self.node(node, UP, PAUSED)  # another task may have stopped it in the meantime
        self.evictions.ended(node)
        self._to_state(node, state)
        self._down_events[node] = self.event("node", text, node, lasting=True)
        self.traces.effects[self._down_events[node]] = (
            node,
            "killed" if state == CRASHED else "stopped",
        )
        await end(node)
        self._end_faults_of(node)

    async def restart(self, node: str) -> None:
        """Restart a node or Redis server without its memory, or run a worker's function again."""
        self.node(node, CRASHED, STOPPED, FAILED)
        await self.confirmed()
        self._to_state(node, STARTING)
        text = f"restart {node}{'' if self.has_disks else ', empty'}"
        number = self.event("node", text, node, lasting=True)
        await self._restart(node)
        self._mark_up(node)
        if node in self._down_events:
            self.event_over(self._down_events.pop(node))
        self.event_over(number)

    async def power_cut(self, *nodes: str) -> list[str]:
        """Crash these nodes (default: all) simultaneously, and return those that were running.

        Unsynced writes are lost or torn.
        """
        self._need_nodes("power_cut")
        await self.confirmed()
        named = [self.node(node) for node in nodes or self.nodes]
        self.event("node", f"power cut of {', '.join(nodes) or 'all nodes'}", *nodes)
        ended = []
        for node in named:
            with suppress(NotPossible):  # the node is already down
                await self.crash(node)
                ended.append(node)
        return ended

    async def outage(self, *, down_s: float = 0.5) -> None:
        """Cut power to all nodes, and restart them from their disks after `down_s`."""
        if not (self.simulated and self.has_disks):
            raise NotPossible("these nodes have no simulated disks")
        ended = await self.power_cut()
        await self.sleep(down_s)
        for node in ended:
            if self.states[node] == CRASHED:
                await self.restart(node)

    def limit_disk(self, node: str, size_bytes: int) -> None:
        """Resize a node's disk. All its files share that room, and existing ones are kept."""
        raise NotPossible(f"node {self.node(node)} has no simulated disk of {size_bytes} bytes")

    def replace_disk(self, node: str) -> None:
        """Give a stopped node an empty disk."""
        raise NotPossible(f"node {self.node(node)} has no simulated disk")

    def copy_disk(self, node: str) -> None:
        """Snapshot a node's disk for `restore_disk`."""
        raise NotPossible(f"node {self.node(node)} has no simulated disk")

    def restore_disk(self, node: str) -> None:
        """Restore a stopped node's last disk snapshot, or an empty disk if there is none."""
        raise NotPossible(f"node {self.node(node)} has no simulated disk")

    async def add_node(self, node: str = "") -> str:
        """Start another node and return its name, by default the next free one.

        It holds no keys until the ring changes.
        """
        self._need_nodes("add_node")
        if node in self.states:
            raise NotPossible(f"node {node} already exists")
        if not node:
            node = next(n for number in count(1) if (n := f"n{number}") not in self.states)
        await self.confirmed()
        self._to_state(node, STARTING)
        self._joined(node)
        await self._add_node(node)
        self._mark_up(node)
        self.event("node", f"add {node}", node)
        return node

    def _mark_up(self, node: str) -> None:
        if self.states[node] == STARTING:  # the node may have failed while starting
            self._to_state(node, UP)
            if node in self._skews or self._skew_of(node):
                self._set_skew(node, self._skew_of(node))

    async def status(self, node: str) -> Any:
        """Return a node's `status`: its identity, ring, readiness, clock and sizes."""
        await self.confirmed()
        return await self.ask(self.node(node), "status")

    # ------------------------------------------------------------------ load

    def workload(self, **options: Any) -> Workload:
        """Run clients during an `async with` block; `options` are `WorkloadPlan` fields."""
        try:
            plan = WorkloadPlan(**options)
        except TypeError as error:
            raise ScenarioError(f"workload: {error}") from None
        self._need_nodes("workload")
        if plan.redis and not self.has_redis:
            raise ScenarioError("workload: Redis clients need nodes with the option resp")
        clients = [self.new_client() for _ in range(plan.clients)]
        if not plan.redis:
            return Workload(plan, clients, self.seed, self.client, self.spawn)
        listen = [partial(self._listen, self.new_client(), n) for n in range(plan.subscribers)]
        client = partial(self._redis_client, readonly=plan.readonly)
        return Workload(plan, clients, self.seed, client, self.spawn, listen)

    @asynccontextmanager
    async def _redis_client(
        self, *, name: str, timeout_s: float, readonly: bool, **_: Any
    ) -> AsyncIterator[RedisClient]:
        async with self.redis_link(name) as link:
            ways = random_stream(self.seed, f"ways/{name}")
            yield RedisClient(
                name,
                link,
                self._recorder,
                ways,
                timeout_s,
                readonly=readonly,
                begins_readonly=self.begins_readonly,
                writes_cache=0 in self.cache_databases,
            )

    async def _listen(self, name: str, number: int, stopping: trio.Event) -> None:
        async with self.redis_link(name) as link:
            subscriber = Subscriber(name, link, self._recorder, is_pattern=bool(number % 2))
            await subscriber.listen(stopping)

    # ------------------------------------------------------------------ checks

    def check_all(self) -> None:
        """Check everything that has happened so far, and record violations.

        It can be called at any time; operations in flight count as unknown.
        """
        error_s = CLOCK_ERROR_S + self.clocks_apart_s
        so_far = self.history.closed_copy(self.now_s())
        evictions = self.evictions.operations
        restarts_s = sorted([*self._restarts_s(), *self._dropped_s])
        self.found(
            check_history(
                so_far,
                clock_error_s=error_s,
                evictions=evictions,
                restarts_s=restarts_s,
                doubts=self.doubts(),
            )
        )
        self._check_transactions()
        self._check_locks()
        self.found(self._recorder.wrong)
        self.found(channels.check(self._recorder.published, self._recorder.subscriptions))
        if self.at_rest is not None:
            self.found(shares.check(self.planned, self.at_rest))
        self._check_bounds()

    def _restarts_s(self) -> Iterator[float]:
        """Yield the time of each restart in which a node may have lost writes."""
        known: set[str] = set()
        for at_s, node, state in self.members:
            if state == STARTING and node in known and not self._keeps_everything(node):
                yield at_s
            known.add(node)

    def _keeps_everything(self, node: str) -> bool:
        """Whether a node keeps every acknowledged write, even after a crash."""
        self.node(node)
        return False

    def check_undisturbed(self) -> None:
        """Check that every operation so far succeeded, as it must if no fault was injected."""
        self.found(undisturbed.check(self.history.operations))
        self.found(undisturbed.check_transactions(self.recorded))
        self._check_transactions(is_undisturbed=True)

    def _check_bounds(self) -> None:
        """Check the sampled gauges against their limits, and report missing gauges once."""
        seen = {gauge for sample in self.samples for gauge in sample.gauges}
        limits = {gauge: limit for gauge, limit in LIMITS.items() if gauge in seen}
        baseline = {gauge: limit for gauge, limit in BASELINE.items() if gauge in seen}
        self.found(bounds.check(self.samples, limits, baseline))
        unseen = [
            gauge
            for gauge in LIMITS
            if gauge not in seen and (self.simulated or gauge not in INSIDE_ONLY)
        ]
        if unseen and self.samples and not self._has_reported_unseen:
            self._has_reported_unseen = True
            self.event("phase", f"{NOT_LOOKED_AT}{', '.join(unseen)}: not reported by any node")
