"""The watch on steps: the CPU time of a task, and the wall time that all others wait."""

import time

import pytest
import trio

from cluster.core.telemetry.metrics import Registry
from cluster.process import loop_steps
from cluster.process.loop_steps import STEP_CPU_MAX, STEP_MAX, timed_steps

BURN_S = 0.03


class Clocks:
    """Replaces the module `time`; its time passes only when a step says so."""

    def __init__(self):
        self.cpu_s, self.wall_s = 5.0, 100.0

    def thread_time(self):
        return self.cpu_s

    def perf_counter(self):
        return self.wall_s

    async def burn(self, took_s):
        await trio.lowlevel.checkpoint()
        self.cpu_s += took_s
        self.wall_s += took_s
        await trio.lowlevel.checkpoint()

    async def block(self, took_s):
        await trio.lowlevel.checkpoint()
        self.wall_s += took_s
        await trio.lowlevel.checkpoint()


@pytest.fixture
def clocks(monkeypatch):
    clocks = Clocks()
    monkeypatch.setattr(loop_steps, "time", clocks)
    return clocks


def value(registry, name):
    return next(each for each in registry.families() if each.name == name).labels().value


async def test_a_step_that_burns_time_shows_in_both_figures():
    registry = Registry()
    with timed_steps(registry):
        await trio.lowlevel.checkpoint()
        end_s = time.thread_time() + BURN_S
        while time.thread_time() < end_s:
            pass
        await trio.lowlevel.checkpoint()
    assert value(registry, STEP_CPU_MAX) >= BURN_S
    assert value(registry, STEP_MAX) >= BURN_S


async def test_a_step_that_is_kept_from_working_shows_in_wall_time_only(clocks):
    registry = Registry()
    with timed_steps(registry):
        await clocks.burn(0.25)
        await clocks.block(4.0)
        await clocks.burn(0.125)
    assert value(registry, STEP_CPU_MAX) == 0.25
    assert value(registry, STEP_MAX) == 4.0


async def test_the_step_in_which_the_watch_begins_and_those_after_it_do_not_count(clocks):
    registry = Registry()
    clocks.wall_s += 1.0
    with timed_steps(registry):
        clocks.wall_s += 1.0
        await trio.lowlevel.checkpoint()
    await clocks.block(1.0)
    assert value(registry, STEP_MAX) == 0.0
