"""Members that are unreachable for long enough are removed, by one of the reachable ones."""

from cluster.core.ring_automation.absent_members import AbsentMembers

HOUR_S = 3600.0


def seen(reachable, members="abcd"):
    """Return for each member whether it is reachable; each letter is the id of a node."""
    return {each: each in reachable for each in members}


def test_a_member_that_is_absent_for_long_enough_is_given_up():
    absences = AbsentMembers("a", HOUR_S)
    assert absences.given_up(0.0, seen("abc")) == []
    assert absences.given_up(HOUR_S - 1, seen("ab")) == []
    assert absences.given_up(HOUR_S, seen("ab")) == ["d"]
    assert absences.given_up(2 * HOUR_S, seen("ab")) == ["c", "d"]


def test_a_member_that_returns_resets_its_time_of_absence():
    absences = AbsentMembers("a", HOUR_S)
    for at, reachable in (
        (0.0, "abc"),
        (HOUR_S / 2, "abcd"),
        (HOUR_S, "abc"),
        (1.4 * HOUR_S, "abc"),
    ):
        assert absences.given_up(at, seen(reachable)) == []
    assert absences.given_up(2 * HOUR_S, seen("abc")) == ["d"]


def test_only_the_first_that_is_there_speaks():
    """Only the first reachable member gives up the absent ones; x is no member."""
    for own, reachable, given_up in (
        ("b", "bc", ["a", "d"]),
        ("c", "bc", []),
        ("x", "bc", []),
        ("b", "", []),
    ):
        absences = AbsentMembers(own, HOUR_S)
        absences.given_up(0.0, seen(reachable))
        assert absences.given_up(HOUR_S, seen(reachable)) == given_up
