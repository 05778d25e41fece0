"""Values that come back after a delete, in hand-made histories. Times to live: `test_lifetimes`.

`make.set` and `make.get` take the client, the value (None: absent), the seconds of call and answer,
and optionally a stamp. The default level is QUORUM. `numbers` lists the operations that a violation
blames, counted from 1.
"""

import pytest

from chaos.checkers.reads_and_writes import resurrection
from chaos.history.violation import NO_RESURRECTION
from tests.chaos.checkers.kit.histories import Maker, found_by, kinds, numbers


def check(make):
    return found_by(resurrection, make.ordered(), clock_error_s=1.0)


@pytest.fixture
def make():
    maker = Maker()
    maker.set("c1", "v", (0, 1), "10")
    return maker


def test_an_older_value_is_read_after_a_delete(make):
    make.delete("c1", (2, 2.9), "20")
    make.get("c2", "v", (3, 3.21), "10")
    (violation,) = check(make)
    assert violation.property == NO_RESURRECTION
    assert numbers(violation) == [2, 3]
    assert violation.text == (
        "c2 read 'v' at 3.210 s, in a read that began after c1's delete was acknowledged at "
        "2.900 s: that is older than the delete."
    )


def test_a_newer_value_may_be_read(make):
    make.delete("c1", (2, 3), "20")
    make.set("c3", "again", (2, 9), "30")
    make.get("c2", "again", (4, 5), "25")
    assert check(make) == []


def test_a_delete_concurrent_with_a_set(make):
    make.set("c3", "w", (2, 5), "15")
    make.delete("c1", (3, 4), "20")
    make.get("c2", "w", (3.5, 6), "15")
    assert check(make) == []
    make.get("c2", "w", (7, 8), "15")
    assert kinds(check(make)) == [NO_RESURRECTION]


@pytest.mark.parametrize("outcome", ["unknown", "failed"])
def test_a_delete_that_may_not_have_been(make, outcome):
    make.delete("c1", (2, 3), outcome=outcome)
    make.get("c2", "v", (4, 5), "10")
    assert check(make) == []


def test_finding_nothing_is_no_resurrection(make):
    make.get("c2", None, (4, 5))
    make.delete("c1", (6, 7), "20")
    make.get("c2", None, (8, 9))
    assert check(make) == []
