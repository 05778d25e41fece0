"""When members become void and return, and how such rings look to earlier releases."""

import random

import attrs
import pytest

from cluster.core.ring.decisions import begin, cancel, finish
from cluster.core.ring.plan import change_text
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import UNKNOWN_ADDRESS, VOID_ID_CHARS_MAX, RingMember, RingSpec
from cluster.core.ring_keeper.change_driver import AWAY_S, ChangeDriver
from cluster.core.ring_tenders.absence import (
    LONG_AWAY_S,
    AbsenceWatch,
    BeginChange,
    EndChange,
    Observation,
    change_without,
)

ROOM = 1000


def ring(count=3, copies=3, zones=""):
    members = [
        RingMember(f"n{n + 1}", f"host{n + 1}:1", zone=zones[n : n + 1]) for n in range(count)
    ]
    return RingView(1, members, 256, copies)


def begun(view, *away):
    change = change_without(view, away)
    return RingView.of(begin(view.spec, change.target, removed=change.removed))


def voided(view, *away):
    return RingView.of(finish(begun(view, *away).spec))


def seen(view, now_s, marker_bytes=0, lost=(), unreachable=(), recovering=()):
    reachable = {each.id for each in view.members}.difference(lost, unreachable)
    return Observation(
        now_s=now_s,
        reachable=reachable,
        lost=lost,
        recovering=recovering,
        marker_bytes=marker_bytes,
    )


def due_after(view, away_s, marker_bytes, *, usual_bytes=0, limited=True, **state):
    watch = AbsenceWatch(ROOM, has_memory_limit=limited)
    watch.due(view, seen(view, 0.0, usual_bytes, lost=view.void))
    watch.due(view, seen(view, 1.0, usual_bytes, **state))
    return watch.due(view, seen(view, 1.0 + away_s, marker_bytes, **state))


def void_after(request):
    assert isinstance(request, BeginChange)
    return [each.id for each in request.target if each.is_void]


@pytest.mark.parametrize(
    ("away_s", "usual_bytes", "marker_bytes", "limited", "is_due"),
    [
        (LONG_AWAY_S, 0, 501, True, True),
        (LONG_AWAY_S - 1, 0, 10 * ROOM, True, False),
        (1e6, 0, 500, True, False),
        (1e6, 400, 900, True, False),
        (1e6, 400, 901, True, True),
        (1e6, 900, 1001, True, True),
        (1e6, 5000, 5500, False, False),
        (1e6, 5000, 5501, False, True),
    ],
)
def test_memory_decides_when_a_member_becomes_void(
    away_s, usual_bytes, marker_bytes, limited, is_due
):
    due = due_after(
        ring(), away_s, marker_bytes, usual_bytes=usual_bytes, limited=limited, lost=["n3"]
    )
    assert (due is not None) == is_due
    assert not is_due or (void_after(due), due.removed) == (["n3"], ("n3",))


@pytest.mark.parametrize(
    ("view", "state"),
    [
        (ring(), {"unreachable": ["n3"]}),
        (ring(), {"lost": ["n2", "n3"]}),
        (ring(5), {"lost": ["n2", "n3"]}),
        (ring(5), {"lost": ["n3"], "unreachable": ["n2"]}),
        (ring(5), {"lost": ["n3"], "recovering": ["n2"]}),
        (ring(3, copies=2), {"lost": ["n3"]}),
    ],
)
def test_no_member_becomes_void_unless_the_others_can_do_without_it(view, state):
    assert due_after(view, 1e6, 10 * ROOM, **state) is None


@pytest.mark.parametrize("view", [ring(5, copies=5), ring(6, zones="aabbcc")])
def test_two_members_become_void_if_each_partition_keeps_a_majority(view):
    assert void_after(due_after(view, 1e6, ROOM, lost=["n1", "n2"])) == ["n1", "n2"]


def test_a_void_member_gets_copies_as_soon_as_it_is_reachable():
    view = voided(ring(), "n3")
    assert due_after(view, 1e6, 10 * ROOM, lost=["n3"]) is None
    assert void_after(due_after(view, 0.0, 0)) == []


def test_a_void_member_that_returns_takes_over_from_one_that_is_away():
    view = voided(ring(), "n3")
    assert due_after(view, AWAY_S - 1, 0, lost=["n2"]) is None
    assert void_after(due_after(view, AWAY_S, 0, lost=["n2"])) == ["n2"]


def test_an_automatic_change_is_cancelled_if_it_is_needless_or_cannot_end():
    voiding, returning = begun(ring(5), "n3"), begun(voided(ring(5), "n3"))
    assert due_after(voiding, 1e6, ROOM, lost=["n3"]) is None
    assert due_after(voiding, 0.0, ROOM) == EndChange("n3 has returned in time")
    assert due_after(voiding, AWAY_S, 0, lost=["n2", "n3"]) == EndChange("it cannot end without n2")
    assert due_after(returning, 1e6, 0) is None
    assert due_after(returning, AWAY_S, 0, lost=["n3"]) == EndChange("it cannot end without n3")


def test_the_change_of_an_operator_is_cancelled_only_if_it_stops_purging_for_too_long():
    view = ring(4)
    leaving = RingView.of(begin(view.spec, view.members[:3]))
    removing = RingView.of(begin(view.spec, view.members[:3], removed=["n4"]))
    assert due_after(leaving, 1e6, 0, lost=["n4"]) is None
    assert isinstance(due_after(leaving, LONG_AWAY_S, ROOM, lost=["n4"]), EndChange)
    assert due_after(leaving, 1e6, ROOM, lost=["n3", "n4"]) is None
    assert due_after(removing, 1e6, ROOM, lost=["n4"]) is None


def test_a_cancelled_change_does_not_begin_again_at_once():
    view, watch = ring(), AbsenceWatch(ROOM, has_memory_limit=True)
    watch.due(view, seen(view, 0.0, ROOM, ["n3"]))
    assert watch.due(view, seen(view, LONG_AWAY_S, ROOM, ["n3"]))
    view = RingView.of(cancel(begun(view, "n3").spec))
    assert watch.due(view, seen(view, LONG_AWAY_S + 1, ROOM, ["n3"])) is None
    assert watch.due(view, seen(view, 2 * LONG_AWAY_S + 1, ROOM, ["n3"]))


def test_a_member_whose_returns_fail_has_to_stay_ever_longer_unless_it_is_needed():
    view = voided(ring(), "n3")
    for patience_s in (15, 30, 60, 120, 240, 480, 600, 600):
        view = RingView.of(cancel(begun(view).spec))
        assert due_after(view, patience_s - 1, 0) is None
        assert void_after(due_after(view, patience_s, 0)) == []
    assert void_after(due_after(view, AWAY_S, 0, lost=["n2"])) == ["n2"]


def test_the_driver_finishes_without_a_report_of_the_void_member():
    voiding, driver = begun(ring(), "n3"), ChangeDriver("n1", 1)
    driver.up("n2", 1)
    driver.enter(voiding.spec, "n1", 0.0)
    driver.progress(voiding.epoch, "n1", 1, 0)
    assert (driver.next_ring(1e6), driver.waits_for()) == (None, ())
    driver.progress(voiding.epoch, "n2", 1, 0)
    assert driver.next_ring(1e6).void == {"n3"}


def test_people_are_told_what_such_a_change_does():
    assert change_text(begun(ring(), "n3")) == "the copies of n3 become void"
    view = voided(ring(4), "n3")
    assert change_text(begun(view)) == "n3 gets copies again"
    others = [each for each in view.members if each.id != "n3"]
    assert change_text(begin(view.spec, others, removed=["n3"])) == "n3 is removed"


def test_the_longest_id_that_can_be_void():
    for chars, can in ((VOID_ID_CHARS_MAX, True), (VOID_ID_CHARS_MAX + 1, False)):
        view = RingView(1, [*ring(2).members, RingMember("x" * chars, "x:1")], 256, 3)
        assert (change_without(view, ["x" * chars]) is not None) == can


def as_earlier_releases_read(wire):
    """They take a placeholder for an ordinary member, and ignore its sixth field."""
    members, target = ([RingMember(*row[:5]) for row in wire[at]] for at in (4, 7))
    spec = RingSpec.from_wire(wire)
    return RingView.of(attrs.evolve(spec, members=members, target=target))


@pytest.mark.parametrize("seed", range(6))
def test_only_the_copies_of_a_void_member_move_and_earlier_releases_agree(seed):
    rng = random.Random(seed)
    members = [
        RingMember(name, f"{name}:1", rng.choice((1.0, 2.0))) for name in "amz"[: 3 - seed % 2]
    ]
    view = RingView(1, [*members, *ring(2).members], 256, 3)
    absent = rng.choice(view.members).id
    void = voided(view, absent)
    assert [tuple(x for x in row if x != absent) for row in view.rows] == list(void.holders)
    assert voided(void).rows == view.rows
    for each in (begun(view, absent), void, begun(void)):
        assert RingSpec.from_wire(each.as_wire()) == each.spec
        earlier = as_earlier_releases_read(each.as_wire())
        assert (earlier.digest, earlier.rows) == (each.digest, each.rows)
        passed_on = RingSpec.from_wire(earlier.as_wire())
        assert (passed_on.digest, passed_on.void) == (each.digest, each.void)
    assert as_earlier_releases_read(void.as_wire()).member(absent) is None


def test_a_member_whose_id_looks_like_a_placeholder_is_not_void():
    member = RingMember("void:n1", UNKNOWN_ADDRESS)
    assert RingMember.from_wire(member.as_wire()) == member
