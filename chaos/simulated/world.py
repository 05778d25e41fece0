"""The simulated world: applies faults to a cluster in one process, under virtual time.

A crash cuts the node's network off before it cancels the node, so that no message of the cleanup
gets out. A pause suspends every actor and holds all frames to and from the node. A node that lags
is suspended again and again. Clock faults use the simulated environment, and mailbox faults the
actor runtime.
"""

import math
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from functools import partial
from itertools import count
from typing import Any, ClassVar, Final

import attrs
import trio

from actors import AskError, CrashReport, InjectedCrash, NoSuchActor
from chaos.checkers.power_cuts import Doubt
from chaos.clients.redis.link import RedisLink
from chaos.errors import NotPossible, ScenarioError
from chaos.simulated import clone, rows
from chaos.simulated.cluster import ASK_TIMEOUT_S, POLL_S, WALL_START_MS, Life, SimulatedCluster
from chaos.simulated.watch import (
    PERIOD_S,
    StuckWatch,
    counters_in,
    differing_leaves,
    memory_of,
    replicator_counters,
    sample_of,
    unreachable,
    void_members,
)
from chaos.simulated.workers.boundary import declare
from chaos.simulated.workers.clients import add_fault_points
from chaos.simulated.workers.patches import current_worker
from chaos.simulated.workers.process import Simulation
from chaos.simulated.workers.supervisor import WorkerSupervisor
from chaos.world import Worker, World
from chaos.world.allowed_loss import Forgetting
from chaos.world.base import (
    CRASHED,
    STOPPED,
    UNREACHABLE,
    UP,
    DifferingLeaf,
    DiskFault,
    HeldRows,
    Stop,
)
from chaos.world.faults import MS, FaultHandle, NetworkFault
from chaos.world.gauges import FRAMES, work_of
from chaos.world.names import EVERYONE, Selection, needs_nodes
from chaos.world.workers import Errors
from cluster.client import Cache
from cluster.client.entry import Stamp
from cluster.config import Config
from cluster.config.redis_ports import PortKind
from cluster.core.anti_entropy.differences import EARLY_REPAIR_MS
from cluster.core.storage import record as records
from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.types import Level
from cluster.core.values import quorum
from cluster.environment import SimulatedEnvironment, random_stream
from cluster.errors import ClusterError, InternalError, NodeFailed
from cluster.net.simulation.fault_rules import FaultRule, Host
from cluster.parsing.option_table import Option, options_of
from cluster.services.journal.memory_files import MemoryFiles
from cluster.services.messages.replicator import GetRecord

NODES_MAX: Final = 50
DEFAULTS: Final = Config()
OPTIONS: Final = {each.field: each for each in options_of(Config)}
UNITS: Final = {"_ms": "ms", "_s": "s", "_bytes": "B", "_rate": "B"}
"""The unit of an option's value, by the suffix of its field's name."""
DISK_LATENCY_S: Final = 0.02
"""Longest access to a disk that is well. The journal keeps its interval with that."""
LOSSES: Final = "hypercache_dist_possible_data_loss_total"
WITHOUT_ALL: Final = "hypercache_dist_copies_without_all_owners_total"
GAUGES_EVERY: Final = 10
TURN_S: Final = 0.001
"""How long a slow node or actor runs between two suspensions, in seconds."""


@attrs.define(eq=False)
class _NodeHolds:
    """Counts what suspends a running node or its actors, so that overlapping faults add up."""

    life: Life
    holds: int = 0
    frozen: Counter[str] = attrs.field(factory=Counter)
    squeezed: Counter[str] = attrs.field(factory=Counter)

    def hold(self) -> None:
        self.holds += 1
        if self.holds == 1:
            self.life.node.system.suspend_all()

    def let_go(self) -> None:
        self.holds -= 1
        if self.holds == 0:
            self.life.node.system.resume_all()

    def freeze(self, path: str) -> None:
        if not self.frozen[path]:
            self._if_there(self.life.node.system.suspend, path)
        self.frozen[path] += 1

    def thaw(self, path: str) -> None:
        self.frozen[path] -= 1
        if not self.frozen[path]:
            self._if_there(self.life.node.system.resume, path)

    def squeeze(self, path: str) -> None:
        if not self.squeezed[path]:
            self._if_there(self.life.node.system.squeeze, path)
        self.squeezed[path] += 1

    def release(self, path: str) -> None:
        self.squeezed[path] -= 1
        if not self.squeezed[path]:
            self._if_there(self.life.node.system.release, path)

    def _if_there(self, call: Callable[[str], None], path: str) -> None:
        with suppress(NoSuchActor):  # the actor has ended, and its faults with it
            call(path)


class SimulatedWorld(World):
    """A world in one process; see the module.

    Attributes:
        cluster: all nodes and the network.
        samples: gauges of all nodes.
        sample_s: seconds between two samples. A long run is cheaper with fewer.
        tests_application: whether the run is about the application and not the nodes. Then it
            samples their gauges and reachability less often, and its digest omits their traces.
    """

    simulated: ClassVar[bool] = True

    def __init__(
        self, seed: int, cluster: SimulatedCluster, nursery: trio.Nursery, options: dict[str, Any]
    ) -> None:
        """Take over a running cluster.

        Args:
            seed: seeds all choices.
            cluster: the cluster; its nodes reach each other.
            nursery: runs the background tasks.
            options: fields of `Config` of every node.
        """
        self.cluster: Final = cluster
        self._options: Final = options
        self._own_options: Final[dict[str, dict[str, Any]]] = {}
        self.sample_s = PERIOD_S
        self.tests_application = False
        self._founders: Final = len(cluster.names)
        self._node_holds: Final[dict[str, _NodeHolds]] = {}
        self._busy_s: Final[dict[str, list[float]]] = {}
        self._cpu_limits: Final[list[tuple[Selection, float]]] = []
        self._clogs: Final[dict[str, NetworkFault]] = {}
        super().__init__(seed, tuple(cluster.names), nursery)
        self.may_evict = bool(options.get("memory_max_bytes"))
        self.has_disks = options.get("data_dir") is not None
        self.redis_ports = [kind for kind in PortKind if options.get(kind) is not None]
        self.begins_readonly = options.get("read_consistency") == Level.ONE
        self.cache_databases = options.get("resp_evict", ())
        self.sync_interval_s = options.get("sync_interval_s", self.sync_interval_s)
        self._fsync_interval_s: Final = options.get("fsync_interval_s", DEFAULTS.fsync_interval_s)
        self._replicas: Final = options.get("replication_factor", DEFAULTS.replication_factor)
        self._forgetting: Final = Forgetting(self._fsync_interval_s)
        self._disk_copies: Final[dict[str, MemoryFiles]] = {}
        self._unreachable: set[str] = set()
        self._stuck: Final = StuckWatch(trio.lowlevel.current_task())
        cluster.network.delivery.on_backlog = self._take_backlog
        cluster.network.faults.on_hit = self.traces.hits.append
        self.traces.anchor_s = WALL_START_MS / 1000
        self.supervisor: Final = WorkerSupervisor(Simulation(self, cluster, nursery))
        self.open_random_faults: Callable[..., AbstractAsyncContextManager[None]] | None = None
        """Implements `random_faults`. It is provided by `chaos.search`, which shrinks them."""
        if self.nodes:  # otherwise nothing ticks, and the clock itself detects a stuck run
            self.spawn(self._watch)

    # ------------------------------------------------------------------ the application

    def start_worker(
        self, function: Callable[..., Any], *arguments: Any, restart_on: Errors = ()
    ) -> Worker:
        """See `World.start_worker`."""
        return self.supervisor.start(function, *arguments, restart_on=restart_on)

    def allow_real(self, *services: str) -> None:
        """See `World.allow_real`."""
        for service in services:
            declare(self.supervisor.simulation, service)

    def at_worker_exit(self, callback: Callable[[], object]) -> None:
        """See `World.at_worker_exit`."""
        if (process := current_worker()) is None:
            super().at_worker_exit(callback)  # raises
        else:
            process.at_exit.callback(callback)

    def random_faults(
        self, *kinds: str, without: str | Iterable[str] = (), max_ttl: float | None = None
    ) -> AbstractAsyncContextManager[None]:
        """See `World.random_faults`."""
        if self.open_random_faults is None:
            return super().random_faults()  # raises
        left_out = [without] if isinstance(without, str) else without
        return self.open_random_faults(kinds, left_out, max_ttl)

    def pause(self, node: str) -> FaultHandle:
        """Pause a node or worker. Of a Redis server or another client, the traffic is held."""
        if node not in self.clients and node not in self.redis_servers:
            return super().pause(node)
        worker = self.supervisor.workers.get(node)
        end = self._hold_frames(node).stop if worker is None else worker.process.pause()
        return self._traced(self._handle(f"pause {node}", end, node), node, "paused")

    def resume(self, node: str) -> None:
        """End every pause of a node, worker or client."""
        if node in self.redis_servers:
            self._end_pauses_of(node)
        elif node not in self.clients:
            super().resume(node)
        else:
            self._end_faults_of(node)

    def isolate(self, node: str) -> FaultHandle:
        """Cut a node, worker or client off from all others."""
        if node in self.redis_servers:
            return self.partition(node, "c*")
        return self.partition(node, "n*") if node in self.clients else super().isolate(node)

    async def crash(self, node: str) -> None:
        """Kill a node or worker. A scenario's own client loses its connections for good."""
        if node in self.redis_servers:
            self._redis(node).crash()
            self.event("fault", f"crash {node}", node)
            self._end_faults_of(node)
        elif node in self.clients:
            self.kill_client(node)
        else:
            return await super().crash(node)
        return await trio.lowlevel.checkpoint()

    def kill_client(self, name: str) -> None:
        """Crash a worker or another client, without waiting."""
        if (worker := self.supervisor.workers.get(name)) is None:
            self.cluster.network.kill(name)
        else:
            worker.kill()
        self.traces.effects[self.event("fault", f"crash {name}", name)] = name, "killed"
        self._end_faults_of(name)

    async def restart(self, node: str) -> None:
        """Restart a node or worker."""
        if node in self.redis_servers:
            if self.redis_servers[node].is_up:
                raise NotPossible(f"{node} is running, so it cannot be restarted")
            self.redis_servers[node].is_up = True
            self.event("fault", f"restart {node}, empty", node)
            return await trio.lowlevel.checkpoint()
        if node not in self.clients:
            return await super().restart(node)
        worker = self.supervisor.workers.get(node)
        if worker is None or worker.process.is_alive:
            raise NotPossible(f"{node} is not a worker that has ended, so it cannot be restarted")
        self.event("fault", f"restart {node}", node)
        worker.start()
        return await trio.lowlevel.checkpoint()

    def survives_a_crash(self) -> bool:
        """Whether any one node can lose its memory without losing an acknowledged write."""
        lives = self.cluster.lives
        is_ready = all(name in lives and lives[name].node.serving.is_set() for name in self.nodes)
        replicas: int = min(self._replicas, self._founders)
        return is_ready and not void_members(self.cluster) and quorum(replicas) < replicas

    async def is_whole(self) -> bool:
        """Whether the nodes that are up are ready and reach each other."""
        with suppress(ClusterError):
            reached = [{*await self.cluster.reachable(name)} for name in self.up()]
            return all(each >= {*self.up()} for each in reached) and not await self.recovering()
        return False

    # ------------------------------------------------------------------ what goes on

    def now_s(self) -> float:
        """Return the virtual seconds since the start of the run."""
        return self.cluster.clock.current_time()

    def actor_crashed(self, node: str, report: CrashReport) -> None:
        """Report a crashed actor as a violation."""
        self.product_failed(node, crash_text(report))

    def node_ended(self, node: str, error: Exception) -> None:
        """Report a node that ended without a fault, and clean up after it.

        A supervisor that gives up after `crash_actor` counts as a crash.
        """
        self.cluster.bury(node)
        self._forget(node)
        if InjectedCrash.caused(error.__cause__):
            self.evictions.ended(node)
            self._to_state(node, CRASHED)
            self.event("node", f"{node} ends: {error}", node)
            if self.has_disks:
                self._forgetting.ended(node, self.now_s(), self._majority, is_clean=False)
        else:
            self.node_failed(node, str(error))
        self._end_faults_of(node)

    async def recovering(self) -> list[str]:
        """Return the nodes that have not been ready since their last start, or are void.

        No node is asked.
        """
        lives, void = self.cluster.lives, void_members(self.cluster)
        return [
            node
            for node in self.living()
            if node not in lives or not lives[node].node.serving.is_set() or node in void
        ]

    async def _watch(self) -> None:
        """Sample the nodes, note which are void or have recovered, and detect a stuck run."""
        for number in count(1):
            await trio.sleep(self.sample_s)
            if has_gauges := not self.tests_application or number % GAUGES_EVERY == 0:
                await self.take_samples()
            await self.take_evictions()
            if has_gauges:
                await self._look_at_members()
            if void_members(self.cluster):
                self._dropped_s.append(self.now_s())
            for node in {*self.living()}.difference(await self.recovering()):
                self._forgetting.recovered(node, self.now_s())
            self._stuck.look(self.now_s(), self.calls_so_far(), len(self.events))

    async def _look_at_members(self) -> None:
        """Record for people which nodes are unreachable.

        `states` only has what the scenario did.
        """
        found = await unreachable(self.cluster, self.up())
        for name in self.up():
            if (name in found) != (name in self._unreachable):
                state = UNREACHABLE if name in found else UP
                self.members.append((self.now_s(), name, state))
        self._unreachable = found

    async def confirmed(self) -> None:
        """Do nothing: orders take effect immediately here."""

    async def saved(self) -> None:
        """Wait until every running node has saved its records."""
        if self._options.get("data_dir") is None:
            await super().saved()  # raises, since there is no disk
        if not self._fsync_interval_s:
            return  # nodes acknowledge only what they have saved
        since_s = self.now_s()
        for name in self.living():
            life = self.cluster.lives.get(name)
            while life and not (life.ended.is_set() or life.has_saved(since_s)):  # noqa: ASYNC110
                await trio.sleep(POLL_S)

    async def take_samples(self, *, quiet: bool = False) -> None:
        """Sample the gauges of each node that listens, whether or not it answers."""
        for name, life in self.cluster.lives.items():
            if life.node.bound.is_set():
                self.samples.append(sample_of(self.cluster, name, quiet=quiet))
                self.memory_samples.append(memory_of(self.cluster, name))
        for name in self.up():
            if name in self.cluster.lives:  # it may end while the others are asked
                await replicator_counters(self.cluster[name])

    # ------------------------------------------------------------------ questions

    async def ask(self, node: str, topic: str, **arguments: Any) -> Any:
        """Ask inside the node, so that network faults have no influence."""
        if node not in self.cluster.lives:
            raise NodeFailed(f"{node} does not run")
        return await self.cluster.ask(node, topic, **arguments)

    async def copy_of(self, node: str, key: str) -> str | None:
        """Return the version of the node's own record, tombstones included.

        None stands for no record, an expired or evicted one, or a tombstone that other owners may
        have purged.
        """
        life = self.cluster.lives[node]
        try:
            replicator = life.node.system.ref("replicator")
            held = await replicator.ask(GetRecord(key.encode()), timeout_s=ASK_TIMEOUT_S)
        except (AskError, NoSuchActor) as error:
            raise InternalError(f"{node} did not report its record of {key}: {error}") from error
        if held is None or records.is_expired(held, life.node.wall_ms()):
            return None
        is_marker = records.expiry_of(held) and not records.has_value(held)
        if is_marker and self.may_evict:
            return None  # a watermark may stand for it, also after clocks were set back
        stamp = Stamp(held[:STAMP_BYTES])
        kept_ms = EARLY_REPAIR_MS if self.may_evict else life.node.config.tombstone_ttl_ms
        if life.node.wall_ms() - stamp.wall_ms > kept_ms and records.is_tombstone(held):
            return None
        kind = " deleted" if records.is_tombstone(held) else ""
        expiry_ms = records.expiry_of(held)
        return f"{stamp}{kind}{f' expires {expiry_ms}' if expiry_ms else ''}"

    def held_rows(self, database: int) -> HeldRows:
        """Compare the rows of an ordered database that the running nodes hold."""
        return rows.held_rows([self.cluster[node] for node in self.up()], database)

    def led_databases(self) -> list[int]:
        """Return the ordered databases that a running node leads."""
        return rows.led_databases(list(self.cluster.lives.values()))

    def end_waits(self) -> None:
        """Make nodes stop waiting for clients to confirm pops, and for exports to continue."""
        for life in self.cluster.lives.values():
            rows.end_waits(life)

    async def traffic(self) -> dict[str, float]:
        """Return the number of frames, and the counters of each node's work."""
        flat: dict[str, float] = {FRAMES: self.cluster.frames_but_heartbeats}
        for name in self.up():
            held = await replicator_counters(self.cluster.lives[name])
            if held is None:
                raise InternalError(f"{name} did not report its counters")
            work = work_of(held | counters_in(self.cluster.lives[name]))
            flat |= {f"{name} {counter}": value for counter, value in work.items()}
        return flat

    def differing_leaves(self) -> set[DifferingLeaf]:
        """Return the leaves in which the digests of two owners differ."""
        return differing_leaves(self.cluster, self.up())

    @asynccontextmanager
    async def connect(
        self,
        name: str,
        *,
        timeout_s: float,
        near_s: float | None = None,
        direct: bool | None = None,
        **options: Any,
    ) -> AsyncIterator[Cache]:
        """Connect a client of that name, which knows all nodes."""
        options = {"timeout": timeout_s, "near": near_s, "direct": direct} | options
        on_call = partial(self.traces.called, name)
        async with self.cluster.client_at(name, *self.nodes, on_call=on_call, **options) as cache:
            if self.supervisor.is_active:
                reach = partial(self.supervisor.simulation.reach, name)
                add_fault_points(cache._driver, reach)  # noqa: SLF001 - the client has no hook
            yield cache

    def redis_link(self, name: str) -> AbstractAsyncContextManager[RedisLink]:
        """Return the connection of a Redis client, which knows all nodes."""
        if not self.redis_ports:
            return super().redis_link(name)
        return self.cluster.redis_link(name, lambda: self.nodes, self.redis_ports, self._redis_use)

    # ------------------------------------------------------------------ faults

    def _network_fault(self, rule: FaultRule) -> Stop:
        return self.cluster.network.faults.add(rule).stop

    def _joined(self, name: str) -> None:
        super()._joined(name)
        for clog in self._clogs.values():
            clog.joined(name, self.everyone())
        self._set_cpu_shares()

    def _holds_of(self, node: str) -> _NodeHolds:
        life = self.cluster[node]
        node_holds = self._node_holds.get(node)
        if node_holds is None or node_holds.life is not life:
            node_holds = self._node_holds[node] = _NodeHolds(life)
        return node_holds

    def _pause(self, node: str) -> None:
        """Suspend all actors of a node, and hold the frames from and to it."""
        self._holds_of(node).hold()
        self._clogs[node] = self._hold_frames(node)

    def _hold_frames(self, node: str) -> NetworkFault:
        alone, rest = Selection((node,)), Selection((EVERYONE,), frozenset((node,)))
        placeholder = frozenset((node,))
        template = FaultRule(kind="clog", sources=placeholder, targets=placeholder)
        clog = NetworkFault(template, ((alone, rest), (rest, alone)), self._network_fault)
        clog.start(self.everyone())
        return clog

    def _resume(self, node: str) -> None:
        self._clogs.pop(node).stop()
        self._holds_of(node).let_go()

    def _forget(self, node: str) -> None:
        """Drop the faults of a node that has ended, and the frames held for it."""
        clog = self._clogs.pop(node, None)
        if clog is not None:
            clog.stop()
        self._node_holds.pop(node, None)

    def _lag(self, node: str, ms: float) -> Stop:
        node_holds = self._holds_of(node)
        return self._suspend_repeatedly(ms, node_holds.life, node_holds.hold, node_holds.let_go)

    def _busy(self, node: str, ms: float) -> Stop:
        times_s = self._busy_s.setdefault(node, [])
        busy_s = self.cluster.network.delivery.busy_s
        times_s.append(ms * MS)
        busy_s[node] = sum(times_s)

        def end() -> None:
            times_s.remove(ms * MS)
            busy_s[node] = sum(times_s)

        return end

    def _limit_cpu(self, nodes: Selection, share: float) -> Stop:
        self._cpu_limits.append((nodes, share))
        self._set_cpu_shares()

        def end() -> None:
            self._cpu_limits.remove((nodes, share))
            self._set_cpu_shares()

        return end

    def _set_cpu_shares(self) -> None:
        for node in self.nodes:
            shares = [share for nodes, share in self._cpu_limits if nodes.matches(node)]
            self.cluster.network.processor(node).share = math.prod(shares) if shares else None

    def _take_backlog(self, host: Host) -> None:
        """Let a replicator wait until all frames of this instant are in its mailbox."""
        if isinstance(host, str) and host in self.cluster.lives:
            node_holds = self._holds_of(host)
            node_holds.freeze("replicator")
            self.cluster.clock.call_later(0.0, lambda: node_holds.thaw("replicator"))

    def _slow_actor(self, node: str, path: str, ms: float) -> Stop:
        self._check_actor(node, path)
        node_holds = self._holds_of(node)

        def freeze() -> None:
            node_holds.freeze(path)

        def thaw() -> None:
            node_holds.thaw(path)

        return self._suspend_repeatedly(ms, node_holds.life, freeze, thaw)

    def _suspend_repeatedly(
        self, ms: float, life: Life, begin: Callable[[], None], end: Callable[[], None]
    ) -> Stop:
        """Call `begin`, and `end` after `ms`, again and again until stopped or the node ends."""
        over = trio.Event()

        async def run() -> None:
            while not over.is_set() and not life.ended.is_set():
                begin()
                with trio.move_on_after(ms * MS):
                    await over.wait()
                end()
                await trio.sleep(TURN_S)

        self.spawn(run)
        return over.set

    def _set_skew(self, node: str, ms: int) -> None:
        world = self.cluster[node].node.environment
        assert isinstance(world, SimulatedEnvironment), "every node here was made with one"
        world.skew_ms = ms

    def _crash_actor(self, node: str, path: str) -> None:
        try:
            self.cluster[node].node.system.crash(path)
        except NoSuchActor as error:
            raise NotPossible(f"crash_actor: {error}") from None

    def _freeze(self, node: str, path: str) -> Stop:
        self._check_actor(node, path)
        node_holds = self._holds_of(node)
        node_holds.freeze(path)
        return lambda: node_holds.thaw(path)

    def _squeeze(self, node: str, path: str) -> Stop:
        self._check_actor(node, path)
        node_holds = self._holds_of(node)
        node_holds.squeeze(path)
        return lambda: node_holds.release(path)

    def _check_actor(self, node: str, path: str) -> None:
        try:
            self.cluster[node].node.system.ref(path)
        except NoSuchActor:
            raise NotPossible(f"node {node} has no actor {path!r:.80}") from None

    def _break_disk(self, node: str, fault: DiskFault) -> Stop:
        disk = self.cluster.disks.get(node)
        if disk is None:
            return super()._break_disk(node, fault)  # raises, since there is no disk
        if fault.is_lost:
            disk.lose()
            self._forgetting.lost_disk(node, self.now_s(), self._majority)
        return self.cluster.break_disk(node, fault.delay_s, fault.error)

    # ------------------------------------------------------------------ disks

    def limit_disk(self, node: str, size_bytes: int) -> None:
        """Resize the disk of a node."""
        if self.node(node) not in self.cluster.disks:
            super().limit_disk(node, size_bytes)  # raises, since there is no disk
        if type(size_bytes) is not int or size_bytes < 0:
            raise NotPossible(f"limit_disk needs a number of bytes, not {size_bytes!r}")
        self.cluster.limit_disk(node, size_bytes)
        self.event("fault", f"the disk of {node} has room for {size_bytes:,} bytes", node)

    def replace_disk(self, node: str) -> None:
        """Give a node that is down an empty disk."""
        self._put_in_disk(node, None, f"{node} gets an empty disk")

    def copy_disk(self, node: str) -> None:
        """Make a copy of the disk of a node as it is now, for `restore_disk`."""
        if self.node(node) not in self.cluster.disks:
            super().copy_disk(node)  # raises, since there is no disk
        self._disk_copies[node] = self.cluster.copy_of_disk(node)

    def restore_disk(self, node: str) -> None:
        """Give a node that is down the last copy of its disk; an empty disk if there is none."""
        self._put_in_disk(node, self._disk_copies.pop(node, None), f"{node} gets an old disk")

    def clone(self) -> FaultHandle:
        """Start copies of the disks on other hosts, with clients that delete the keys in use."""
        if not self.has_disks:
            return super().clone()  # raises, since there is no disk
        names = list(self.cluster.disks)[: clone.NODES_MAX]
        disks = {name: self.cluster.copy_of_disk(name) for name in names}
        scope = trio.CancelScope()
        self.spawn(self._run_clone, f"staging{len(self.events)}-", disks, scope)
        return self._handle("copies of the disks run on other hosts", scope.cancel)

    async def _run_clone(
        self, prefix: str, disks: Mapping[str, MemoryFiles], scope: trio.CancelScope
    ) -> None:
        def keys() -> list[str]:
            return sorted({each.key for each in self.history.operations[-clone.KEYS_MAX :]})

        seed = random_stream(self.seed, prefix).getrandbits(64)
        async with trio.open_nursery() as nursery:
            copy = SimulatedCluster(
                nursery, seed, on_crash=self.actor_crashed, network=self.cluster.network
            )
            copy.disks.update(disks)
            with scope:
                await clone.run_clone(copy, prefix, self._options, keys, wrong_seed=max(disks))

    def _put_in_disk(self, node: str, disk: MemoryFiles | None, text: str) -> None:
        if self.node(node, CRASHED, STOPPED) not in self.cluster.disks:
            super().replace_disk(node)  # raises, since there is no disk
        self.cluster.set_disk(node, disk)
        self.event("fault", text, node)
        self._forgetting.lost_disk(node, self.now_s(), self._majority)

    def _keeps_everything(self, node: str) -> bool:
        is_strict = self.has_disks and not self._fsync_interval_s
        return is_strict and node not in self._forgetting.without_disk

    def _note_stall(self, node: str) -> Stop:
        stall = self._forgetting.stall(node, self.now_s())

        def end() -> None:
            stall.until_s = min(stall.until_s, self.now_s())

        return end

    @property
    def _majority(self) -> int:
        """The fewest nodes that have been a majority of the owners of a key."""
        members = min((len(each.after) for each in self.planned), default=self._founders)
        return quorum(min(self._replicas, self._founders, members))

    @property
    def majority_crashes(self) -> int:
        """How often a majority of some owners has crashed with their disks."""
        return len(self._forgetting.crashes)

    def doubts(self) -> list[Doubt]:
        """Return the spans in which writes may be lost, as far as nodes have reported a loss."""
        lives = (*self.cluster.past, *self.cluster.lives.values())
        doubts = []
        for crash in self._forgetting.crashes:
            witnesses = [
                life for life in lives if crash.at_s < life.ended_s and life.began_s <= crash.over_s
            ]
            if any(life.total(LOSSES) for life in witnesses):
                away = {
                    node for life in witnesses if life.total(WITHOUT_ALL) for node in life.fenced
                }
                doubts.append(self._forgetting.doubt(crash, away))
        return doubts

    # ------------------------------------------------------------------ lives

    def misconfigure(self, node: str, **options: Any) -> FaultHandle:
        """Let a node start with other fields of `Config`, until the fault ends."""
        self._own_options[self.node(node)] = checked_options(1, options)

        def end() -> None:
            self._own_options.pop(node, None)

        shown = ", ".join(f"{name}={value}" for name, value in options.items())
        return self._handle(f"{node} starts with {shown}", end, node, outlives=True)

    async def drain(self, node: str) -> None:
        """Shut a node down cleanly if it finds that the others can do without it.

        Raises:
            ClusterError: it stays.
        """
        life = self.cluster[self.node(node, UP)]
        life.is_wanted = False  # it may end before its answer is seen here
        try:
            await self.ask(node, "drain")
        except ClusterError as error:
            life.is_wanted = True
            self.event("phase", f"drain {node}: {error}", node)
            raise
        await self.stop_node(node)

    async def _crash(self, node: str) -> None:
        if self.has_disks:
            self._forgetting.ended(node, self.now_s(), self._majority, is_clean=False)
        self.cluster.kill(node)
        self._forget(node)
        await trio.lowlevel.checkpoint()

    async def _stop_node(self, node: str) -> None:
        if (await self.cluster.stop(node)).is_killed:
            return
        if self.has_disks:
            self._forgetting.ended(node, self.now_s(), self._majority, is_clean=True)
        self._forget(node)

    async def _restart(self, node: str) -> None:
        await self._start(node, bootstrap_expect=self._founders)

    async def _add_node(self, node: str) -> None:
        await self._start(node)

    async def _start(self, node: str, **options: Any) -> None:
        seeds = tuple(name for name in self.nodes if name != node)
        skew_ms = self._skew_of(node)
        options = self._options | self._own_options.get(node, {}) | options
        await self.cluster.start(node, seeds=seeds, skew_ms=skew_ms, **options)


def crash_text(report: CrashReport) -> str:
    """Describe the crash of an actor."""
    of = f" while it handled {report.message_type}" if report.message_type else ""
    return f"{report.path} crashed{of}: {type(report.error).__name__}: {report.error}"


def checked_options(nodes: int, options: Mapping[str, Any]) -> dict[str, Any]:
    """Check the options for the nodes of a world, and convert values that were given as text.

    Raises:
        ScenarioError: the number of nodes or the name of an option is invalid.
        ConfigError: an option has a value that a node would refuse.
    """
    if not 0 <= nodes <= NODES_MAX:
        raise ScenarioError(f"a simulated cluster has 0 to {NODES_MAX} nodes, not {nodes}")
    if options and not nodes:
        raise needs_nodes(f"the node option {min(options)}")
    unknown = sorted(set(options) - set(OPTIONS))
    if unknown:
        raise ScenarioError(f"a node has no option {', '.join(unknown)}")
    return {name: _value(OPTIONS[name], value) for name, value in options.items()}


def _value(option: Option, value: Any) -> Any:
    """Convert a value to what a node takes.

    Raises:
        ConfigError: it could not be an option of a node.
    """
    if type(value) is str:
        return option.value([value], option.field)
    if type(value) in (int, float):
        option.value([with_unit(option, value)], option.field)
    return value


def with_unit(option: Option, value: Any) -> str:
    """Write a value as a command line would, with its unit."""
    unit = next((unit for end, unit in UNITS.items() if option.field.endswith(end)), "")
    return f"{value:f}{unit}" if type(value) is float else f"{value}{unit}"
