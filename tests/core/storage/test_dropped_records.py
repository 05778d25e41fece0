"""Replicas that are dropped leave nothing behind, and their memory is freed in small steps."""

import random

import pytest

from cluster.core.replicator.paxos.acceptor import Acceptor
from cluster.core.storage.clock import ballot, stamp
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.memory.popularity import Popularity
from cluster.core.storage.promises import Promises
from cluster.core.storage.record import make, tombstone
from cluster.core.storage.table import RecordTable
from cluster.core.types import hash_of, partition_shift

PARTITIONS = 256
SHIFT = partition_shift(PARTITIONS)
KEYS = [b"key %d" % number for number in range(2_000)]


def record_of(rng, number):
    """Return a value that may expire, or a tombstone, of an ordinary key or a register."""
    at = rng.choice((stamp, ballot))(1000 + number, 7)
    if rng.random() < 0.2:
        return tombstone(at)
    return make(at, b"\x01" + b"v" * rng.randrange(50), rng.choice((0, 0, 50, 10_000)))


def state_of(table):
    """Return everything that a table reports about its partitions."""
    table.digests.refresh(iter(range(PARTITIONS)), 1 << 30)
    return (
        [dict(table.partition(each)) for each in range(PARTITIONS)],
        table.digests.roots(range(PARTITIONS)),
        [table.retired_registers.in_partition(each) for each in range(PARTITIONS)],
        table.statistics(),
        table.held_bytes,
        table.next_sweep_ms(),
        table.expiring,
    )


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_a_table_that_dropped_partitions_is_as_if_it_never_had_them(seed):
    rng = random.Random(seed)
    gone = frozenset(rng.sample(range(PARTITIONS), 100))
    table, other = RecordTable(PARTITIONS), RecordTable(PARTITIONS)
    for number, key in enumerate(KEYS):
        record = record_of(rng, number)
        is_retired = rng.random() < 0.1
        for each in (table, other):
            if each is table or hash_of(key) >> SHIFT not in gone:
                each.apply(key, record)
                if is_retired:
                    each.retire_record(key)
    for partition in gone:
        table.drop(partition)
    assert len(table) == len(other)
    assert table.statistics().bytes > other.statistics().bytes, "it takes memory still"
    while table.free_dropped(100):
        pass
    assert state_of(table) == state_of(other)
    key = next(each for each in KEYS if hash_of(each) >> SHIFT in gone)
    for each in (table, other):
        each.apply(key, make(stamp(1, 1), b"\x01older"))
    assert state_of(table) == state_of(other), "and what is older comes in anew"


def test_dropping_a_partition_changes_only_its_own_removal_count():
    table = RecordTable(PARTITIONS)
    before = list(table.removals)
    table.drop(3)
    assert table.removals[3] != before[3]
    assert table.removals[4] == before[4]


def test_dropping_a_partition_clears_its_eviction_watermarks():
    table = EvictingTable(Popularity(1024), PARTITIONS, slots=4)
    table.watermarks.raise_for(b"key", tombstone(stamp(50, 1)))
    table.drop(hash_of(b"key") >> SHIFT)
    assert table.watermarks.marker_for(b"key") == b""
    assert table.apply(b"key", make(stamp(10, 1), b"\x01v")) is None, "an older record is accepted"


def test_promises_go_with_the_replica():
    table = RecordTable(PARTITIONS)
    promises = Promises(table)
    acceptor = Acceptor(table, promises)
    high, gone = ballot(900, 1), hash_of(b"key") >> SHIFT
    other = next(each for each in KEYS if hash_of(each) >> SHIFT != gone)
    acceptor.recover([(b"key", high), (other, high)], [(gone, ballot(800, 1))])
    acceptor.drop({gone})
    assert acceptor.promise_and_record(b"key") == (b"", b"")
    assert acceptor.promise_and_record(other) == (high, b"")
