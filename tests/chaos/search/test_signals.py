"""Each worker has its own signal handlers, and its alarm follows virtual time."""

import asyncio
import os
import signal
import sys
import threading
import time

import pytest
import trio

from tests.chaos.kit.applications import holds

pytestmark = pytest.mark.slow


def test_an_alarm_interrupts_a_wait_that_continues_unless_the_handler_raises():
    def work(seconds):
        start_s, rings = time.monotonic(), []

        def ring(*_):
            rings.append(round(time.monotonic() - start_s))
            if len(rings) == 2:
                raise TimeoutError

        assert signal.signal(signal.SIGALRM, ring) is signal.SIG_DFL
        signal.alarm(seconds)
        time.sleep(4)
        assert round(time.monotonic() - start_s) == 4
        assert (signal.alarm(100), signal.alarm(1)) == (0, 100)
        with pytest.raises(TimeoutError):
            threading.Event().wait()
        return rings

    async def scenario(world):
        one, other = world.start_worker(work, 1), world.start_worker(work, 3)
        assert (await one.wait(), await other.wait()) == ([1, 5], [3, 5])

    before = signal.getsignal(signal.SIGALRM)
    holds(scenario)
    assert signal.getsignal(signal.SIGALRM) is before


@pytest.mark.parametrize(
    ("send", "target"),
    [(os.kill, os.getpid), (os.killpg, os.getpgrp), (signal.pthread_kill, threading.get_ident)],
)
def test_a_thread_signals_its_own_worker(send, target):
    def work():
        stopped = threading.Event()
        signal.signal(signal.SIGWINCH, lambda *_: stopped.set())  # harmless if it were real
        threading.Timer(1, send, (target(), signal.SIGWINCH)).start()
        assert stopped.wait(5)
        stopped.clear()
        signal.raise_signal(signal.SIGWINCH)
        return stopped.is_set()

    async def scenario(world):
        assert await world.run_worker(work)

    holds(scenario)


def test_an_alarm_ends_a_wait_that_would_be_a_deadlock():
    def work():
        signal.signal(signal.SIGALRM, lambda *_: done.set())
        signal.alarm(15)
        return done.wait()

    async def scenario(world):
        await world.run_worker(time.sleep, 0)
        assert await world.run_worker(work)

    done = threading.Event()
    holds(scenario)


@pytest.mark.parametrize(
    ("send", "result"),
    [
        (lambda: (signal.signal(signal.SIGALRM, signal.SIG_DFL), signal.alarm(1)), None),
        (lambda: os.kill(os.getpid(), signal.SIGKILL), None),
        (lambda: signal.raise_signal(signal.SIGTERM), None),
        (lambda: signal.raise_signal(signal.SIGWINCH), "survived"),
        (lambda: os.kill(os.getpid(), 0), "survived"),
    ],
)
def test_a_fatal_signal_without_a_handler_kills_only_the_worker(send, result):
    def work():
        time.sleep(0)
        send()
        time.sleep(2)
        return "survived"

    async def scenario(world):
        assert await world.run_worker(work) == result

    holds(scenario)


def test_a_worker_inherits_the_handlers_of_the_application():
    async def scenario(world):
        await world.run_worker(lambda: (signal.alarm(1), time.sleep(2)))

    threads = []
    before = signal.signal(signal.SIGALRM, lambda *_: threads.append(threading.current_thread()))
    try:
        holds(scenario)
    finally:
        signal.signal(signal.SIGALRM, before)
    assert [each.name for each in threads] == ["c1"]


def interrupted():
    try:
        time.sleep(60)
    except KeyboardInterrupt:
        return "stopped"


def interrupting_itself():
    threading.Timer(1, os.kill, (os.getpid(), signal.SIGINT)).start()
    return interrupted()


def draining():
    stop = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: (threading.Event().wait(20), stop.set()))
    stop.wait()
    return threading.current_thread() is threading.main_thread() and "stopped"


def exiting():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    time.sleep(60)
    return "survived"


def pausing():
    signal.signal(signal.SIGTERM, lambda *_: None)
    signal.pause()
    return "stopped"


def on_asyncio():
    async def main():
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
        await stop.wait()
        return "stopped"

    stop = asyncio.Event()
    return asyncio.run(main())


async def on_trio():
    with trio.open_signal_receiver(signal.SIGTERM) as signals:
        await anext(signals)
    return "stopped"


@pytest.mark.parametrize(
    ("work", "number", "result"),
    [
        (interrupted, signal.SIGINT, "stopped"),
        (interrupted, signal.SIGTERM, None),
        (interrupting_itself, signal.SIGWINCH, "stopped"),
        (draining, signal.SIGTERM, "stopped"),
        (exiting, signal.SIGTERM, None),
        (exiting, signal.SIGINT, None),
        (pausing, signal.SIGTERM, "stopped"),
        (on_asyncio, signal.SIGTERM, "stopped"),
        (on_asyncio, signal.SIGINT, None),
        (on_trio, signal.SIGTERM, "stopped"),
        (on_trio, signal.SIGINT, None),
        (lambda: (time.sleep(1), os._exit(1), "survived"), signal.SIGWINCH, None),
    ],
)
def test_a_test_signals_a_worker(work, number, result):
    async def scenario(world):
        await world.run_worker(time.sleep, 0)
        worker = world.start_worker(work)
        await world.sleep(0.5)
        worker.send_signal(number)
        assert await worker.wait() == result
        assert world.now_s() < 30

    holds(scenario)


def test_handlers_nest_and_a_paused_worker_handles_its_signals_later():
    def work():
        def handle(number, _):
            log.append(number)
            time.sleep(2)
            log.append(-number)

        signal.signal(signal.SIGHUP, handle)
        signal.signal(signal.SIGTERM, handle)
        time.sleep(1)
        log.append("end")

    async def scenario(world):
        worker = world.start_worker(work)
        await world.sleep(0.5)
        world.pause(worker.name)
        worker.send_signal(signal.SIGHUP)
        await world.sleep(3)
        assert log == []
        world.resume(worker.name)
        await world.sleep(1)
        worker.send_signal(signal.SIGTERM)
        await worker.wait()

    log = []
    holds(scenario)
    assert log == [1, 15, -15, -1, "end"]


def test_a_worker_can_be_killed_in_a_handler():
    async def scenario(world):
        worker = world.start_worker(draining)
        await world.sleep(1)
        worker.send_signal(signal.SIGTERM)
        await worker.exited(grace_s=5)
        assert await worker.wait() is None

    before = set(threading.enumerate())
    holds(scenario)
    assert set(threading.enumerate()) <= before
