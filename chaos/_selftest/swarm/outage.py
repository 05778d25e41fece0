"""Plays the step `outage` of a plan: a power cut, and the return of the nodes.

The cut waits for nothing. The nodes come back in any order, maybe with other clocks, and maybe the
power fails again meanwhile. One of them may come late, never, with an empty disk or an old one.
The keys that were written last are read before a late node returns, and after that: so its disk
cannot bring a lost write back unseen. It may return beside a node that has just lost its disk, and
reach that one first. The link between two nodes may be broken until they have had time to serve.
"""

import random
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

import attrs
import trio

from chaos.history.violation import LIVENESS, Violation
from chaos.simulated.watch import void_members
from chaos.simulated.world import SimulatedWorld
from chaos.world import World
from chaos.world.base import CRASHED
from cluster.errors import ClusterError

LATE, NEVER, EMPTY, OLD = "late", "never", "empty", "old"
FATES: Final = (LATE, NEVER, EMPTY, OLD)

BACK_S: Final = 15.0
"""Seconds within which a majority of nodes with their disks has to serve, once no fault is left."""

ALONE_S: Final = 6.0
"""Time for restarted nodes to do harm while other owners are out of their reach."""

BROKEN_S: Final = 10.0
"""How long a link stays broken after the last start. Loaded replicas give no page for 7 s."""

LOOK_S: Final = 0.2
READ_BACK_S: Final = 2.0
"""The keys that were written within this time before a cut are read after it."""

READ_BACK_MAX: Final = 30


@attrs.frozen(kw_only=True)
class Outage:
    """The options of the step.

    Attributes:
        down_s: how long the first node is without power.
        apart_s: longest time between the starts of two nodes.
        again_s: how long after the last start the power fails again; None: it does not.
        clocks_ms: how far all clocks move during the cut.
        ahead: a node whose clock is two hours ahead when it starts; empty: none.
        victim: the node with the `fate`.
        fate: one of `FATES`; empty: the victim comes back like the others.
        emptied: a node that restarts with an empty disk when the late one returns; empty: none.
        broken: two nodes whose link is broken when they come back; empty: none.
    """

    down_s: float
    apart_s: float = 0.0
    again_s: float | None = None
    clocks_ms: int = 0
    ahead: str = ""
    victim: str = ""
    fate: str = ""
    emptied: str = ""
    broken: Sequence[str] = ()


async def play_outage(
    world: World,
    nodes: Sequence[str],
    outage: Outage,
    rng: random.Random,
    is_calm: Callable[[], bool],
) -> None:
    """Cut these nodes, or all, from power, and return once they are back.

    Args:
        world: the world.
        nodes: the nodes; none: all.
        outage: how they come back.
        rng: decides their order.
        is_calm: returns whether the other faults of the plan have ended.
    """
    cut_s = world.now_s()
    down = await world.power_cut(*nodes)
    world.move_clocks(outage.clocks_ms)
    if outage.ahead in down:
        world.boot_with_wrong_clock(outage.ahead)
    fate = outage.fate if outage.victim in down else ""
    if fate == EMPTY:
        world.replace_disk(outage.victim)
    elif fate == OLD:
        world.restore_disk(outage.victim)
    back = [node for node in down if node != outage.victim or fate not in (LATE, NEVER)]
    await world.sleep(outage.down_s)
    broken = world.partition(*outage.broken) if outage.broken else None
    await _start(world, back, outage, rng)
    if outage.again_s is not None:
        await world.sleep(outage.again_s)
        await _start(world, await world.power_cut(*nodes), outage, rng)
    if broken is not None:
        await world.sleep(BROKEN_S)
        with trio.move_on_after(READ_BACK_S):
            await _read_back(world, cut_s)
        broken.stop()
    if fate == LATE:
        await _wait_until_serving(world, is_calm)
        await _read_back(world, cut_s)
        await _start_late(world, outage, rng)
    await _wait_until_serving(world, is_calm)
    await _read_back(world, cut_s)


async def play_partial_cut(
    world: World, nodes: Sequence[str], outage: Outage, rng: random.Random
) -> None:
    """Cut these nodes from power, and read what they serve afterwards; they need not serve."""
    cut_s = world.now_s()
    down = await world.power_cut(*nodes)
    await world.sleep(outage.down_s)
    await _start(world, down, outage, rng)
    await world.sleep(ALONE_S)
    with trio.move_on_after(READ_BACK_S):
        await _read_back(world, cut_s)


async def _start(world: World, nodes: Sequence[str], outage: Outage, rng: random.Random) -> None:
    """Start nodes in any order; one whose disk hangs does not hold up the others."""

    async def start(node: str, after_s: float) -> None:
        await world.sleep(after_s)
        if world.states[node] == CRASHED:
            await world.restart(node)

    async with trio.open_nursery() as nursery:
        for node in nodes:
            nursery.start_soon(start, node, rng.uniform(0.0, outage.apart_s))


async def _start_late(world: World, outage: Outage, rng: random.Random) -> None:
    """Start the late node.

    With `outage.emptied`, that node restarts with an empty disk, and is at first the only one that
    the late node reaches. It could then take over writes that the others have lost.
    """
    if not outage.emptied or not await world.power_cut(outage.emptied):
        await _start(world, [outage.victim], outage, rng)
        return
    world.replace_disk(outage.emptied)
    both = [outage.victim, outage.emptied]
    apart = world.partition(outage.victim, [node for node in world.nodes if node not in both])
    await _start(world, both, outage, rng)
    await world.sleep(ALONE_S)
    apart.stop()


async def _wait_until_serving(world: World, is_calm: Callable[[], bool]) -> None:
    """Wait until no node recovers; report it if that takes too long without other faults."""
    assert isinstance(world, SimulatedWorld), "the swarm is simulated"
    calm_since_s = world.now_s()
    # Void members may have to wait; see `wait_for_void_members`.
    while recovering := sorted({*await world.recovering()} - void_members(world.cluster)):
        calm_since_s = calm_since_s if is_calm() else world.now_s()
        if world.now_s() > calm_since_s + BACK_S:
            text = f"{', '.join(recovering)} did not serve within {BACK_S:g} s after a power cut"
            world.found([Violation(LIVENESS, text, at_s=world.now_s(), nodes=tuple(recovering))])
            return
        await world.sleep(LOOK_S)


async def _read_back(world: World, cut_s: float) -> None:
    """Read the keys that were written last before a cut; the checkers judge the answers."""
    written = (
        one.key
        for one in reversed(world.history.operations)
        if one.is_write and cut_s - READ_BACK_S < one.invoke_s < cut_s
    )
    keys = list(dict.fromkeys(written))[:READ_BACK_MAX]
    with suppress(ClusterError):  # other faults may be in the way; the history records that
        async with world.client(patience_s=1.0, timeout_s=1.0) as client:
            for key in keys:
                await client.get(key)
