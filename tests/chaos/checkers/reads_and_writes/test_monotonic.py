"""Reads of all clients, one after the other, in hand-made histories.

`make.set` and `make.get` take the client, the value (None: absent), the seconds of call and answer,
and optionally a stamp. The default level is QUORUM. `numbers` lists the operations that a violation
blames, counted from 1.
"""

import pytest

from chaos.checkers.reads_and_writes import monotonic
from chaos.history.violation import READS_NEVER_GO_BACK
from tests.chaos.checkers.kit.histories import Maker, found_by, kinds, numbers


def check(make):
    return found_by(monotonic, make.ordered(), clock_error_s=1.0)


@pytest.fixture
def make():
    maker = Maker()
    maker.set("c1", "old", (0, 1), "10")
    return maker


def test_an_unknown_set_that_was_read_stays(make):
    make.set("c2", "maybe", (2, 3), outcome="unknown")
    make.get("c3", "old", (4, 5), "10")
    make.get("c3", "maybe", (6, 7), "20")
    assert check(make) == []
    make.get("c4", "old", (8, 9), "10")
    (violation,) = check(make)
    assert violation.property == READS_NEVER_GO_BACK
    assert numbers(violation) == [4, 5]
    assert "c4 read 'old' at 9.000 s" in violation.text
    assert "c3 read 'maybe' at 7.000 s" in violation.text


def test_an_unknown_set_that_was_read_does_not_vanish(make):
    make.set("c2", "maybe", (2, 3), outcome="unknown")
    make.get("c3", "maybe", (6, 7), "20")
    make.get("c4", None, (8, 9))
    assert kinds(check(make)) == [READS_NEVER_GO_BACK]


def test_reads_that_overlap_may_differ(make):
    make.set("c2", "new", (2, 9), "20")
    make.get("c3", "new", (3, 6), "20")
    make.get("c4", "old", (5, 7), "10")
    assert check(make) == []


def test_absence_that_a_delete_explained_does_not_end(make):
    make.delete("c2", (2, 3), outcome="unknown")
    make.get("c3", None, (4, 5))
    assert check(make) == []
    make.get("c4", "old", (6, 7), "10")
    (violation,) = check(make)
    assert numbers(violation) == [1, 3, 4]
    assert "had begun after c1's set of 'old' was acknowledged at 1.000 s" in violation.text


def test_absence_and_then_something_newer(make):
    make.delete("c2", (2, 3), outcome="unknown")
    make.get("c3", None, (4, 5))
    make.set("c2", "new", (4, 9), outcome="unknown")
    make.get("c4", "new", (6, 7), "15")
    assert check(make) == []


def test_absence_at_first_says_nothing():
    make = Maker()
    make.get("c1", None, (0, 1))
    make.set("c2", "v", (0, 9), "10")
    make.get("c1", "v", (2, 3), "10")
    assert check(make) == []


def test_an_end_by_one_clock_may_not_be_one_by_another():
    make = Maker()
    make.set("c1", "v", (0, 1), "10", ttl_s=5)
    make.get("c2", None, (4.5, 4.8))
    make.get("c3", "v", (4.9, 5.2), "10")
    assert check(make) == []


def test_reads_at_one_are_free(make):
    make.set("c2", "new", (2, 9), "20", level="ONE")
    make.get("c3", "new", (3, 4), "20", level="ONE")
    make.get("c4", "old", (5, 6), "10", level="ONE")
    make.get("c4", "old", (5, 6), "10")
    assert check(make) == []


def test_a_read_at_one_and_then_one_at_all(make):
    make.set("c2", "new", (2, 9), "20", level="ONE")
    make.get("c3", "new", (3, 4), "20", level="ONE")
    make.get("c4", "old", (5, 6), "10", level="ALL")
    assert kinds(check(make)) == [READS_NEVER_GO_BACK]


def test_a_read_at_all_leaves_its_answer_at_a_majority_only(make):
    make.set("c2", "new", (2, 3), outcome="unknown")
    make.get("c3", "new", (4, 5), "20", level="ALL")
    make.get("c4", "old", (6, 7), "10", level="ONE")
    assert check(make) == []


def test_values_without_versions(make):
    """Reads in a batch return no versions: the value of an unknown set is read, and then the
    old one.
    """
    make.set("c2", "maybe", (2, 3), outcome="unknown")
    make.get("c3", "maybe", (6, 7), batch=1)
    make.get("c4", "old", (8, 9), batch=2)
    (violation,) = check(make)
    assert numbers(violation) == [1, 3, 4]


def test_a_read_at_one_may_show_a_proposal_that_is_never_chosen():
    for written, read, is_legal in (
        ("LINEARIZABLE", "ONE", True),
        ("LINEARIZABLE", "QUORUM", False),
        ("QUORUM", "ONE", False),
    ):
        make = Maker(level=written)
        make.set("c1", "old", (0, 1), "81")
        make.set("c1", "new", (2, 3), outcome="unknown")
        make.get("c2", "new", (4, 5), "82", level=read)
        make.get("c3", "old", (6, 7), "81", level="ALL")
        assert (not found_by(monotonic, make.ordered())) is is_legal
