"""An episode that stops nodes whenever they say that it is safe, beside a sick one."""

from contextlib import suppress
from functools import partial
from typing import Final

import trio

from chaos._selftest.availability.full_disk import CallKind
from chaos._selftest.finite_queue.trial import BULK, NOTICED_S, QueueEpisode, QueueTrial
from chaos.history.violation import SAFE_TO_RESTART, Violation
from cluster.errors import ClusterError

KEYS: Final = [f"restart-{number}" for number in range(40)]


async def _stop_safe_nodes(trial: QueueTrial, sick: str) -> None:
    world, rng = trial.world, trial.rng
    peer = rng.choice([node for node in world.nodes if node != sick])
    slow_disk = partial(world.slow_disk, ms=3000)
    cut_link = partial(world.partition, peer)
    fall_ill = rng.choice((world.full_disk, world.hang_disk, slow_disk, cut_link))
    text = ""
    with fall_ill(sick):
        # A disk is tested for each answer, but a cut link takes a moment to notice.
        await trio.sleep(NOTICED_S if fall_ill is cut_link else rng.choice((0.0, NOTICED_S)))
        for node in sorted(rng.sample(world.nodes, len(world.nodes)), key=lambda x: x == sick):
            with suppress(ClusterError):  # a node that does not answer says nothing
                if (await world.status(node))["safe_to_restart"]:
                    await world.stop_node(node)
        if stopped := [node for node in world.nodes if node not in world.up()]:
            await trio.sleep(NOTICED_S)
            # Keys that both ends of a cut link own can still commit through a third node.
            well = [node for node in world.up() if node not in (sick, peer)]
            why = await _failure(trial, rng.choice(well or world.up()))
            text = why and f"{', '.join(stopped)} could be restarted safely, but then: {why}"
        elif fall_ill is not cut_link:  # there, each node lacks the word of another
            text = f"no node is safe to restart, although all but {sick} are well"
    if text:
        world.found([Violation(SAFE_TO_RESTART, text, at_s=world.now_s())])


async def _failure(trial: QueueTrial, node: str) -> str:
    """Return why a key or the database cannot commit through a node; empty if they can."""
    async with trial.client(node) as caller:
        if not await caller.send(CallKind.FREE, ["RPOPLPUSH", BULK, BULK]):
            return trial.calls[-1].error
    try:
        async with trial.world.cache() as cache:
            await cache.delete_many(KEYS)
    except ClusterError as error:
        return str(error)
    return ""


SAFE_RESTARTS: Final = QueueEpisode(
    "safe_restarts",
    "nodes stop if that is safe beside the sick one",
    _stop_safe_nodes,
    needs_peers=True,
)
