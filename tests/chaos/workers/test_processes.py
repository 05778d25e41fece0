"""A worker starts, runs and ends like a process."""

import asyncio
import atexit
import datetime as dt
import decimal
import gc
import sys
import threading
import time
import weakref
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from multiprocessing.util import Finalize, _exit_function

import anyio
import pytest
import trio

from chaos.simulated.workers.patches import current_process
from chaos.simulated.workers.supervisor import RESTARTS_MAX
from tests.chaos.kit.applications import attempt, holds

pytestmark = pytest.mark.slow


class Thing:
    pass


def register(log, kept):
    def note(name):
        log.append((name, current_process() is not None))

    kept.append(Thing())
    Finalize(kept[-1], note, ["multiprocessing"], exitpriority=1)
    Finalize(kept[-1], note, ["only when collected"])
    weakref.finalize(kept[-1], note, "weakref")
    atexit.register(note, "first")
    atexit.register(divmod, 1, 0)
    atexit.register(lambda: (time.sleep(1), note("second")))
    atexit.register(log.clear)
    atexit.unregister(log.clear)


async def register_on_trio(log, kept):
    register(log, kept)


@pytest.mark.parametrize("work", [register, register_on_trio, lambda *a: sys.exit(register(*a))])
def test_exit_handlers_run_in_the_simulation(work):
    async def scenario(world):
        await world.run_worker(work, log, kept)

    log, kept, registered = [], [], atexit._ncallbacks()
    holds(scenario)
    kept.clear()
    assert log == [(name, True) for name in ("second", "first", "weakref", "multiprocessing")]
    assert atexit._ncallbacks() <= registered + 1  # that of `weakref`


def test_a_workers_exit_leaves_the_finalizers_of_the_test_process():
    async def scenario(world):
        await world.run_worker(lambda: (atexit.register(_exit_function), time.sleep(1)))

    finalizer = Finalize(None, int, exitpriority=0)
    holds(scenario)
    assert finalizer.still_active()
    finalizer.cancel()


def test_the_exit_handlers_of_a_killed_worker_and_of_the_test_never_run():
    class Lease:
        def __del__(self):
            time.sleep(1)
            log.append("released")

    async def scenario(world):
        worker = world.start_worker(lambda: (register(log, kept), Lease(), time.sleep(9)))
        register(log, kept)
        await world.sleep(1)
        await world.crash(worker.name)

    log, kept = [], []
    holds(scenario)
    kept.clear()
    gc.collect()
    assert log == []


def test_a_class_that_a_worker_defines_is_freed_after_the_run():
    """Such classes refer to connections in kombu, whose descriptors would leak with each run."""

    def work():
        class Connection:
            pass

        classes.append(weakref.ref(Connection))
        kept.append(Connection())
        time.sleep(1)

    async def scenario(world):
        await world.run_worker(work)

    classes, kept = [], []
    holds(scenario)
    kept.clear()
    gc.collect()
    assert [each() for each in classes] == [None]


@pytest.mark.parametrize("collect", [gc.collect, time.time])
@pytest.mark.parametrize("services", [[], ["git"]])
def test_what_outlives_a_run_is_freed_without_its_cleanup_code(collect, services):
    class Lease:
        def __init__(self, name):
            self.name, self.cycle = name, self

        def __del__(self):
            log.append((self.name, current_process() is not None))

    def holding():
        try:
            yield
        finally:
            log.append("generator")

    def work():
        kept.extend([Lease("global"), holding()])
        next(kept[-1])
        collect()
        Lease("garbage")
        time.sleep(1)

    async def scenario(world):
        world.allow_real(*services)
        await world.run_worker(work)

    log, kept = [], [Lease("older")]
    holds(scenario)
    reference = weakref.ref(kept[1])
    kept.clear()
    gc.collect()
    assert (log, reference()) == ([("garbage", True)] * len(services) + [("older", False)], None)


def test_the_first_thread_is_the_main_one_until_the_function_returns():
    def beat():
        main = threading.main_thread()
        while main.is_alive():
            time.sleep(1)
        log.append(main)

    def work():
        threading.Thread(target=beat).start()
        atexit.register(lambda: log.append(threading.current_thread()))
        time.sleep(3)
        return threading.current_thread()

    async def scenario(world):
        assert [await world.run_worker(work)] * 2 == log

    log = []
    holds(scenario)


def test_a_worker_has_a_copy_of_the_tests_context():
    def work():
        seen = tenant.get(), decimal.getcontext().prec
        tenant.set("changed")
        decimal.getcontext().prec = 9
        time.sleep(1)
        return seen

    async def work_on_trio():
        return tenant.get(), decimal.getcontext().prec

    async def scenario(world):
        tenant.set("shop")
        for each in (work, work, work_on_trio, lambda: world.start_worker(work)):
            result = await world.run_worker(each)
            assert (result if type(result) is tuple else await result.wait()) == ("shop", 5)

    tenant = ContextVar("tenant")
    with decimal.localcontext(prec=5):
        holds(scenario)


@pytest.mark.parametrize(
    ("create", "run"),
    [
        *((each, "trio") for each in (trio.Lock, trio.StrictFIFOLock, trio.Condition)),
        (lambda: trio.Semaphore(1), "trio"),
        (lambda: trio.CapacityLimiter(1), "trio"),
        *(
            (each, run)
            for each in (
                anyio.Lock,
                anyio.Condition,
                lambda: anyio.Semaphore(1),
                lambda: anyio.CapacityLimiter(1),
            )
            for run in ("trio", "asyncio")
        ),
    ],
)
def test_an_async_lock_excludes_tasks_but_not_workers(create, run):
    async def hold():
        async with lock:
            await anyio.sleep(1)

    async def work():
        began = time.monotonic()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(hold)
            tasks.start_soon(hold)
        return round(time.monotonic() - began)

    async def scenario(world):
        function = work if run == "trio" else lambda: asyncio.run(work())
        killed = world.start_worker(function)
        await world.sleep(0.5)
        await world.crash(killed.name)
        assert await world.run_workers(function) == [2, 2]

    lock = create()
    holds(scenario)


def test_a_release_wakes_a_thread_of_the_same_worker():
    def job(seconds):
        with slots:
            time.sleep(seconds)

    def work(seconds):
        began = time.monotonic()
        with ThreadPoolExecutor(2) as pool:
            list(pool.map(job, [seconds, seconds]))
        return round(time.monotonic() - began)

    async def scenario(world):
        slow = world.start_worker(work, 10)
        await world.sleep(1)
        assert (await world.run_worker(work, 1), await slow.wait()) == (2, 20)

    slots = threading.Semaphore(1)
    holds(scenario)


def test_the_clock_advances_between_reads_without_drifting():
    def work():
        for read in (time.time, time.time_ns, time.perf_counter, dt.datetime.now):
            values = [read() for _ in range(1000)]
            assert values == sorted(set(values))
        for wait in (time.sleep, threading.Event().wait, lambda s: asyncio.run(asyncio.sleep(s))):
            began = [time.monotonic() for _ in range(1000)][-1]
            wait(1)
            assert time.monotonic() - began >= 1 - 1e-9
        return time.monotonic()

    async def scenario(world):
        offset_s = time.monotonic() - world.now_s()
        assert await world.run_worker(work) == pytest.approx(offset_s + world.now_s(), abs=1e-5)

    holds(scenario)


def fail_in_a_thread(fail):
    threading.Thread(target=fail).start()
    time.sleep(1)


async def fail_in_a_task(fail):
    async def task():
        fail()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(task)


def fail_in_an_abandoned_task(fail):
    async def task():
        fail()

    async def main():
        asyncio.create_task(task())  # noqa: RUF006
        await asyncio.sleep(1)

    asyncio.run(main())


@pytest.mark.parametrize(
    "call", [lambda fail: fail(), fail_in_a_thread, fail_in_a_task, fail_in_an_abandoned_task]
)
def test_a_declared_error_restarts_its_worker(call):
    def fail():
        lives.append(time.monotonic())
        if len(lives) < 3:
            raise ConnectionError

    async def scenario(world):
        await world.run_worker(lambda: (time.sleep(1), call(fail))[1], restart_on=OSError)

    lives = []
    holds(scenario)
    assert [round(each - lives[0]) for each in lives] == [0, 2, 4]


@pytest.mark.parametrize(
    ("error", "restart_on", "sleeps", "lives", "text"),
    [
        (KeyError, OSError, 1, 1, "KeyError"),
        (AssertionError, Exception, 1, 1, "AssertionError"),
        (ExceptionGroup("tasks", [AssertionError()]), Exception, 1, 1, "AssertionError"),
        (OSError, OSError, 0, 1, "failed to start"),
        (OSError, OSError, 1, RESTARTS_MAX + 1, "restarted 50 times"),
        (OSError, "OSError", 1, 0, "restart_on must be"),
    ],
)
def test_other_errors_fail_the_run(error, restart_on, sleeps, lives, text):
    def work():
        started.append(True)
        for _ in range(sleeps):
            time.sleep(0)
        raise error

    async def scenario(world):
        world.start_worker(work, restart_on=restart_on)
        await world.sleep(60)

    started = []
    assert text in attempt(scenario).run.error
    assert len(started) == lives


def test_a_failure_names_a_server_that_has_returned():
    async def scenario(world):
        await world.run_worker(time.sleep, 1)
        server = world.start_worker(time.sleep, 0)
        await world.sleep(3)
        await world.crash(server.name)
        raise AssertionError("the task was lost")

    error = attempt(scenario).run.error
    assert "c2 had already exited" in error
    assert "c1" not in error
