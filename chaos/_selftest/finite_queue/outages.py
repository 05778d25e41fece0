"""Episodes that last until `doctor` and the alerts must have noticed; see `monitoring`."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

import trio

from chaos._selftest.finite_queue.monitoring import NOTICED_S, SCRAPE_S, OutageMonitor
from chaos._selftest.finite_queue.sizes import FULL
from chaos._selftest.finite_queue.trial import QueueEpisode, QueueTrial
from chaos.history.violation import NOTHING_SILENT, Violation
from cluster.management.diagnosis.node_answers import FAILURES_TOLD_S

LASTING_S: Final = NOTICED_S + 3 * SCRAPE_S


@asynccontextmanager
async def _monitored(trial: QueueTrial) -> AsyncIterator[OutageMonitor]:
    monitor = OutageMonitor(trial.world.cluster)

    async def note_calls() -> None:
        while True:
            noted = len(trial.calls)
            await trio.sleep(1.0)
            for call in trial.calls[noted:]:
                monitor.note_call(has_failed=bool(call.error))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(monitor.watch)
        nursery.start_soon(note_calls)
        yield monitor
        nursery.cancel_scope.cancel()
    if monitor.mistake:
        trial.world.found([Violation(NOTHING_SILENT, monitor.mistake, at_s=trial.world.now_s())])


async def _stay_healthy(trial: QueueTrial, _sick: str) -> None:
    world = trial.world
    await trial.set_backlog(0.4)
    for node in world.nodes:  # a disk that is too small for the memory deserves a warning
        world.limit_disk(node, 4 * trial.sizes.memory_bytes)
    await trio.sleep(SCRAPE_S)
    async with _monitored(trial) as monitor:
        has_refused = any(call.error for call in trial.calls)  # while the backlog was built
        await trio.sleep(FAILURES_TOLD_S if has_refused else LASTING_S)
        await monitor.demand_health()
    for node in world.nodes:
        world.limit_disk(node, trial.sizes.disk_bytes)


async def _stay_broken(trial: QueueTrial, sick: str) -> None:
    with trial.rng.choice((trial.world.full_disk, trial.world.hang_disk))(sick):
        async with _monitored(trial):
            await trio.sleep(LASTING_S)


async def _stay_full(trial: QueueTrial, _sick: str) -> None:
    async with _monitored(trial):
        for _ in range(LASTING_S // 5):
            await trial.set_backlog(FULL)
            await trio.sleep(5.0)


LASTING_EPISODES: Final = (
    QueueEpisode("long_health", "nothing fails for minutes", _stay_healthy, is_long=True),
    QueueEpisode(
        "long_outage", "the disk is full or hangs for minutes", _stay_broken, is_long=True
    ),
    QueueEpisode("long_backlog", "pushes are refused for minutes", _stay_full, is_long=True),
)
