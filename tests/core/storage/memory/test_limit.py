"""The memory limit of a node: which writes have room, by their origin and their growth."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.messages.operations import Origin
from cluster.core.storage import record as rec
from cluster.core.storage.clock import stamp
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.memory.limit import MemoryLimit, make_memory_limit, make_table
from cluster.core.storage.table import RECORD_OVERHEAD_BYTES, RecordTable

KEYS = [b"key %d" % number for number in range(12)]
LIMIT = 10_000
BACKGROUND_ORIGINS = (Origin.HINT, Origin.REPAIR, Origin.TRANSFER)


def record(hlc, size=100, expiry_ms=0):
    return rec.make(stamp(hlc, 1), b"\x01" + bytes(size), expiry_ms)


def full(bytes_held, evicts=False):
    """Return a table with about this many bytes, of keys `0`, `1` ..., and its memory limit."""
    table = RecordTable(256)
    while table.held_bytes < bytes_held:
        table.apply_many([b"%d" % len(table)], [record(1)])
    return table, MemoryLimit(table, LIMIT, evicts=evicts)


def test_everything_is_taken_below_the_limit():
    _, memory_limit = full(LIMIT - 1000)
    for origin in Origin:
        assert memory_limit.has_room_for([b"new"], [record(1)], origin)
    assert memory_limit.refusals.value == 0


def test_a_full_node_without_eviction_refuses_only_client_writes():
    _, memory_limit = full(LIMIT)
    assert not memory_limit.has_room_for([b"new"], [record(1)], Origin.CLIENT)
    assert memory_limit.refusals.value == 1
    assert all(
        memory_limit.has_room_for([b"new"], [record(1)], origin) for origin in BACKGROUND_ORIGINS
    )


def test_an_evicting_node_accepts_client_writes_at_its_memory_limit():
    _, memory_limit = full(LIMIT, evicts=True)
    assert memory_limit.has_room_for([b"new"], [record(1)], Origin.CLIENT)


def test_each_write_of_a_client_is_judged_beside_those_that_have_begun():
    """`admit` returns the positions of the writes that may begin."""
    table, memory_limit = full(LIMIT - 2000)
    names = [b"large", b"0", b"small", b"other"]
    records = [record(2, size) for size in (1200, 100, 50, 1200)]
    assert memory_limit.admit([b"first"], records[:1]) == range(1)
    assert memory_limit.admit(names, records) == [1, 2], "no second large value has room"
    assert memory_limit.refusals.value == 1
    memory_limit.begun = 0
    assert memory_limit.admit(names[:3], records[:3]) == range(3)
    assert table.held_bytes + memory_limit.begun <= LIMIT


@pytest.mark.parametrize("origin", list(Origin))
@pytest.mark.parametrize("evicts", [True, False])
def test_beyond_the_upper_limit_nothing_is_taken_that_makes_it_larger(origin, evicts):
    _, memory_limit = full(room_max := LIMIT * 11 // 10, evicts)
    assert memory_limit.hard_max == room_max
    assert not memory_limit.has_room_for([b"new"], [record(1)], origin)
    assert not memory_limit.has_room_for([b"new"], [rec.tombstone(stamp(1, 1))], origin)


@pytest.mark.parametrize("held", [LIMIT, LIMIT * 11 // 10, LIMIT * 2])
def test_a_write_that_needs_no_more_memory_is_always_accepted(held):
    table, memory_limit = full(held)
    assert memory_limit.has_room_for([b"0"], [rec.tombstone(stamp(9, 1))], Origin.CLIENT), (
        "a delete"
    )
    assert memory_limit.has_room_for([b"0"], [record(9, 100)], Origin.CLIENT), (
        "another value of that length"
    )
    assert memory_limit.has_room_for([b"0"], [table.get(b"0")], Origin.CLIENT), "a repeat"
    # The new key needs more than the other one frees, so this fits only below the hard limit.
    assert memory_limit.has_room_for([b"0", b"x"], [record(9, 0), record(9, 0)], Origin.REPAIR) is (
        held == LIMIT
    )
    small = record(9, 0)
    table.apply_many([b"0"], [small])
    assert memory_limit.has_room_for(
        [b"0"], [rec.expiry_marker(record(10, 0, 5))], Origin.REPAIR
    ), "an early end"
    assert memory_limit.has_room_for([b"0"], [record(1, 100)], Origin.CLIENT), (
        "an older one that changes nothing"
    )


def test_a_delete_of_what_is_not_there_is_taken_up_to_the_upper_limit():
    _, memory_limit = full(LIMIT)
    assert memory_limit.has_room_for([b"new"], [rec.tombstone(stamp(9, 1))], Origin.CLIENT)
    both = [rec.tombstone(stamp(9, 1)), record(9)]
    assert not memory_limit.has_room_for([b"new", b"newer"], both, Origin.CLIENT)


writes = st.lists(
    st.tuples(
        st.sampled_from(KEYS),
        st.one_of(
            st.builds(record, st.integers(1, 9), st.integers(0, 400), st.sampled_from([0, 5, 7])),
            st.builds(lambda hlc: rec.tombstone(stamp(hlc, 1)), st.integers(1, 9)),
            st.builds(lambda hlc: rec.expiry_marker(record(hlc, 0, 5)), st.integers(1, 9)),
        ),
        st.sampled_from(list(Origin)),
    ),
    max_size=40,
)


@pytest.mark.slow
@given(writes, st.booleans())
def test_the_upper_limit_is_never_passed_but_by_ending_something(some, evicts):
    table = RecordTable(256)
    memory_limit = MemoryLimit(table, 2_000, evicts=evicts)
    for key, written, origin in some:
        before = table.held_bytes
        if memory_limit.has_room_for([key], [written], origin):
            grows = table.growth([key], [written])
            table.apply_many([key], [written])
            assert table.held_bytes - before <= max(grows, rec.EXPIRY_BYTES)
        recounted = sum(
            RECORD_OVERHEAD_BYTES + len(key) + len(held)
            for number in range(256)
            for key, held in table.partition(number).items()
        )
        assert table.held_bytes == recounted
        assert table.held_bytes <= memory_limit.hard_max + rec.EXPIRY_BYTES * len(KEYS)


@pytest.mark.slow
@given(writes)
def test_growth_is_what_merging_adds(some):
    table = RecordTable(256)
    for key, written, _ in some:
        grows, before = table.growth([key], [written]), table.held_bytes
        table.apply_many([key], [written])
        added = table.held_bytes - before
        assert grows == added or (grows == 0 < added <= rec.EXPIRY_BYTES)


def test_without_a_limit_there_is_no_room_and_nothing_is_counted():
    assert type(make_table(256, 0, evicts=True)) is RecordTable
    assert type(make_table(256, 1 << 20, evicts=False)) is RecordTable
    assert type(make_table(256, 1 << 20, evicts=True)) is EvictingTable
    table = RecordTable(256)
    assert make_memory_limit(table, 0, evicts=True) is None
    assert make_memory_limit(table, 5, evicts=False).bytes_max == 5


@pytest.mark.slow
def test_counts_are_exact_after_many_writes():
    table, rng = RecordTable(256), random.Random(3)
    for hlc in range(1, 3000):
        key = b"%d" % rng.randrange(100)
        table.apply(key, record(hlc, rng.randrange(50), rng.choice([0, 0, hlc])))
        table.expire(rng.randrange(3000), 100)
    statistics = table.statistics()
    assert table.held_bytes == statistics.bytes + RECORD_OVERHEAD_BYTES * statistics.records


def test_only_an_undersized_node_stays_behind_and_only_while_it_refuses():
    memory_limit = MemoryLimit(RecordTable(256), 1000, evicts=True)
    memory_limit.refusals.value += 1
    assert not memory_limit.stays_behind(0.0)
    memory_limit.set_undersized(True)
    assert memory_limit.stays_behind(1.0)
    assert not memory_limit.stays_behind(60.0)
