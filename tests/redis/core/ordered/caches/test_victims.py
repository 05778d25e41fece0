"""Which keys a cache evicts, and what that leaves in its rows."""

import random
from itertools import batched
from types import SimpleNamespace
from unittest.mock import Mock, patch

import pytest

from cluster.core.log.memory import RowMemory
from cluster.core.log.table import RowTable
from cluster.redis.core.ordered.caches.eviction import STEP_ROWS, CacheEviction
from cluster.redis.core.ordered.caches.shares import share_of
from cluster.redis.core.ordered.caches.victims import VICTIMS_MAX, can_shrink
from cluster.redis.core.ordered.commands import layout
from cluster.redis.core.ordered.runtime.counts import OrderedCounts
from tests.measure.ordered.caches import CoreCache, hit_rates
from tests.redis.core.ordered.commands.run import Store

LONG_KEY = "k" * 2_000
WRITES = [
    ["SET {} 1"],
    ["SET {} 1 EX 100"],
    ["SET {} 1 PX 1"],
    [f"SET {{}} {'v' * 600} EX 100"],
    [f"SET {LONG_KEY}{{}} 1"],
    ["RPUSH {}" + " v" * 40, "EXPIRE {} 100"],
    ["ZADD {} 1 a 2 b"],
    ["HSET {} f 1 g 2", "HEXPIRE {} 100 FIELDS 1 f"],
    ["HSET {} f 1", "HPEXPIRE {} 1 FIELDS 1 f"],
    ["XADD {} 1-1 f v", "XGROUP CREATE {} group 0"],
]


def clean(store):
    while store.view().upkeep(1_000, []):
        store.rows.keep()


@pytest.mark.parametrize("seed", range(5))
def test_evicting_a_key_leaves_the_same_rows_as_deleting_it(seed):
    rng, cache, twin = random.Random(seed), CoreCache(0), Store()
    for number in range(60):
        for line in rng.choice(WRITES):
            assert cache(line.format(number)) == twin(line.format(number))
    cache.wall_ms = twin.wall_ms = cache.wall_ms + 10
    while cache.dbsize():
        view = cache.view()
        evicted = view.evict(cache.rows.victims(rng.randint(1, 5)))
        assert twin("DEL", *view.changed) == len(evicted)
        if rng.random() < 0.1:
            clean(cache)
            clean(twin)
            assert cache.dump() == twin.dump()
    clean(cache)
    assert not can_shrink(cache.rows.table)
    assert cache.dump().keys() == {layout.LAST_ID}


def test_the_keys_of_the_present_commit_go_last():
    cache = CoreCache(10)
    cache.mset({b"old%d" % number: b"1" for number in range(9)})
    for _ in range(20):
        cache.mget([b"old%d" % number for number in range(9)])
    cache.mset({b"new": b"1", b"newer": b"1"})
    assert cache("EXISTS new newer") == 2


def test_a_choice_reads_a_bounded_sample():
    cache = CoreCache(2_000)
    cache.mset({b"%d" % number: b"1" for number in range(2_000)})
    assert len(cache.rows.victims(10**6)) == VICTIMS_MAX


@pytest.mark.parametrize("keys", [10_000, pytest.param(1_000_000, marks=pytest.mark.nightly)])
def test_a_commit_reads_and_changes_few_rows_although_the_share_has_halved(keys):
    cache = CoreCache(keys)
    for numbers in batched(range(keys), 100_000, strict=False):
        cache.mset({b"%d" % number: b"1" for number in numbers})
    rows, host = cache.rows, SimpleNamespace(memory=RowMemory(), counts=OrderedCounts())
    replica = SimpleNamespace(database=17, cache_bytes_max=rows.table.memory_bytes // 2)
    replication = SimpleNamespace(followers={}, disk_shortage=lambda: None)
    eviction = CacheEviction(rows, replica, replication, Mock(), host)
    for _ in range(2):
        assert eviction.is_due
        with patch.object(RowTable, "block", autospec=True, side_effect=RowTable.block) as reads:
            eviction.step(cache.view(), clean=Mock())
        assert STEP_ROWS <= rows.mark() <= STEP_ROWS + 2 * VICTIMS_MAX
        assert reads.call_count < STEP_ROWS / 2
        rows.keep()
        assert not eviction.is_owed, "commands are answered between the steps"
        eviction.end_commit()
    assert cache.dbsize() + host.counts.evicted == keys


@pytest.mark.slow
def test_the_hit_rate_is_within_five_points_of_redis():
    """The rates of Redis 8 are from `python -m tests.measure.ordered.caches --keys 1000`."""
    of_redis = {"steady": 59.7, "failover": 60.2, "other keys": 45.6, "after other keys": 51.2}
    rates = hit_rates(CoreCache(912), 1_000)
    assert all(rates[phase] > rate - 5 for phase, rate in of_redis.items()), rates


@pytest.mark.parametrize(
    ("others", "share"), [([], 90), ([10], 80), ([90], 45), ([80, 10], 40), ([50, 50], 30)]
)
def test_a_cache_gets_what_the_others_leave_but_at_least_an_equal_share(others, share):
    assert share_of(90, others) == share
