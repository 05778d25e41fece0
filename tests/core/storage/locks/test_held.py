"""Locks are spared in a tenth of the memory, the smallest kinds and groups first."""

import random

import pytest

from cluster.core.replicator.eviction.registers import UNDER_WAY_MAX
from cluster.core.replicator.eviction.victims import VictimSampler
from cluster.core.replicator.paxos.locks import noted
from cluster.core.storage import record as rec
from cluster.core.storage.clock import ballot, stamp
from cluster.core.storage.memory.limit import make_table
from cluster.core.storage.table import RECORD_OVERHEAD_BYTES, RecordTable
from cluster.core.types import COUNTER_BITS

LIMIT = 100_000
NOW_MS = 1_700_000_000_000
TOKEN = b"\x01" + b"t" * 32
DAY_S = 86_400


def store(table, name, count, ttl_s, body=TOKEN, *, at_ms=NOW_MS):
    """Store values as `add` does. Returns their keys: `name` with a number for its `%d`."""
    added = rec.make(ballot(at_ms << COUNTER_BITS, 1), body, at_ms + ttl_s * 1000)
    lock = rec.rewritten_as(noted(added, is_lock=True), rec.stamp_of(added))
    keys = [name % number for number in range(count)]
    table.apply_many(keys, [lock] * count)
    return set(keys)


def pages_in(table, count=3):
    """Store ordinary values, which are no locks, and return their keys."""
    keys = [b"page %d" % number for number in range(count)]
    table.apply_many(keys, [rec.make(stamp(1 << COUNTER_BITS, 1), b"\x01page")] * count)
    return set(keys)


def sampler(table, under_way=()):
    return VictimSampler(
        table, table.popularity, random.Random(1), lambda *_: True, under_way, LIMIT
    )


def drawn(table):
    """Return the keys that eviction may choose from."""
    return sampler(table).some(range(table.partitions), 10_000).keys()


def kinds_in(table):
    return {kind for kind, _ in table.locks.unspared(0)}


@pytest.fixture
def table():
    return make_table(64, LIMIT, evicts=True)


@pytest.mark.parametrize(
    ("ttl_s", "body"),
    [
        pytest.param(14 * DAY_S, TOKEN, id="sessions"),
        pytest.param(120, TOKEN, id="twice the ttl"),
        pytest.param(30, TOKEN, id="half the ttl"),
        pytest.param(60, b"\x011", id="the same ttl and a shorter value"),
    ],
)
def test_a_flood_competes_with_other_values_and_held_locks_do_not(table, ttl_s, body):
    pages = pages_in(table)
    store(table, b"job %d", 20, 60)
    store(table, b"seen %03d", 20, ttl_s, body)
    assert drawn(table) == pages
    flood = store(table, b"seen %03d", 100, ttl_s, body)
    assert drawn(table) == pages | flood


@pytest.mark.parametrize(
    ("lock", "flood"),
    [
        pytest.param((b":1:lock:job %d", 300, b"\x011"), (300, b"\x011"), id="Django"),
        pytest.param((b"lock:job %d", 60, TOKEN), (60, TOKEN + b"----"), id="redis-py"),
        pytest.param((b"lock:job %d", 600, TOKEN), (900, TOKEN), id="ten minutes beside fifteen"),
    ],
)
def test_locks_of_another_length_outlive_a_flood_of_their_kind(table, lock, flood):
    name, ttl_s, body = lock
    others = pages_in(table) | store(table, b"seen:%036d", 100, *flood)
    others |= store(table, b"session:%032d", 80, 14 * DAY_S)
    store(table, name, 20, ttl_s, body)
    assert drawn(table) == others


def test_a_kind_that_fits_is_spared_before_the_smaller_groups_of_a_flood(table):
    locks = store(table, b"job %03d", 20, 60)
    for digits in range(1, 100):
        store(table, b"%%0%dd" % digits, 3, DAY_S)
    assert drawn(table).isdisjoint(locks)


def test_a_second_flood_that_just_fits_leaves_room_for_locks_in_the_kind_of_the_first(table):
    store(table, b"seen:%036d", 100, 60)
    locks = store(table, b"job %d", 10, 60)
    for count in range(60):
        store(table, b"session %02d", count, DAY_S)
        assert drawn(table).isdisjoint(locks)


def test_locks_compete_like_a_flood_that_is_of_their_group(table):
    locks, flood = store(table, b"lock %03d", 5, 60), store(table, b"seen %03d", 100, 60)
    everything = pages_in(table) | locks | flood
    assert drawn(table) == everything


def test_many_small_kinds_have_no_more_than_the_share_together(table):
    pages_in(table)
    locks = set().union(*(store(table, b"%d %%d" % at, 10, 1 << at) for at in range(20)))
    spared = locks - drawn(table)
    spared_bytes = sum(RECORD_OVERHEAD_BYTES + len(key + table.get(key)) for key in spared)
    assert LIMIT // 20 < spared_bytes <= LIMIT // 10


def test_leases_are_never_drawn_and_take_nothing_of_the_share(table):
    pages = pages_in(table)
    store(table, b"%d:lock", 100, 60, rec.lease_body(7))
    store(table, b"job %d", 20, 60, rec.lease_body(7))
    assert drawn(table) == pages


def test_django_locks_are_never_drawn_whatever_their_keys(table):
    pages = pages_in(table)
    store(table, b"job %d", 200, 60, b"\x01" + rec.FIXED_LEASE_PREFIX + b"token")
    assert drawn(table) == pages


def test_locks_are_spared_also_if_nothing_else_can_go(table):
    store(table, b"%d:lock", 100, 60, rec.lease_body(7))
    store(table, b"job %d", 2, 60)
    assert not drawn(table)


def test_locks_count_no_more_however_they_end(table):
    """Of five kinds, one expires, one is replaced and removed, one is deleted, two are dropped."""
    loaded = RecordTable(table.partitions)
    for ttl_s in (1, 10, 100, 1_000, 10_000):
        store(loaded, b"%d %%d" % ttl_s, 20, ttl_s)
    table.take_over(loaded)
    assert len(kinds_in(table)) == 5
    table.expire(NOW_MS + 1_000, 1_000)
    for key in store(table, b"10 %d", 20, DAY_S, at_ms=NOW_MS + 1):
        table.remove(key)
    deleted = [b"100 %d" % number for number in range(20)]
    table.apply_many(deleted, [rec.tombstone(ballot(NOW_MS + 1 << COUNTER_BITS, 1))] * 20)
    assert len(kinds_in(table)) == 2
    for partition in range(table.partitions):
        table.drop(partition)
    table.free_dropped(1_000)
    assert not kinds_in(table)
    assert not any(table.locks.counts)


def test_popular_values_do_not_go_in_place_of_registers_that_have_to_wait(table):
    unread, *popular = sorted(pages_in(table, 6))
    store(table, b"seen %d", 100, DAY_S)
    table.get_many(popular * 30)
    busy = sampler(table, under_way=[b"%d" % number for number in range(UNDER_WAY_MAX)])
    victims = busy.victims(range(table.partitions), 16, NOW_MS + 5_000)
    assert [key for key, _ in victims] == [unread]
