"""Tools that wrap `Thread.start`, such as pytest-check and Sentry, cause no false warning."""

import pytest

from chaos.simulated.workers.threads import WorkerThread
from cluster.client.blocking import connect
from tests.chaos.kit.applications import holds


@pytest.mark.slow
def test_starting_a_worker_is_no_escape(monkeypatch):
    start = WorkerThread.start

    def wrapper(thread):
        start(thread)

    async def scenario(world):
        await world.run_worker(lambda: connect().get("k"))

    monkeypatch.setattr(WorkerThread, "start", wrapper)
    assert not holds(scenario).tally.escapes
