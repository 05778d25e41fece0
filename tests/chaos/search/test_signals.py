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
