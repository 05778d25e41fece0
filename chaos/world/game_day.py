"""The steps of the scenario `game_day`, which need the internal members of a world."""

from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from itertools import product

import trio

from chaos.clients.drill import DrillLoad
from chaos.history.violation import LIVENESS, Violation
from chaos.world import FaultHandle, NotPossible, World
from chaos.world.settling import NOT_LOOKED_AT
from cluster.config.redis_ports import PortKind
from cluster.core.reserved_keys import DATABASES
from cluster.errors import ClusterError

FAULTS: Sequence[Callable[[World, str, list[str]], FaultHandle]] = (
    lambda world, node, others: world.partition(node, others),
    lambda world, node, others: world.delay(node, others, 100, 300, both=True),
    lambda world, node, _: world.lag(node, 50),
)
ALL_FAULTS_S = 72.0
FAULT_S_MIN = 5.0
"""The faults share the first time, but each lasts long enough for the nodes to react."""
CALM_S = 2.0
RECOVERY_S = 60.0
TIMEOUT_S = 2.0
OWNERS_MIN = 3


async def play_game_day(world: World) -> None:
    """Check the cluster, run the faults under load, and count what each one did."""
    owners = await _owners(world)
    if why := await _await_health(world, owners, CALM_S):
        raise NotPossible(f"the cluster is not healthy: {why}. Run hypercache doctor")
    database = await _queue_database(world)
    load = DrillLoad(world.now_s, owners)
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        lock = await enter(world.recorded_calls("locks", clients=2, keys=8, timeout_s=TIMEOUT_S))
        writers = [await enter(world.client(name=world.new_client())) for _ in range(2)]
        workers = [await enter(world.ordered_client(TIMEOUT_S, x)) for x in 3 * database]
        async with trio.open_nursery() as nursery:
            for writer in writers:
                nursery.start_soon(load.use_keys, writer)
                nursery.start_soon(load.repeat, lock)
            for place, worker in enumerate(workers):
                nursery.start_soon(load.use_queue, worker, place)
            faults = await _inject_faults(world, owners, load)
            load.stopping.set()
        try:
            world.found(await load.find_jobs(workers[0]) if workers else [])
        except ClusterError as error:
            _report(world, f"the queue cannot be read after the faults: {error}")
    world.checks_pop_order = False  # `doctor` would take its blocking pops for the application's
    await world.settle(timeout=RECOVERY_S / 2, idle_s=0)
    world.check_all()
    world.fault_rows += load.rows(faults, {each.key for each in world.violations})


async def _owners(world: World) -> list[str]:
    """Return the members of the ring, unless one node is a majority of some key's owners."""
    ring = await world.ask(world.someone(), "partitions")
    if (count := min(map(len, ring["owners"]), default=0)) < OWNERS_MIN:
        raise NotPossible(
            f"some keys have {count} of the {OWNERS_MIN} owners that a drill needs, so a fault of "
            "one node would stop them. Add nodes, or raise the replication factor"
        )
    return [each["id"] for each in ring["members"]]


async def _queue_database(world: World) -> list[int]:
    """Return the first ordered database that is not a cache, if any, once its ports answer."""
    options = (await world.local_status(world.someone()))["options"]
    caches = options.get("--resp-ordered-evict", "").split(",")
    found = [each for number, each in enumerate(DATABASES) if str(number) not in caches]
    if PortKind.ORDERED not in world.redis_ports or not found:
        world.event("phase", f"{NOT_LOOKED_AT}queues: they need --resp-ordered on every node")
        return []
    for node, port in product(world.nodes, world.redis_ports):
        async with world.redis_link(world.new_client()) as link:
            try:
                await link.open(node, [port])
            except ClusterError as error:
                raise NotPossible(f"cannot use {port.flag} of {node}: {error}") from None
    return found[:1]


async def _inject_faults(
    world: World, owners: list[str], load: DrillLoad
) -> list[tuple[float, str]]:
    """Inject one fault after the other, and return their start times and descriptions."""
    faults: list[tuple[float, str]] = []
    fault_s = max(FAULT_S_MIN, ALL_FAULTS_S / len(owners) / len(FAULTS))
    for node, inject in product(owners, FAULTS):
        others = [each for each in world.nodes if each != node]
        load.nodes = [node, *others]
        await world.sleep(CALM_S / 2)
        began_s = world.now_s()
        with inject(world, node, others) as fault:
            faults.append((began_s, fault.text))
            await world.confirmed()
            why = await _watch(world, [x for x in owners if x != node], began_s + fault_s)
        await world.sleep(CALM_S)
        if why := why or await _await_health(world, owners, RECOVERY_S):
            _report(world, f"the drill stopped after '{fault.text}': {why}")
            break
    return faults


async def _watch(world: World, nodes: list[str], until_s: float) -> str:
    """Wait while these nodes are ready. Return why one has failed, or "".

    A late answer also ends the wait, but proves nothing: this process may have stalled.
    """
    while world.now_s() < until_s:
        await trio.sleep(1)
        for node in nodes:
            try:
                with trio.fail_after(2 * TIMEOUT_S):
                    status = await world.local_status(node)
            except ClusterError as error:
                return f"{node} does not answer: {error}"
            except trio.TooSlowError:
                world.event("phase", f"{NOT_LOOKED_AT}the rest of a fault: {node} answered late")
                return ""
            if not status["ready"]:
                return f"{node} is not ready: {status['reason']}"
    return ""


async def _await_health(world: World, owners: list[str], patience_s: float) -> str:
    """Wait until the cluster can do without any one node. Return why it cannot, or ""."""
    deadline_s = world.now_s() + patience_s
    why = await _why_unhealthy(world, owners)
    while why and world.now_s() < deadline_s:
        await trio.sleep(0.5)
        why = await _why_unhealthy(world, owners)
    return why


async def _why_unhealthy(world: World, owners: list[str]) -> str:
    if reasons := await world.why_unwell():
        return reasons[0]
    for node in owners:
        try:
            status = await world.status(node)
        except ClusterError as error:
            return f"{node} does not answer: {error}"
        if status["faults"]:
            return f"{node} has the fault '{status['faults'][0]['text']}'"
        if not status["safe_to_restart"]:
            return f"the others cannot do without {node}: {status['unsafe_reason']}"
    return ""


def _report(world: World, text: str) -> None:
    world.found([Violation(LIVENESS, text, at_s=world.now_s())])
