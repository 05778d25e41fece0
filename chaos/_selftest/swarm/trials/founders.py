"""Founders behind a cut, which pass on their records only if they have restarted empty.

Founders that all restart empty lose records, which the checkers of a plan could not excuse. So this
trial has a small cluster of its own, in another network.
"""

import random
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, nullcontext
from typing import Any, Final
from unittest.mock import patch

import trio

from chaos._selftest.swarm.trials.absence import TIMEOUT_S
from chaos.history.violation import DURABILITY, LIVENESS, NO_RESURRECTION, Violation
from chaos.simulated.cluster import SimulatedCluster
from chaos.simulated.world import crash_text
from chaos.world import World
from cluster.core.journal.saved_state import SavedState

FOUNDERS: Final = "founders"

JOINED: Final = ("m1", "m2", "m3")
"""The members that join the founders. Only they have disks."""
VALUES: Final = {f"order:{number}": "paid" for number in range(40)}
NOTICED_S: Final = 8.0
"""Seconds in which nodes notice a cut or its end, and save their ring."""
PURGED_S: Final = 240.0
"""Seconds in which an absent member becomes void, and the others purge their deletes."""
AWAY_SHARE: Final = 0.3
"""Part of the trials in which a founder is only away."""
OPTIONS: Final[dict[str, Any]] = {
    "virtual_nodes": 256,
    "memory_max_bytes": 16 << 20,
    "tombstone_max_bytes": 4_000,
}


async def judge_founders(world: World, rng: random.Random) -> None:
    """Draw one of the two cases, and play it."""
    if rng.random() < AWAY_SHARE:
        await stay_away(world, rng)
    else:
        await restart_empty(world, rng, rng.choice((2, 3)), has_old_disks=rng.choice((False, True)))


async def restart_empty(
    world: World, rng: random.Random, count: int, *, has_old_disks: bool
) -> None:
    """Let so many founders restart empty behind a cut. Their writes have to reach the cluster."""
    founders = tuple(f"f{number}" for number in range(1, count + 1))
    world.event(
        "phase", f"in another cluster, {count} bootstrap nodes restart empty behind a partition"
    )
    async with _own_cluster(world, rng) as cluster:
        with _disks_without_founding() if has_old_disks else nullcontext():
            await _start(cluster, founders, founders, bootstrap_expect=count)
            await _start(cluster, JOINED, founders, data_dir="disk")
            await cluster.ask(founders[0], "change", join=list(JOINED))
            await trio.sleep(NOTICED_S)
            await _start(cluster, JOINED, founders, data_dir="disk")
        cuts = [cluster.network.faults.partition(member, founders) for member in JOINED]
        await _start(cluster, founders, founders, bootstrap_expect=count)
        async with cluster.client_at("writer", *founders, timeout=TIMEOUT_S) as cache:
            await cache.set_many(VALUES)
        for cut in rng.sample(cuts, len(cuts)):
            for direction in cut:
                direction.stop()
            await trio.sleep(rng.uniform(0.0, NOTICED_S))
        lost = sorted(VALUES.keys() - await _keys_at_rest(cluster))
    if lost:
        text = f"{len(lost)} writes that bootstrap nodes acknowledged during a partition are lost"
        world.found([Violation(DURABILITY, text, lost[0], world.now_s())])


async def stay_away(world: World, rng: random.Random) -> None:
    """Cut off a founder until deletes are purged. It may not bring their keys back."""
    founders = ("f1", "f2", "f3")
    away, *others = rng.sample(founders, len(founders))
    world.event("phase", "in another cluster, a bootstrap node is down until deletes are purged")
    async with _own_cluster(world, rng) as cluster:
        with _disks_without_founding():
            await _start(cluster, founders, founders, bootstrap_expect=3, data_dir="disk")
            async with cluster.client_at("writer", timeout=TIMEOUT_S) as cache:
                await cache.set_many(VALUES, consistency="ALL")
            for name in others:
                await cluster.stop(name)
            await _start(cluster, others, founders, bootstrap_expect=3, data_dir="disk")
        cut = cluster.network.faults.partition(away, [*others, "deleter"])
        await trio.sleep(NOTICED_S)
        async with cluster.client_at("deleter", *others, timeout=TIMEOUT_S) as cache:
            await cache.delete_many(VALUES)
        await trio.sleep(PURGED_S)
        if (await cluster.ask(others[0], "status"))["tombstone_bytes"]:
            text = f"deletes are not purged {PURGED_S:g} s after a bootstrap node went down"
            world.found([Violation(LIVENESS, text, at_s=world.now_s())])
        for direction in cut:
            direction.stop()
        back = sorted(await _keys_at_rest(cluster))
    if back:
        text = f"{len(back)} deleted keys reappeared when a bootstrap node returned"
        world.found([Violation(NO_RESURRECTION, text, back[0], world.now_s())])


@asynccontextmanager
async def _own_cluster(world: World, rng: random.Random) -> AsyncIterator[SimulatedCluster]:
    async with trio.open_nursery() as nursery:
        cluster = SimulatedCluster(
            nursery,
            rng.getrandbits(64),
            boots_max=3,
            on_crash=lambda node, report: world.product_failed(node, crash_text(report)),
            on_end=lambda node, error: world.product_failed(node, str(error)),
        )
        try:
            yield cluster
        finally:
            for name in cluster.names:
                cluster.kill(name)


@contextmanager
def _disks_without_founding() -> Iterator[None]:
    """Let journals leave out their last row, the boots of the founders, as those of 0.4.0 do."""
    as_rows = SavedState.as_rows
    with patch.object(SavedState, "as_rows", lambda state: as_rows(state)[:3]):
        yield


async def _start(
    cluster: SimulatedCluster, names: Sequence[str], seeds: tuple[str, ...], **options: Any
) -> None:
    """Kill those of these nodes that run, start them all, and wait until that is noticed."""
    for name in [name for name in names if name in cluster.names]:
        cluster.kill(name)
    for name in names:
        await cluster.start(name, seeds=seeds, **(OPTIONS | options))
    await trio.sleep(NOTICED_S)


async def _keys_at_rest(cluster: SimulatedCluster) -> set[str]:
    await trio.sleep(3 * NOTICED_S)
    async with cluster.client_at("reader", timeout=TIMEOUT_S) as cache:
        return set(await cache.get_many(VALUES, consistency="ALL"))
