"""The answer of a touch is checked against earlier operations, as a read is.

`make.set` and `make.get` take the client, the value (None: absent), the seconds of call and answer,
and optionally a stamp. `make.touch` takes a time to live in place of the value, and by default
finds the key. The default level is QUORUM. `numbers` lists the operations that a violation blames,
counted from 1.
"""

import pytest

from chaos.checkers.reads_and_writes import (
    durability,
    invented,
    monotonic,
    regularity,
    resurrection,
    sessions,
)
from chaos.history.violation import (
    FAILED_NEVER_HAPPENS,
    NO_INVENTED_VALUE,
    NO_RESURRECTION,
    READS_NEVER_GO_BACK,
    REGULAR_READS,
)
from tests.chaos.checkers.kit.histories import Maker, found_by, kinds, numbers

CHECKERS = (durability, resurrection, regularity, monotonic, sessions)


def check(make):
    some = make.ordered()
    return [*invented.check(some), *(each for one in CHECKERS for each in found_by(one, some))]


@pytest.fixture
def make():
    return Maker()


def test_finding_nothing_needs_a_reason(make):
    make.set("c1", "v", (0, 1), "10")
    make.touch("c2", 60, (2, 3), found=False)
    (violation,) = check(make)
    assert violation.property == REGULAR_READS
    assert numbers(violation) == [1, 2]
    assert violation.text == (
        "c2's touch found nothing at 3.000 s, having begun after c1's set of 'v' was "
        "acknowledged at 1.000 s; what it missed is newer."
    )


@pytest.mark.parametrize("reason", ["delete", "unknown delete", "ttl", "overlap", "one", "untold"])
def test_reasons_to_find_nothing(make, reason):
    touch = {"found": False}
    if reason == "overlap":
        make.set("c1", "v", (0, 2.5), "10")
    elif reason == "one":
        make.set("c1", "v", (0, 1), "10", level="ONE")
    else:
        make.set("c1", "v", (0, 1), "10", ttl_s=2 if reason == "ttl" else None)
    if reason == "delete":
        make.delete("c1", (1.1, 1.2), "20")
    elif reason == "unknown delete":
        make.delete("c1", (1.1, 1.2), outcome="unknown")
    elif reason == "untold":
        touch = {"found": None}
    make.touch("c2", 60, (2, 3), **touch)
    assert check(make) == []


def test_an_end_that_another_touch_put_off(make):
    make.set("c1", "v", (0, 1), "10", ttl_s=4)
    make.touch("c2", 60, (2, 3))
    make.touch("c3", 60, (9, 10), found=False)
    assert kinds(check(make)) == [REGULAR_READS]


@pytest.mark.parametrize("outcome", ["ok", "unknown"])
def test_a_touch_that_found_nothing_lifts_the_floor(make, outcome):
    """It has seen a newer delete, so the old value must not be read afterwards."""
    make.set("c1", "v", (0, 1), "10")
    make.delete("c1", (2, 3), outcome="unknown")
    make.touch("c2", 60, (4, 5), found=False)
    make.get("c3", "v", (6, 7), "10")
    (violation,) = check(make)
    assert violation.property == READS_NEVER_GO_BACK
    assert numbers(violation) == [1, 3, 4]
    make.operations.pop()
    make.set("c4", "w", (3, 6.5), "20" if outcome == "ok" else "", outcome=outcome)
    make.get("c3", "w", (6, 7), "20")
    assert check(make) == []


def test_a_touch_that_finds_a_value_after_a_read_missed_it_is_a_violation(make):
    make.set("c1", "v", (0, 1), "10")
    make.delete("c1", (2, 3), outcome="unknown")
    make.get("c2", None, (4, 5))
    make.touch("c3", 60, (6, 7))
    (violation,) = check(make)
    assert violation.property == READS_NEVER_GO_BACK
    assert numbers(violation) == [1, 3, 4]
    assert violation.text.startswith("c3's touch found a value at 7.000 s, having begun ")


def test_a_touch_that_finds_a_deleted_value_is_a_violation(make):
    make.set("c1", "v", (0, 1), "10")
    make.delete("c1", (2, 3), "20")
    make.touch("c2", 60, (4, 5))
    assert NO_RESURRECTION in kinds(check(make))
    assert [numbers(one) for one in check(make)] == [[2, 3]] * 2


@pytest.mark.parametrize(
    ("at", "how"),
    [
        ((3.5, 9), {"stamp": "30"}),
        ((2.5, 9), {"stamp": "30"}),
        ((0.5, 0.6), {"outcome": "unknown"}),
        ((4.5, 4.6), {"outcome": "unknown", "ttl_s": 0.1}),
    ],
)
def test_a_touch_may_find_a_value_that_another_set_may_have_written(make, at, how):
    make.set("c1", "v", (0, 1), "10")
    make.delete("c1", (2, 3), "20")
    make.set("c3", "w", at, **how)
    make.touch("c2", 60, (4, 5))
    assert check(make) == []


@pytest.mark.parametrize(
    ("at", "how"),
    [
        ((0.5, 4), {"stamp": "15"}),
        ((5.5, 6), {"outcome": "unknown"}),
        ((3.5, 3.6), {"outcome": "failed"}),
    ],
)
def test_sets_that_cannot_be_what_was_found(make, at, how):
    make.set("c1", "v", (0, 1), "10")
    make.delete("c1", (2, 3), "20")
    make.set("c3", "w", at, **how)
    make.touch("c2", 60, (4, 5))
    assert NO_RESURRECTION in kinds(check(make))


@pytest.mark.parametrize("level", ["ONE", "QUORUM"])
def test_a_touch_that_finds_an_expired_value_is_a_violation(make, level):
    make.set("c1", "v", (0, 1), "10", ttl_s=2)
    make.touch("c2", 60, (3.05, 4), level=level)
    assert check(make) == []
    make.operations.pop()
    make.touch("c2", 60, (3.2, 4), level=level)
    violation = check(make)[0]
    assert violation.property == NO_RESURRECTION
    assert numbers(violation) == [1, 2]
    assert violation.text.startswith("c2's touch found a value at 4.000 s, having begun ")


def test_an_older_value_that_never_ends_is_not_what_is_found(make):
    make.set("c1", "stays", (0, 1), "10")
    make.set("c1", "ends", (2, 3), "20", ttl_s=1)
    make.touch("c2", 60, (6, 7))
    (violation,) = check(make)
    assert violation.property == REGULAR_READS
    assert numbers(violation) == [2, 3]
    assert violation.text.endswith("; neither that write nor a newer one was found.")


def test_no_set_no_value(make):
    make.touch("c1", 60, (0, 1), found=False)
    make.set("c2", "elsewhere", (0, 1), "10", key="other")
    assert check(make) == []
    make.touch("c1", 60, (2, 3))
    make.set("c2", "later", (4, 5), "10")
    (violation,) = check(make)
    assert violation.property == NO_INVENTED_VALUE
    assert violation.text == (
        "c1's touch found a value at 3.000 s, although no set of that key had begun."
    )


def test_only_a_failed_set(make):
    make.set("c2", "v", (0, 1), outcome="failed", error="Unavailable: too few")
    make.touch("c1", 60, (2, 3))
    (violation,) = check(make)
    assert violation.property == FAILED_NEVER_HAPPENS
    assert numbers(violation) == [1, 2]
