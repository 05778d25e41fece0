"""Plays the trial.

1. Producers build up a backlog. A steady load of tasks then runs through every node.
2. Each episode strikes the owner that has its role. Afterwards all nodes must catch up and serve.
3. Workers drain the queue, and the usual checkers look for lost and invented tasks.
4. The database is filled once more, and `FLUSHDB` must make room.
"""

from collections.abc import Sequence
from typing import Any, Final

import trio

from chaos._selftest.availability import allowances
from chaos._selftest.availability.full_disk import CallKind
from chaos._selftest.finite_queue.cache import CACHE_BESIDE_QUEUE
from chaos._selftest.finite_queue.episodes import RESOURCE_EPISODES
from chaos._selftest.finite_queue.outages import LASTING_EPISODES
from chaos._selftest.finite_queue.restarts import SAFE_RESTARTS
from chaos._selftest.finite_queue.sizes import FULL, QueueSizes
from chaos._selftest.finite_queue.slowness import SLOW_EPISODES
from chaos._selftest.finite_queue.trial import (
    BULK,
    NOTICED_S,
    QueueEpisode,
    QueueRole,
    QueueTrial,
    node_with_role,
)
from chaos.runner.scenario import Scenario
from chaos.simulated.world import SimulatedWorld
from chaos.world import World

_EPISODES: Final[tuple[QueueEpisode, ...]] = (
    *LASTING_EPISODES,
    *RESOURCE_EPISODES,
    *SLOW_EPISODES,
    SAFE_RESTARTS,
    CACHE_BESIDE_QUEUE,
)  # fmt: skip
EPISODES: Final = {each.name: each for each in _EPISODES}

BACKLOG_TASKS: Final = 25
SAMPLE_S: Final = 5.0
"""Seconds between two of the world's own samples."""


def queue_scenario(
    name: str, sizes: QueueSizes, steps: Sequence[tuple[str, QueueRole]]
) -> Scenario:
    """Return the trial with these episodes, each with the role of its sick node."""
    options: dict[str, Any] = sizes.options
    for episode, _ in steps:
        options |= EPISODES[episode].options

    async def play(world: World) -> None:
        assert isinstance(world, SimulatedWorld), "only simulated disks have a size"
        world.sample_s = SAMPLE_S
        for node in world.nodes:
            world.limit_disk(node, sizes.disk_bytes)
        await trio.sleep(NOTICED_S)
        trial = QueueTrial(world, sizes)
        world.spawn(trial.sample)
        async with trio.open_nursery() as nursery:
            await _build_backlog(trial)
            for node in world.nodes:
                nursery.start_soon(trial.work, node)
            for episode, role in steps:
                if not world.violations:
                    await _play_episode(trial, EPISODES[episode], role)
            trial.is_over.set()
        for step in (_drain, _flush):
            if not world.violations:
                await step(trial)
        world.found(allowances.check(trial.usage, sizes.memory_bytes))

    return Scenario(name, play, nodes=sizes.nodes, options=options)


async def _build_backlog(trial: QueueTrial) -> None:
    async with trial.demanding("while the backlog grows"), trial.client() as caller:
        for _ in range(BACKLOG_TASKS):
            await caller.push()
        await trial.set_backlog(trial.sizes.backlog_share)


async def _play_episode(trial: QueueTrial, episode: QueueEpisode, role: QueueRole) -> None:
    world = trial.world
    await trial.set_backlog(trial.sizes.backlog_share)
    sick = await node_with_role(world, role)
    number = world.event("phase", f"{episode.text} ({sick})", lasting=True)
    await episode.play(trial, sick)
    world.event_over(number)
    for node in world.nodes:
        if node not in world.living():
            await world.restart(node)
    if world.violations:
        return
    await trial.demand_catching_up(world.nodes)
    await trio.sleep(NOTICED_S)
    async with trial.demanding(f"after the episode {episode.name}"):
        await trio.lowlevel.checkpoint()


async def _drain(trial: QueueTrial) -> None:
    async with trial.demanding("while the queue is drained"), trial.client() as caller:
        await caller.drain()
        await caller.send(CallKind.FREE, ["DEL", BULK])
    await _demand_room(trial, "after the queue was drained")
    if not trial.world.violations:
        await trial.world.settle(idle_s=0.0)


async def _flush(trial: QueueTrial) -> None:
    async with trial.demanding("when the database is full again"), trial.client() as caller:
        await trial.set_backlog(FULL)
        await caller.export()
        await caller.send(CallKind.FREE, ["FLUSHDB"])
    await _demand_room(trial, "after FLUSHDB")


async def _demand_room(trial: QueueTrial, situation: str) -> None:
    """Demand that pushes succeed again, and that the files have shrunk."""
    await trio.sleep(NOTICED_S + 1.0)
    async with trial.demanding(situation):
        await trio.lowlevel.checkpoint()
    await trio.sleep(3.0)  # an idle owner applies a commit at a heartbeat, and compacts on a timer
    trial.world.found(allowances.check(trial.look(), trial.sizes.memory_bytes))
