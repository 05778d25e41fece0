"""Episodes that strain disks, memory and links. `play` lists these and all others."""

from collections.abc import Sequence
from contextlib import suppress
from itertools import chain
from typing import Final

import trio

from chaos._selftest.availability.full_disk import CallKind
from chaos._selftest.finite_queue.sizes import FULL
from chaos._selftest.finite_queue.trial import (
    BULK_BYTES,
    NOTICED_S,
    TASKS_PER_S,
    QueueEpisode,
    QueueTrial,
)
from chaos.clients.redis.link import Command
from cluster.errors import ClusterError

MEASURED_S: Final = 2.0
"""Seconds in which a leader learns that the disks have less room."""
BITMAPS: Final = 6
BYTES_PER_HASH: Final = 500_000
FIELDS: Final = [f"{number:x}" for number in range(2000)]
"""Their expiries take about a third of `BYTES_PER_HASH`, a hash's part of the capacity."""


async def _restart(trial: QueueTrial, sick: str) -> None:
    nodes = trial.rng.choice(([sick], trial.world.nodes))
    for node in nodes:
        await trial.world.stop_node(node)


async def _crash_repeatedly(trial: QueueTrial, sick: str) -> None:
    """Crash so soon after each start that copies and compactions are under way."""
    world = trial.world
    rng = trial.rng
    async with trial.churning(rng.choice((1, 5)), 0.3):
        for _ in range(rng.randint(3, 5)):
            await trio.sleep(rng.choice((0.1, 0.5, 3.0)) * rng.random())
            down = await world.power_cut(*rng.choice(([sick], [sick], world.nodes)))
            await trio.sleep(rng.choice((0.0, 2.0)))
            for node in down:
                await world.restart(node)


async def _commit_much(trial: QueueTrial, _sick: str) -> None:
    """Rewrite a large part of the database with each commit, by moves or by single bits."""
    bitmaps = [f"bitmap-{number}" for number in range(BITMAPS)]
    async with trial.demanding("under large commits"), trial.client() as caller:
        async with trial.churning(trial.rng.randint(4, 12), 0.02):
            await trio.sleep(1.0)
        for bit in range(15):
            writes: list[Command] = [["SETBIT", key, 8 * BULK_BYTES - bit, 1] for key in bitmaps]
            await caller.send(CallKind.ADD, *writes)
        await caller.send(CallKind.FREE, ["DEL", *bitmaps])


async def _grow(trial: QueueTrial, _sick: str) -> None:
    """Send a full database short commands that add much."""
    hashes = [f"hash-{number}" for number in range(trial.sizes.capacity_bytes // BYTES_PER_HASH)]
    pairs = [word for field in FIELDS for word in (field, "1")]
    name, *expiry = trial.rng.choice((["HEXPIRE", "3600"], ["HGETEX", "EX", "3600"]))
    growths: list[list[Command]] = [
        [[name, key, *expiry, "FIELDS", len(FIELDS), *FIELDS] for key in hashes],
        [["SETBIT", f"{key}-bits", 8 * BULK_BYTES, 1] for key in hashes],
        [["COPY", key, f"{key}-copy"] for key in hashes],
    ]
    await trial.set_backlog(0.4)
    await trio.sleep(NOTICED_S)
    async with trial.demanding("while commands add much"), trial.client() as caller:
        for key in hashes:
            await caller.send(CallKind.ADD, ["HSET", key, *pairs])
        await trial.set_backlog(trial.rng.choice((0.9, FULL)))
        trial.rng.shuffle(growths)
        for command in chain.from_iterable(growths):
            await caller.send(CallKind.ADD, command)
        await trio.sleep(1.0)
        await caller.send(
            CallKind.FREE, ["DEL", *(key + end for key in hashes for end in ("", "-bits", "-copy"))]
        )


async def _export(trial: QueueTrial, sick: str) -> None:
    """Export while the rows are replaced: once at full speed, and several times slowly."""

    async def export_slowly() -> None:
        with suppress(ClusterError):  # the node may lack the memory for so many old rows
            await trial.export(sick, pause_s=4.0)

    async with trial.demanding("during exports"), trial.churning(2, 0.2):
        async with trial.client(sick) as caller:
            await caller.export()
        async with trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(export_slowly)
                await trio.sleep(1.5)


async def _copy_slowly(trial: QueueTrial, sick: str) -> None:
    """Let a node miss much, and return over a link that is not much faster than the writes."""
    world = trial.world
    others = [node for node in world.nodes if node != sick]
    pause_s = 0.5
    # A task is sent when it is pushed, when its pop is logged, and to its worker.
    write_bytes_s = BULK_BYTES / pause_s + 3 * TASKS_PER_S * trial.sizes.task_bytes
    link_bytes_s = round(write_bytes_s * trial.rng.choice((1.5, 2.0, 4.0)))
    await world.stop_node(sick)
    async with trial.churning(5, 0.2, others[0]):
        await trio.sleep(2.0)
    with world.slow_link(others, sick, link_bytes_s):
        async with trial.churning(1, pause_s, others[0]):
            await world.restart(sick)
            await trial.demand_catching_up([sick], link_bytes_s - write_bytes_s)


async def _leave_free(trial: QueueTrial, nodes: Sequence[str], share: float) -> None:
    """Shrink disks, as another program's files do, until this share of the data would still fit."""
    world = trial.world
    for node in nodes:
        space = await world.cluster.disks[node].space()
        free_bytes = min(space.free_bytes, round(share * trial.data_bytes))
        world.limit_disk(node, space.size_bytes - space.free_bytes + free_bytes)


async def _fill_one_disk(trial: QueueTrial, sick: str) -> None:
    """The other owners have as much room as before, so they must accept as much."""
    await _leave_free(trial, [sick], trial.rng.choice((0.0, 0.1, 0.7)))
    async with trial.churning(1, 0.3):
        await trio.sleep(NOTICED_S)
        if trial.sizes.nodes > 1:
            async with trial.demanding(f"beside the small disk of {sick}", without=sick):
                await trio.sleep(NOTICED_S)
    trial.world.limit_disk(sick, trial.sizes.disk_bytes)


async def _fill_all_disks(trial: QueueTrial, sick: str) -> None:
    """Pushes may be refused, but all else has to work, also after a restart."""
    world = trial.world
    await _leave_free(trial, world.nodes, trial.rng.choice((0.0, 0.3, 1.4)))
    await trio.sleep(MEASURED_S)
    async with trial.demanding("on disks that another program has filled", is_squeezed=True):
        await trial.set_backlog(FULL if trial.sizes.is_disk_tight else 0.5)
        async with trial.client(sick) as caller:
            await caller.export()
    for node in await world.power_cut(*trial.rng.choice(([sick], world.nodes))):
        await world.restart(node)
    await trial.demand_catching_up(world.nodes)
    async with trial.demanding("after a restart on such disks", is_squeezed=True):
        await trial.set_backlog(0.0)
    for node in world.nodes:
        world.limit_disk(node, trial.sizes.disk_bytes)


RESOURCE_EPISODES: Final = (
    QueueEpisode("restart", "the node or all nodes restart", _restart),
    QueueEpisode("crashes", "the node or all nodes crash repeatedly", _crash_repeatedly),
    QueueEpisode("large_commits", "each commit rewrites much of the database", _commit_much),
    QueueEpisode("growth", "short commands add much to a full database", _grow),
    QueueEpisode(
        "export",
        "the node exports the database while it changes",
        _export,
        options={"client_memory_max_bytes": 4 << 20},
    ),
    QueueEpisode("slow_copy", "the node returns over a slow link", _copy_slowly, needs_peers=True),
    QueueEpisode("one_disk_fills", "another program fills the node's disk", _fill_one_disk),
    QueueEpisode("all_disks_fill", "another program fills all disks", _fill_all_disks),
)
