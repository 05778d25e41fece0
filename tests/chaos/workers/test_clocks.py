"""All ways to read the time agree in a simulation, and nothing else sees the simulated time."""

import asyncio
import calendar
import datetime as dt
import gc
import pickle
import queue
import sys
import threading
import time
import weakref

import freezegun
import pytest
import time_machine
import trio

from chaos.simulated.cluster import WALL_START_MS
from chaos.simulated.workers.clocks import UPTIME_S, frozen_heap, simulate_fixture_clock
from chaos.simulated.workers.patches import Patches
from tests.chaos.kit.applications import holds

pytestmark = pytest.mark.slow

START_S = WALL_START_MS / 1000


class Stored:
    """References from before the run, as libraries keep them."""

    def __init__(self):
        self.time, self.monotonic, self.sleep = time.time, time.monotonic, time.sleep
        self.now, self.today = dt.datetime.now, dt.date.today

    def read(self):
        """Return the seconds since the start by every clock."""

        class Subclass(dt.datetime):
            pass

        assert type(dt.datetime.now(dt.UTC)) is dt.datetime
        assert type(Subclass.now()) is Subclass
        assert self.today() == dt.date.today() == self.now().date()  # noqa: DTZ011
        assert calendar.timegm(time.gmtime()) == int(time.strftime("%s")) == int(time.time())
        walls = [
            self.time(),
            time.time_ns() / 1e9,
            time.clock_gettime(time.CLOCK_REALTIME),
            self.now(tz=dt.UTC).timestamp(),
            dt.datetime.today().timestamp(),  # noqa: DTZ002
            dt.datetime.utcnow().replace(tzinfo=dt.UTC).timestamp(),  # noqa: DTZ003
            Subclass.now().timestamp(),
        ]
        return [each - START_S for each in walls] + [self.monotonic() - UPTIME_S]


def all_at(seconds):
    return pytest.approx([seconds] * 8, abs=1e-4)


def in_another_thread(function):
    results = []
    thread = threading.Thread(target=lambda: results.append(function()))
    thread.start()
    thread.join()
    return results[0]


def test_workers_and_the_scenario_have_one_clock_and_other_threads_the_real_one():
    stored, began = Stored(), time.time()
    reference, method = weakref.ref(time.time), vars(dt.datetime)["now"]

    def work():
        stored.sleep(90)
        kept.append(dt.datetime.now)
        return stored.read()

    async def scenario(world):
        times = await world.run_worker(work)
        assert world.now_s() >= 90
        assert times == all_at(world.now_s())
        assert stored.read() == all_at(world.now_s())
        assert in_another_thread(lambda: min(stored.time(), stored.now().timestamp())) >= began

    kept = []
    holds(scenario)
    assert min(stored.time(), stored.now().timestamp(), kept[0]().timestamp()) >= began
    assert kept == [dt.datetime.now]
    assert (reference(), time.time.__self__, vars(dt.datetime)["now"]) == (time.time, time, method)


def test_fixtures_see_the_start_and_the_end_of_the_run():
    stored, ends = Stored(), []

    async def scenario(world):
        await world.run_worker(time.sleep, 30)
        ends.append(world.now_s() + 0.001)
        assert stored.read() == all_at(ends[0])

    with Patches() as patches:
        simulate_fixture_clock(patches)
        simulate_fixture_clock(patches)
        assert stored.read() == all_at(0)
        asyncio.run(asyncio.sleep(0.001))  # these would wait forever for a clock that stands still
        trio.run(trio.sleep, 0.001)
        time.sleep(0.001)
        assert stored.read() == all_at(0.001)
        holds(scenario)
        assert stored.read() == all_at(ends[0])
    assert stored.time() > START_S + 10**7


def test_the_clock_does_not_go_back_after_a_slow_fixture(monkeypatch):
    async def scenario(world):
        assert time.time() == pytest.approx(START_S + 60, abs=1e-5, rel=0)
        await world.run_worker(time.sleep, 1)

    monkeypatch.setattr(time, "sleep", lambda _: None)
    with Patches() as patches:
        simulate_fixture_clock(patches)
        time.sleep(60)
        holds(scenario)


@pytest.mark.parametrize("wait", [lambda: time.sleep(0.004), lambda: None], ids=["sleep", "spin"])
def test_a_scenario_can_block_until_a_deadline(wait):
    async def scenario(world):
        end = time.monotonic() + 0.01
        for _ in range(20_000):
            if time.monotonic() < end:
                wait()
        assert end <= time.monotonic() == await world.run_worker(time.monotonic)
        ends.append(time.time())
        await world.run_worker(time.sleep, 1)

    ends = []
    holds(scenario)
    holds(scenario)
    assert ends[0] == ends[1]


def test_a_real_wait_in_a_worker_times_out():
    async def scenario(world):
        with pytest.raises(queue.Empty):
            await world.run_worker(lambda: queue.Queue().get(timeout=0.01))
        await world.run_worker(time.sleep, 1)

    holds(scenario)


@pytest.mark.parametrize("freeze", [time_machine.travel, freezegun.freeze_time])
@pytest.mark.parametrize("is_outermost", [False, True])
def test_the_simulated_clock_overrides_a_frozen_one(freeze, is_outermost):
    def read():
        time.sleep(5)
        return time.time(), dt.datetime.now(dt.UTC).timestamp()

    async def scenario(world):
        times = await world.run_worker(read)
        assert times == pytest.approx([START_S + world.now_s()] * 2, abs=1e-5, rel=0)

    with Patches() as patches:
        if not is_outermost:
            simulate_fixture_clock(patches)
        patches.enter_context(freeze("2001-02-03"))
        holds(scenario)
    with freeze("2001-02-03"):
        assert dt.datetime.now(dt.UTC).year == time.gmtime().tm_year == 2001
    assert min(time.time(), dt.datetime.now(dt.UTC).timestamp()) > START_S + 10**7


def test_a_replaced_function_keeps_its_name():
    """Task queues such as RQ store a function by its name."""

    def work():
        time.sleep(1)
        return time.sleep.__module__, time.sleep.__qualname__, pickle.dumps(time.sleep)

    async def scenario(world):
        assert await world.run_worker(work) == ("time", "sleep", pickled)

    pickled = pickle.dumps(time.sleep)
    holds(scenario)


def test_a_series_of_runs_finds_the_clocks_that_are_stored_between_them(monkeypatch):
    async def scenario(world):
        years = await world.run_worker(lambda: (time.sleep(1), {now().year for now in stored})[1])
        assert years == {2023}

    stored = []
    with frozen_heap():
        for number in range(4):
            stored.append(dt.datetime.now)
            monkeypatch.setitem(sys.modules, f"imported{number // 2}", time)
            holds(scenario)
    assert gc.get_freeze_count() == 0
