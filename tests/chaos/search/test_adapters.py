"""The Django and Flask backends keep their promises under random faults, with any near cache."""

import logging
import time
from contextlib import suppress
from types import SimpleNamespace

import flask_caching
import pytest
from flask import Flask
from redis.exceptions import LockNotOwnedError

from chaos.search.findings import shrink
from chaos.search.trials import SeedTrial
from cluster.client import Near, django, flask
from cluster.errors import TransientError
from tests.chaos.kit.applications import player

pytestmark = pytest.mark.nightly

ADDRESS = "127.0.0.1:1"
SEEDS = 45
STALE_S = 0.3
LOCK_STALL_S = 6
"""As the manual promises."""
NEARS = (None, STALE_S, Near(shared=True))


def options_of(world):
    return {"near": NEARS[world.seed % len(NEARS)]}


def django_cache(world):
    return django.Cache(ADDRESS, {"OPTIONS": options_of(world)})


def flask_cache(world):
    return flask.Cache(ADDRESS, **options_of(world))


async def counters(world, backend):
    cache, attempts, totals, winners = backend(world), [], [], []
    increment = getattr(cache, "incr", None) or cache.inc

    def count():
        for _ in range(3):
            with suppress(TransientError):
                winners.append(cache.add("views", 0))
                attempts.append(1)
                totals.append(increment("views"))

    async with world.random_faults():
        await world.run_workers(count)
    await world.sleep(STALE_S)
    assert sum(winners) <= 1
    assert len(totals) == len(set(totals))
    assert len(totals) <= (await world.run_worker(cache.get, "views") or 0) <= len(attempts)


async def failed_writes(world, backend):
    """A process never reads a value that it has tried to replace or delete."""
    cache = backend(world)

    def write():
        for number in range(6):
            value = None if number % 3 == 2 else number
            with suppress(TransientError):
                cache.delete("session") if value is None else cache.set("session", value)
            time.sleep(1)
            with suppress(TransientError):
                assert cache.get("session") in (value, None)

    async with world.random_faults(without="crash"):
        await world.run_worker(write)


async def check_invalidation(world, db, read, invalidate):
    done = []

    def reader():
        while not done:
            with suppress(TransientError):
                announced = db.announced
                assert read() >= announced
            time.sleep(0.5)

    def writer():
        for _ in range(3):
            time.sleep(0.5)
            with suppress(TransientError):
                db.price += 1
                invalidate()
                time.sleep(STALE_S)
                db.announced = db.price

    async with world.random_faults():
        readers = [world.start_worker(reader) for _ in range(2)]
        done.append(await world.run_worker(writer))
        for worker in readers:
            await worker.wait()
    assert await world.run_worker(read) >= db.announced


async def get_or_set(world, backend):
    cache, db = backend(world), SimpleNamespace(price=0, announced=0)
    delete = cache.delete if world.seed % 2 else cache.delete_pattern
    await check_invalidation(
        world, db, lambda: cache.get_or_set("price", lambda: db.price), lambda: delete("price")
    )


async def memoize(world, backend):
    config = {"CACHE_TYPE": backend, "CACHE_ARGS": [ADDRESS], "CACHE_OPTIONS": options_of(world)}
    cache = flask_caching.Cache(Flask(__name__), config=config)
    db = SimpleNamespace(price=0, announced=0)

    @cache.memoize(timeout=300)
    def price():
        return db.price

    await check_invalidation(world, db, price, lambda: cache.delete_memoized(price))


async def lock(world, backend):
    """A lock without a timeout is lost only by a stalled holder, who is told, and never stays."""
    cache, holders, done = backend(world), [], []

    def hold():
        me, began = SimpleNamespace(was_overtaken=False), time.monotonic()
        try:
            with cache.lock("job", sleep=0.5, blocking_timeout=100):
                for each in holders:
                    each.was_overtaken = True
                holders.append(me)
                time.sleep(0.1)
                holders[:] = [each for each in holders if each is not me]
        except LockNotOwnedError:
            assert time.monotonic() - began > LOCK_STALL_S
        else:
            assert not me.was_overtaken

    def work():
        for _ in range(2):
            with suppress(TransientError):
                hold()
        done.append(1)
        while len(done) < 2:  # its background threads may still have to release the lock
            time.sleep(1)

    async with world.random_faults(without="crash"):
        await world.run_workers(work)


@pytest.mark.parametrize(
    ("scenario", "backend"),
    [
        (failed_writes, django_cache),
        (get_or_set, django_cache),
        (memoize, "cluster.client.flask.caching"),
        (lock, django_cache),
        (counters, django_cache),
        (counters, flask_cache),
        (failed_writes, flask_cache),
    ],
)
def test_no_seed_fails(scenario, backend, caplog):
    caplog.set_level(logging.CRITICAL)
    play = player(scenario, nodes=3, backend=backend)
    for seed in range(1, SEEDS + 1):
        if not (result := play(SeedTrial(seed))).has_held:
            finding = shrink(result, play)
            pytest.fail("\n".join([f"seed {seed}", finding.result.run.error, *finding.lines()]))
