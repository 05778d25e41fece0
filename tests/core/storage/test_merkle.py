"""Digests are always the same as if computed from the current records, whatever happened before."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.core.storage import record as r
from cluster.core.storage.clock import stamp
from cluster.core.storage.merkle import (
    ATTENTION,
    BURST_KEYS,
    FAN_OUT,
    FEW_KEYS,
    LEAVES,
    REBUILD_RECORDS,
    packed,
)
from cluster.core.storage.table import DELETED_TOGETHER_MIN, RecordTable
from cluster.core.types import COUNTER_BITS, hash_of, partition_shift
from tests.core.anti_entropy.digests import fold

PARTITIONS = 4
GOLDEN = 1326309498256069403
KEYS = [b"key %d" % number for number in range(10)]

STAMPS = st.builds(stamp, st.integers(1, 6), st.integers(1, 2))
RECORDS = st.one_of(
    st.builds(r.tombstone, STAMPS),
    st.builds(
        lambda stamped, value, expiry: r.make(stamped, b"\x01" + value, expiry),
        STAMPS,
        st.binary(max_size=2),
        st.sampled_from([0, 0, 5, 9]),
    ),
)
BATCHES = st.lists(st.tuples(st.sampled_from(KEYS), RECORDS), max_size=6)
DELETES = st.builds(
    lambda keys, record: [(key, record) for key in keys],
    st.lists(st.sampled_from(KEYS), min_size=DELETED_TOGETHER_MIN, max_size=20),
    st.builds(r.tombstone, STAMPS),
)
STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("apply"), BATCHES),
        st.tuples(st.just("apply"), DELETES),
        st.tuples(st.just("remove"), st.sampled_from(KEYS)),
        st.tuples(st.just("expire"), st.integers(1, 10)),
        st.tuples(st.just("burst"), st.none()),
        st.tuples(st.just("calm"), st.none()),
        st.tuples(st.just("refresh"), st.integers(1, 8)),
    ),
    max_size=12,
)


def all_leaves(table):
    fold(table)
    assert not table.digests.stale
    return [
        leaf
        for partition in range(table.partitions)
        for inner in range(FAN_OUT)
        for leaf in table.digests.leaves(partition, inner)
    ]


def burst(table):
    """Announce so many writes that changes only mark their partitions as stale from now on."""
    for _ in range(ATTENTION):
        table.digests.begin(10 * BURST_KEYS)
        table.digests.check_burst()
    assert table.digests.in_burst


def play(steps):
    table = RecordTable(PARTITIONS)
    for what, argument in steps:
        if what == "apply":
            table.apply_many([key for key, _ in argument], [record for _, record in argument])
        elif what == "remove" and table.get(argument) is not None:
            table.remove(argument)
        elif what == "expire":
            table.expire(argument, 1000)
        elif what == "burst":
            burst(table)
        elif what == "calm":
            table.digests.check_burst()
        elif what == "refresh":
            table.digests.refresh(iter(range(PARTITIONS)), argument)
    return table


def contents(table):
    return {k: v for number in range(table.partitions) for k, v in table.partition(number).items()}


def built_from(records, partitions=PARTITIONS):
    table = RecordTable(partitions)
    for key, record in records.items():
        table.apply(key, record)
    return table


@pytest.mark.swarm
@settings(max_examples=300, deadline=None)
@given(STEPS)
def test_digests_are_those_of_a_table_built_from_what_is_held(steps):
    """Also, roots and inner digests are the XOR of the leaves below them."""
    table = play(steps)
    assert all_leaves(table) == all_leaves(built_from(contents(table)))
    xor_of_leaves = 0
    for leaf in all_leaves(table):
        xor_of_leaves ^= leaf
    roots = [table.digests.root(each) for each in range(PARTITIONS)]
    xor_of_roots = 0
    for root in roots:
        xor_of_roots ^= root
    assert xor_of_roots == xor_of_leaves
    for partition in range(PARTITIONS):
        for number, inner in enumerate(table.digests.inner(partition)):
            below = 0
            for leaf in table.digests.leaves(partition, number):
                below ^= leaf
            assert below == inner


@pytest.mark.swarm
@settings(max_examples=200, deadline=None)
@given(
    st.dictionaries(st.sampled_from(KEYS), st.lists(RECORDS, min_size=1, max_size=3)), st.randoms()
)
def test_equal_tables_have_equal_roots_whatever_the_order_of_arrival(writes, rng):
    items = [(key, record) for key, records in writes.items() for record in records]
    first = play([("apply", items)])
    rng.shuffle(items)
    second = play([("apply", items[:3]), ("burst", None), ("apply", items[3:]), ("apply", items)])
    assert contents(first) == contents(second)
    assert all_leaves(first) == all_leaves(second)


@pytest.mark.slow
@settings(max_examples=100, deadline=None)
@given(STEPS, st.sampled_from(KEYS))
def test_one_difference_shows_in_exactly_one_leaf(steps, key):
    first, second = play(steps), play(steps)
    second.apply(key, r.make(stamp(9, 9), b"\x01new"))
    pairs = enumerate(zip(all_leaves(first), all_leaves(second), strict=True))
    assert [at for at, (one, other) in pairs if one != other] == [
        second.digests.leaf_of(hash_of(key))
    ]


def test_a_record_counts_the_same_after_it_let_its_value_go():
    table = RecordTable(PARTITIONS)
    table.apply(b"k", r.make(stamp(1, 1), b"\x01v", 5))
    before = all_leaves(table)
    assert table.expire(10, 100) == 1
    assert all_leaves(table) == before


def test_all_removed_is_as_if_nothing_had_been():
    table = built_from({key: r.make(stamp(1, 1), b"\x01v") for key in KEYS})
    for key in KEYS:
        table.remove(key)
    assert all_leaves(table) == [0] * PARTITIONS * LEAVES
    statistics = table.statistics()
    assert (statistics.records, statistics.bytes) == (0, 0)


def test_the_digest_of_a_version_never_changes():
    """Nodes of neighbouring releases compare these digests."""
    table = RecordTable(256)
    table.apply(b"key", r.make(stamp(7 << COUNTER_BITS, 9), b"\x01value"))
    partition = hash_of(b"key") >> partition_shift(256)
    assert table.digests.root(partition) == GOLDEN
    assert packed([1, GOLDEN]) == b"\0" * 7 + b"\1" + GOLDEN.to_bytes(8, "big")


def write(table, batches, keys, hlc=1):
    """Write batches of `keys` keys each. Every call uses the same names."""
    for batch in range(batches):
        names = [b"%d %d" % (batch, number) for number in range(keys)]
        table.apply_many(names, [r.make(stamp(hlc, 1), b"\x01v")] * keys)


@pytest.mark.slow
def test_few_changes_are_taken_in_at_once_and_more_than_there_are_records_leave_marks():
    """`folded` counts the records that go into digests at once, `stale` the marked partitions.

    A burst ends slowly while few writes come, and at once if none comes.
    """
    table = RecordTable()
    digests = table.digests
    hlc = 0
    while not digests.in_burst:
        hlc += 1
        write(table, 10, 1_000, hlc)
        digests.check_burst()
        assert hlc < 10
    assert hlc == 2, "so many times all records were written"
    assert (digests.folded, digests.stale) == (hlc * 10_000, 0)
    write(table, 1, 1, hlc=100)
    assert (digests.folded, digests.stale) == (hlc * 10_000, 1)
    write(table, 10, 1_000, hlc=101)
    assert digests.stale == 1024, "all partitions"
    digests.check_burst()
    assert digests.in_burst
    calms = 0
    while digests.in_burst:
        write(table, 1, 100, hlc=102 + calms)
        digests.check_burst()
        calms += 1
    assert 5 < calms < 40
    write(table, 1, 1, hlc=1_000)
    assert digests.folded == hlc * 10_000 + 1
    write(table, 10, 1_000, hlc=1_001)
    write(table, 10, 1_000, hlc=1_002)
    digests.check_burst()
    assert digests.in_burst
    digests.check_burst()
    assert not digests.in_burst, "nothing came"
    assert not digests.has_news
    assert all_leaves(table) == all_leaves(built_from(contents(table), 1024))


def test_few_changes_are_no_news_until_they_add_up():
    table = RecordTable()
    digests = table.digests
    write(table, 1, FEW_KEYS - 1)
    assert not digests.has_news
    write(table, 1, 1, hlc=2)
    assert digests.has_news
    digests.check_burst()
    assert digests.has_news, "it may be the begin of a burst"
    digests.check_burst()
    assert not digests.has_news


@pytest.mark.parametrize("record", [r.tombstone(stamp(1, 1)), r.make(stamp(1, 1), b"\x01v", 9)])
def test_a_tombstone_or_expiring_record_sets_has_news_at_once(record):
    table = RecordTable()
    table.apply(b"key", record)
    assert table.digests.has_news
    table.digests.check_burst()
    assert not table.digests.has_news


@pytest.mark.slow
def test_loading_records_is_no_burst():
    table = RecordTable()
    for batch in range(40):
        names = [b"%d %d" % (batch, number) for number in range(1_000)]
        table.apply_many(names, [r.make(stamp(1, 1), b"\x01v")] * 1_000)
        table.digests.check_burst()
        assert not table.digests.in_burst


def test_partitions_with_few_records_are_built_in_slices_too():
    """All of 1,024 partitions at once took a node 18 ms."""
    table = RecordTable()
    burst(table)
    write(table, 2, 1_000)
    before, every = table.digests.stale, iter(range(table.partitions))
    assert before > 500
    assert not table.digests.refresh(every, 1_250)
    assert 0 < before - table.digests.stale < 1_250 / REBUILD_RECORDS + 1


@pytest.mark.slow
def test_digests_requested_in_a_burst_are_built_in_slices_and_then_exact():
    table = RecordTable()
    digests = table.digests
    write(table, 2, 1_000)
    burst(table)
    write(table, 2, 1_000, hlc=2)
    every, slices = iter(range(table.partitions)), 1
    while not digests.refresh(every, 100):
        assert digests.rebuilt < slices * 120
        slices += 1
        write(table, 2, 10, hlc=1 + slices)
    assert slices > 10
    assert digests.rebuilt == 2_000, "each once"
    assert digests.stale == 0
    write(table, 2, 10, hlc=1_000)
    whole = built_from(contents(table), 1024)
    assert all_leaves(table) == all_leaves(whole)
    assert digests.rebuilt == 2_000
    for _ in range(ATTENTION):
        assert digests.begin(0) is None, "changes are taken in at once"
        digests.begin(10 * BURST_KEYS)
        digests.check_burst()
    assert digests.in_burst


def test_nothing_is_noted_of_what_was_not_taken():
    table = RecordTable(PARTITIONS)
    table.apply(b"k", r.tombstone(stamp(5 << COUNTER_BITS, 1)))
    partition = hash_of(b"k") >> partition_shift(PARTITIONS)
    assert table.digests.tombstones == {partition: stamp(5 << COUNTER_BITS, 1)[:8]}
    table.digests.tombstones.clear()
    table.apply(b"k", r.make(stamp(4 << COUNTER_BITS, 1), b"\x01v", 7))
    assert not table.digests.tombstones
    assert not table.digests.expiries
    table.apply(b"k", r.make(stamp(6 << COUNTER_BITS, 1), b"\x01v", 7))
    assert table.digests.expiries == {partition: (7).to_bytes(8, "big")}


def test_a_leaf_shows_what_it_holds():
    table = built_from({key: r.make(stamp(1, 1), b"\x01v") for key in KEYS})
    for key in KEYS:
        hashed = hash_of(key)
        leaf = table.digests.leaf_of(hashed)
        found = table.digests.records_of_leaves(leaf // LEAVES, {leaf})
        assert (hashed, key, table.get(key)) in found[leaf]


def test_sums_cross_the_wire_with_the_high_byte_first():
    assert packed([1 << 56, 2]).hex() == "01000000000000000000000000000002"


def test_deletes_of_absent_keys_count_once():
    table, keys = RecordTable(), [b"%d" % number for number in range(DELETED_TOGETHER_MIN)]
    table.apply_many(keys, [r.tombstone(stamp(1, 1))] * len(keys))
    assert table.digests.folded == len(keys)
    assert table.tombstones == len(keys)
