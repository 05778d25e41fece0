"""Each worker has its own anyio threads, although anyio 4.17 has one pool for the interpreter."""

import threading
import time

import pytest

from chaos.simulated.workers.threads import current_worker_thread
from tests.chaos.kit.applications import holds

anyio = pytest.importorskip("anyio")
pytestmark = pytest.mark.slow


def in_thread(function, *arguments):
    return anyio.run(anyio.to_thread.run_sync, function, *arguments)


def owner():
    """Return the worker that the calling thread belongs to, or None for a real thread."""
    time.sleep(0.001)
    return (thread := current_worker_thread()) and thread.process.name


def test_workers_and_ordinary_code_never_share_threads():
    async def scenario(world):
        for at_once in (1, 1, 3):
            workers = [world.start_worker(in_thread, owner) for _ in range(at_once)]
            assert [await each.wait() for each in workers] == [each.name for each in workers]

    for seed in (1, 2):
        assert in_thread(owner) is None
        before = set(threading.enumerate())
        assert not holds(scenario, seed).tally.escapes
        assert set(threading.enumerate()) <= before
    assert in_thread(owner) is None


def test_a_job_ends_with_its_worker():
    def job(name):
        time.sleep(5)
        log.append(name)

    async def scenario(world):
        worker = world.start_worker(in_thread, job, "killed")
        await world.sleep(1)
        await world.crash(worker.name)
        await world.run_worker(in_thread, job, "next")

    log, before = [], set(threading.enumerate())
    holds(scenario)
    assert log == ["next"]
    assert set(threading.enumerate()) <= before
    assert in_thread(owner) is None
