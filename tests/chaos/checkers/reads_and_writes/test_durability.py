"""Acknowledged writes that are lost, in hand-made histories.

`make.set` and `make.get` take the client, the value (None: absent), the seconds of call and answer,
and optionally a stamp. The default level is QUORUM. `numbers` lists the operations that a violation
blames, counted from 1.
"""

import pytest

from chaos.checkers.reads_and_writes import durability
from chaos.history.violation import DURABILITY
from tests.chaos.checkers.kit.histories import Maker, found_by, kinds, numbers


def check(make):
    return found_by(durability, make.ordered(), clock_error_s=1.0)


@pytest.fixture
def make():
    maker = Maker()
    maker.set("c1", "v", (0, 1), "10")
    return maker


def test_lost_in_the_end(make):
    make.get("c2", None, (9, 10), final=True)
    (violation,) = check(make)
    assert numbers(violation) == [1, 2]
    assert violation.text == (
        "c1's set of 'v' was acknowledged at 1.000 s, and no other write explains why in the end "
        "c2 found nothing at 10.000 s."
    )


def test_lost_for_something_older(make):
    make.set("c2", "older", (0, 1), outcome="unknown")
    make.get("c3", "older", (9, 10), "05", final=True)
    assert kinds(check(make)) == [DURABILITY]


def test_only_final_reads_are_looked_at(make):
    make.get("c2", None, (9, 10))
    assert check(make) == []


@pytest.mark.parametrize("outcome", ["ok", "unknown"])
def test_replaced_by_a_delete(make, outcome):
    make.delete("c2", (2, 3), "20" if outcome == "ok" else "", outcome=outcome)
    make.get("c3", None, (9, 10), final=True)
    assert check(make) == []


def test_a_lost_delete(make):
    make.delete("c2", (2, 3), "20")
    make.get("c3", "v", (9, 10), "10", final=True)
    (violation,) = check(make)
    assert numbers(violation) == [2, 3]


def test_a_write_under_a_version_that_is_too_low(make):
    make.set("c2", "w", (2, 3), "05")
    (violation,) = check(make)
    assert numbers(violation) == [1, 2]
    assert "version 05, which is not above version 10" in violation.text


def test_two_writes_under_one_version():
    make = Maker()
    make.delete("c1", (0, 1), "10")
    make.delete("c2", (2, 3), "10")
    assert numbers(check(make)[0]) == [1, 2]


def test_a_write_below_what_was_read_before_it(make):
    make.set("c2", "maybe", (2, 3), outcome="unknown")
    make.get("c3", "maybe", (4, 5), "30")
    make.set("c4", "w", (6, 7), "20")
    (violation,) = check(make)
    assert numbers(violation) == [3, 4]


def test_concurrent_writes_are_in_any_order(make):
    make.set("c2", "w", (0.5, 3), "05")
    assert check(make) == []


def test_a_write_at_one_may_be_lost():
    make = Maker()
    make.set("c1", "v", (0, 1), "10", level="ONE")
    make.set("c1", "w", (2, 3), "05")
    make.get("c2", "w", (9, 10), "05", final=True)
    assert check(make) == []


@pytest.mark.parametrize(("began_s", "is_lost"), [(30, True), (12, False)])
def test_a_last_write_at_one_is_lost_only_to_an_atomic_operation_shortly_before(began_s, is_lost):
    make = Maker()
    make.set("c1", "atomic", (0, 1), "8001", level="LINEARIZABLE")
    make.set("c2", "late", (began_s, began_s + 1), "0002", level="ONE")
    make.get("c3", "atomic", (50, 51), "8001", level="ALL", final=True)
    found = found_by(durability, make.operations)
    assert [numbers(one) for one in found] == ([[2, 3]] if is_lost else [])


def test_a_final_read_need_not_show_a_later_write_at_one():
    make = Maker()
    make.set("c1", "early", (0, 1), "0001", level="ONE")
    make.get("c2", "early", (30, 31), "0001", level="ALL", final=True)
    make.set("c1", "late", (32, 33), "0002", level="ONE")
    assert found_by(durability, make.operations) == []


@pytest.mark.parametrize(
    ("ttl_s", "value", "is_lost"),
    [(None, None, True), (3600, None, True), (5, None, False), (5, "early", True)],
)
def test_a_last_write_at_one_is_excused_only_by_its_own_expiry(ttl_s, value, is_lost):
    make = Maker()
    make.set("c1", "early", (0, 1), "8001", level="LINEARIZABLE", ttl_s=3600)
    make.set("c2", "late", (30, 31), "0002", level="ONE", ttl_s=ttl_s)
    make.get("c3", value, (50, 51), "8001" if value else "", level="ALL", final=True)
    assert ([2, 3] in [numbers(one) for one in check(make)]) is is_lost


def test_a_later_expire_may_renew_the_value_before_a_write_at_one():
    make = Maker()
    make.set("c1", "early", (0, 1), "0001")
    make.set("c2", "late", (30, 31), "0002", level="ONE")
    make.add("expire", "c1", (32, 33), ttl_s=3600, found=True, level="LINEARIZABLE")
    make.get("c3", "early", (50, 51), "8001", level="ALL", final=True)
    assert check(make) == []


@pytest.mark.parametrize(("ttl_s", "is_lost"), [(5, False), (3600, True)])
def test_versions_start_again_only_if_a_register_can_have_expired(ttl_s, is_lost):
    make = Maker()
    make.set("c1", "early", (0, 1), "8001", level="LINEARIZABLE", ttl_s=ttl_s)
    make.set("c2", "late", (100, 101), "0002")
    assert kinds(check(make)) == ([DURABILITY] if is_lost else [])
