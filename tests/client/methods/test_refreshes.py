"""Values that are reloaded in the background: a few at a time, while the old ones are served."""

import subprocess
import sys
import threading
from contextvars import ContextVar
from itertools import pairwise

import pytest
import trio

from cluster.client import blocking
from cluster.client.methods.loading.load_request import Loading
from cluster.client.methods.loading.refreshes import AT_ONCE, PAUSE_S, WAITING_MAX, Refreshes
from cluster.client.methods.loading.single_flight import Flight
from tests.client.kit.fake_cluster import NODES, PATIENCE_S, in_time, run_in
from tests.client.kit.fakes import WALL_MS

VALUES = 300
HOW = {"ttl": 10, "stale": 3600}


@pytest.mark.slow
@in_time
async def test_many_values_near_their_end_are_renewed_a_few_at_a_time(town):
    async with town.client("a") as cache:
        running, most_running, loaded = 0, 0, []

        def loader(number):
            async def load():
                nonlocal running, most_running
                running += 1
                most_running = max(most_running, running)
                await trio.sleep(2)
                running -= 1
                loaded.append(number)
                return -number

            return load

        await cache.set_many({f"k{number}": number for number in range(VALUES)}, ttl=3605)
        await trio.sleep(10)
        asked_at = trio.current_time()
        found = [
            await cache._loads.get(
                Loading(f"k{number}", loader(number), ttl_s=10, stale_s=3600, refresh_wait_s=0.0)
            )
            for number in range(VALUES)
        ]
        assert found == list(range(VALUES))
        assert trio.current_time() - asked_at < VALUES * 0.1, "nobody waited for a loader"
        await trio.sleep(2.5 * VALUES / AT_ONCE)
        assert most_running == AT_ONCE
        assert sorted(loaded) == list(range(VALUES)), "each was renewed, and once"
        assert await cache.get_many(["k1", "k299"]) == {"k1": -1, "k299": -299}


def flight_of(number):
    return Flight(Loading(f"k{number}", int, 10, 10), None)


async def nothing(*_):
    """A loader without a value."""


def test_a_duplicate_refresh_or_one_over_the_limit_is_skipped():
    refreshes = Refreshes(lambda *_: None, lambda: 0.0, nothing)
    # The negative numbers start and never end, so all later refreshes have to wait.
    assert all(refreshes.ask(flight_of(-number)) for number in range(1, AT_ONCE + 1))
    assert refreshes.ask(flight_of(0))
    assert not refreshes.ask(flight_of(0)), "a duplicate"
    assert all(refreshes.ask(flight_of(number)) for number in range(1, WAITING_MAX))
    assert not refreshes.ask(flight_of(WAITING_MAX)), "one over the limit"


@pytest.mark.slow
@in_time
async def test_each_refresh_runs_in_the_context_of_its_caller(town):
    tenant = ContextVar("tenant")
    names = [f"tenant{number}" for number in range(3 * AT_ONCE)]

    async def load():
        await trio.sleep(2)
        return tenant.get()

    async def ask(name):
        tenant.set(name)
        await cache.get_or_load(name, load, **HOW)

    async with town.client("a") as cache:
        await cache.set_many(dict.fromkeys(names, "old"), ttl=60)
        async with trio.open_nursery() as nursery:
            for name in names:
                nursery.start_soon(ask, name)
        await trio.sleep(10)
        assert await cache.get_many(names) == {name: name for name in names}


IN_DJANGO = """
import contextvars, queue, django
from django.conf import settings
from django.utils import timezone, translation
from cluster.client.drivers.background import Background
from cluster.client.methods.loading.caller_context import CallerContext

settings.configure()
django.setup()
tenant = contextvars.ContextVar("tenant", default="public")
seen = queue.Queue()

async def load():
    seen.put((tenant.get(), translation.get_language(), timezone.get_current_timezone_name()))

tenant.set("shop")
with translation.override("de"), timezone.override(timezone.get_fixed_timezone(60)):
    context = CallerContext()
tenant.set("another")
context.start(Background().start_soon, load)
print(*seen.get(timeout=60))
"""


@pytest.mark.slow
def test_a_thread_gets_the_variables_and_the_django_settings_of_its_caller():
    assert subprocess.check_output([sys.executable, "-c", IN_DJANGO]) == b"shop de +0100\n"


@pytest.mark.slow
@in_time
async def test_a_source_that_fails_is_asked_again_after_a_pause_and_not_by_every_reader(town):
    async with town.client("a") as cache:
        calls = []

        async def load():
            calls.append(trio.current_time())
            raise ZeroDivisionError

        await cache.set("report", "old", ttl=3605)
        await trio.sleep(10)
        for _ in range(1000):
            assert await cache.get_or_load("report", load, **HOW) == "old"
            await trio.sleep(0.01)
        assert len(calls) >= 5
        assert all(later - earlier >= PAUSE_S for earlier, later in pairwise(calls))


def test_a_refresh_that_cannot_be_started_keeps_no_place():
    def start(*_):
        raise RuntimeError("can't start new thread")

    refreshes = Refreshes(start, lambda: 0.0, nothing)
    for _ in range(AT_ONCE + 1):
        with pytest.raises(RuntimeError):
            refreshes.ask(flight_of(1))


def test_a_value_is_served_and_one_that_is_missing_loaded_where_no_thread_is_to_be_had(monkeypatch):
    wall_ms = [WALL_MS]

    def refuse(_thread):
        raise RuntimeError("can't start new thread")

    def use(addresses):
        with blocking.connect(*addresses, timeout=PATIENCE_S) as cache:
            assert cache.get_or_load("old", lambda: 1, **HOW) == 1
            wall_ms[0] += 11_000
            cache.get("any")  # every answer contains the node's time
            with monkeypatch.context() as patched:
                patched.setattr(threading.Thread, "start", refuse)
                assert cache.get_or_load("old", lambda: 2, **HOW) == 1, "there is no thread"
                assert cache.get_or_load("new", lambda: 3, **HOW) == 3
            assert cache.statistics().loads.failed_refreshes == 1
            assert cache.get("new") == 3
            assert cache.get("new:load") is None
            assert cache.get_or_load("old", lambda: 2, **HOW) == 2

    async def check(town):
        await trio.to_thread.run_sync(use, town.addresses)

    run_in("websocket", check, NODES, {"wall_ms": lambda: wall_ms[0]})
