"""A write that goes on in another round, ring or coordinator keeps what is known about it.

`seen` plays steps of docs/internals/explorer.md. `set n2 xy Q 1` lets n2 write 1 to the keys x and
y at QUORUM; O, A and L are the other levels. It returns a result for each key of each call.
`unheard("n2", "13", call)` loses what n2 sends to n1 and n3 for the call.
"""

import pytest

from tests.core.owners.votes.races import seen, unheard

JOINING = "nodes=6 ring=12345"
"""`x` is at n2, n3 and n4, and n6 would take it over from n3. `y` stays at n1, n3 and n5."""
JOIN = "ring n4 123456; pull n6; pull n2; pull n4"
READ_AND_DELETE = "suspect n3 n4; get n3 x; trust n3 n4; delete n3 x"


def test_a_set_that_an_increment_has_built_on_is_not_done_again():
    steps = f"""{unheard("n2", "13", "set n2 x O 100")}; hold n2 n1; hold n2 n3
        {unheard("n1", "3", "set n1 xy Q 5")}; incr n3 x L 1; wait 60; heal; wait 500; get n3 x"""
    assert seen("skew=0,2", steps) == ["ok", "ok", "ok", 6, 6]


def test_a_touch_does_not_get_a_write_acknowledged_below_an_earlier_one():
    steps = f"""hold n2 n1; set n2 x Q 1; {unheard("n1", "23", "set n1 x Q 2")}; touch n1 x O
        heal; wait 500; get n3 x"""
    assert seen("skew=0,200 ttl_ms=60000", steps) == ["ok", "ok", True, 2]


def test_a_ring_change_does_not_let_a_slow_read_do_that_either():
    steps = f"""hold n3 n1; hold n3 n2; get n3 x; wait 60; lose n3 n2; hold n2 n1; set n2 x Q 1
        {unheard("n1", "23", "set n1 x Q 2")}; hold n3 n2; hold n3 n1 1
        ring n4 1234; lose n3 n1; lose n3 n2; heal; pull n4; wait 700; get n3 x"""
    assert seen("nodes=4 skew=0,400", steps)[1:] == ["ok", "ok", 2]


@pytest.mark.parametrize("caller", ["n2", "c2"])
def test_a_key_with_its_quorum_is_not_written_again_when_the_ring_changes(caller):
    steps = f"""hold {caller} n1; hold {caller} n4; hold {caller} n5; set {caller} xy Q 1
        {READ_AND_DELETE}; lose n2 n4; {JOIN}; ring n4 finish; heal; wait 700; get n1 x"""
    assert seen(JOINING, steps) == ["ok", "ok", 1, "ok", None]


@pytest.mark.parametrize("finish", ["", "ring n4 finish"])
def test_the_refusals_of_later_owners_do_not_make_a_write_begin_again(finish):
    steps = f"""hold n3 n2; {unheard("n2", "4", "set n2 x Q 1")}; lose n3 n2; {READ_AND_DELETE}
        {JOIN}; {finish}; wait 700; get n1 x"""
    assert seen(JOINING, steps) == ["ok", 1, "ok", None]


def test_a_write_that_a_client_began_is_not_done_again_beside_a_register():
    steps = f"""set n2 y L; hold c2 n4; hold n3 c2; set c2 x Q 1; {READ_AND_DELETE}
        suspect n2 n3; gather; set n2 y; cut c2 n3; cut c2 n4; wait 100; heal; wait 700; get n1 x"""
    assert seen(JOINING, steps) == ["ok", "ok", 1, "ok", "ok", None]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("connect c1; refuse n3 FULL", "refuse n3"),
        ("connect c1; clock n3 -300", "clock n3 0"),
    ],
)
def test_a_client_does_not_stamp_again_while_an_owner_may_hold_its_write(before, after):
    steps = f"""{before}; clock n2 20; hold n2 n1; hold n2 n3; set n2 x O 1
        hold c1 n1 1; hold c1 n2 1; hold c1 n3 1; set c1 xy Q 2; {after}
        suspect n3 n2; get n3 x; wait 30; delete n3 x; heal; wait 700; get n1 x"""
    *first, last = seen("", steps)
    assert first == ["ok", "ok", "ok", 2, "ok"]
    assert last != 2, "the deleted value must not return"


def test_a_chosen_write_waiting_for_all_is_not_repeated_in_the_next_ring():
    steps = """set n1 x L 1; hold n1 n3; hold n2 n3; set n1 x A 2; wait 100; set n2 x L 3; wait 100
        lose n1 n3; lose n2 n3; ring n1 1234; pull n4; wait 1000; get n2 x L"""
    assert seen("nodes=4", steps) == ["ok", "ok", "ok", 3]
