"""The load of `--overload` begins calls when they are due, whether or not others have ended."""

import asyncio
import random

import pytest

from cluster.bench.overload import arrivals
from cluster.bench.overload.arrivals import CallRun, due_times
from cluster.bench.overload.judging import SKIPPED, LoadPeriod
from cluster.errors import Overloaded


def made_on_time(call, times):
    """Make a call at each due time. Returns their records, whose `failure` is empty on success."""

    async def main():
        run = CallRun(call)
        await run.on_time(iter(times))
        return run.calls

    return asyncio.run(main())


def test_calls_arrive_at_the_rate_of_each_period():
    first = LoadPeriod(begin_s=0, end_s=10, rate=100)
    times = list(due_times([first, first.then(2, 1_000)], random.Random(1)))
    assert times == sorted(times)
    assert sum(at < 10 for at in times) == pytest.approx(1_000, rel=0.1)
    assert sum(10 <= at < 12 for at in times) == pytest.approx(2_000, rel=0.1)
    assert times[-1] < 12


def test_calls_begin_although_none_has_ended(monkeypatch):
    monkeypatch.setattr(arrivals, "SKIP_S", 3_600)
    all_begun = asyncio.Barrier(120)

    async def call():
        if await all_begun.wait() < 20:
            raise Overloaded("too much")

    failures = [each.failure for each in made_on_time(call, [0.0] * 120)]
    assert sorted(failures) == [""] * 100 + ["Overloaded"] * 20


def test_overdue_calls_and_those_beyond_the_limit_are_skipped(monkeypatch):
    """The first call is more than `SKIP_S` overdue, and the last finds two others in flight."""
    monkeypatch.setattr(arrivals, "SKIP_S", 3_600)
    monkeypatch.setattr(arrivals, "IN_FLIGHT_MAX", 2)
    made = made_on_time(lambda: asyncio.sleep(0), [-4_000, -3, -2, -1])
    assert {each.due_s: each.failure for each in made} == {
        -4_000: SKIPPED,
        -3: "",
        -2: "",
        -1: SKIPPED,
    }
