"""Reads of one session at ONE, in hand-made histories.

`make.set` and `make.get` take the client, the value (None: absent), the seconds of call and answer,
and optionally a stamp. The default level is QUORUM. `numbers` lists the operations that a violation
blames, counted from 1.
"""

import pytest

from chaos.checkers.reads_and_writes import sessions
from chaos.history.violation import SESSION_GUARANTEES
from tests.chaos.checkers.kit.histories import Maker, found_by, kinds, numbers


def check(make):
    return found_by(sessions, make.ordered(), clock_error_s=1.0)


@pytest.fixture
def make():
    return Maker()


@pytest.mark.parametrize("level", ["ONE", "QUORUM", "ALL"])
def test_read_your_writes(make, level):
    make.set("c2", "old", (0, 9), "05", level="ONE")
    make.set("c1", "mine", (0, 1), "10", level=level)
    make.get("c1", "old", (2, 3), "05", level="ONE")
    (violation,) = check(make)
    assert violation.property == SESSION_GUARANTEES
    assert numbers(violation) == [2, 3]
    assert "in the same session c1's set of 'mine'" in violation.text


def test_your_own_write_does_not_vanish(make):
    make.set("c1", "mine", (0, 1), "10")
    make.get("c1", None, (2, 3), level="ONE")
    assert kinds(check(make)) == [SESSION_GUARANTEES]


def test_it_may_vanish_by_the_delete_of_another(make):
    make.set("c1", "mine", (0, 1), "10")
    make.delete("c2", (0, 1), outcome="unknown", level="ONE")
    make.get("c1", None, (2, 3), level="ONE")
    assert check(make) == []
    make.get("c1", "mine", (4, 5), "10", level="ONE")
    assert numbers(check(make)[0]) == [1, 3, 4]


def test_monotonic_reads(make):
    make.set("c2", "old", (0, 9), "10", level="ONE")
    make.set("c2", "new", (0, 9), "20", level="ONE")
    make.get("c1", "new", (1, 2), "20", level="ONE")
    make.get("c1", "old", (3, 4), "10", level="ONE")
    assert numbers(check(make)[0]) == [3, 4]


def test_other_sessions_are_free(make):
    make.set("c1", "new", (0, 1), "20", level="ONE")
    make.get("c2", None, (2, 3), level="ONE")
    make.get("c3", "new", (2, 3), "20", level="ONE")
    make.get("c2", None, (4, 5), level="ONE")
    assert check(make) == []


def test_a_read_at_quorum_need_not_see_a_write_at_one(make):
    make.set("c1", "mine", (0, 1), "10", level="ONE")
    make.get("c1", None, (2, 3))
    make.get("c1", "mine", (4, 5), "10", level="ONE")
    assert check(make) == []


@pytest.mark.parametrize("outcome", ["unknown", "failed"])
def test_a_session_need_not_see_its_unacknowledged_write(make, outcome):
    make.set("c1", "mine", (0, 1), outcome=outcome, level="ONE")
    make.get("c1", None, (2, 3), level="ONE")
    assert check(make) == []


def test_operations_of_one_batch_are_in_no_order(make):
    make.set("c1", "mine", (0, 2), "10", level="ONE", batch=1)
    make.get("c1", None, (0, 3), level="ONE", batch=1)
    assert check(make) == []


def test_without_versions_by_the_order_of_writes(make):
    make.set("c2", "old", (0, 1))
    make.set("c1", "mine", (2, 3))
    make.get("c1", "old", (4, 5), level="ONE")
    assert numbers(check(make)[0]) == [1, 2, 3]


def test_an_own_write_that_has_not_heard_of_a_register_is_not_older_than_that(make):
    """A write at ONE after a linearizable one may get a lower stamp, and may still be read."""
    make.set("c1", "first", (0, 1), "80", level="LINEARIZABLE")
    make.set("c1", "later", (2, 3), "10", level="ONE")
    make.get("c1", "later", (4, 5), "10", level="ONE")
    assert check(make) == []


def test_an_own_write_from_before_is(make):
    """A session may not read its write at ONE after its own linearizable write has replaced it."""
    make.set("c1", "later", (0, 1), "10", level="ONE")
    make.set("c1", "first", (2, 3), "80", level="LINEARIZABLE")
    make.get("c1", "later", (4, 5), "10", level="ONE")
    assert kinds(check(make)) == [SESSION_GUARANTEES]
