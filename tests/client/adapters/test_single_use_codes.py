"""A single-use code has at most one winner under faults, through `pop` and a framework's delete."""

import time
from collections import Counter
from contextlib import suppress

import pytest

pytest.importorskip("cachelib")

import chaos
from cluster.client import flask
from cluster.client.blocking import connect
from cluster.errors import TransientError, Unavailable

pytestmark = pytest.mark.slow

CODES = [f"code{number}" for number in range(8)]


def issue():
    with connect("cache:7946") as cache:
        cache.set_many({f"shop:{code}": "valid" for code in CODES})


def redeem(winners, failed):
    backend = flask.Cache("cache:7946", key_prefix="shop:")
    cache = connect("cache:7946", prefix="shop:", required=False)
    for number, code in enumerate([*CODES, "invented"]):
        time.sleep(0.1 - time.time() % 0.1)  # all workers try a code at once
        failed[code] += 1
        with suppress(TransientError):
            if backend.delete(code) if number % 2 else cache.pop(code):
                winners[code] += 1
            failed[code] -= 1


@chaos.test(seeds=3)
async def test_a_code_has_one_winner_unless_a_call_fails(world):
    winners, failed = Counter(), Counter()
    await world.run_worker(issue)
    async with world.random_faults():
        await world.run_workers(redeem, winners, failed, count=3)
    assert not winners["invented"]
    for code in CODES:
        assert winners[code] == 1 or (winners[code] == 0 and failed[code])


@chaos.test(seeds=1)
async def test_a_delete_succeeds_while_any_one_node_hangs(world):
    def delete(code, paused):
        backend = flask.Cache("cache:7946", key_prefix="shop:")
        while not paused:  # an idle client would probe the node first
            backend.get(code)
            time.sleep(0.1)
        return backend.delete(code), backend.get(code)

    for node in world.nodes:
        await world.run_worker(issue)
        paused = []
        workers = [world.start_worker(delete, code, paused) for code in CODES[:4]]
        await world.sleep(0.5)
        paused.append(world.pause(node))
        assert [await worker.wait() for worker in workers] == [(True, None)] * len(workers)
        world.resume(node)


@chaos.test(seeds=1)
async def test_a_delete_at_level_one_removes_the_value_without_a_majority(world):
    def log_out():
        backend = flask.Cache("cache:7946", consistency="ONE")
        backend.set("session", "ann")
        with pytest.raises(Unavailable, match="the value was deleted"):
            backend.delete("session")
        return backend.get("session")

    await world.crash("n2")
    await world.crash("n3")
    await world.sleep(10)
    assert await world.run_worker(log_out) is None
