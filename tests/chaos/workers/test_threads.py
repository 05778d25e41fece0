"""The threads of a worker run in virtual time, follow the seed, and share the worker's fate."""

import asyncio
import logging
import queue
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor, as_completed
from contextlib import suppress
from contextvars import ContextVar, copy_context
from functools import partial
from importlib import import_module

import pytest
import trio

from chaos.errors import ScenarioError
from chaos.history.result import Verdict
from chaos.simulated.workers.escapes import NEVER_RETRIEVED
from cluster.client import blocking, django
from cluster.errors import ClusterError
from tests.chaos.kit.applications import attempt, holds

pytestmark = pytest.mark.slow


def started(target, *arguments, **options):
    thread = threading.Thread(target=target, args=arguments, **options)
    thread.start()
    return thread


def result_of(work, *arguments, seed=1):
    """Run a worker that must cause no warning and leave no thread behind."""

    async def scenario(world):
        await world.run_worker(time.sleep, 0)
        results.append(await world.run_worker(work, *arguments))
        assert world.supervisor.simulation.escapes == []

    results, before = [], set(threading.enumerate())
    holds(scenario, seed)
    assert set(threading.enumerate()) <= before
    return results[0]


def test_a_thread_has_its_own_identity_and_locals():
    local = threading.local()

    class Greeter(threading.Thread):
        def run(self):
            self.seen = threading.current_thread(), threading.get_ident(), vars(local).copy()
            time.sleep(60)

    def work():
        local.user, began, thread = "ann", time.monotonic(), Greeter()
        thread.start()
        assert threading.enumerate() == [threading.current_thread(), thread]
        with pytest.raises(RuntimeError):
            thread.start()
        thread.join(10)
        assert (thread.is_alive(), time.monotonic() - began) == (True, pytest.approx(10))
        thread.join()
        assert (thread.is_alive(), time.monotonic() - began) == (False, pytest.approx(60))
        assert thread.seen == (thread, thread.ident, {})
        return thread.name, thread.daemon, threading.active_count()

    assert result_of(work) == result_of(work) == ("Thread-1", False, 1)


def test_a_worker_waits_for_its_pools_and_non_daemon_threads_only():
    def work(log):
        for seconds, is_daemon in ((1, True), (2, False), (9, True)):
            timer = threading.Timer(seconds, log.append, [seconds])
            timer.daemon = is_daemon
            timer.start()
        cancelled = threading.Timer(100, log.append, ["cancelled"])
        cancelled.start()
        cancelled.cancel()
        ThreadPoolExecutor().submit(lambda: (time.sleep(3), log.append(3)))

    async def in_trio(log):
        work(log)

    for each in (work, in_trio):
        result_of(each, log := [])
        assert log == [1, 2, 3]


def test_threads_are_paused_and_killed_with_their_worker(caplog):
    def tick(log):
        try:
            while not threading.Event().wait(1):
                log.append("tick")
        finally:
            log.append("finally")

    def work(log):
        started(tick, log)
        ThreadPoolExecutor().submit(tick, log)

    async def scenario(world):
        worker = world.start_worker(work, log := [])
        await world.sleep(1.5)
        with world.pause(worker.name):
            await world.sleep(10)
            assert log == ["tick"] * 2
        await world.sleep(0.5)
        await world.crash(worker.name)
        await world.sleep(10)
        assert log == ["tick"] * 4

    before = set(threading.enumerate())
    holds(scenario)
    assert set(threading.enumerate()) <= before
    assert not [each for each in caplog.records if each.levelno >= logging.ERROR]


EXCLUSIVE = [
    threading.Lock,
    threading.RLock,
    threading.Condition,
    threading.Semaphore,
    threading.BoundedSemaphore,
]


def hold(lock, seconds=1):
    lock.acquire()
    time.sleep(seconds)
    lock.release()


@pytest.mark.parametrize("kind", EXCLUSIVE)
def test_an_older_lock_excludes_threads_but_not_workers(kind):
    lock = kind()

    def work():
        began, thread = time.monotonic(), started(hold, lock)
        time.sleep(0.1)
        assert not lock.acquire(blocking=False)
        assert not lock.acquire(timeout=0.5)
        with lock:
            time.sleep(1)
        thread.join()
        return time.monotonic() - began

    async def scenario(world):
        assert await world.run_workers(work) == pytest.approx([2, 2], abs=1e-4)
        assert world.supervisor.simulation.escapes == []

    holds(scenario)


@pytest.mark.parametrize("kind", EXCLUSIVE)
def test_polling_another_workers_lock_warns_and_a_kill_releases_it(kind):
    lock = kind()

    async def scenario(world):
        worker = world.start_worker(hold, lock, 100)
        await world.sleep(1)
        with lock:  # the scenario must not hang
            pass
        assert not await world.run_worker(lock.acquire, False)
        assert len(world.supervisor.simulation.escapes) == 1
        await world.crash(worker.name)
        assert await world.run_worker(lambda: lock.acquire(False))

    holds(scenario)
    assert lock.acquire(False)


def test_a_loop_around_a_lock_does_not_starve_other_threads():
    def work():
        lock = threading.Lock()
        started(lambda: [hold(lock) for _ in range(1000)], daemon=True)
        time.sleep(0.5)
        return lock.acquire(timeout=30)

    assert result_of(work)


@pytest.mark.parametrize("kind", [queue.Queue, queue.SimpleQueue, queue.PriorityQueue])
def test_an_older_queue_waits_in_virtual_time_and_outlives_a_killed_consumer(kind):
    jobs = kind()

    def work():
        began = time.monotonic()
        with pytest.raises(queue.Empty):
            jobs.get(timeout=20)
        threading.Timer(5, lambda: jobs.put_nowait("own")).start()
        return jobs.get(), time.monotonic() - began, jobs.get()

    async def scenario(world):
        killed = world.start_worker(jobs.get)
        await world.sleep(1)
        await world.crash(killed.name)
        worker = world.start_worker(work)
        await world.sleep(60)
        jobs.put("the scenario's")
        assert await worker.wait() == ("own", pytest.approx(25), "the scenario's")

    holds(scenario)


def test_conditions_barriers_and_events():
    condition, barrier, done = threading.Condition(), threading.Barrier(3), threading.Event()

    def take_turn(log, number):
        barrier.wait()
        with condition, condition:
            assert condition.wait_for(lambda: len(log) == number, timeout=5)
            log.append(number)
            condition.notify_all()
        if number == 2:
            done.set()

    def work(log):
        with condition:
            assert not condition.wait_for(bool, timeout=30)
        for number in (2, 1, 0):
            started(take_turn, log, number)
        return done.wait()

    assert result_of(work, log := [])
    assert log == [0, 1, 2]


def test_each_worker_gets_its_own_copy_of_an_older_pool():
    def work():
        began = time.monotonic()
        list(pool.map(time.sleep, [1] * 4))
        pool.shutdown()
        return time.monotonic() - began

    async def scenario(world):
        assert await world.run_workers(work) == pytest.approx([2, 2], abs=1e-4)

    with ThreadPoolExecutor(2) as pool:
        pool.submit(int).result()
        holds(scenario)
        assert pool.submit(int).result(10) == 0


def test_the_seed_decides_the_order_of_threads():
    def work():
        log = []
        with ThreadPoolExecutor(4) as pool:
            futures = [pool.submit(lambda n=n: (time.sleep(1), log.append(n))) for n in range(8)]
        return (*log, *map(futures.index, as_completed(futures)))

    orders = [result_of(work, seed=seed) for seed in (1, 1, 2, 3)]
    assert orders[0] == orders[1]
    assert len(set(orders)) == 3


def test_asyncio_and_trio_hand_work_to_threads():
    async def in_asyncio():
        began = time.monotonic()
        await asyncio.gather(*(asyncio.to_thread(time.sleep, 50) for _ in range(3)))
        return time.monotonic() - began

    async def in_trio():
        return await trio.to_thread.run_sync(lambda: started(time.sleep, 50).join())

    assert result_of(lambda: asyncio.run(in_asyncio())) == pytest.approx(50, abs=0.1)
    result_of(in_trio)


def test_an_exception_in_a_thread_fails_the_run_unless_a_new_hook_handles_it():
    def work(target, hook):
        threading.excepthook = hook or threading.excepthook
        started(target).join()
        time.sleep(1)

    def asserts():
        raise AssertionError

    async def scenario(world, target, hook=None):
        await world.run_worker(work, target, hook)

    seen, before = [], threading.excepthook
    result = attempt(scenario, target=lambda: 1 / 0)
    assert result.origin.startswith("ZeroDivisionError")
    assert attempt(scenario, target=asserts, hook=id).origin.startswith("AssertionError")
    holds(scenario, target=lambda: 1 / 0, hook=lambda each: seen.append(each.exc_type))
    assert (seen, threading.excepthook) == ([ZeroDivisionError], before)


def takes_both(first, second):
    with first:
        time.sleep(1)
        with second:
            pass


def inverts_locks():
    one, other = threading.Lock(), threading.RLock()
    started(takes_both, one, other, daemon=True)
    started(takes_both, other, one, daemon=True)
    time.sleep(100)


def exhausts_its_pool():
    def takes_both():
        pool.submit(int).result()

    with ThreadPoolExecutor(1) as pool:
        pool.submit(takes_both).result()


@pytest.mark.parametrize("work", [inverts_locks, exhausts_its_pool])
def test_a_deadlock_is_reported_early_with_its_stacks(work):
    async def scenario(world):
        await world.run_worker(work)

    run = attempt(scenario).run
    assert (run.verdict, run.error.partition(":")[0]) == (Verdict.NOT_LIVE, "Deadlock")
    assert f"in {work.__name__}\n" in run.error
    assert "in takes_both\n" in run.error
    assert run.duration_s < 20


@pytest.mark.parametrize("is_fixed", [False, True])
def test_a_race_between_threads_is_found(is_fixed):
    cache, lock = blocking.connect("127.0.0.1:1", required=False), threading.Lock()

    def redeem(_):
        with suppress(ClusterError), lock if is_fixed else threading.Lock():
            is_valid = cache.exists("token")
            cache.delete("token")
            return is_valid

    def serve():
        with ThreadPoolExecutor(3) as pool:
            return list(pool.map(redeem, range(3)))

    async def scenario(world):
        await world.run_worker(cache.set, "token", 1)
        async with world.random_faults():
            assert (await world.run_worker(serve)).count(True) <= 1

    with cache:
        assert all(attempt(scenario, seed).has_held for seed in range(1, 6)) == is_fixed


def test_the_queued_jobs_of_a_killed_worker_never_run():
    def work(log):
        with ThreadPoolExecutor(1) as pool:
            pool.submit(time.sleep, 10)
            pool.submit(log.append, "late")

    async def scenario(world):
        worker = world.start_worker(work, log)
        await world.sleep(1)
        await world.crash(worker.name)

    log = []
    assert (holds(scenario).tally.escapes, log) == ({}, [])


def test_a_worker_can_call_the_world():
    def work(world):
        cache = blocking.connect(timeout=0.5)
        with world.pause("n1"), pytest.raises(ClusterError):
            cache.get("k")
        with pytest.raises(ScenarioError):
            world.pause("n9")
        world.pause("c1")
        return world.now_s()

    async def scenario(world):
        worker = world.start_worker(work, world)
        await world.sleep(50)
        world.resume(worker.name)
        assert await worker.wait() >= 50

    holds(scenario)


def test_a_deadlock_that_the_scenario_might_end_is_reported_at_the_time_limit():
    async def scenario(world):
        with trio.move_on_after(1000):
            await world.run_worker(exhausts_its_pool)

    run = attempt(scenario, horizon_s=20).run
    assert run.error.startswith("HorizonPassed")
    assert "in takes_both\n" in run.error


@pytest.mark.parametrize("is_read", [False, True])
def test_an_exception_that_stays_in_a_future_causes_a_warning(is_read):
    def work():
        with ThreadPoolExecutor() as pool, suppress(ZeroDivisionError):
            pool.submit(lambda: 1 / 0).add_done_callback(Future.exception if is_read else id)
            list(pool.map(lambda n: (time.sleep(1), 1 / n), [0, 0]))

    async def scenario(world):
        await world.run_worker(work)

    sources = [each.source for each in holds(scenario).tally.escapes]
    assert ["1 / 0" in each for each in sources] == ([] if is_read else [True])


def fails_after(seconds):
    time.sleep(seconds)
    raise ValueError(seconds)


@pytest.mark.parametrize("seconds", [(1, 2), (2, 1)])
def test_handling_the_first_error_of_map_is_enough(seconds):
    def work():
        with pytest.raises(ValueError, match=str(seconds[0])), ThreadPoolExecutor(2) as pool:
            list(pool.map(fails_after, seconds))

    result_of(work)


def test_an_error_of_a_map_that_is_never_read_causes_a_warning():
    def work():
        with ThreadPoolExecutor(2) as pool:
            pool.map(fails_after, [1, 2])

    async def scenario(world):
        await world.run_worker(work)

    assert [each.kind for each in holds(scenario).tally.escapes] == [NEVER_RETRIEVED]


@pytest.mark.parametrize("kind", [queue.Queue, queue.SimpleQueue])
def test_a_thread_that_gets_another_workers_item_causes_a_warning(kind):
    async def scenario(world):
        await world.run_worker(jobs.put, 1)
        await world.run_worker(lambda: started(jobs.get) and time.sleep(1))

    jobs = kind()
    assert len(holds(scenario).tally.escapes) == 1


def test_a_wrapper_of_start_can_pass_on_context_variables(monkeypatch):
    def start(thread):
        thread.run = partial(copy_context().run, thread.run)
        original(thread)

    def work(seen):
        user.set("ann")
        started(lambda: seen.append(user.get(None)))

    user, original = ContextVar("user"), threading.Thread.start
    monkeypatch.setattr(threading.Thread, "start", start)
    result_of(work, seen := [])
    assert seen == ["ann"]


def test_threads_share_a_blocking_client_and_a_django_backend():
    def count(cache):
        for _ in range(3):
            with cache.lock("counter", 5):
                cache.set("n", cache.get("n", 0) + 1)

    def work(cache):
        with ThreadPoolExecutor(3) as pool:
            list(pool.map(count, [cache] * 3))
        return cache.get("n")

    backend = django.Cache("127.0.0.1:1", {})
    assert result_of(lambda: work(blocking.connect(near=5))) == result_of(work, backend) == 9


def test_a_module_that_starts_a_thread_is_refused(tmp_path, monkeypatch):
    (tmp_path / "starts_a_thread.py").write_text("import threading\nthreading.Thread().start()")
    monkeypatch.syspath_prepend(tmp_path)

    async def scenario(world):
        await world.run_worker(import_module, "starts_a_thread")

    assert attempt(scenario).origin.startswith("NotPossible")


def test_a_worker_that_is_killed_in_a_timed_wait_does_not_continue():
    async def scenario(world):
        async with world.random_faults("crash"):
            await world.run_workers(lambda: results.append(threading.Event().wait(1)), count=8)

    results = []
    assert holds(scenario, seed=5).faults
    assert results == [False] * 8


def test_a_wait_that_a_task_of_the_scenario_ends_is_no_deadlock():
    async def scenario(world):
        async def later():
            await world.sleep(15)
            done.set()

        done = threading.Event()
        world.spawn(later)
        await world.run_worker(time.sleep, 0)
        assert await world.run_worker(done.wait)

    holds(scenario)


def test_a_wait_for_a_worker_that_will_restart_is_no_deadlock():
    def produce(done):
        time.sleep(1)
        done.set()

    async def scenario(world):
        done = threading.Event()
        consumer, producer = world.start_worker(done.wait), world.start_worker(produce, done)
        await world.sleep(0.5)
        producer.will_restart = True  # as in a series of random crashes
        await world.crash(producer.name)
        world.cluster.clock.call_later(15, producer.start)
        assert await consumer.wait()
        await producer.wait()

    holds(scenario)


@pytest.mark.parametrize(
    "wait", [threading.Event().wait, lambda seconds: asyncio.run(asyncio.sleep(seconds))]
)
def test_a_long_wait_with_a_timeout_is_not_stuck(wait, monkeypatch):
    monkeypatch.setattr("chaos.simulated.watch.STUCK_S", 4.0)
    result_of(wait, 10)


def test_an_endless_wait_on_asyncio_is_stuck(monkeypatch):
    async def scenario(world):
        await world.run_worker(lambda: asyncio.run(asyncio.Event().wait()))

    monkeypatch.setattr("chaos.simulated.watch.STUCK_S", 4.0)
    assert attempt(scenario, horizon_s=20).run.error.startswith("Stuck")


def test_a_permit_that_a_worker_adds_is_taken_only_once():
    def work():
        was_empty = not items.acquire(timeout=1)
        items.release()
        return was_empty, items.acquire(timeout=1)

    async def scenario(world):
        assert [await world.run_worker(work) for _ in range(2)] == [(True, True)] * 2

    items = threading.Semaphore(0)
    holds(scenario)
    assert not items.acquire(blocking=False)


def test_a_new_hook_does_not_hide_a_failed_check_in_a_thread():
    def work():
        threading.excepthook = id
        started(pytest.fail).join()

    async def scenario(world):
        await world.run_worker(work)

    assert attempt(scenario).origin.startswith("Failed")


def fails_in_a_done_callback():
    with ThreadPoolExecutor() as pool:
        pool.submit(time.sleep, 1).add_done_callback(lambda _: 1 / 0)


def fails_in_a_background_loop():
    async def job():
        return 1 / 0

    loop = asyncio.new_event_loop()
    started(loop.run_forever, daemon=True)
    asyncio.run_coroutine_threadsafe(job(), loop)
    time.sleep(1)


@pytest.mark.parametrize("work", [fails_in_a_done_callback, fails_in_a_background_loop])
def test_an_exception_that_a_future_swallows_causes_a_warning(work):
    async def scenario(world):
        await world.run_worker(work)

    [escape] = holds(scenario).tally.escapes
    assert (escape.kind, "1 / 0" in escape.source) == (NEVER_RETRIEVED, True)


def test_an_exception_that_a_task_gets_from_a_thread_causes_no_warning():
    async def work():
        with pytest.raises(ZeroDivisionError):
            await asyncio.to_thread(divmod, 1, 0)

    async def scenario(world):
        async with world.cache() as cache:
            await cache.set("key", 1)
        await world.run_worker(lambda: asyncio.run(work()))

    assert not holds(scenario).tally.escapes
