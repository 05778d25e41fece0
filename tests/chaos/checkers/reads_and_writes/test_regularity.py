"""The earlier writes that a read must see, in hand-made histories.

`make.set` and `make.get` take the client, the value (None: absent), the seconds of call and answer,
and optionally a stamp. The default level is QUORUM. `numbers` lists the operations that a violation
blames, counted from 1.
"""

import pytest

from chaos.checkers.reads_and_writes import regularity
from chaos.history.violation import REGULAR_READS
from tests.chaos.checkers.kit.histories import Maker, found_by, kinds, numbers


def check(make):
    return found_by(regularity, make.ordered(), clock_error_s=1.0)


@pytest.fixture
def make():
    return Maker()


def test_a_read_misses_what_was_done_before_it_began(make):
    make.set("c1", "old", (0, 1), "10")
    make.set("c2", "new", (2, 3), "20")
    make.get("c3", "old", (4, 5), "10")
    (violation,) = check(make)
    assert violation.property == REGULAR_READS
    assert numbers(violation) == [2, 3]
    assert violation.at_s == 5
    assert violation.text == (
        "c3 read 'old' at 5.000 s, in a read that began after c2's set of 'new' was acknowledged "
        "at 3.000 s; what it missed is newer."
    )


def test_during_a_write_either_is_right(make):
    make.set("c1", "old", (0, 1), "10")
    make.set("c2", "new", (2, 6), "20")
    make.get("c3", "old", (3, 4), "10")
    make.get("c4", "new", (3, 4), "20")
    make.get("c5", "old", (5, 7), "10")
    assert check(make) == []


def test_of_two_concurrent_writes_the_higher_version_wins(make):
    make.set("c1", "loses", (0, 4), "10")
    make.set("c2", "wins", (1, 3), "20")
    make.get("c3", "wins", (5, 6), "20")
    assert check(make) == []
    make.get("c3", "loses", (7, 8), "10")
    assert numbers(check(make)[0]) == [2, 4]


def test_a_write_that_began_later_may_be_seen_early_under_a_low_version(make):
    """It is restamped above the first write before it is acknowledged."""
    make.set("c1", "first", (0, 5), "20")
    make.set("c2", "second", (1, 9), "30")
    make.get("c3", "second", (2, 4), "15")
    make.get("c3", "first", (6, 7), "20")
    make.get("c3", "second", (10, 11), "30")
    assert check(make) == []


def test_a_version_above_answers_for_all_below_it(make):
    make.set("c1", "acked", (0, 1), "10")
    make.set("c2", "maybe", (0, 1), outcome="unknown")
    make.get("c3", "maybe", (2, 3), "20")
    assert check(make) == []
    make.get("c4", "maybe", (4, 5), "05")
    assert kinds(check(make)) == [REGULAR_READS]


@pytest.mark.parametrize("outcome", ["unknown", "failed"])
def test_an_unacknowledged_write_need_not_be_seen(make, outcome):
    make.set("c1", "old", (0, 1), "10")
    make.set("c2", "new", (2, 3), outcome=outcome)
    make.get("c3", "old", (4, 5), "10")
    assert check(make) == []


def test_finding_nothing_needs_a_delete(make):
    make.set("c1", "v", (0, 1), "10")
    make.get("c3", None, (4, 6))
    (violation,) = check(make)
    assert numbers(violation) == [1, 2]
    assert "c3 found nothing at 6.000 s" in violation.text


@pytest.mark.parametrize(
    ("at", "how", "explains"),
    [
        ((2, 3), {"stamp": "20"}, True),
        ((5, 9), {"stamp": "20"}, True),
        ((0.5, 2), {"stamp": "20"}, True),
        ((0.5, 2), {"stamp": "05"}, False),
        ((2, 3), {"outcome": "unknown"}, True),
        ((2, 3), {"outcome": "failed"}, False),
        ((6.5, 9), {"stamp": "20"}, False),
    ],
)
def test_which_delete_explains_it(make, at, how, explains):
    """A delete explains a miss if it may have happened, after the set and before the answer."""
    make.set("c1", "v", (0, 1), "10")
    make.delete("c2", at, **how)
    make.get("c3", None, (4, 6))
    assert (not check(make)) == explains


def test_a_failed_delete_that_happened_is_missed_as_the_value(make):
    make.set("c1", "v", (0, 1), "10")
    make.delete("c2", (2, 3), outcome="failed")
    make.get("c3", None, (4, 6))
    assert numbers(check(make)[0]) == [1, 3]


def test_a_newer_value_that_came_to_its_end_explains_it(make):
    make.set("c1", "v", (0, 1), "10")
    make.set("c2", "short", (2, 3), outcome="unknown", ttl_s=2)
    make.get("c3", None, (4, 6))
    assert check(make) == []


@pytest.mark.parametrize(
    ("write", "read", "must"),
    [
        ("ONE", "ONE", False),
        ("ONE", "QUORUM", False),
        ("QUORUM", "ONE", False),
        ("QUORUM", "QUORUM", True),
        ("QUORUM", "ALL", True),
        ("ALL", "QUORUM", True),
        ("ALL", "ONE", True),
        ("ONE", "ALL", True),
    ],
)
def test_a_read_must_see_a_write_only_if_their_quorums_overlap(make, write, read, must):
    make.set("c1", "v", (0, 1), "10", level=write)
    make.get("c2", None, (2, 3), level=read)
    assert bool(check(make)) == must


def test_an_unknown_level_is_refused(make):
    make.get("c2", None, (2, 3), level="SOME")
    with pytest.raises(ValueError, match="unknown level 'SOME'"):
        check(make)


def test_a_batch_is_of_operations_that_overlap(make):
    make.set("c1", "a", (0, 2), "10", batch=1, key="a")
    make.set("c1", "b", (0, 2), "10", batch=1, key="b")
    make.get("c1", None, (0, 1), batch=2, key="a")
    make.get("c2", "b", (1, 3), "10", key="b")
    assert check(make) == []


def test_a_value_without_its_version_has_at_most_that_of_its_set(make):
    make.set("c1", "old", (0, 1), "10")
    make.set("c2", "new", (2, 3), "20")
    make.get("c3", "old", (4, 5))
    (violation,) = check(make)
    assert numbers(violation) == [1, 2, 3]


def test_without_any_version_overlapping_writes_are_in_no_order(make):
    make.set("c1", "one", (0, 3))
    make.set("c2", "other", (2, 4))
    make.get("c3", "other", (5, 6))
    make.get("c4", "one", (5, 6))
    assert check(make) == []


def test_operations_out_of_order_are_refused(make):
    make.get("c1", None, (2, 3))
    make.get("c1", None, (0, 1))
    with pytest.raises(ValueError, match="is listed after a later one"):
        found_by(regularity, make.operations)
