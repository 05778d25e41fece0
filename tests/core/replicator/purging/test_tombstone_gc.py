"""Deleted values never come back, and tombstones are purged in the end."""

import itertools
import math

import attrs
import pytest

from chaos._selftest.explore.calls import KEYS
from chaos._selftest.explore.replay import make_world
from cluster.core.messages.operations import Origin, ReplicaWrite
from cluster.core.replicator.purging.tombstone_gc import PURGE_COST, PURGED_MAX, TombstoneGc
from cluster.core.ring.decisions import begin, cancel
from cluster.core.ring.ring import RingView
from cluster.core.storage import record as r
from cluster.core.storage.clock import ballot, stamp
from cluster.core.storage.promises import Promises
from cluster.core.storage.purge_cutoffs import MESSAGE_LIFETIME_MS
from cluster.core.storage.sealing import seal
from cluster.core.storage.table import RecordTable
from cluster.core.types import COUNTER_BITS, hash_of, partition_of
from tests.core.anti_entropy.digests import fold
from tests.core.replicator.purging.three_owners import (
    KEY,
    OFFSET_MS,
    PARTITION,
    TTL_MS,
    VIEW,
    ThreeOwners,
)
from tests.core.replicator.replication.coordination import START_MS, view_of

LATER = RingView.of(cancel(begin(VIEW, VIEW.members)))
"""A ring with the same owners, two epochs later."""


class Owner:
    """A table and its purge at one node. Its disk is behind while the list `behind` has items."""

    def __init__(self, view=VIEW, behind=(), node="n1"):
        self.table = RecordTable(256)
        self.floors, self.restarted = {}, set()
        self.purge = TombstoneGc(
            node,
            self.table,
            Promises(self.table),
            tombstone_ttl_ms=TTL_MS,
            offset_ms=OFFSET_MS,
            is_disk_behind=lambda: bool(behind),
            is_current=lambda node, _boot: node not in self.restarted,
            note_floor=self.floors.__setitem__,
        )
        self.purge.set_view(view)

    def put(self, record, at_ms, key=KEY):
        self.table.apply(key, record)
        self.look(at_ms)

    def look(self, at_ms):
        """Update the digests, and let the purge notice new tombstones and markers."""
        fold(self.table)
        self.purge.note_new_markers(at_ms)

    def compared(self, at_ms, *names, partitions=(PARTITION,), but=(), **more):
        """Report that these peers had equal partitions, except for the leaves in `but`."""
        self.look(at_ms)
        for name in names:
            self.purge.compared(name, at_ms, partitions, but, at_ms, 0, (), **more)

    def purges_key(self, at_ms, limit=1000):
        """Purge all that may go at this time; return whether `KEY` is gone."""
        self.look(at_ms)
        while self.purge.work(at_ms, limit):
            pass
        return self.table.get(KEY) is None


def moved(member):
    return attrs.evolve(member, address="elsewhere:1")


def deleted(at_ms):
    return r.tombstone(stamp(at_ms << COUNTER_BITS, 1))


OTHERS = [b"some %d" % number for number in range(100)]
OLD_MS = START_MS + TTL_MS + OFFSET_MS
"""From then on, comparisons count for a tombstone of `START_MS`."""
SETTLED_MS = OLD_MS + MESSAGE_LIFETIME_MS + OFFSET_MS
"""The earliest second comparison: messages from before `OLD_MS` can no longer arrive."""


def test_a_tombstone_goes_when_it_is_old_and_was_equal_everywhere_twice_since():
    owner = Owner()
    owner.put(deleted(START_MS), START_MS)
    owner.compared(OLD_MS, "n2", "n3")
    owner.compared(SETTLED_MS, "n2")
    assert not owner.purges_key(SETTLED_MS)
    owner.compared(SETTLED_MS, "n3")
    assert owner.purges_key(SETTLED_MS)
    assert owner.purge.idle
    assert owner.purge.counters.tombstones_purged == 1
    assert owner.table.statistics().tombstones == 0


def test_a_tombstone_of_level_linearizable_is_given_up_like_any_other_is_forgotten():
    owner = Owner()
    owner.put(r.tombstone(ballot(START_MS << COUNTER_BITS, 1)), START_MS)
    owner.compared(OLD_MS, "n2", "n3")
    owner.compared(SETTLED_MS, "n2", "n3")
    assert owner.purges_key(SETTLED_MS)
    assert owner.table.retired_registers.of(KEY) == ballot(START_MS << COUNTER_BITS, 1)
    assert not owner.purge.idle


def test_time_alone_is_no_proof():
    owner = Owner()
    owner.put(deleted(START_MS), START_MS)
    assert not owner.purges_key(START_MS + 100 * TTL_MS)
    owner.compared(OLD_MS, "n2", "n3")
    assert not owner.purges_key(START_MS + 100 * TTL_MS)
    owner.compared(START_MS + 100 * TTL_MS, "n2")
    assert not owner.purges_key(START_MS + 100 * TTL_MS)


def test_a_comparison_before_it_was_old_is_no_proof():
    owner = Owner()
    owner.put(deleted(START_MS), START_MS)
    owner.compared(OLD_MS - 1, "n2", "n3")
    owner.compared(SETTLED_MS + TTL_MS, "n2", "n3")
    assert not owner.purges_key(SETTLED_MS + TTL_MS)


def test_comparisons_in_between_neither_count_nor_put_it_off():
    owner = Owner()
    owner.put(deleted(START_MS), START_MS)
    for at_ms in [*range(OLD_MS, SETTLED_MS, 10_000), SETTLED_MS - 1]:
        owner.compared(at_ms, "n2", "n3")
        assert not owner.purges_key(at_ms)
    owner.compared(SETTLED_MS, "n2", "n3")
    assert owner.purges_key(SETTLED_MS)


def test_all_owners_are_compared_again_after_the_last_of_them_was_compared_first():
    owner = Owner()
    owner.put(deleted(START_MS), START_MS)
    owner.compared(OLD_MS, "n2")
    owner.compared(SETTLED_MS, "n2", "n3")
    owner.compared(SETTLED_MS + MESSAGE_LIFETIME_MS + OFFSET_MS, "n3")
    assert not owner.purges_key(SETTLED_MS + MESSAGE_LIFETIME_MS + OFFSET_MS)
    owner.compared(SETTLED_MS + MESSAGE_LIFETIME_MS + OFFSET_MS, "n2")
    assert owner.purges_key(SETTLED_MS + MESSAGE_LIFETIME_MS + OFFSET_MS)


def leaf_of(key):
    return Owner().table.digests.leaf_of(hash_of(key))


OTHER = next(
    key
    for key in (b"other %d" % number for number in range(10_000))
    if partition_of(key, VIEW.shift) == PARTITION and leaf_of(key) != leaf_of(KEY)
)


@pytest.mark.parametrize("which", range(3), ids=["first", "between", "last"])
def test_a_leaf_that_differed_is_kept_and_others_go(which):
    owner = Owner()
    owner.put(deleted(START_MS), START_MS)
    owner.put(deleted(START_MS), START_MS, OTHER)
    for number, at_ms in enumerate((OLD_MS, OLD_MS + 9_000, SETTLED_MS)):
        owner.compared(at_ms, "n2", but=[leaf_of(KEY)] if number == which else [])
        owner.compared(at_ms, "n3")
    assert not owner.purges_key(SETTLED_MS)
    assert owner.table.get(OTHER) is None
    again_ms = SETTLED_MS + MESSAGE_LIFETIME_MS + OFFSET_MS
    owner.compared(again_ms, "n2", "n3")
    assert owner.purges_key(again_ms) == (which < 2), "the last comparison is a first one"
    again_ms += MESSAGE_LIFETIME_MS + OFFSET_MS
    owner.compared(again_ms, "n2", "n3")
    assert owner.purges_key(again_ms)


def test_a_late_tombstone_voids_earlier_comparisons():
    owner = Owner()
    owner.put(deleted(START_MS), START_MS)
    owner.compared(OLD_MS, "n2", "n3")
    owner.put(deleted(START_MS + 1), OLD_MS + 5, KEY)
    owner.compared(OLD_MS + 5 + OFFSET_MS, "n2", "n3")
    assert owner.purge.counters.purge_proofs_void == 1
    owner.compared(SETTLED_MS + 2000, "n2", "n3")
    assert not owner.purges_key(SETTLED_MS + 2000), "the first one may have begun before"
    owner.compared(SETTLED_MS + 3000 + MESSAGE_LIFETIME_MS, "n2", "n3")
    assert owner.purges_key(SETTLED_MS + 3000 + MESSAGE_LIFETIME_MS)


def test_an_expired_record_goes_without_age():
    owner = Owner()
    over_ms = START_MS + 1000
    owner.put(r.make(stamp(START_MS << COUNTER_BITS, 1), b"\x01v", over_ms), START_MS)
    owner.compared(over_ms + OFFSET_MS, "n2", "n3")
    began_ms = over_ms + 2 * OFFSET_MS
    owner.compared(began_ms, "n2", "n3")
    owner.compared(began_ms + OFFSET_MS + MESSAGE_LIFETIME_MS - 1, "n2", "n3")
    assert not owner.purges_key(began_ms + OFFSET_MS + MESSAGE_LIFETIME_MS - 1), "clocks may differ"
    owner.compared(began_ms + OFFSET_MS + MESSAGE_LIFETIME_MS, "n2", "n3")
    assert owner.purges_key(began_ms + OFFSET_MS + MESSAGE_LIFETIME_MS)
    assert owner.purge.counters.gone_purged == 1
    assert owner.table.statistics().bytes == 0


def test_live_values_are_not_purged_with_or_without_an_expiry():
    owner = Owner()
    owner.put(r.make(stamp(START_MS << COUNTER_BITS, 1), b"\x01v"), START_MS)
    assert owner.purge.idle
    later = r.make(stamp(START_MS + 1 << COUNTER_BITS, 1), b"\x01v", START_MS + 10**9)
    owner.put(later, START_MS)
    owner.compared(START_MS + TTL_MS * 9, "n2", "n3")
    assert not owner.purges_key(START_MS + TTL_MS * 10)


def test_the_only_owner_waits_for_what_may_be_under_way():
    owner = Owner(view_of(1))
    owner.put(deleted(START_MS), START_MS)
    assert not owner.purges_key(START_MS + TTL_MS + MESSAGE_LIFETIME_MS - 1)
    assert owner.purges_key(START_MS + TTL_MS + MESSAGE_LIFETIME_MS)
    over_ms = START_MS + 2 * TTL_MS
    owner.put(r.make(stamp(over_ms << COUNTER_BITS, 1), b"\x01v", over_ms - OFFSET_MS), over_ms)
    assert not owner.purges_key(over_ms + MESSAGE_LIFETIME_MS - 1), "it came late"
    assert owner.purges_key(over_ms + MESSAGE_LIFETIME_MS)


def test_a_comparison_from_an_older_ring_is_no_proof_even_if_reported_late():
    owner = Owner()
    owner.put(deleted(START_MS), START_MS)
    owner.compared(OLD_MS, "n2", "n3")
    owner.purge.set_view(LATER, OLD_MS + 1)
    for name in ("n2", "n3"):
        owner.purge.compared(name, OLD_MS + OFFSET_MS, [PARTITION], [], OLD_MS + 10_000)
    owner.compared(SETTLED_MS + 20_000, "n2", "n3")
    assert not owner.purges_key(SETTLED_MS + 20_000)
    owner.compared(SETTLED_MS + 20_000 + MESSAGE_LIFETIME_MS + OFFSET_MS, "n2", "n3")
    assert owner.purges_key(SETTLED_MS + 20_000 + MESSAGE_LIFETIME_MS + OFFSET_MS)


def test_nothing_is_forgotten_while_a_partition_is_about_to_get_other_owners():
    joining = RingView.of(begin(VIEW, view_of(4).members))
    moving, steady = (
        next(key for key in OTHERS if joining.moves(joining.partition_of(key)) is moves)
        for moves in (True, False)
    )
    owner, partitions = Owner(), range(256)
    for key in (moving, steady):
        owner.put(r.tombstone(ballot(START_MS << COUNTER_BITS, 1)), START_MS, key)
    owner.put(deleted(START_MS), START_MS, KEY)
    owner.compared(OLD_MS, "n2", "n3", partitions=partitions)
    owner.compared(SETTLED_MS, "n2", "n3", partitions=partitions)
    owner.purges_key(SETTLED_MS)
    assert (owner.table.retired_registers.count, len(owner.table)) == (2, 0)
    owner.purge.set_view(joining)
    owner.put(deleted(START_MS + 1), SETTLED_MS, moving)
    owner.put(deleted(START_MS + 1), SETTLED_MS, steady)
    at_ms = SETTLED_MS
    for _ in range(5):
        at_ms += MESSAGE_LIFETIME_MS + 2 * OFFSET_MS
        owner.compared(at_ms, "n2", "n3", "n4", partitions=partitions)
        owner.purges_key(at_ms)
    assert (owner.table.get(moving), owner.table.get(steady)) == (deleted(START_MS + 1), None)
    assert owner.table.retired_registers.of(moving) == ballot(START_MS << COUNTER_BITS, 1)
    assert not owner.table.retired_registers.of(steady)


def test_a_disk_that_is_behind_and_another_ring_keep_it():
    behind = [True]
    owner = Owner(behind=behind)
    owner.put(deleted(START_MS), START_MS)
    owner.compared(OLD_MS, "n2", "n3")
    owner.compared(SETTLED_MS, "n2", "n3")
    assert not owner.purges_key(SETTLED_MS)
    behind.clear()
    owner.purge.set_view(LATER)
    assert not owner.purges_key(SETTLED_MS)
    again_ms = SETTLED_MS + MESSAGE_LIFETIME_MS + 2 * OFFSET_MS
    owner.compared(again_ms, "n2", "n3")
    assert not owner.purges_key(again_ms)
    owner.purge.set_view(attrs.evolve(LATER, members=[moved(each) for each in LATER.members]))
    again_ms += MESSAGE_LIFETIME_MS + OFFSET_MS
    owner.compared(again_ms, "n2", "n3")
    assert owner.purges_key(again_ms), "a new address is no new ring"


def test_a_clock_that_was_set_back_proves_nothing():
    owner = Owner()
    owner.put(deleted(START_MS), START_MS)
    owner.compared(OLD_MS, "n2", "n3")
    owner.look(OLD_MS - 1)
    owner.compared(SETTLED_MS, "n2", "n3")
    assert not owner.purges_key(SETTLED_MS)
    owner.purge.set_view(LATER)
    owner.purge.compared("n2", SETTLED_MS + OFFSET_MS + 1, [PARTITION], [], SETTLED_MS)
    assert not owner.purge._proofs


@pytest.mark.parametrize("noted", ["the ring", "a late record"])
def test_purging_goes_on_when_a_clock_that_was_ahead_is_corrected(noted):
    owner, ahead_ms = Owner(), OLD_MS + 3_600_000
    if noted == "the ring":
        owner.purge.set_view(LATER, ahead_ms)
        owner.put(deleted(START_MS), START_MS)
    else:
        owner.put(deleted(START_MS), ahead_ms)
        owner.look(START_MS)
    owner.compared(OLD_MS, "n2", "n3")
    owner.compared(SETTLED_MS, "n2", "n3")
    assert owner.purges_key(SETTLED_MS)


def test_a_node_that_is_no_owner_keeps_what_it_has():
    owner = Owner(node="n9")
    owner.put(deleted(START_MS), START_MS)
    owner.compared(OLD_MS, "n1", "n2", "n3")
    owner.compared(SETTLED_MS, "n1", "n2", "n3")
    assert not owner.purges_key(SETTLED_MS)


@pytest.mark.slow
def test_work_is_done_in_slices():
    owner = Owner(view_of(1))
    keys = [b"%d" % number for number in range(5000)]
    owner.table.apply_many(keys, [deleted(START_MS)] * len(keys))
    owner.look(START_MS)
    slices, now_ms = 0, OLD_MS + MESSAGE_LIFETIME_MS
    more = True
    while more:
        before = len(owner.table)
        more = owner.purge.work(now_ms, 100)
        slices += 1
        assert before - len(owner.table) < 200
    assert len(owner.table) == 0
    assert slices > 20


@pytest.mark.slow
def test_forgetting_counts_within_a_slice_and_a_partition_is_gone_through_in_several():
    owner = Owner()
    keys = [b"%d" % number for number in range(100_000)]
    keys = [key for key in keys if partition_of(key, VIEW.shift) == PARTITION]
    owner.table.apply_many(keys, [deleted(START_MS)] * len(keys))
    owner.look(START_MS)
    owner.compared(OLD_MS, "n2", "n3")
    owner.compared(SETTLED_MS, "n2", "n3")
    assert owner.purge.work(SETTLED_MS, 1000)
    assert len(keys) - len(owner.table) == 101
    assert owner.purge.work(SETTLED_MS, 1000)
    left = len(keys) - 202
    assert len(owner.table) == left > 100
    owner.put(deleted(START_MS + 1), SETTLED_MS, KEY)
    assert not owner.purge.work(SETTLED_MS, 1000), "what came late voids the rest of it"
    assert len(owner.table) == left + 1
    owner.compared(SETTLED_MS + 2 * OFFSET_MS, "n2", "n3")
    again_ms = SETTLED_MS + MESSAGE_LIFETIME_MS + 4 * OFFSET_MS
    owner.compared(again_ms, "n2", "n3")
    assert owner.purges_key(again_ms)
    assert (len(owner.table), owner.purge.idle) == (0, True)


@pytest.mark.parametrize("again", [False, True], ids=["not looked", "not repaired"])
def test_a_late_message_between_comparing_and_forgetting_brings_nothing_back(again):
    """`n3` has missed a value that never expires, and the one that replaced it and has expired."""
    three = ThreeOwners()
    old = r.make(stamp(START_MS - 1 << COUNTER_BITS, 1), b"\x01old")
    new = r.make(stamp(START_MS << COUNTER_BITS, 1), b"\x01new", START_MS + 1000)
    for name in ("n1", "n2"):
        three.bring(name, new, Origin.CLIENT)
    three.compare(3_000)
    three.wall_ms += 20_000
    three.bring("n3", old, Origin.CLIENT)
    if again:
        three.compare(10_000)
    for _ in range(3):
        three.wall_ms += 70_000
        three.work()
        assert three.held() == [r.expiry_marker(new), r.expiry_marker(new), old]
        three.compare(0)


def test_a_hint_from_before_what_is_over_and_forgotten_elsewhere_brings_nothing_back():
    world = make_world("parts=purging")
    node = world.nodes["n3"]
    world.play("set n1 x A")
    hint = ReplicaWrite(1, math.inf, [KEYS["x"]], [node.record("x")], [], Origin.HINT)
    world.play("ttl 50; set n1 x A; age; compare 123; age; compare 123; purge 123")
    assert [len(each.table) for each in world.nodes.values()] == [0] * 3
    answer = node.timed().dispatcher.replica.write(hint, same_ring=True, sender="n9")
    assert not answer.refused
    assert not node.record("x")


@pytest.mark.slow
def test_a_slice_ends_soon_even_where_all_of_a_large_partition_goes():
    owner = Owner()
    keys = [b"key %d" % number for number in range(700_000)]
    keys = [key for key in keys if partition_of(key, VIEW.shift) == PARTITION]
    owner.table.apply_many(keys, [deleted(START_MS)] * len(keys))
    owner.look(START_MS)
    owner.compared(OLD_MS, "n2", "n3")
    owner.compared(SETTLED_MS, "n2", "n3")
    sizes = [len(owner.table)]
    more = True
    while more:
        more = owner.purge.work(SETTLED_MS, 5_000)
        sizes.append(len(owner.table))
    assert len(keys) > 2 * PURGED_MAX
    assert {before - after for before, after in itertools.pairwise(sizes[:-1])} == {PURGED_MAX}
    assert sizes[-1] == 0
    assert owner.purge.idle


@pytest.mark.slow
def test_purged_tombstones_count_extra_against_the_budget_of_a_slice():
    owner = Owner()
    keys = [b"key %d" % number for number in range(25_600)]
    owner.table.apply_many(keys, [deleted(START_MS)] * len(keys))
    owner.look(START_MS)
    owner.compared(OLD_MS, "n2", "n3", partitions=range(256))
    owner.compared(SETTLED_MS, "n2", "n3", partitions=range(256))
    owner.purge.work(SETTLED_MS, 5_000)
    largest = max(len(owner.table.partition(each)) for each in range(256))
    gone = len(keys) - len(owner.table)
    assert 5_000 / (PURGE_COST + 1) <= gone <= 5_000 / PURGE_COST + largest
    owner.purges_key(SETTLED_MS, 5_000)
    assert len(owner.table) == 0


@pytest.mark.parametrize("ballot_behind_ms", [0, 9_000])
def test_a_new_seal_voids_no_comparison_and_waits_for_its_own(ballot_behind_ms):
    owner = Owner()
    owner.put(deleted(START_MS), START_MS, OTHER)
    owner.compared(OLD_MS, "n2", "n3")
    owner.put(seal(ballot(OLD_MS + 5 - ballot_behind_ms << COUNTER_BITS, 1), START_MS), OLD_MS + 5)
    owner.compared(SETTLED_MS, "n2", "n3")
    assert not owner.purges_key(SETTLED_MS)
    assert owner.table.get(OTHER) is None
    again_ms = SETTLED_MS + MESSAGE_LIFETIME_MS + OFFSET_MS
    owner.compared(again_ms, "n2", "n3")
    assert owner.purges_key(again_ms)


def test_a_purge_waits_for_the_disks_and_boots_of_the_owners_and_records_their_floors():
    owner = Owner()
    owner.put(deleted(START_MS), START_MS)
    owner.compared(OLD_MS, "n2", "n3", flushes=40)
    owner.compared(SETTLED_MS, "n2", "n3", flushes=41)
    assert not owner.purges_key(SETTLED_MS)
    owner.compared(SETTLED_MS, "n2", "n3", flushes=60)
    owner.restarted.add("n3")
    assert not owner.purges_key(SETTLED_MS)
    assert owner.floors == {}
    owner.restarted.clear()
    assert owner.purges_key(SETTLED_MS)
    assert owner.floors == {"n2": (0, 42), "n3": (0, 42)}
