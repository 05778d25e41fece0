"""Watermarks: what a node knows of evicted keys without a marker."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.messages.operations import Origin, ReplicaRead, ReplicaReadReply, ReplicaWrite
from cluster.core.replicator.replication.quorum import ReadRound
from cluster.core.storage import record as rec
from cluster.core.storage.clock import STAMP_BYTES, ballot, stamp
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.memory.popularity import Popularity
from cluster.core.storage.memory.watermarks import (
    RECENT_MAX,
    SLOTS_MAX,
    EvictionLog,
    InvalidWatermarksError,
    Watermarks,
    highest_of,
    is_watermark,
)
from cluster.core.types import COUNTER_BITS
from tests.core.replicator.eviction.test_evictor import LIMIT, limited, make_room
from tests.core.replicator.replication.coordination import Cluster

KEYS = [b"key %d" % number for number in range(40)]
NOW_MS = 1_700_000_000_000


def record(hlc, value=b"v", expiry_ms=0):
    return rec.make(stamp(hlc, 1), b"\x01" + value, expiry_ms)


def marker(hlc):
    return rec.expiry_marker(record(hlc, expiry_ms=5))


def forget(table, key):
    """Drop the marker of a key as a node does, leaving only the watermark."""
    table.watermarks.raise_for(key, table.get(key))
    table.remove(key)


def table_of_one_slot():
    return EvictingTable(Popularity(1 << 10), 1)


def table_of_many_slots(each=SLOTS_MAX):
    """Return a table with so many hash slots that each key has one for itself."""
    return EvictingTable(Popularity(1 << 10), 4, slots=each)


readings = st.integers(1 << COUNTER_BITS, 1 << 40)


@pytest.mark.slow
@given(st.lists(st.tuples(st.sampled_from(KEYS), readings), min_size=1), st.integers(0, 6))
def test_a_watermark_is_above_whatever_was_let_go_of_in_its_slot(some, bits):
    marks = Watermarks(4, 1 << bits)
    for key, hlc in some:
        marks.raise_for(key, marker(hlc))
    for key, hlc in some:
        over = marks.marker_for(key)
        assert rec.check(over, 0) == over
        assert rec.merge(record(hlc), over) == over
        assert is_watermark(over)
        assert over[:STAMP_BYTES] <= marks.highest
        assert not is_watermark(record(hlc))


def test_without_evictions_there_is_none():
    marks = Watermarks(4, 1)
    assert marks.highest == marks.marker_for(b"any") == marks.of_partition(0) == b""


@pytest.mark.slow
@given(
    st.lists(
        st.tuples(st.sampled_from(KEYS[:6]), st.integers(1, 9), st.sampled_from(["set", "end"])),
        max_size=30,
    )
)
def test_a_table_takes_what_it_would_had_it_kept_everything(some):
    """With a slot for each key, only evicted values are lost."""
    kept, table = table_of_many_slots(), table_of_many_slots()
    for key, at, what in some:
        written = record(at << COUNTER_BITS) if what == "set" else marker(at << COUNTER_BITS)
        if kept.apply(key, written) is not None:
            assert table.apply(key, written) is not None, "a record that loses there loses here"
        table.apply(key, written)
        held = table.get(key)
        if held is not None and held[rec.FLAGS_AT] == rec.EXPIRES:
            forget(table, key)
        left = kept.get(key)
        assert rec.is_visible(left, NOW_MS) == (table.get(key) is not None)


# --------------------------------------------------------------------------- of another owner


def pull(table, source):
    """Copy all records and watermarks of another owner."""
    for partition in range(table.partitions):
        records = source.partition(partition)
        table.apply_many(list(records), list(records.values()))
        readings = source.watermarks.of_partition(partition)
        if readings:
            assert highest_of(readings) <= source.watermarks.highest
            table.take_watermarks(partition, readings, list(records))


histories = st.lists(
    st.tuples(
        st.integers(0, 1),
        st.sampled_from(KEYS[:6]),
        st.integers(1, 9),
        st.sampled_from(["set", "end", "forget"]),
    ),
    max_size=30,
)


@pytest.mark.slow
@given(histories, st.permutations([0, 1]), st.sampled_from([SLOTS_MAX, SLOTS_MAX // 8]))
def test_a_pull_from_two_evicting_owners_shows_the_same_keys_as_without_eviction(
    some, order, slots
):
    """The owners have missed different writes, come in either order, and keep few or many
    watermarks.
    """
    kept = [table_of_many_slots() for _ in range(2)]
    owners = [table_of_many_slots(), table_of_many_slots(slots)]
    for owner, key, at, what in some:
        held = owners[owner].get(key)
        if what != "forget":
            written = record(at << COUNTER_BITS) if what == "set" else marker(at << COUNTER_BITS)
            kept[owner].apply(key, written)
            owners[owner].apply(key, written)
        elif held is not None and held[rec.FLAGS_AT] == rec.EXPIRES:
            forget(owners[owner], key)
    table = table_of_many_slots()
    table.watermarks.lacking = 0b1111  # a bit for each of its four partitions
    for owner in order:
        pull(table, owners[owner])
    for key in KEYS[:6]:
        newest = max(each.get(key) or b"" for each in kept)
        found = table.get(key)
        assert (found is not None and rec.is_visible(found, NOW_MS)) == (
            newest != b"" and rec.is_visible(newest, NOW_MS)
        )


def test_an_eviction_before_a_pull_does_not_hide_the_pulled_records():
    table, source = table_of_one_slot(), table_of_one_slot()
    table.watermarks.lacking = 1  # the bit of its only partition
    source.apply(b"popular", record(2 << COUNTER_BITS))
    table.apply(b"new", marker(9 << COUNTER_BITS))
    forget(table, b"new")
    assert table.watermarks.of_partition(0) == b"", "it offers no watermark while it lacks records"
    pull(table, source)
    assert table.get(b"popular") == record(2 << COUNTER_BITS)


@pytest.mark.parametrize(
    "readings",
    [b"", bytes(7), bytes(24), bytes(8 * 2 * SLOTS_MAX), b"\x80" + bytes(7)],
)
def test_watermarks_that_make_no_sense_are_refused(readings):
    with pytest.raises(InvalidWatermarksError):
        highest_of(readings)


def test_in_a_batch_only_what_is_older_has_lost():
    table = table_of_one_slot()
    table.apply(b"held", record(1 << COUNTER_BITS))
    table.apply(b"old", marker(5 << COUNTER_BITS))
    forget(table, b"old")
    keys = [b"held", b"old", b"new", b"lock"]
    records = [
        record(2 << COUNTER_BITS),
        record(4 << COUNTER_BITS),
        record(6 << COUNTER_BITS),
        rec.make(ballot(1 << COUNTER_BITS, 1), b"\x01v"),
    ]
    ((at, higher),) = table.apply_many(keys, records)
    assert (at, is_watermark(higher)) == (1, True)
    assert [table.get(key) for key in keys] == [records[0], None, records[2], records[3]]
    assert table.apply(b"old", table.watermarks.marker_for(b"old")) is None, "that is accepted"


def test_the_log_knows_the_last_evictions_by_number():
    log = EvictionLog()
    for number in range(RECENT_MAX + 5):
        log.note(b"%d" % number, b"over", float(number))
    assert log.count == RECENT_MAX + 5
    assert len(log.recent) == RECENT_MAX
    assert log.recent[log.count] == (b"%d" % (log.count - 1), b"over", log.count - 1.0)


# --------------------------------------------------------------------------- whole nodes


def evicted_but_for(cluster, missing):
    """Let one node miss the second value of a key and its eviction, which the others have
    forgotten.

    Returns that node and the names of the others.
    """
    limited(cluster, LIMIT)
    cluster.write("n1", {b"k": b"old"})
    cluster.run(0.1)
    others = [name for name in cluster.nodes if name != missing]
    cluster.cut = {(missing, other) for other in others} | {(other, missing) for other in others}
    cluster.write(others[0], {b"k": b"new"})
    cluster.run(0.1)
    for name in others:
        table = cluster.nodes[name].table
        held = table.get(b"k")
        assert rec.value_of(held) == b"new"
        above = (int.from_bytes(held[:STAMP_BYTES], "big") + 1).to_bytes(STAMP_BYTES, "big")
        table.apply(b"k", above + rec.expiry_marker(record(1, expiry_ms=5))[STAMP_BYTES:])
        forget(table, b"k")
    cluster.run(5)
    cluster.cut = set()
    return cluster.nodes[missing], others


@pytest.mark.parametrize("coordinator", ["n1", "n2", "n3"])
def test_no_older_value_is_read_of_an_owner_that_missed_the_eviction(coordinator):
    cluster = Cluster(3)
    away, _ = evicted_but_for(cluster, "n3")
    assert rec.value_of(away.table.get(b"k")) == b"old"
    for _ in range(4):  # whichever owners are asked
        request = cluster.read(coordinator, [b"k"])
        cluster.run(1)
        (found,) = cluster.reply(request).records
        assert found is None or not rec.is_visible(found, 0)
    logs = [node.table.evictions.recent for node in cluster.nodes.values()]
    assert b"k" in {key for log in logs for key, _, _ in log.values()} or coordinator != "n3"


def test_a_replica_that_sends_an_evicted_record_is_made_to_evict_it_too():
    cluster = Cluster(3)
    away, others = evicted_but_for(cluster, "n3")
    evictors = {
        name: node.coordinator.evictor(
            node.coordinator.replicas.memory_limit, node.table.popularity, cluster.rng
        )
        for name, node in cluster.nodes.items()
    }
    node = cluster.nodes[others[0]]
    held = away.table.get(b"k")
    message = ReplicaWrite(7, cluster.now + 1, [b"k"], [held], [], Origin.REPAIR)
    node.replica.write(message, same_ring=True, sender="n3")
    make_room(cluster, evictors)
    cluster.run(1)
    assert not rec.is_visible(away.table.get(b"k"), 0)
    assert node.table.get(b"k") is None
    assert [key for key, _, _ in node.table.evictions.recent.values()] == [b"k"]


def test_a_new_write_goes_above_a_watermark():
    """Even if the coordinator's clock is behind, or another key of the slot was evicted later."""
    cluster = Cluster(3)
    limited(cluster, LIMIT)
    for node in cluster.nodes.values():
        later = (cluster.wall_ms(node) + 100) << COUNTER_BITS
        node.table.apply(b"k", marker(later))
        forget(node.table, b"k")
    request = cluster.write("n1", {b"k": b"new"})
    cluster.run(1)
    assert not hasattr(cluster.reply(request), "code"), "only a refusal has a code"
    assert {rec.value_of(held) for held in cluster.held(b"k").values()} == {b"new"}


def test_an_asker_that_is_no_owner_is_told_of_evictions():
    cluster = Cluster(3)
    _, others = evicted_but_for(cluster, "n3")
    replica = cluster.nodes[others[0]].replica
    question = ReplicaRead(1, cluster.now + 1, [b"k"], [], [])
    (said,) = replica.read(question, same_ring=True).records
    assert is_watermark(said)


@pytest.mark.parametrize("order", [("n2", "n3"), ("n3", "n2")])
def test_an_old_marker_at_one_owner_does_not_revive_an_evicted_value_at_another(order):
    """One owner has the marker of a value, another the next value, and this node has evicted
    both.
    """
    cluster = Cluster(3)
    limited(cluster, LIMIT)
    coordinator = cluster.nodes["n1"].coordinator
    coordinator.time.wall_ms = NOW_MS
    coordinator.replicas.table.apply(b"k", marker(9 << COUNTER_BITS))
    forget(coordinator.replicas.table, b"k")
    held = {"n2": marker(3 << COUNTER_BITS), "n3": record(5 << COUNTER_BITS)}
    round_ = ReadRound(
        1,
        ("n1", "n2", "n3"),
        3,
        2,
        keys=[b"k"],
        replicas=coordinator.replicas.table.read_many([b"k"]),
    )
    round_.answer_own("n1", 1, 0, ())
    for name in order:
        round_.answer(name, ReplicaReadReply(1, 1, 1, [0], [held[name]]))
    (found,) = round_.resolve().records
    assert not rec.is_visible(found, 0)


def test_a_record_that_loses_to_the_watermark_of_another_node_queues_no_empty_marker():
    """Such a marker crashed a node in seed 1800328 of the swarm with `only_ordered`."""
    other, table, key = table_of_one_slot(), table_of_one_slot(), KEYS[0]
    other.apply(key, marker(9))
    forget(other, key)
    table.apply(key, other.watermarks.marker_for(key))
    for each, queued in ((table, []), (other, [(table.get(key), True)])):
        each.queue_markers([key], [record(5)], each.apply_many([key], [record(5)]))
        assert [*each.queued_markers.values()] == queued
