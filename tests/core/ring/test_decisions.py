"""Begin, finish and cancel: the ring that each creates, and the owners meanwhile."""

import attrs
import pytest

from cluster.core.ring.decisions import begin, cancel, finish
from cluster.core.ring.placement.assign import Member, place
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import InvalidRingError, RingMember, RingSpec

A, B, C, D = (RingMember(name, f"10.0.0.{n}:7000") for n, name in enumerate("abcd"))
FOUNDED = RingSpec(1, (A, B, C), 256, 3)


def test_a_change_has_two_tables_until_it_is_finished():
    changing = begin(FOUNDED, [A, B, C, D])
    assert (changing.epoch, changing.table_number) == (2, 1)
    assert changing.members == (A, B, C)
    assert changing.target == (A, B, C, D)
    done = finish(changing)
    assert (done.epoch, done.table_number) == (3, 2)
    assert done.members == (A, B, C, D)
    assert not done.is_changing
    assert {FOUNDED.lineage, changing.lineage, done.lineage} == {FOUNDED.digest}


def test_a_table_keeps_its_number_through_a_change_that_was_cancelled():
    ring = cancel(begin(FOUNDED, [A, B]))
    assert (ring.epoch, ring.table_number, ring.members) == (3, 1, (A, B, C))
    assert begin(ring, [A, B, C, D]).table_number == 1


def test_only_a_stable_ring_begins_and_only_a_changing_one_ends():
    with pytest.raises(InvalidRingError, match="changing already"):
        begin(begin(FOUNDED, [A, B]), [A])
    for end in (finish, cancel):
        with pytest.raises(InvalidRingError, match="not changing"):
            end(FOUNDED)


def test_removed_members_are_named_until_the_change_ends():
    changing = begin(FOUNDED, [A, B], removed=["c"], loss=True)
    assert (changing.removed, changing.loss) == (("c",), True)
    for end in (finish, cancel):
        assert (end(changing).removed, end(changing).loss) == ((), False)
    with pytest.raises(InvalidRingError, match="no members"):
        begin(FOUNDED, [A, B], removed=["d"])


def test_every_ring_of_a_change_crosses_the_wire():
    moved = attrs.evolve(D, placement_id="c")
    changing = begin(FOUNDED, [A, B, moved], removed=["c"], loss=True)
    for ring in (FOUNDED, changing, finish(changing), cancel(changing)):
        told = RingSpec.from_wire(ring.as_wire())
        assert told == ring
        assert told.digest == ring.digest
    digests = {ring.digest for ring in (FOUNDED, changing, finish(changing), cancel(changing))}
    assert len(digests) == 4


def test_a_member_that_replaces_another_by_its_seat_takes_just_its_replicas():
    changing = begin(FOUNDED, [A, B, attrs.evolve(D, placement_id="c")], removed=["c"])
    before, after = RingView.of(FOUNDED).table.rows, RingView.of(finish(changing)).table.rows
    assert [tuple("d" if each == "c" else each for each in row) for row in before] == [*after]


def test_two_members_never_have_one_seat():
    with pytest.raises(InvalidRingError, match="placement id"):
        begin(FOUNDED, [A, B, C, attrs.evolve(D, placement_id="c")])


def test_while_a_ring_changes_the_owners_in_both_tables_are_known():
    view = RingView.of(begin(FOUNDED, [A, B, C, D]))
    now = place([Member(each) for each in "abc"], 256)
    then = place([Member(each) for each in "abcd"], 256)
    assert view.table == now
    assert view.target_table == then
    for partition in range(256):
        current, target = view.owner_sets[view.groups[partition]]
        assert set(current) == set(now.rows[partition])
        assert set(target) == set(then.rows[partition])
        assert view.moves(partition) == (current != target)
        assert view.rows[partition][: len(current)] == now.rows[partition]
        assert set(view.rows[partition]) == {*current, *target}
        assert len(view.rows[partition]) == len({*current, *target})


def test_a_stable_ring_has_one_table():
    view = RingView.of(finish(begin(FOUNDED, [A, B, C, D])))
    assert view.target_table is None
    assert view.rows is view.table.rows
    assert view.groups is view.table.groups
    assert not any(map(view.moves, range(256)))
