"""The checker excuses the loss of the last writes before a power cut, and nothing else.

`make.set` and `make.get` take the client, the value (None: absent), the seconds of call and answer,
and optionally a stamp. `make.incr` takes the client, the returned total (None: unknown outcome),
and the seconds of call and answer. `make.add` records the action that it names first. The default
level is QUORUM.
"""

import pytest

from chaos.checkers.guarantees import check_history
from chaos.checkers.power_cuts import Doubt
from chaos.history.operations import History
from chaos.history.violation import FENCING, NEAR_READS, NO_INVENTED_VALUE, SESSION_GUARANTEES
from tests.chaos.checkers.kit.histories import Maker, kinds

CUT = Doubt(9.0, 10.0)  # the span, in seconds, whose writes a power cut may have lost


def violated(make, *doubts):
    history = History()
    history._closed = {one.number: one for one in make.ordered()}
    return kinds(check_history(history, doubts=doubts))


def written():
    make = Maker()
    make.set("c1", "older", (1, 2), "10")
    make.set("c1", "saved", (8, 8.9), "20")
    make.set("c1", "late", (9.1, 9.2), "30")
    make.get("c2", "late", (9.3, 9.4), "30")
    make.set("c1", "last", (9.5, 9.6), "40")
    return make


@pytest.mark.parametrize(("value", "stamp"), [("saved", "20"), ("late", "30"), ("last", "40")])
def test_a_key_may_go_back_to_each_state_of_the_span(value, stamp):
    make = written()
    make.get("c2", value, (20, 21), stamp)
    assert violated(make, CUT) == []
    assert bool(violated(make)) is (value != "last")


@pytest.mark.parametrize(("value", "stamp"), [("older", "10"), (None, "")])
def test_a_write_from_before_the_span_stays(value, stamp):
    make = written()
    make.get("c2", value, (20, 21), stamp)
    assert violated(make, CUT)


@pytest.mark.parametrize(("client", "is_excused"), [("c2", True), ("c3", False)])
def test_only_a_session_that_may_have_seen_a_lost_write_gets_a_miss_at_one(client, is_excused):
    make = written()
    make.get("c3", "saved", (8.92, 8.95), "20")
    make.get("c4", "saved", (20, 21), "20")
    make.get(client, None, (22, 23), level="ONE")
    make.get("c2", "older", (2.5, 3), "10")
    assert (violated(make, CUT) == []) == is_excused


def test_a_delete_from_before_the_span_stays():
    make = Maker()
    make.set("c1", "value", (1, 2), "10")
    make.delete("c1", (8, 8.9), "20")
    make.get("c2", None, (9.2, 9.3))
    make.get("c2", "value", (20, 21), "10")
    assert violated(make, CUT)


def test_a_lost_write_does_not_come_back():
    make = written()
    make.get("c2", "saved", (20, 21), "20")
    make.get("c2", "last", (30, 31), "40")
    assert violated(make, CUT)


def test_operations_within_the_span_are_judged():
    make = written()
    make.get("c2", "saved", (9.7, 9.8), "20")
    assert violated(make, CUT)


def test_two_cuts_lose_their_own_spans_only():
    def after(value, stamp):
        make = written()
        make.set("c1", "between", (15, 16), "50")
        make.set("c1", "second", (19.5, 19.6), "60")
        make.get("c2", value, (30, 31), stamp)
        return violated(make, CUT, Doubt(19.0, 20.0))

    assert after("between", "50") == []
    assert after("last", "40")


@pytest.mark.parametrize(
    ("total", "holds"), [(1, False), (2, True), (3, True), (4, True), (5, False)]
)
def test_a_counter_loses_its_last_increments_only(total, holds):
    make = Maker(level="LINEARIZABLE")
    make.incr("c1", 1, (1, 2), stamp="8010")
    make.incr("c1", 2, (9.1, 9.2), stamp="8020")
    make.incr("c1", 3, (9.3, 9.4), stamp="8030")
    make.incr("c1", total, (20, 21), stamp="8040")
    assert (violated(make, CUT) == []) is holds


def test_stamps_of_lost_writes_are_not_given_again():
    make = Maker(level="LINEARIZABLE")
    make.set("c1", "lost", (9.1, 9.2), "8020")
    make.set("c1", "next", (20, 21), "8010")
    assert violated(make, CUT) == [FENCING]


@pytest.mark.parametrize(("total", "holds"), [(101, True), (103, True), (113, True), (111, False)])
def test_increments_are_lost_in_their_own_order_not_in_that_of_their_answers(total, holds):
    """The counter went 1, 3, 13, and may fall back to each. It never was 11."""
    make = Maker(level="LINEARIZABLE")
    make.incr("c1", 1, (1, 2))
    make.incr("c1", 13, (9.1, 9.3), amount=10)
    make.incr("c2", 3, (9.1, 9.4), amount=2)
    make.incr("c1", total, (20, 21), amount=100)
    assert (violated(make, CUT) == []) is holds


def test_a_change_of_life_that_timed_out_within_the_span_may_have_happened_before():
    make = Maker()
    make.set("c1", "value", (1, 2), "10")
    make.add("expire", "c1", (8, 9.5), ttl_s=3.0, outcome="unknown")
    make.get("c2", None, (20, 21))
    assert violated(make, CUT) == []


def expired_before_the_cut(expire_at=(9.5, 9.6)):
    """A near cache returns the version of an expire after the cut, and later the older version."""
    make = Maker()
    make.set("c1", "older", (1, 2), "10")
    make.set("c1", "value", (expire_at[0] - 0.2, expire_at[0] - 0.1), "20")
    make.add("expire", "c1", expire_at, ttl_s=100, found=True)
    make.get("c2", "value", (10.1, 10.11), "21", near_s=0.3)
    make.get("c2", "value", (20, 21), "20", near_s=0.3)
    return make


@pytest.mark.parametrize(
    ("value", "stamp", "expected"),
    [("value", "20", []), ("ghost", "30", [NO_INVENTED_VALUE]), ("value", "21", [NEAR_READS])],
    ids=["the expire is lost", "an invented value", "the expire survives"],
)
def test_a_near_cache_may_return_the_version_of_a_lost_expire(value, stamp, expected):
    make = expired_before_the_cut()
    make.get("c3", value, (22, 23), stamp)
    assert violated(make, CUT) == expected


def test_an_expire_from_before_the_span_keeps_its_version():
    assert violated(expired_before_the_cut(expire_at=(5, 6)), CUT) == [NEAR_READS]


@pytest.mark.parametrize("known_stamp", ["20", ""], ids=["stamped write", "Redis write"])
def test_the_version_of_a_lost_expire_is_still_older_than_a_newer_value(known_stamp):
    make = Maker()
    make.set("c1", "old", (1, 2), known_stamp)
    make.add("expire", "c1", (9.5, 9.6), ttl_s=100, found=True)
    make.set("c1", "new", (20, 21), "30")
    make.get("c2", "new", (22, 23), "30")
    make.get("c2", "old", (24, 25), "21", level="ONE")
    assert violated(make, CUT) == [SESSION_GUARANTEES]


def test_the_version_of_a_lost_expire_is_not_older_than_that_of_a_saved_one():
    make = Maker()
    make.set("c1", "value", (1, 2), "20")
    make.add("expire", "c1", (3, 4), ttl_s=100, found=True)
    make.get("c2", "value", (5, 6), "21")
    make.add("expire", "c1", (9.5, 9.6), ttl_s=100, found=True)
    make.get("c2", "value", (10.1, 10.11), "22", near_s=0.3)
    make.get("c2", "value", (20, 21), "21", near_s=0.3)
    assert violated(make, CUT) == []


@pytest.mark.parametrize(("stamp", "is_excused"), [("21", True), ("20", False)])
def test_a_session_that_saw_a_lost_expire_may_get_a_miss_at_one(stamp, is_excused):
    make = Maker()
    make.set("c1", "value", (1, 2), "20")
    make.add("expire", "c1", (9.5, 9.6), ttl_s=100, found=True)
    make.get("c2", "value", (11, 12), stamp, level="ONE")
    make.get("c3", "value", (20, 21), "20")
    make.get("c2", None, (22, 23), level="ONE")
    assert (violated(make, CUT) == []) is is_excused


@pytest.mark.parametrize(("level", "is_excused"), [("ONE", True), ("QUORUM", False)])
def test_an_atomic_expire_may_lift_its_value_above_a_write_that_a_majority_lacks(level, is_excused):
    make = Maker()
    make.set("c1", "old", (1, 2), "10")
    make.add("expire", "c1", (9.5, 9.6), ttl_s=100, found=True)
    make.set("c2", "new", (20, 21), "20", level=level)
    make.add("expire", "c1", (22, 23), ttl_s=100, found=True, level="LINEARIZABLE")
    make.get("c2", "old", (24, 25), "8001", level="ONE")
    assert (violated(make, CUT) == []) is is_excused
