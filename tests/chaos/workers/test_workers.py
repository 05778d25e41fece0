"""Simulated workers behave like processes, and follow the seed."""

import dataclasses
import multiprocessing
import os
import random
import secrets
import threading
import time
import uuid
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from time import monotonic, sleep

import pytest
import trio

from chaos.errors import NotPossible
from chaos.history.result import Verdict
from chaos.simulated.workers import watchdog
from cluster import local
from cluster.client import Near, blocking, connect, flask
from cluster.client.caching import cached
from cluster.client.limiting import RateLimit
from cluster.client.near import shared_cache
from cluster.errors import ClusterError, LockLost, WrongContext
from tests.chaos.kit.applications import attempt, holds

pytestmark = pytest.mark.slow

ADDRESS = "127.0.0.1:1"


def blocking_holder(log):
    try:
        with blocking.connect().lock("job", ttl=2):
            log.append("locked")
            time.sleep(10)
    finally:
        log.append("finally")


async def trio_holder(log):
    async def child():
        try:
            await trio.sleep(10)
        finally:
            log.append("finally")

    async with connect() as cache, cache.lock("job", ttl=2), trio.open_nursery() as nursery:
        log.append("locked")
        nursery.start_soon(child)


def is_locked():
    return blocking.connect().exists("job:lock")


@pytest.mark.parametrize("holder", [blocking_holder, trio_holder])
def test_a_pause_stops_code_and_renewals(holder):
    async def scenario(world):
        worker = world.start_worker(holder, log := [])
        await world.sleep(5)
        assert await world.run_worker(is_locked)
        first, _ = world.pause(worker.name), world.pause(worker.name)
        first.stop()
        await world.sleep(10)
        assert (log, await world.run_worker(is_locked)) == (["locked"], False)
        world.resume(worker.name)
        with pytest.raises(LockLost):
            await worker.wait()

    holds(scenario)


@pytest.mark.parametrize("holder", [blocking_holder, trio_holder])
def test_a_kill_runs_no_cleanup_and_a_restart_starts_over(holder):
    async def scenario(world):
        worker = world.start_worker(holder, log := [])
        await world.sleep(1)
        world.pause(worker.name)
        await world.crash(worker.name)
        assert (await worker.wait(), await world.run_worker(is_locked)) == (None, True)
        await world.restart(worker.name)
        await worker.wait()
        assert log == ["locked", "locked", "finally"]

    before = set(threading.enumerate()), time.sleep, sleep, dict(os.environ)
    holds(scenario)
    assert set(threading.enumerate()) <= before[0]
    assert (time.sleep, sleep, dict(os.environ)) == before[1:]


def test_an_isolated_thread_finishes_the_block_of_its_lost_lock():
    async def scenario(world):
        worker = world.start_worker(blocking_holder, [])
        await world.sleep(1)
        world.isolate(worker.name)
        with pytest.raises(LockLost):
            await worker.wait()
        assert world.now_s() > 10

    holds(scenario)


def test_the_scenarios_own_client_can_be_paused_isolated_and_crashed():
    async def scenario(world):
        async with world.cache(timeout=0.5) as cache:
            for fault in (world.pause, world.isolate):
                handle = fault("c1")
                with pytest.raises(ClusterError):
                    await cache.get("k")
                handle.stop()
                await world.sleep(3)
                await cache.get("k")
            await world.crash("c1")
            with pytest.raises(ClusterError):
                await cache.get("k")

    holds(scenario)


def test_clocks_and_randomness_follow_the_seed():
    def draw():
        began = monotonic(), time.time()
        sleep(7)
        assert (monotonic() - began[0], time.time() - began[1]) == pytest.approx((7, 7))
        return uuid.uuid4(), random.random(), secrets.token_hex()

    async def scenario(world):
        drawn.append(await world.run_workers(draw))
        drawn[-1].append(await trio.to_thread.run_sync(draw))
        assert await trio.Path(__file__).exists()
        assert world.now_s() < 15

    drawn = []
    digests = [holds(scenario, seed).run.digest for seed in (1, 1, 2)]
    assert (drawn[0], digests[0]) == (drawn[1], digests[1])
    assert len({value for run in drawn for values in run for value in values}) == 2 * 3 * 3


@dataclasses.dataclass
class Row:
    number: int


def test_module_level_objects_have_separate_state_in_each_worker_and_run(tmp_path):
    cache = blocking.connect(ADDRESS, required=False, near=60, token="t" * 32, mutual_auth=True)
    backend = flask.Cache(local.shared(tmp_path / "node"), near=60)
    limit, loads = RateLimit(cache, "api", 1, per=60), []

    @cached(cache, ttl=60, name="row")
    def row():  # without an annotation, each process must see the class once
        loads.append(1)
        return Row(1)

    def work():
        hits = cache.statistics().near.hits, backend.statistics().near.hits
        backend.set("k", 1)
        assert [(row(), backend.get("k")) for _ in range(3)] == [(Row(1), 1)] * 3
        assert backend.statistics().near.hits
        return hits, limit.hit().is_allowed

    async def scenario(world):
        assert await world.run_worker(work) == ((0, 0), True)
        assert await world.run_worker(work) == ((0, 0), False)

    with cache:
        assert holds(scenario).run.digest == holds(scenario).run.digest
    assert len(loads) == 4
    assert not (tmp_path / "node").exists()


def test_workers_share_a_near_cache_without_a_file(monkeypatch):
    monkeypatch.setattr(shared_cache, "SharedFile", None)

    def read(keys):
        cache = blocking.connect(near=Near(shared=True))
        for key in keys:
            hits = cache.statistics().near.hits
            cache.get(key)
            time.sleep(0.05)
        return cache.statistics().near.hits - hits

    async def scenario(world):
        other = world.start_worker(read, "a" * 30)
        assert await world.run_worker(read, "b" * 10 + "a") == 1
        async with world.cache(near=Near(shared=True)) as cache:
            await cache.get("a")
        await other.wait()

    holds(scenario, nodes=3)


def test_exit_callbacks_run_at_a_kill_and_stubborn_workers_do_not_block_the_end():
    def work(world, log):
        world.at_worker_exit(lambda: log.append("closed"))
        for _ in range(50):
            with suppress(BaseException):
                time.sleep(1)

    async def scenario(world):
        worker = world.start_worker(work, world, log := [])
        await world.sleep(1)
        await world.crash(worker.name)
        assert log == ["closed"]

    holds(scenario)


def test_an_exception_that_nobody_waits_for_fails_the_run():
    async def scenario(world):
        world.start_worker(blocking_holder, [])
        world.start_worker(lambda: 1 / 0)
        await world.sleep(5)

    assert attempt(scenario).origin.startswith("ZeroDivisionError")


async def sleeps_without_await():
    time.sleep(1)  # noqa: ASYNC251 - the mistake


def uses_multiprocessing():
    multiprocessing.Queue().put(1)


def uses_a_process_pool():
    with ProcessPoolExecutor(1) as pool:
        pool.submit(int)


@pytest.mark.parametrize(
    "work", [uses_multiprocessing, uses_a_process_pool, sleeps_without_await, None]
)
def test_what_cannot_be_simulated_is_refused(work):
    async def scenario(world):
        await world.run_worker(work)

    result = attempt(scenario)
    assert result.run.verdict is Verdict.USAGE
    assert result.origin.startswith(("NotPossible", "ScenarioError"))


async def swallows_a_refusal(world):
    with suppress(NotPossible):
        await world.run_worker(sleeps_without_await)


async def swallows_a_call_outside_workers(world):
    with suppress(WrongContext):
        flask.Cache(ADDRESS).set("k", 1)


async def forgets_a_worker(world):
    world.start_worker(is_locked)


@pytest.mark.parametrize(
    "mistake", [swallows_a_refusal, swallows_a_call_outside_workers, forgets_a_worker]
)
def test_code_that_did_not_run_cannot_pass(mistake):
    async def scenario(world):
        await world.run_worker(is_locked)
        await mistake(world)

    assert attempt(scenario).run.verdict is Verdict.USAGE


def spins(_):
    while True:
        time.time()


async def spins_in_trio(lock):
    spins(lock)


def blocks(lock):
    with lock:
        lock.acquire()


def polls(_):
    while True:
        time.sleep(1)


@pytest.mark.parametrize("work", [spins, spins_in_trio, blocks, polls])
def test_a_hanging_worker_fails_with_its_stack(work, monkeypatch):
    monkeypatch.setattr(watchdog, "HANG_S", 0.5)

    async def scenario(world):
        await world.run_workers(work, threading.Lock())

    run = attempt(scenario, horizon_s=5).run
    assert run.verdict is Verdict.NOT_LIVE
    assert f"in {work.__name__}\n" in run.error
