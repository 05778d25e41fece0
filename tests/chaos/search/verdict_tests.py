"""Simulated tests whose outcomes `test_verdicts.py` checks. It runs them in another process."""

import signal
import socket
import time
import unittest
from contextlib import suppress

import pytest

import chaos
from chaos.search import pytest_runs
from cluster.client import asyncio
from cluster.client.blocking import connect
from cluster.client.caching import cached
from cluster.errors import ClusterError, TransientError

quick = chaos.test(seeds=2, nodes=1)
shared = connect("127.0.0.1:1", required=False)


def count():
    with suppress(TransientError):
        shared.incr("views")


async def under_faults(world, *functions, kinds=("pause",)):
    async with world.random_faults(*kinds):
        for worker in [world.start_worker(each) for each in (count, count, *functions)]:
            await worker.wait()


# Useless by mistake.


@quick
async def test_faults_are_never_started(world):
    world.random_faults()
    await world.run_workers(count)


@quick
async def test_faults_end_before_the_workers_run(world):
    async with world.random_faults():
        worker = world.start_worker(count)
    await worker.wait()


@quick
async def test_worker_is_paused_before_it_runs(world):
    world.pause(world.start_worker(count).name)
    await under_faults(world)


@quick
async def test_worker_uses_asyncio(world):
    async def work():
        with suppress(ClusterError):
            await asyncio.connect()

    await under_faults(world, work)


@quick
async def test_faults_are_forgotten(world):
    await world.run_workers(count)


@quick
async def test_faults_need_more_nodes(world):
    await under_faults(world, kinds=["network", "nodes"])


@chaos.test(seeds=3, nodes=1)
async def test_faults_need_the_cache(world):
    async with world.random_faults("isolate"):
        await world.run_workers(lambda: [time.sleep(0.1) for _ in range(20)])


@quick
async def test_fault_comes_too_late(world):
    await world.run_workers(count)
    await world.sleep(1)
    await world.crash("n1")


@quick
async def test_fault_matches_no_frame(world):
    world.drop("n*", "c*", 1, message="TouchReply")
    await world.run_workers(count)


@quick
async def test_argument_is_invalid(world):
    def work():
        with suppress(ClusterError), shared.lock("account", ttl=0):
            pass

    await under_faults(world, work)


@quick
async def test_node_refuses_the_call(world):
    await world.run_worker(shared.set, "likes", "many")

    def work():
        with suppress(ClusterError):
            shared.incr("likes")

    await under_faults(world, work)


@quick
async def test_client_is_closed(world):
    def work():
        with connect() as cache:
            pass
        with suppress(TransientError):
            cache.get("k")

    await world.run_worker(work)
    await under_faults(world)


@quick
async def test_cached_function_is_never_cached(world):
    price = cached(shared, ttl=60, name="price", key=lambda: "k" * 2000)(lambda: 3)
    await under_faults(world, lambda: price() + 1)


@quick
async def test_worker_uses_a_real_server(world):
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = server.getsockname()
        await under_faults(world, lambda: socket.create_connection(address).close())


class TestTearDown(unittest.TestCase):
    def tearDown(self):
        assert self.seed != 1

    @quick
    async def test_first_seed_fails_in_tear_down(self, world):
        self.seed = world.seed
        await under_faults(world)


# Valid.


@quick
async def test_random_faults(world):
    async with world.random_faults("lose_replies"):
        await world.run_worker(count)


@quick
async def test_placed_fault(world):
    with world.drop("n*", "c*", 1, message="AtomicReply"):
        await world.run_worker(count)


@chaos.test(seeds=3, nodes=1, intended="no_writes")
async def test_without_the_cache(world):
    async with world.random_faults("pause"):
        await world.run_workers(lambda: [time.sleep(0.1) for _ in range(20)])


@pytest.mark.xfail(strict=True)
@quick
async def test_known_bug(world):
    await under_faults(world)
    assert world.seed == 1


@pytest.mark.xfail(strict=True)
@quick
async def test_known_bug_is_fixed(world):
    await under_faults(world)


class TestKnownBug(unittest.TestCase):
    @unittest.expectedFailure
    @quick
    async def test_expected_failure_is_fixed(self, world):
        await under_faults(world)


# Fixtures that use the cache.


@pytest.fixture
def session():
    shared.set_many({"session": "ada", "old": 1}, ttl=5)
    assert (shared.add("session", "eve"), shared.get("session")) == (None, "ada")
    shared.delete("old")
    yield
    shared.clear()


@quick
async def test_fixture_fills_the_cache(world, session):
    assert await world.run_worker(shared.get_many, ["session", "old"]) == {"session": "ada"}
    await under_faults(world)
    await world.sleep(5)
    assert await world.run_worker(shared.get, "session") is None


@pytest.fixture
def no_lock_is_left():
    yield
    assert shared.get("lock") is None


@quick
async def test_fixture_checks_the_cache(world, no_lock_is_left):
    await under_faults(world)


# Interruptions, as by pytest-timeout.

runs = []


@pytest.fixture(scope="module")
def _alarm():
    before = signal.signal(signal.SIGALRM, lambda *_: pytest.fail("Timeout"))
    yield
    signal.signal(signal.SIGALRM, before)


@pytest.fixture(params=["setup", "call", "teardown"])
def time_out(request, _alarm):
    def time_out(phase):
        if phase == request.param:
            runs.append(phase)
            if runs.count(phase) == 2:
                signal.raise_signal(signal.SIGALRM)

    time_out("setup")
    yield time_out
    time_out("teardown")


@chaos.test(nodes=1)
async def test_timeout(world, time_out):
    await under_faults(world)
    time_out("call")


def test_timeouts_have_ended_the_search():
    assert runs == ["setup"] * 2 + ["call"] * 2 + ["teardown"] * 3


@pytest.fixture(scope="class")
def _time_out_before_a_fixture(_alarm):
    def time_out(_):
        patch.undo()
        signal.raise_signal(signal.SIGALRM)

    patch = pytest.MonkeyPatch()
    patch.setattr(pytest_runs, "simulate_fixture_clock", time_out)


@pytest.mark.usefixtures("_time_out_before_a_fixture", "monkeypatch")
class TestTimeout:
    @quick
    async def test_timeout_in_our_hook(self, world):
        await under_faults(world)

    def test_the_fixture_still_works(self, monkeypatch):
        assert isinstance(monkeypatch, pytest.MonkeyPatch)
