"""A simulation shares its process with signal handlers, other event loops and trio's threads."""

import signal
import sys
import threading
import time
from functools import partial

import pytest
import trio

from actors.testing import _signals, run_virtual
from chaos.simulated.workers.threads import unsimulated
from cluster.client import blocking
from tests.chaos.kit.applications import attempt, holds

pytestmark = pytest.mark.slow


class Expired(BaseException):
    """Like the exception of pytest-timeout."""


@pytest.fixture
def expire():
    """Return a function that makes a signal handler raise in the main thread."""

    def handler(*_):
        raise Expired

    threads, before = set(threading.enumerate()), signal.signal(signal.SIGUSR1, handler)
    yield partial(unsimulated, signal.pthread_kill, threading.main_thread().ident, signal.SIGUSR1)
    assert signal.signal(signal.SIGUSR1, before) is handler
    for thread in set(threading.enumerate()) - threads:
        thread.join(10)
        assert not thread.is_alive()


def count():
    for _ in range(3):
        blocking.connect().incr("n")
        time.sleep(0.1)


async def counting(world):
    await world.run_workers(count)


@pytest.mark.parametrize(
    "where", ["unrolled_run", "task_exited", "_poll", "_exchange", "serve", "_request", "_host"]
)
def test_a_signal_handlers_exception_ends_the_run_wherever_it_is_raised(expire, where):
    def trace(frame, *_):
        if frame.f_code.co_name == where:
            sys.settrace(tracer)
            expire()

    digest, tracer = holds(counting).run.digest, sys.gettrace()
    sys.settrace(trace)
    try:
        with pytest.raises(Expired):
            attempt(counting)
    finally:
        sys.settrace(tracer)
    assert time.time.__self__ is time
    assert holds(counting).run.digest == digest


def spin(expire):
    expire()
    while True:
        time.time()


async def spins_in_a_worker(world, expire):
    await world.run_worker(spin, expire)


async def spins_in_the_scenario(world, expire):
    world.start_worker(time.sleep, 100)
    await world.sleep(1)
    spin(expire)


async def blocks_in_the_scenario(_, expire):
    expire()
    threading.Event().wait()


@pytest.mark.parametrize(
    "scenario", [spins_in_a_worker, spins_in_the_scenario, blocks_in_the_scenario]
)
def test_a_signal_handlers_exception_ends_a_run_that_is_stuck(expire, scenario, monkeypatch):
    monkeypatch.setattr(_signals, "GRACE_S", 0.5)
    with pytest.raises(Expired):
        attempt(scenario, expire=expire)


def test_an_event_loop_in_another_thread_does_not_change_the_order_of_tasks():
    async def order(has_neighbour):
        async def note(number):
            numbers.append(number)

        if has_neighbour:
            thread = threading.Thread(target=trio.run, args=(trio.sleep, 0))
            thread.start()
            thread.join()
        numbers = []
        async with trio.open_nursery() as nursery:
            for number in range(20):
                nursery.start_soon(note, number)
        return numbers

    assert run_virtual(order, True) == run_virtual(order, False)


async def calls_back():
    def work():
        trio.from_thread.check_cancelled()
        trio.from_thread.run(trio.sleep, 3)
        with pytest.raises(ZeroDivisionError):
            trio.from_thread.run_sync(divmod, 1, 0)
        return trio.from_thread.run_sync(trio.current_time)

    def is_cancelled():
        with pytest.raises(trio.Cancelled):
            trio.from_thread.run(trio.sleep_forever)
        trio.from_thread.check_cancelled()

    began = trio.current_time()
    assert await trio.to_thread.run_sync(work) == pytest.approx(began + 3)
    with trio.move_on_after(1) as scope:
        await trio.to_thread.run_sync(is_cancelled)
    assert scope.cancelled_caught


def test_a_thread_can_call_back_into_trio():
    async def scenario(world):
        await calls_back()
        await world.run_worker(calls_back)
        await counting(world)

    holds(scenario)
