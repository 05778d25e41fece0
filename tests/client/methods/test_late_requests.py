"""Requests that a paused node reads long after their callers have given up.

Nodes refuse such writes. Those of release 0.8.0 execute them, so locks and rate limits are also
tested without the deadline that lets a node recognise them.
"""

import math
import time
from contextlib import asynccontextmanager
from functools import partial
from unittest.mock import patch

import pytest
import trio

from cluster.client import django, flask
from cluster.client.limiting import RateLimit
from cluster.client.machine.links import ClientLink
from cluster.client.methods.fixed_lease import FixedLease
from cluster.client.methods.lease import PROVISIONAL_S
from cluster.errors import ClusterError, Timeout, Unavailable
from tests.chaos.kit.applications import holds
from tests.chaos.kit.playing import play

pytestmark = pytest.mark.slow

ADDRESS = "127.0.0.1:1"
KEYS = [f"key{number}" for number in range(12)]


@pytest.fixture(params=["refused", "executed"])
def late_writes(request, monkeypatch):
    if request.param == "executed":
        monkeypatch.setattr(ClientLink, "wall_ms_at", lambda *_: 0)
    return request.param


async def for_all_keys(call):
    """Call a function for all keys at once, and return the keys for which it timed out."""
    timed_out = []

    async def attempt(key):
        try:
            await call(key)
        except Timeout:
            timed_out.append(key)

    async with trio.open_nursery() as nursery:
        for key in KEYS:
            nursery.start_soon(attempt, key)
    return timed_out


@asynccontextmanager
async def busy_client(world):
    """Connect a client that has just heard from all nodes, so it sends writes without a probe."""
    async with world.cache(timeout=1) as cache:
        await world.sleep(1)
        await for_all_keys(lambda key: cache.incr(f"warm-{key}"))
        yield cache


def fixed(cache, key, ttl_s=math.inf):
    return FixedLease.new(cache, key.encode(), b"token", ttl_s)


@pytest.mark.parametrize(
    "write",
    [
        lambda cache, key: cache.set(key, "late"),
        lambda cache, key: cache.delete(key),
        lambda cache, key: cache.replace(key, "late"),
        lambda cache, key: cache.expire(key, 0.1),
    ],
    ids=["set", "delete", "replace", "expire"],
)
def test_a_late_write_does_not_undo_a_later_one(write):
    timed_out = []

    async def scenario(world, node):
        async with busy_client(world) as cache:
            await for_all_keys(lambda key: cache.add(key, "first"))
            with world.pause(node):
                timed_out.extend(await for_all_keys(partial(write, cache)))
                await world.sleep(1)
                assert not await for_all_keys(lambda key: cache.set(key, "last"))
            await world.sleep(2)
            assert await cache.get_many(KEYS) == dict.fromkeys(KEYS, "last")

    for node in ("n1", "n2", "n3"):  # the client may send all writes to one of them
        if not timed_out:
            play(partial(scenario, node=node), flows=False)
    assert timed_out


@pytest.mark.parametrize("patient_s", [4.03, 4.35])
def test_a_write_with_more_time_neither_extends_nor_shares_the_timeout_of_another(patient_s):
    others = [f"other-{key}" for key in KEYS]

    async def scenario(world):
        async with world.cache(direct=False) as cache:
            await world.sleep(1)
            await cache.set_many(dict.fromkeys(KEYS + others, "first"))
            await trio.sleep(1.005 - trio.current_time() % 1)  # 4.03 s is then in the same bundle
            await cache.get_many(KEYS)
            async with trio.open_nursery() as nursery:
                with world.pause("n1"):
                    nursery.start_soon(
                        for_all_keys, lambda key: cache.set(key, "late", None, timeout=4)
                    )
                    for key in others:
                        nursery.start_soon(
                            partial(cache.set, key, "patient", None, timeout=patient_s)
                        )
                    await world.sleep(4.01)
            await world.sleep(2)
            assert await cache.get_many(KEYS) == dict.fromkeys(KEYS, "first")
            assert await cache.get_many(others) == dict.fromkeys(others, "patient")

    play(scenario, nodes=1, flows=False)


def test_a_write_after_an_idle_time_is_not_taken_for_a_late_one():
    async def scenario(world):
        async with world.cache(timeout=1) as cache:
            chains = []
            for idle_s in (0, 2, 2, 30):
                await world.sleep(idle_s)
                await cache.incr("key")
                chains.append(cache.last_chain)
            assert chains == [chains[0] + number for number in range(4)], "one request per call"

    play(scenario, flows=False)


@pytest.mark.parametrize("lost_refusals", [0, 1])
def test_a_write_is_resent_if_the_estimate_of_the_clock_was_wrong(lost_refusals, monkeypatch):
    async def scenario(world):
        async with world.cache() as cache:
            await cache.incr("count")
            wall_ms_at, wrong = ClientLink.wall_ms_at, [1]
            monkeypatch.setattr(
                ClientLink, "wall_ms_at", lambda *at: wrong.pop() if wrong else wall_ms_at(*at)
            )
            if lost_refusals:
                world.drop("n*", "c*", 1.0, message="Refused", times=lost_refusals)
            assert await cache.incr("count") == await cache.get("count") == 2
            assert not wrong

    play(scenario, flows=False)


@pytest.mark.parametrize(
    "backend",
    [
        lambda: django.Cache(ADDRESS, {"OPTIONS": {"timeout": 1}}),
        lambda: flask.Cache(ADDRESS, timeout=1),
    ],
    ids=["django", "flask"],
)
def test_a_late_write_does_not_bring_back_a_deleted_session(backend):
    async def scenario(world):
        cache, failures = backend(), []

        def save_and_log_out(key):
            for _ in range(3):
                cache.add(key, "logged in")
            time.sleep(max(0, logs_out_at - time.monotonic()))
            cache.add(key, "logged in")
            time.sleep(0.1)
            try:
                cache.set(key, "saved")
            except Timeout:
                failures.append(key)
            cache.delete(key)

        logs_out_at = time.monotonic() + 1
        workers = [world.start_worker(save_and_log_out, key) for key in KEYS[:6]]
        await world.sleep(1.05)
        with world.pause("n1"):
            for worker in workers:
                await worker.wait()
        await world.sleep(2)
        assert await world.run_worker(lambda: [key for key in KEYS if cache.get(key)]) == []
        assert failures

    holds(scenario, nodes=3)


@pytest.mark.parametrize("kind", ["lock", "django"])
def test_a_late_request_leaves_no_lasting_lock(late_writes, kind):
    async def scenario(world):
        async def use(key):
            if kind == "lock":
                async with cache.lock(key, ttl=3600):
                    assert await cache.ttl(f"{key}:lock") > 3500
            else:
                lease = fixed(cache, key)
                assert await lease.acquire(0, 0)
                assert await cache.ttl(key) == math.inf
                assert await lease.release()

        async with busy_client(world) as cache:
            keys = [f"{key}:lock" for key in KEYS] if kind == "lock" else KEYS
            with world.pause("n1"):
                assert not await for_all_keys(use)
                await world.sleep(1)
            await world.sleep(1)
            assert bool(await cache.get_many(keys)) == (late_writes == "executed")
            await world.sleep(PROVISIONAL_S)
            assert await cache.get_many(keys) == {}

    play(scenario, flows=False)


@pytest.mark.usefixtures("late_writes")
def test_late_requests_do_not_touch_a_successor_with_the_same_token():
    async def scenario(world):
        async def extend(key, seconds):
            lease = await FixedLease.find(cache, key.encode(), b"token")
            assert await lease.extend(seconds, is_added=False)

        async def change_hands(key):
            if key in KEYS[::2]:
                await extend(key, 30)
            else:
                assert await leases[key].release()
                assert await fixed(cache, key, 60).acquire(0, 0)
            await extend(key, 600)

        async with busy_client(world) as cache:
            leases = {key: fixed(cache, key, 60) for key in KEYS}
            await for_all_keys(lambda key: leases[key].acquire(0, 0))
            with world.pause("n1"):
                assert not await for_all_keys(change_hands)
            await world.sleep(5)
            assert min([await cache.ttl(key) for key in KEYS]) > 500

    play(scenario, flows=False)


def test_a_distant_client_extends_a_lock_after_the_clocks_were_set_back():
    """Such a client cannot get the nodes' time."""

    async def scenario(world):
        world.delay("c*", "n*", 150, 150, both=True)
        async with world.cache() as cache:
            await cache.incr("warm-up")
            world.move_clocks(-3_600_000)
            await world.sleep(5)
            assert await fixed(cache, "job", 5).acquire(0, 0)
            lease = await FixedLease.find(cache, b"job", b"token")
            assert await lease.extend(5, is_added=True)
            await world.sleep(7)
            assert not await fixed(cache, "job").acquire(0, 0)
            await world.sleep(3)
            assert await fixed(cache, "job").acquire(0, 0)

    play(scenario, flows=False)


def test_overlapping_extensions_of_a_lock_add_up():
    async def scenario(world):
        async with world.cache() as cache:
            assert await fixed(cache, "job", 5).acquire(0, 0)
            leases = [await FixedLease.find(cache, b"job", b"token") for _ in range(3)]
            for lease, seconds in zip(leases, (100, 10, 200), strict=True):
                assert await lease.extend(seconds, is_added=True)
            assert await cache.ttl("job") == pytest.approx(315, abs=1)

    play(scenario, flows=False)


def test_an_extension_whose_answer_is_lost_is_added_once():
    async def scenario(world):
        async with world.cache() as cache:
            decide, lost = cache._decide, []

            async def lose_the_first_answer(*arguments, **options):
                outcome = await decide(*arguments, **options)
                if not lost:
                    lost.append(outcome)
                    raise Timeout("no answer")
                return outcome

            assert await fixed(cache, "job", 5).acquire(0, 0)
            with patch.object(cache, "_decide", lose_the_first_answer):
                lease = await FixedLease.find(cache, b"job", b"token")
                assert await lease.extend(100, is_added=True)
            assert lost
            assert await cache.ttl("job") == pytest.approx(105, abs=2)

    play(scenario, flows=False)


def test_a_lock_is_released_after_a_long_outage():
    async def scenario(world):
        async with busy_client(world) as cache:
            lease = fixed(cache, "job")
            assert await lease.acquire(0, 0)
            with world.partition("c*", world.nodes):
                with pytest.raises(ClusterError):
                    await lease.release()
                await world.sleep(70)
            await world.sleep(20)
            assert not await cache.exists("job")

    play(scenario, flows=False)


def django_lock(**options):
    return django.Cache(ADDRESS, {"OPTIONS": {"timeout": 1}}).lock("job", **options)


def test_a_failed_release_can_be_repeated():
    def work():
        lock = django_lock()
        assert lock.acquire()
        time.sleep(2)
        with pytest.raises(ClusterError):
            lock.release()
        time.sleep(30)
        assert not lock.locked()
        lock.release()

    async def scenario(world):
        worker = world.start_worker(work)
        await world.sleep(1)
        with world.partition("c*", world.nodes):
            await world.sleep(20)
        await worker.wait()

    holds(scenario, nodes=3)


@pytest.mark.parametrize("unreachable", [["n1", "n2", "n3"], ["n1", "n2"]])
def test_a_short_job_releases_its_lock_after_a_brief_outage(unreachable):
    def job():
        with django_lock():
            time.sleep(2)

    async def scenario(world):
        worker = world.start_worker(job)
        await world.sleep(1)
        with world.partition(unreachable, ["c1", *{"n3"}.difference(unreachable)]):
            await world.sleep(5)
        await worker.wait()
        assert not await world.run_worker(django_lock().locked)

    holds(scenario, nodes=3)


def test_a_caller_that_does_not_wait_fails_fast_without_a_quorum():
    def work():
        began = time.monotonic()
        with pytest.raises(Unavailable):
            django_lock().acquire(blocking=False)
        assert time.monotonic() - began < 1

    async def scenario(world):
        await world.crash("n2")
        await world.crash("n3")
        await world.sleep(5)
        await world.run_worker(work)

    holds(scenario, nodes=3)


@pytest.mark.parametrize("fault", ["pause", "crash", "isolate", "cut off from peers"])
def test_django_locks_work_while_one_node_fails(fault):
    async def scenario(world):
        async def use(key):
            for _ in range(3):
                lease = fixed(cache, key)
                assert await lease.acquire(0, 0)
                assert await lease.release()

        async with busy_client(world) as cache, trio.open_nursery() as nursery:
            for key in KEYS:
                nursery.start_soon(use, key)
            await world.sleep(0.002)
            if fault == "crash":
                await world.crash("n1")
            elif fault == "cut off from peers":
                world.partition("n1", ["n2", "n3"])
            else:
                getattr(world, fault)("n1")

    play(scenario, flows=False)


@pytest.mark.usefixtures("late_writes")
def test_late_hits_neither_raise_a_limit_nor_outlive_its_window():
    async def scenario(world):
        async with busy_client(world) as cache:
            limit, allowed = RateLimit(cache, "api", 2, per=10, strict=True), []

            async def hit(key):
                allowed.extend([key] * (await limit.hit(key)).is_allowed)

            with world.pause("n1"):
                assert await for_all_keys(hit)
                await world.sleep(1)
                await for_all_keys(hit)
            for _ in range(3):
                await world.sleep(0.5)
                await for_all_keys(hit)
            assert max(map(allowed.count, KEYS)) == 2
            await world.sleep(11)
            assert await cache.get_many([f"api:{key}:rate:3:60000" for key in KEYS]) == {}

    play(scenario, flows=False)
