"""Episodes in which one node, or every node, is slow. `availability.slow_node` judges them."""

from collections.abc import Callable, Mapping, Sequence
from typing import Final

import trio

from chaos._selftest.availability import slow_node
from chaos._selftest.availability.full_disk import CallKind, QueueCall
from chaos._selftest.finite_queue.trial import DATABASE, NOTICED_S, QueueEpisode, QueueTrial
from chaos.simulated.rows import stored_log
from chaos.world.faults import FaultHandle

KEY: Final = "timed"
PAUSE_S: Final = 0.3
MEASURED_S: Final = 5.0
DEAD_AFTER_S: Final = 3.0
EQUAL_S: Final = 25.0

WAYS: Final[Mapping[str, Callable[[QueueTrial, str], FaultHandle]]] = {
    "stalls": lambda x, node: x.world.lag(node, x.rng.choice((50, 300, 1400))),
    "cpu": lambda x, node: x.world.limit_cpu(node, x.rng.choice((0.005, 0.01))),
    "actor": lambda x, node: x.world.slow_actor(node, "ordered", x.rng.choice((100, 900))),
    "disk": lambda x, node: x.world.slow_disk(node, x.rng.choice((20, 100, 1200))),
    "delay": lambda x, node: x.world.delay(*_link(x, node), 50, x.rng.choice((50, 500))),
    "rate": lambda x, node: x.world.slow_link(*_link(x, node), 20_000),
    "loss": lambda x, node: x.world.drop(*_link(x, node), x.rng.choice((0.2, 0.5))),
}


def _link(trial: QueueTrial, node: str) -> tuple[list[str], list[str]]:
    """Return the sources and targets of one direction between a node and the others."""
    others = [each for each in trial.world.nodes if each != node]
    return trial.rng.choice((([node], others), (others, [node])))


async def _timed_calls(
    trial: QueueTrial, nodes: Sequence[str], after_s: float, measured_s: float = MEASURED_S
) -> list[QueueCall]:
    """Write through these nodes, and return the calls that begin after a time."""
    world, value = trial.world, "v" * trial.sizes.task_bytes
    since_s = world.now_s() + after_s

    async def write(node: str) -> None:
        async with trial.client(node) as caller:
            while world.now_s() < since_s + measured_s:
                await caller.send(CallKind.ADD, ["SET", KEY, value])
                await trio.sleep(PAUSE_S * trial.rng.uniform(0.5, 1.5))
            await caller.send(CallKind.FREE, ["DEL", KEY])

    async with trio.open_nursery() as nursery:
        for node in nodes:
            nursery.start_soon(write, node)
    return [each for each in trial.calls if each.name == "SET" and each.begin_s >= since_s]


async def _make_room(trial: QueueTrial) -> None:
    await trial.set_backlog(0.2)
    await trio.sleep(NOTICED_S)


async def _slow_one(trial: QueueTrial, sick: str) -> None:
    others = [each for each in trial.world.nodes if each != sick]
    await _make_room(trial)
    with WAYS[trial.rng.choice([*WAYS])](trial, sick) as fault:
        slow = await _timed_calls(trial, others, slow_node.GRACE_S)
        await trial.world.crash(sick)
    dead = await _timed_calls(trial, others, DEAD_AFTER_S)
    trial.world.found(slow_node.check_latency(slow, dead, fault.text))


async def _slow_all(trial: QueueTrial, _sick: str) -> None:
    world, terms = trial.world, set[int]()

    async def note_terms() -> None:
        while True:
            lives = world.cluster.lives.values()
            terms.add(max(stored_log(life, DATABASE).last.term for life in lives))
            await trio.sleep(PAUSE_S)

    await _make_room(trial)
    with world.limit_cpu(world.nodes, trial.rng.choice((0.01, 0.02))) as fault:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(note_terms)
            await _timed_calls(trial, world.nodes * 3, 0.0, EQUAL_S)
            nursery.cancel_scope.cancel()
    world.found(slow_node.check_leader_changes(len(terms) - 1, fault.text))


SLOW_EPISODES: Final = (
    QueueEpisode("slow_node", "the node is slow, and then dead", _slow_one, needs_peers=True),
    QueueEpisode("equal_overload", "all nodes are equally overloaded", _slow_all, needs_peers=True),
)
