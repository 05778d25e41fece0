"""Replaying and shrinking schedules.

A schedule has settings before its colon, and then steps, which docs/internals/explorer.md explains.
`replay` returns the broken promise, or None if all hold.
"""

import pytest

from chaos._selftest.explore.replay import make_world, replay, shrink
from chaos._selftest.explore.schedule import Schedule
from tests.chaos.explore.mutation import MUTANTS, mutated

NEW_VOTE = """nodes=4 skew=0,50: kill n3; start n3; pull n3 xy 2; wait 55; hold n2 n1; hold n2 n3
    set n2 x; hold n4 n1 1; hold n4 n2 1; hold n4 n3 1; set n4 x; pull n3 xy 1;"""
FAULTS_OF_0_2_0 = {
    "a write-back loses a write": "set n1 x; get n2 x; hold n2 n1; get n2 x; delete n2 x; set n1 x",
    "a new owner loses a write": """nodes=4 ring=1234: hold n4 n1; hold n4 n3; set n4 x; set n1 xy
        ring n1 134; kill n4; free n4 n3; start n4; pull n4; free n4 n1; pull n1; pull n3; pull n4
        ring n2 finish""",
    "writers duel": "batches=1: hold n1 n2; set n1 x; set n1 x; set n2 x; kill n3; set n1 x",
    "a linearizable read counts a new vote": NEW_VOTE + "get n3 x L; free n2 n1; get n1 x L",
    "a second stamp is late": NEW_VOTE
    + "wait 450; get n3 x; wait 100; free n2 n1; free n2 n3; get n1 x",
}


@pytest.mark.parametrize("fault", FAULTS_OF_0_2_0)
def test_the_schedules_that_broke_release_0_2_0_hold(fault):
    assert replay(FAULTS_OF_0_2_0[fault]) is None


def test_a_write_stays_open_until_a_held_link_is_free():
    world = make_world()
    write = world.call("hold n1 n2; hold n1 n3; set n1 x Q 7")
    assert write.outcome == "open"
    assert world.call("free n1 n3; get n3 x").result == 7
    assert write.outcome == "ok"


def test_a_majority_never_loses_its_memory():
    """The world ignores `kill n2` until the restarted n1 has pulled its replicas."""
    world = make_world()
    world.play("kill n1; kill n2; start n1; kill n2")
    assert len(world.nodes) == 3
    world.play("pull n1; kill n2")
    assert "n2" not in world.nodes


@pytest.mark.slow
def test_shrinking_drops_needless_steps_and_settings():
    short = Schedule.parse(MUTANTS["marks-are-dropped-silently"]["schedule"])
    long = Schedule.parse(f"ttl_ms=90000: refuse n3; {short}; get n3 y; wait 3")
    with mutated("marks-are-dropped-silently"):
        assert shrink(long, replay(long).rule) == short


def test_a_deleted_session_returns_unless_its_expiry_is_sealed():
    schedule = """ttl 600; add n1 x; hold n1 n2; hold n1 n3; ttl 20000; EXPIRE n1 x; wait 2100
        repair n2 n3 x; DEL n2 x; wait 55"""
    assert replay(schedule) is None
    with mutated("expired-register-is-not-sealed"):
        assert replay(schedule).rule == "no order explains the results"


def test_a_delayed_frame_may_set_the_clock_of_a_client_back():
    schedule = "nodes=4 ring=1234 ttl_ms=600: hold n1 c2; set c2 y; wait 2010; heal; set c2 x"
    assert replay(schedule) is None


@pytest.mark.slow
@pytest.mark.parametrize("call", ["touch", "expire"])
def test_a_new_expiry_of_an_old_value_may_meet_a_new_register(call):
    schedule = f"""nodes=4 ttl_ms=600000: set n1 x A; wait 130000; hold n4 n2 1; hold n4 n3 1
        {call} n4 x; INCR n1 x; free n4 n2; free n4 n3"""
    assert replay(schedule) is None


def test_a_rewritten_delete_is_no_claim_after_clocks_were_set_back():
    schedule = """set n1 y A; rewind 300000; delete n1 x L; claim n1 x; claim n2 x
        gather; delete n1 x L; get n1 x L; store n2 x"""
    assert replay(schedule) is None


def test_a_client_may_read_its_own_write_from_an_owner_that_has_missed_the_register():
    """c1 reads the counter, overwrites it and reads its own value, whose stamp is lower."""
    schedule = """nodes=4: hold n2 n3; incr n2 x L; lose n2 n3; get c1 x L
        suspect n3 n1; kill n2; set c1 x O; get c1 x O"""
    assert replay(schedule) is None
