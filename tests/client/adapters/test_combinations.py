"""Calls that decide something give exact results with near caches, on a cluster in trouble."""

import threading
import time
from collections import Counter

import pytest

pytest.importorskip("cachelib")
pytest.importorskip("django")

import chaos
from chaos.simulated.watch import void_members
from cluster.client import Near, django, flask
from cluster.client.blocking import connect
from cluster.client.limiting import RateLimit

pytestmark = pytest.mark.nightly

WORKERS = 3
ADDRESS = "cache:7946"
OPTIONS = {
    "data_dir": "disk",
    "memory_max_bytes": 1 << 20,
    "value_max_bytes": 64 << 10,
    "tombstone_max_bytes": 64 << 10,
}
NEAR = {"private": Near(lease=30), "shared": Near(shared=True)}


class Program:
    """One worker. All workers run the same steps at the same time, and the first one prepares."""

    def __init__(self, near, barrier, totals):
        self.cache = connect(ADDRESS, prefix="native:", near=near)
        self.flask = flask.Cache(ADDRESS, key_prefix="flask:", near=near)
        self.django = django.Cache(ADDRESS, {"KEY_PREFIX": "django", "OPTIONS": {"near": near}})
        self.meet, self.totals = barrier.wait, totals
        self.is_first = self.meet() == 0

    def redeem_codes(self):
        cache = self.cache
        ways = {
            "pop": (cache, cache.pop),
            "flask": (self.flask, self.flask.delete),
            "django": (self.django, self.django.delete),
        }
        for name, (store, redeem) in [*ways.items()] * 2:  # the second time, it was deleted before
            if self.is_first:
                store.set("code", "valid", 300)
            self.meet()
            store.get("code")  # fills the near cache
            self.meet()
            if redeem("code"):
                self.totals[name] += 1
            assert store.get("code") is None, name
            self.meet()

    def count_under_a_lock(self):
        for _ in range(2):
            with self.django.lock("sum:lock"):
                total = self.django.get("sum", 0) + 1
                self.django.set("sum", total)
                self.totals["locked"] = total

    def limit_logins(self):
        logins = RateLimit(self.cache, "logins", 5, per=600)
        for _ in range(2):
            allowed = sum(bool(logins.hit("ann")) for _ in range(3))
            self.totals["logins"] += allowed
            self.meet()
            if self.is_first:
                logins.reset("ann")
            self.meet()
            time.sleep(1.1)

    def keep_expiry(self):
        cache = self.cache
        if self.is_first:
            cache.set("visits", 0, 8)
        self.meet()
        cache.get("visits")
        cache.update("visits", lambda old: old + 1)
        self.meet()
        if self.is_first:
            assert cache.replace("visits", 0, expected_value=WORKERS)
            assert cache.get("visits") == 0
        time.sleep(8)
        assert cache.get("visits") is None

    def clear(self):
        if self.is_first:
            with self.django.lock("held") as lock, self.cache.lock("held"):
                for store, prefix in ((self.cache, [""]), (self.flask, []), (self.django, [])):
                    store.set("page", "text", 300)
                    assert store.add("flag", "text", 300)
                    assert (store.get("page"), store.get("flag")) == ("text", "text")
                    store.clear(*prefix)
                    assert (store.get("page"), store.get("flag")) == (None, None)
                assert lock.owned()
        self.meet()

    def count_in_a_flood(self):
        for number in range(4):
            total = self.cache.incr("count")
            assert self.cache.get("count") >= total
            self.totals["count"] = max(total, self.totals["count"])
            if self.totals["is_full"] and self.is_first:
                flood(self.cache, number)


def flood(cache, number):
    for batch in range(4):
        cache.set_many({f"page:{number}:{batch}:{each}": "x" * 8000 for each in range(12)})
        time.sleep(0.3)


def run(near, barrier, totals):
    program = Program(near, barrier, totals)
    program.redeem_codes()
    program.count_under_a_lock()
    program.limit_logins()
    program.keep_expiry()
    program.clear()
    program.count_in_a_flood()


async def full_cache(world, totals):
    def fill():
        with connect(ADDRESS) as cache:
            for number in range(3):
                flood(cache, number)
            assert len([*cache.keys("page:")]) < 144, "some were evicted"

    totals["is_full"] = 1
    await world.run_worker(fill)


async def slow_disks(world, _totals):
    for node in world.nodes:
        world.slow_disk(node, 20)


async def hung_disk(world, _totals):
    world.hang_disk("n2")


async def distant_node(world, _totals):
    world.delay("n2", "*", low_ms=110, high_ms=110)
    world.delay("*", "n2", low_ms=110, high_ms=110)
    await world.sleep(5)


async def void_member(world, _totals):
    world.full_disk("n3")
    await world.sleep(45)
    async with world.cache() as cache:
        await cache.delete_many(map(str, range(1000)))
    for _ in range(300):
        if void_members(world.cluster):
            return
        await world.sleep(1)
    pytest.fail("no member became void")


@pytest.mark.parametrize("near", NEAR)
@pytest.mark.parametrize("trouble", [full_cache, slow_disks, hung_disk, distant_node, void_member])
@chaos.test(seeds=1, options=OPTIONS)
async def test_results_are_exact(world, trouble, near):
    totals = Counter()
    await trouble(world, totals)
    await world.run_workers(run, NEAR[near], threading.Barrier(WORKERS), totals, count=WORKERS)
    del totals["is_full"]
    assert totals == {"pop": 2, "flask": 2, "django": 2, "locked": 6, "logins": 10, "count": 12}
