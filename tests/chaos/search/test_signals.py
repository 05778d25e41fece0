"""Each worker has its own signal handlers, and its alarm follows virtual time."""

import os
import signal
import threading
import time

import pytest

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


def test_a_thread_signals_its_own_worker():
    def work():
        stopped = threading.Event()
        signal.signal(signal.SIGWINCH, lambda *_: stopped.set())  # harmless if it were real
        threading.Timer(1, os.kill, (os.getpid(), signal.SIGWINCH)).start()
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


def test_an_alarm_for_a_handler_from_outside_the_worker_causes_a_warning():
    async def scenario(world):
        await world.run_worker(lambda: (signal.alarm(1), time.sleep(2)))

    before = signal.signal(signal.SIGALRM, print)
    try:
        [escape] = holds(scenario).tally.escapes
    finally:
        signal.signal(signal.SIGALRM, before)
    assert "SIGALRM" in escape.what
