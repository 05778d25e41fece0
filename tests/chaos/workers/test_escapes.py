"""A worker's subprocesses are refused and its real threads reported, unless they are declared."""

import _thread
import asyncio
import os
import pickle
import platform
import queue
import socket
import subprocess
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from os import system

import pytest
import trio

import chaos
from chaos.history.result import Verdict
from cluster.client import blocking, connect
from tests.chaos.kit.applications import attempt, holds

pytestmark = pytest.mark.slow


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


def escapes_of(work, *allowed):
    async def scenario(world):
        world.allow_real(*allowed)
        await world.run_workers(work)
        await world.run_worker(time.sleep, 1)
        found.extend(world.supervisor.simulation.escapes)

    found = []
    holds(scenario)
    return found


def check(work, what, service):
    """The escape is reported once, in the first line of `work`, and its remedy works."""
    [escape] = escapes_of(work)
    assert escape.what == what
    assert escape.place.endswith(f"test_escapes.py:{work.__code__.co_firstlineno + 1}")
    assert f'allow_real("{service}")' in escape.remedy
    assert pickle.loads(pickle.dumps(escape)) == escape
    assert escapes_of(work, service) == []


def check_refused(work, program):
    async def scenario(world):
        with suppress(Exception):
            await world.run_worker(work)

    error = attempt(scenario).run.error
    assert f"subprocess {program} at " in error
    assert f"test_escapes.py:{work.__code__.co_firstlineno + 1} " in error
    assert escapes_of(work, program) == []


def runs_a_program():
    subprocess.run(["true"], check=True, timeout=60)


def spawns_a_program():
    os.waitpid(os.posix_spawnp("true", ["true"], os.environ), 0)


def uses_the_shell():
    system("true")


@pytest.mark.parametrize(
    ("work", "name"), [(runs_a_program, "true"), (spawns_a_program, "true"), (uses_the_shell, "sh")]
)
def test_a_subprocess_is_refused(work, name):
    check_refused(work, name)


def test_the_standard_library_may_inspect_the_machine():
    assert escapes_of(lambda: platform.uname_result(*platform.uname()[:5]).processor) == []


def test_work_of_trio_code_for_an_existing_pool_is_reported(stack):
    pool = stack.enter_context(ThreadPoolExecutor(1))
    pool.submit(int).result()

    async def work():
        pool.submit(time.sleep, 0.01).result()

    check(work, "use of real threads", "threads")


def test_work_for_a_waiting_thread_is_reported(stack):
    jobs = queue.Queue()
    thread = threading.Thread(target=lambda: list(iter(jobs.get, None)))
    thread.start()
    stack.callback(thread.join)
    stack.callback(jobs.put, None)
    while not jobs.not_empty._waiters:
        time.sleep(0.001)

    def work():
        jobs.put("mail")

    check(work, "use of real threads", "threads")


def test_work_for_another_event_loop_and_a_real_wait_are_reported(stack):
    loop = stack.enter_context(closing(asyncio.new_event_loop()))

    def work():
        loop.call_soon_threadsafe(int)

    async def waits():
        threading.Event().wait(0.001)

    check(work, "use of real threads", "threads")
    check(waits, "use of real threads", "threads")


def test_simulated_work_and_the_scenarios_own_programs_are_no_escapes():
    jobs = queue.Queue()

    def blocks():
        with blocking.connect(near=5).lock("job", ttl=1):
            jobs.put(1)
            time.sleep(2)
        jobs.get()

    async def numbers():
        yield 1
        yield 2

    async def awaits():
        await anext(numbers())  # trio's finalizer wakes its loop through a socket pair
        async with connect() as cache:
            await cache.set("k", 1)
        await trio.to_thread.run_sync(blocks)

    async def scenario(world):
        await trio.to_thread.run_sync(runs_a_program)
        await world.run_workers(blocks)
        with pytest.warns(ResourceWarning):
            await world.run_worker(awaits)
        assert world.supervisor.simulation.escapes == []

    before = dict(vars(socket.socket)), dict(vars(threading.Condition)), os.system.__self__
    holds(scenario)
    assert (
        dict(vars(socket.socket)),
        dict(vars(threading.Condition)),
        os.system.__self__,
    ) == before


@pytest.mark.parametrize("service", [9200, "", ("localhost", 9200)])
def test_a_declaration_must_be_a_name(service):
    async def scenario(world):
        await world.run_worker(time.sleep, 1)
        world.allow_real(service)

    assert attempt(scenario).run.verdict is Verdict.USAGE


@pytest.mark.parametrize("allowed", [(), ("threads",)])
def test_a_worker_gets_the_answer_of_a_real_thread(stack, allowed):
    def answer():
        for future in iter(jobs.get, None):
            time.sleep(0.3)
            future.set_result(1)

    def work():
        jobs.put(future := Future())
        assert future.result(timeout=2 if allowed else None) == 1

    jobs = queue.SimpleQueue()
    thread = threading.Thread(target=answer)
    thread.start()
    stack.callback(thread.join)
    stack.callback(jobs.put, None)
    found = [each.what for each in escapes_of(work, *allowed)]
    assert found == ([] if allowed else ["use of real threads"])


def test_a_block_declares_threads_like_the_test(stack):
    submit = stack.enter_context(ThreadPoolExecutor(1)).submit
    submit(int).result()

    def work():
        submit(time.sleep, 0.3).result(timeout=2)

    with chaos.allow_real("threads"):
        assert escapes_of(work) == []


def test_a_raw_thread_is_reported():
    def work():
        _thread.start_new_thread(int, ())

    check(work, "use of real threads", "threads")


@pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning")
def test_a_fork_is_refused_and_its_child_is_not_simulated():
    def work():
        if not (child := os.fork()):
            time.sleep(0.01)
            os._exit(0)
        assert os.waitpid(child, 0)[1] == 0

    check_refused(work, "fork")


def test_gevent_is_reported_and_its_monkey_patches_are_refused():
    gevent, monkey = pytest.importorskip("gevent"), pytest.importorskip("gevent.monkey")

    def work():
        gevent.spawn(int).join()
        gevent.get_hub().destroy(destroy_loop=True)

    async def scenario(world):
        await world.run_worker(lambda: monkey.patch_all())  # noqa: PLW0108 - looked up in the run

    check(work, "use of gevent", "gevent")
    assert attempt(scenario).run.verdict is Verdict.USAGE


def test_a_local_django_cache_is_reported():
    pytest.importorskip("django.conf")
    cache = pytest.importorskip("django.core.cache.backends.locmem").LocMemCache("escapes", {})
    [escape] = escapes_of(lambda: cache.get("key"))
    assert "LocMemCache" in escape.what
    assert escapes_of(lambda: cache.get("key"), "LocMemCache") == []
