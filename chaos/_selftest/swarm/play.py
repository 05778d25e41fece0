"""Plays a plan in a world, in two phases.

Safety: clients work while steps overlap. Then every fault ends except one: if the plan has an
outcast, that node stays cut off or paused. Liveness: the other nodes form a core with a majority of
the replicas of every key, and in it every operation must succeed within a time limit, also in a
burst on one key. Finally all faults end, the cluster comes to rest, and all promises are checked.
Then come the availability `trials`.

A step that has become impossible, such as the pause of a node that has crashed, is skipped: a plan
that is being shrunk must stay playable whatever is missing. A step is also skipped if it would
destroy more memory than the replicas survive: at most a minority of the replicas of a key may be
lost, or recovering, at once (`_may_forget`). So no acknowledged write may ever be lost, and no node
may report a loss.

With disks, any number of nodes may crash, and a power cut waits for nothing (`outage`). The first
phase goes on until its nodes are back. The world knows which writes may be lost then.
"""

import inspect
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from functools import partial
from typing import Any, Final

import attrs
import trio

from chaos._selftest.swarm.cached_calls import CachedCalls
from chaos._selftest.swarm.loads.bursts import BURST, STEADY_BUSY_MS
from chaos._selftest.swarm.loads.codes import Codes
from chaos._selftest.swarm.loads.counts import CountLoad
from chaos._selftest.swarm.loads.deletes import DELETES, Deletes
from chaos._selftest.swarm.loads.django_locks import DjangoLockLoad
from chaos._selftest.swarm.loads.expiry import LATE_RENEWALS
from chaos._selftest.swarm.loads.locks import LockLoad
from chaos._selftest.swarm.loads.ordered import ALONE, FULL_MEMORY, WITH_ORDERED, catches_up
from chaos._selftest.swarm.loads.renewals import play_late_renewals
from chaos._selftest.swarm.loads.saturation import FLOOD, play_flood
from chaos._selftest.swarm.outage import BACK_S, NEVER, Outage, play_outage, play_partial_cut
from chaos._selftest.swarm.plan import (
    DEMAND_S,
    ENDS_A_NODE,
    GRACE_S,
    IDLE_S,
    NEWCOMERS_MAX,
    SAFETY_S,
    SETTLE_S,
    SMALL_NODES_MAX,
    Load,
    Outcast,
    Plan,
    PlanStep,
)
from chaos._selftest.swarm.trials.full_cache import FULL_CACHE
from chaos._selftest.swarm.trials.play import Trials
from chaos._selftest.swarm.trials.weaker_levels import demand_weaker_levels
from chaos._selftest.swarm.void_members import wait_for_void_members
from chaos._selftest.swarm.watcher import KEY, KeyWatcher
from chaos.checkers import fills
from chaos.clients.hypercache import Client
from chaos.errors import NotPossible, UnknownName
from chaos.history.violation import LIVENESS, Violation
from chaos.runner.scenario import Scenario
from chaos.simulated.world import SimulatedWorld
from chaos.world import World
from chaos.world.absent_owners import demand_commands_without
from chaos.world.base import CRASHED, FAILED, PAUSED, STOPPED, UP
from chaos.world.faults import FaultHandle
from cluster.environment import BuggifySites, random_stream
from cluster.errors import ClusterError, Unavailable
from cluster.services.peers.link import BUGGIFIED_REDIAL_S, REDIAL_MAX_S

DEMAND_TIMEOUT_S: Final = 1.0
DEMAND_PAUSE_S: Final = 0.1
RECOVERY_S: Final = 8.0
"""Seconds after the last fault within which a node that came back empty must be ready.
With disks, or the rows of ordered databases, it has `BACK_S`."""

FREED_S: Final = 5.0
"""Seconds from a `DEL` in a full ordered database until it has room: the leader removes the rows,
and the other owners apply that and report their memory, each after up to a second."""

CATCH_UP_S: Final = 8.0
CATCH_UP_TRANSACTIONS: Final = 150
"""How long the first phase may go on for so many successes; see `catches_up`."""

DEMAND_KEYS: Final = 20
"""Number of keys that the second phase uses one by one, enough for the owners of a small cluster.

No load uses them. A write or read of the loads' keys would repair them before they are checked.
"""

DEMAND_BATCH_KEYS: Final = 40
"""Number of further keys that it uses in one batch if the cluster is large."""

STEADY_AFTER_S: Final = 0.5
"""Seconds in which the effects of buggify sites end, without the pauses before a redial."""

CORE_WORKS: Final = "the core must work"
AFTER_OUTAGE_S: Final = 1.0
"""Seconds for which clients go on once the nodes are back."""

OUTAGE: Final = "outage"
RESTART: Final = "restart"
CHANGE: Final = "change"
CHANGE_TRIED_S: Final = 4.0
"""Seconds for which a ring change is tried again, since it is refused while another one is under
way.
"""


type _SpecialLoad = LockLoad | DjangoLockLoad | CountLoad | Codes | Trials


def scenario_of(plan: Plan, buggify_sites: BuggifySites) -> Scenario:
    """Wrap a plan into a scenario."""

    async def play(world: World) -> None:
        """Play both phases, then let the cluster come to rest."""
        assert isinstance(world, SimulatedWorld), "only simulated nodes have buggify sites"
        cached_calls = CachedCalls(world, plan)
        locks = [_lock_load(world, **x.options) for x in plan.loads if "lock" in x.options]
        counts = [CountLoad(world, **x.options) for x in plan.loads if _is_counting(x)]
        deletes = Deletes(world, plan) if DELETES in plan.kinds else None
        codes = [Codes(world)] if _has_codes(plan) else []
        trials = Trials(world, plan)
        special_loads: list[_SpecialLoad] = [*locks, *counts, *codes, trials]
        watcher = await _safety(world, plan, cached_calls, special_loads, deletes)
        buggify_sites.stop_site("container_is_full")  # a full node rightly refuses writes
        await _liveness(world, plan, watcher)
        buggify_sites.stop()
        await _demand_commands(world, plan)
        await _steady_burst(world, plan)
        await _compare_levels(world, plan)
        world.heal()
        for node in world.nodes:
            world.resume(node)
        if any(step.method == CHANGE for step in plan.steps):
            await _end_changes(world)
        await wait_for_void_members(world)
        await world.settle(timeout=SETTLE_S, idle_s=IDLE_S if ALONE.isdisjoint(plan.kinds) else 0.0)
        # That site lets leaders hand over after a few commits, so each node may do so once.
        hands_over_soon = "ordered_small_pages" in plan.sites
        await world.demand_one_leader(hand_overs=len(world.nodes) if hands_over_soon else 1)
        cached_calls.judge()
        if "container_is_full" not in plan.sites:
            world.found(fills.check(world.history.operations))
        for count in counts:
            await count.judge()
        for code_load in codes:
            await code_load.judge()
        if deletes:
            await deletes.judge()
        await trials.judge()
        for lock in locks:
            await lock.judge()

    return Scenario("swarm", play)


def _lock_load(world: World, *, django: bool = False, **options: Any) -> LockLoad | DjangoLockLoad:
    return (DjangoLockLoad if django else LockLoad)(world=world, **options)


def _has_codes(plan: Plan) -> bool:
    """Whether nodes sync every write, and have no small memory limit."""
    is_strict = "data_dir" in plan.options and "fsync_interval_s" not in plan.options
    return is_strict and ALONE.isdisjoint(plan.kinds)


def _is_counting(load: Load) -> bool:
    return "counting_clients" in load.options


async def _safety(
    world: World,
    plan: Plan,
    cached_calls: CachedCalls,
    special_loads: list[_SpecialLoad],
    deletes: Deletes | None,
) -> KeyWatcher | None:
    """Play the first phase: run all loads while the steps inject faults.

    Return the watcher of a key, which goes on running; None if no client has a near cache.
    """
    async with AsyncExitStack() as stack:
        for load in plan.loads:
            if "lock" in load.options or _is_counting(load):
                continue
            start = world.transactions if "database" in load.options else world.workload
            await stack.enter_async_context(start(**load.options))
        has_near = any(load.has_near_lease for load in plan.loads)
        watcher = KeyWatcher(world) if has_near else None
        steps = _Steps(world, plan)
        async with trio.open_nursery() as nursery:
            if ALONE.isdisjoint(plan.kinds) or FULL_CACHE in plan.kinds:
                nursery.start_soon(cached_calls.run)
            if deletes:
                nursery.start_soon(deletes.run)
            for special in special_loads:
                nursery.start_soon(special.run)
            await steps.run()
            await steps.end()
            if catches_up(plan.kinds):
                await _catch_up(world)
            nursery.cancel_scope.cancel()
    return watcher


async def _catch_up(world: World) -> None:
    """Let clients of ordered databases work on nodes that are back, if they hardly could so far."""
    with trio.move_on_after(CATCH_UP_S):
        while sum(one.is_ok for one in world.recorded) < CATCH_UP_TRANSACTIONS:
            await world.sleep(DEMAND_PAUSE_S)


class _Steps:
    """Runs the steps of a plan."""

    def __init__(self, world: World, plan: Plan) -> None:
        self._world: Final = world
        self._plan: Final = plan
        numbers = range(plan.nodes + 1, plan.nodes + 1 + NEWCOMERS_MAX)
        self._newcomers: Final = frozenset(f"n{number}" for number in numbers)
        """Nodes that may not exist yet when a step names them."""
        self._handles: Final[dict[int, FaultHandle]] = {}
        self._to_restart: Final[dict[int, str]] = {}
        self._tasks_beside = 0
        """How many bursts, outages, shutdowns and restarts are under way beside the other steps."""
        self._outages: Final = trio.Lock()
        self._partial_cuts = 0
        self._stopping: Final[list[str]] = []
        self._has_ended = False
        self._held_back = ""
        """The node whose return the outage under way decides."""
        self._gone: Final[set[str]] = set()
        """Nodes that have ended for good."""

    async def run(self) -> None:
        """Begin and undo each step at its time, until the phase ends."""
        world = self._world
        start_s = self._world.now_s()
        steps = sorted(self._plan.steps, key=lambda step: step.number)
        ends = [(step.end_s, self._undo, step) for step in steps if step.for_s is not None]
        begins = [(step.at_s, self._begin, step) for step in steps]
        # The sort is stable: at the same moment, steps end before others begin.
        for at_s, act, step in sorted(ends + begins, key=lambda event: event[0]):
            await world.sleep(max(0.0, start_s + at_s - world.now_s()))
            await act(step)
        await world.sleep(max(0.0, start_s + SAFETY_S - world.now_s()))

    async def end(self) -> None:
        """Undo the remaining steps, except those that last for good, and wait for their tasks.

        Nodes that have ended because their disks failed are started again.
        """
        for step in self._plan.steps:
            await self._undo(step)
        self._has_ended = True
        world = self._world
        if world.has_disks:
            for node in world.nodes:  # `_restart` skips those that run
                self._start_beside(self._restart, node)
            was_down = False
            while self._tasks_beside:
                await world.sleep(DEMAND_PAUSE_S)
                was_down = was_down or self._outages.locked()
            await world.sleep(AFTER_OUTAGE_S if was_down else 0.0)
        while self._tasks_beside:
            await world.sleep(DEMAND_PAUSE_S)

    def _start_beside(self, function: Callable[..., Awaitable[None]], *arguments: object) -> None:
        """Run something that may wait for a disk, so that the next steps need not."""

        async def run() -> None:
            try:
                await function(*arguments)
            finally:
                self._tasks_beside -= 1

        self._tasks_beside += 1
        self._world.spawn(run)

    async def _restart(self, node: str) -> None:
        """Start a node with a disk again, unless an outage does, or it has ended for good."""
        world = self._world
        is_held = node in self._gone or node == self._held_back
        if world.states[node] in (CRASHED, STOPPED) and not is_held and node not in self._stopping:
            await world.restart(node)

    async def _outage(self, step: PlanStep) -> None:
        """Play a power cut; one that strikes during another one's return only cuts the power."""
        world = self._world
        outage = Outage(**step.options)
        nodes = tuple(map(str, step.subjects))
        rng = random_stream(self._plan.seed, f"outage/{step.number}")
        if nodes and (self._plan.lost or self._held_back):
            # Beside a node that is away, those that restart may not serve until all have restarted.
            self._partial_cuts += 1
            await play_partial_cut(world, nodes, outage, rng)
            self._partial_cuts -= 1
            nodes = ()  # so a cut of all nodes follows
        if self._outages.locked():
            outage = Outage(down_s=outage.down_s, apart_s=outage.apart_s)
            await play_outage(world, nodes, outage, rng, self._is_calm_and_back)
            return
        if self._loses_another_disk:
            outage = attrs.evolve(outage, emptied="")
        async with self._outages:
            self._held_back = outage.victim
            if outage.fate == NEVER and world.states[outage.victim] in (UP, PAUSED):
                self._gone.add(outage.victim)
            await play_outage(world, nodes, outage, rng, self._is_calm)
            self._held_back = ""
        if outage.victim:
            await self._restart(outage.victim)

    def _is_calm(self) -> bool:
        return self._has_ended and not self._partial_cuts

    def _is_calm_and_back(self) -> bool:
        """Whether all steps have ended, and no other outage is still bringing nodes back.

        The return of a late node is a fault, too: see `Outage.emptied`.
        """
        return self._is_calm() and not self._outages.locked()

    @property
    def _loses_another_disk(self) -> bool:
        """Whether `Outage.emptied` could leave too few disks for any promise."""
        steps = self._plan.steps
        fates = sum("fate" in step.options for step in steps)
        return bool(self._plan.lost) or fates > 1 or any(s.method == "lose_disk" for s in steps)

    async def _may_forget(self, step: PlanStep) -> bool:
        """Whether, after this step, at most a minority of a key's replicas has lost its memory.

        With disks any number may end, if all come back.
        """
        world = self._world
        factor = int(self._plan.options["replication_factor"])
        if world.has_disks and not self._plan.lost and not self._held_back:
            return True
        gone = [n for n, state in world.states.items() if state in (CRASHED, STOPPED, FAILED)]
        missing = {*gone, *await world.recovering(), str(step.subjects[0])}
        return len(missing) <= (min(factor, self._plan.nodes) - 1) // 2

    async def _change(self, step: PlanStep) -> None:
        """Begin a ring change beside the other steps; it may have to wait for another one."""
        subjects = map(str, step.subjects)
        options = dict(step.options)
        if options.get("at") not in self._world.up():
            options["at"] = ""
        try:
            await self._world.change(*subjects, patience_s=CHANGE_TRIED_S, **options)
        except (ClusterError, UnknownName) as error:
            self._world.event("phase", f"step {step.number} is skipped: {error}")

    async def _begin(self, step: PlanStep) -> None:
        if step.method == CHANGE:
            self._world.spawn(self._change, step)
        elif step.method == BURST:
            self._start_beside(partial(self._world.burst, **step.options))
        elif step.method == FLOOD:
            self._start_beside(partial(play_flood, self._world, **step.options))
        elif step.method == LATE_RENEWALS:
            rng = random_stream(self._plan.seed, LATE_RENEWALS)
            self._start_beside(play_late_renewals, self._world, step.subjects[0], rng)
        elif step.method == OUTAGE:
            self._start_beside(self._outage, step)
        elif step.method in ENDS_A_NODE and not await self._may_forget(step):
            self._world.event(
                "phase", f"step {step.number} is skipped: too few nodes would keep their data"
            )
        elif step.method == "stop_node" and self._world.has_disks:
            self._start_beside(self._stop, step)
        else:
            await self._call(step)

    async def _stop(self, step: PlanStep) -> None:
        """Shut a node with a disk down, and start it again if its time has passed meanwhile."""
        began_s = self._world.now_s()
        node = str(step.subjects[0])
        self._stopping.append(node)
        await self._call(step)
        self._stopping.remove(node)
        if self._has_ended or self._world.now_s() >= began_s + step.end_s - step.at_s:
            await self._undo(step)

    async def _call(self, step: PlanStep) -> None:
        """Call the world's method of a step, and note how to undo it. Skip an impossible step."""
        method = getattr(self._world, step.method)
        try:
            result = method(*step.subjects, **step.options)
            if inspect.isawaitable(result):
                await result
                if step.ends_for_good:
                    self._gone.add(step.ends_for_good)
                if step.undo == RESTART:
                    self._to_restart[step.number] = str(step.subjects[0])
            elif result is not None:
                self._handles[step.number] = result
        except UnknownName as error:
            if not self._newcomers.intersection(step.subjects):
                raise
            self._world.event("phase", f"step {step.number} is skipped: {error}")
        except (NotPossible, ClusterError) as error:
            self._world.event("phase", f"step {step.number} is skipped: {error}")

    async def _undo(self, step: PlanStep) -> None:
        """End the fault of a step, and restart the node that it has ended, if any."""
        handle = self._handles.pop(step.number, None)
        if handle is not None:
            handle.stop()
        node = self._to_restart.pop(step.number, "")
        if node and self._world.has_disks:
            self._start_beside(self._restart, node)
        elif node and self._world.states[node] in (CRASHED, STOPPED):
            await self._world.restart(node)


async def _liveness(world: SimulatedWorld, plan: Plan, watcher: KeyWatcher | None) -> None:
    """Check that every operation works in the core while the outcast is broken."""
    world.heal()
    await wait_for_void_members(world)
    await _wait_until_recovered(world, has_rows=not WITH_ORDERED.isdisjoint(plan.kinds))
    _break_outcast(world, plan.outcast)
    world.event("phase", CORE_WORKS)
    await world.sleep(GRACE_S)
    if ALONE.isdisjoint(plan.kinds):
        await _demand_keys(world, plan, watcher)
    if watcher:
        watcher.scope.cancel()
    within_s = DEMAND_S + (FREED_S if FULL_MEMORY in plan.kinds else 0.0)
    await world.demand_transactions([plan.outcast.node] if plan.outcast else [], within_s)


async def _demand_keys(world: World, plan: Plan, watcher: KeyWatcher | None) -> None:
    until_s = world.now_s() + DEMAND_S
    connecting = world.client(level="QUORUM", timeout_s=DEMAND_TIMEOUT_S, patience_s=DEMAND_S)
    try:
        async with connecting as client:
            for number in range(DEMAND_KEYS):
                await _demand(world, client, [f"live-{number}"], until_s)
            if plan.nodes > SMALL_NODES_MAX:
                keys = [f"live-batch-{number}" for number in range(DEMAND_BATCH_KEYS)]
                await _demand(world, client, keys, until_s)
            if watcher:
                await watcher.judge(client)
                await _demand(world, client, [KEY], world.now_s() + DEMAND_S)
                await watcher.judge(client)
    except ClusterError as error:
        text = f"no client could connect to the healed core: {error}"
        world.found([Violation(LIVENESS, text, at_s=world.now_s(), nodes=tuple(world.up()))])


async def _outlast_sites(world: World, plan: Plan) -> None:
    """Wait until the buggify sites, which were stopped, have no more effects."""
    is_redialling = "link_closes_after_frame" in plan.sites
    redial_s = REDIAL_MAX_S + BUGGIFIED_REDIAL_S if is_redialling else 0.0
    await world.sleep(STEADY_AFTER_S + redial_s)


async def _demand_commands(world: World, plan: Plan) -> None:
    """Check that no Redis command at a node of the core waits for the outcast."""
    if plan.outcast and world.has_redis and ALONE.isdisjoint(plan.kinds):
        await _outlast_sites(world, plan)
        await demand_commands_without(world, plan.outcast.node)


async def _steady_burst(world: World, plan: Plan) -> None:
    """Check that the core serves many writers of one key, while the outcast is still broken."""
    if plan.steady_burst:
        await _outlast_sites(world, plan)
        busy = world.busy_nodes(STEADY_BUSY_MS)
        away = plan.outcast.node if plan.outcast else next(iter(plan.lost), "")
        await world.burst(away=away, is_steady=True, **plan.steady_burst)
        busy.stop()


async def _compare_levels(world: World, plan: Plan) -> None:
    """Check that level ONE serves in the core, while the outcast is still broken."""
    is_changing = any(step.method == CHANGE for step in plan.steps) and await world.rings_apart()
    if ALONE.isdisjoint(plan.kinds) and not is_changing:
        await _outlast_sites(world, plan)
        await demand_weaker_levels(world)


async def _end_changes(world: World) -> None:
    """Wait for the end of a ring change; cancel it if it needs a node that is gone."""
    if not await world.rings_apart():
        return
    gone = [node for node, state in world.states.items() if state in (CRASHED, STOPPED, FAILED)]
    until_s = world.now_s() + CHANGE_TRIED_S
    while gone:
        try:
            await world.cancel_change()
        except ClusterError as error:
            if isinstance(error, Unavailable) and world.now_s() < until_s:
                await world.sleep(DEMAND_PAUSE_S)  # the outcast has only just been let in again
                continue
            world.event("phase", f"nothing to cancel: {error}")
        break
    await world.changed(timeout=SETTLE_S)


async def _wait_until_recovered(world: World, *, has_rows: bool) -> None:
    """Wait until no node is recovering, so that the outcast has no replica that others need."""
    within_s = BACK_S if world.has_disks or has_rows else RECOVERY_S
    until_s = world.now_s() + within_s
    while recovering := await world.recovering():
        if world.now_s() >= until_s:
            text = f"{', '.join(recovering)} did not recover in {within_s:g} s without faults"
            world.found([Violation(LIVENESS, text, at_s=world.now_s(), nodes=tuple(recovering))])
            return
        await world.sleep(DEMAND_PAUSE_S)


def _break_outcast(world: World, outcast: Outcast | None) -> None:
    if outcast is None or world.states[outcast.node] not in (UP, PAUSED):
        return
    if outcast.how == "pause":
        world.pause(outcast.node)
    else:
        world.isolate(outcast.node)


async def _demand(world: World, client: Client, keys: list[str], until_s: float) -> None:
    """Report a violation if a key, or a batch, cannot be written and read by a deadline."""
    key, *more = keys
    while True:
        try:
            if more:
                await client.set_many({each: client.new_value() for each in keys})
                await client.get_many(keys)
            else:
                await client.set(key, client.new_value())
                await client.get(key)
        except ClusterError as error:
            if world.now_s() >= until_s:
                what = f"the batch of {key}" if more else key
                text = f"{what} cannot be written and read in the healed core: {error}"
                found = Violation(LIVENESS, text, key, world.now_s(), nodes=tuple(world.up()))
                world.found([found])
                return
            await world.sleep(DEMAND_PAUSE_S)
        else:
            return
