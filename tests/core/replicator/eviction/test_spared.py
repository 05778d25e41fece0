"""Which values are evicted last, because they may be counters or locks."""

import random

import msgpack
import pytest

from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.eviction.spared import SparedGroups
from cluster.core.storage import record as rec
from cluster.core.storage.clock import ballot, cached_stamp, stamp
from cluster.core.storage.table import RecordTable
from cluster.core.types import COUNTER_BITS

NOW_MS = 1_700_000_000_000
PLAIN, REGISTER = stamp(NOW_MS << COUNTER_BITS, 1), ballot(NOW_MS << COUNTER_BITS, 1)


def value(at, text, ttl_s=0):
    return rec.make(at, b"\x01" + text, NOW_MS + 1000 * ttl_s if ttl_s else 0)


KINDS = {
    "page": value(PLAIN, bytes(2000), 300),
    "loaded": rec.rewritten_as(value(cached_stamp(REGISTER), b"title", 600), REGISTER),
    "lasting page": value(PLAIN, bytes(2000)),
    "hash": rec.make(PLAIN, b"\x03" + msgpack.packb({b"views": bytes(200)}), NOW_MS + 300_000),
    "dict": rec.make(PLAIN, b"\x03" + msgpack.packb({"views": bytes(200)}), NOW_MS + 300_000),
    "flag": value(PLAIN, b"on"),
    "start value": value(PLAIN, b"1000"),
    "lock": value(REGISTER, b"token", 600),
    "result": value(REGISTER, b"title", 300),
    "session": value(REGISTER, b"data", 1_209_600),
}
CACHED = {"page", "loaded", "dict"}


def evictable(counts, *, partitions=16, are_registers_blocked=False):
    table = RecordTable(partitions)
    for kind, count in counts.items():
        keys = [b"%b %d" % (kind.encode(), number) for number in range(count)]
        table.apply_many(keys, [KINDS[kind]] * count)
    spared = SparedGroups(BatchTime(), table, lambda *_: not are_registers_blocked)
    spared.refresh()
    return {kind for kind in counts if spared.may_evict(b"key", KINDS[kind])}


@pytest.mark.parametrize("flood", KINDS)
def test_a_flood_of_one_kind_leaves_the_other_kinds_spared(flood):
    assert evictable(dict.fromkeys(KINDS, 3) | {flood: 600}) == CACHED | {flood}


def test_spared_values_may_take_half_of_the_memory():
    assert evictable({"page": 50, "session": 500, "lock": 100}) == {"page"}
    assert evictable({"page": 50, "session": 700, "lock": 100}) == {"page", "session"}


def test_registers_that_cannot_be_evicted_do_not_count_as_evictable_memory():
    counts = {"loaded": 600, "flag": 200, "start value": 5}
    assert evictable(counts) == {"loaded"}
    assert evictable(counts, are_registers_blocked=True) == {"loaded", "flag"}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_a_sample_of_a_large_table_spares_a_small_group_and_exposes_a_large_one(seed):
    rng = random.Random(seed)
    pages = rng.randrange(100, 1_000)
    counts = {"page": pages, "session": 30 * pages, "start value": 2 * pages}
    assert evictable(counts, partitions=rng.choice((1, 16, 1024))) == {"page", "session"}
