"""When members become void and return, and how such rings look to earlier releases."""

import random
from collections import Counter
from itertools import chain

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.ring.decisions import begin, cancel, finish, reinstate
from cluster.core.ring.plan import change_text
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import (
    UNKNOWN_ADDRESS,
    VOID_ID_CHARS_MAX,
    InvalidRingError,
    RingMember,
    RingSpec,
)
from cluster.core.ring.waiting import RETURN_PAUSE_S
from cluster.core.ring_automation.absence import (
    LONG_AWAY_S,
    STEADY_S,
    AbsenceWatch,
    BeginChange,
    EndChange,
    Observation,
    Return,
    change_without,
)
from cluster.core.ring_keeper.change_driver import AWAY_S, ChangeDriver

MARKER_BYTES_MAX = 1000
LONG_S = 1000
MUCH_LATER_S = 1e6
WALL_MS = 1_800_000_000_000


def ring(count=3, replicas=3, zones=""):
    """Return a ring of n1, n2 and so on; `zones` has a letter for each member."""
    members = [
        RingMember(f"n{n + 1}", f"host{n + 1}:1", zone=zones[n : n + 1]) for n in range(count)
    ]
    return RingView(1, members, 256, replicas)


def begun(view, *away):
    """Return the ring during the change after which exactly the members in `away` are void."""
    change = change_without(view, away)
    return RingView.of(begin(view.spec, change.target, removed=change.removed))


def voided(view, *away):
    return RingView.of(finish(begun(view, *away).spec))


class Watcher:
    """A node that looks every 5 s. Unless told otherwise, it is compared with all every 10 s."""

    def __init__(self, view, own="n1", usual_bytes=0, *, limited=True, sync_interval_s=10):
        self.view, self.own, self.now_s = view, own, 0.0
        self.watch = AbsenceWatch(own, MARKER_BYTES_MAX, sync_interval_s, has_memory_limit=limited)
        self.boots = {each.id: 1 for each in view.everyone()}
        self.compared = Counter()
        self.look(usual_bytes)

    def look(self, marker_bytes, shares=(), lost=(), unreachable=(), lacking=(), **state):
        """Show the watch one observation, and let 5 s pass. Returns its request, or None.

        `shares` has, by peer, the part of the leaves that comparisons find equal; 1.0 by default.
        `lacking` has, by node, the replicas that it has yet to pull. This node does not reach the
        `unreachable` nodes, and no member reaches the `lost` ones.
        """
        everyone = {each.id for each in self.view.everyone()}
        peers = everyone.intersection(chain(*chain(*self.view.owner_sets))) - {self.own}
        for node in peers.difference(lost, unreachable):
            self.compared[node] += dict(shares).get(node, 1.0) / 2
        seen = Observation(
            now_s=self.now_s,
            wall_ms=WALL_MS + int(self.now_s * 1000),
            boots=dict(self.boots),
            reachable=everyone.difference(lost, unreachable),
            suspected=set(state.pop("suspected", ())),
            lost=set(lost),
            lacking=dict(lacking),
            compared={node: self.compared[node] for node in peers},
            marker_bytes=marker_bytes,
            baseline_bytes=dict.fromkeys(peers, state.pop("baseline_bytes", marker_bytes)),
            **state,
        )
        self.now_s += 5
        return self.watch.due(self.view, seen)

    def due_within(self, seconds, marker_bytes=0, **state):
        """Look for this long, up to the first request of the watch. Returns that, or None."""
        looks = (self.look(marker_bytes, **state) for _ in range(int(seconds) // 5 + 1))
        return next(filter(None, looks), None)


def void_after(request):
    """Return the members that are void after the requested change."""
    assert isinstance(request, BeginChange)
    return [each.id for each in request.target if each.is_void]


def returned(view, node, at_s=0):
    return RingView.of(reinstate(view.spec, node, WALL_MS + at_s * 1000))


@pytest.mark.parametrize(
    ("away_s", "usual_bytes", "marker_bytes", "limited", "is_due"),
    [
        (LONG_AWAY_S, 0, 501, True, True),
        (LONG_AWAY_S - 5, 0, 10 * MARKER_BYTES_MAX, True, False),
        (LONG_S, 0, 500, True, False),
        (LONG_S, 400, 900, True, False),
        (LONG_S, 400, 901, True, True),
        (LONG_S, 900, 1001, True, True),
        (LONG_S, 5000, 5000, True, False),
        (LONG_S, 5000, 5500, False, False),
        (LONG_S, 5000, 5501, False, True),
    ],
)
def test_the_growth_of_markers_decides_when_a_member_becomes_void(
    away_s, usual_bytes, marker_bytes, limited, is_due
):
    """They have to grow by over half of their maximum.

    At a node with a memory limit, any growth beyond the maximum is enough.
    """
    watcher = Watcher(ring(), usual_bytes=usual_bytes, limited=limited)
    due = watcher.due_within(away_s, marker_bytes, lost=["n3"])
    assert (due is not None) == is_due
    assert not is_due or (void_after(due), due.removed) == (["n3"], ("n3",))


@pytest.mark.parametrize("state", [{"unreachable": ["n3"]}, {"shares": {"n3": 0.0}}])
def test_a_running_member_becomes_void_if_it_is_not_compared(state):
    assert void_after(Watcher(ring()).due_within(LONG_AWAY_S, MARKER_BYTES_MAX, **state)) == ["n3"]


@pytest.mark.parametrize(
    ("view", "state"),
    [
        (ring(), {"lost": ["n2", "n3"]}),
        (ring(5), {"lost": ["n2", "n3"]}),
        (ring(5), {"lost": ["n3"], "unreachable": ["n2"]}),
        (ring(5), {"lost": ["n3"], "lacking": {"n2": 1}}),
        (ring(3, replicas=2), {"lost": ["n3"]}),
    ],
)
def test_no_member_becomes_void_unless_the_others_can_do_without_it(view, state):
    assert Watcher(view).due_within(LONG_S, 10 * MARKER_BYTES_MAX, **state) is None


@pytest.mark.slow
@given(st.floats(0, 1), st.floats(0.5, 1), st.integers(0, 2))
def test_no_member_is_blamed_for_what_hinders_all_comparisons(share, ratio, later):
    watcher = Watcher(ring())
    for step in range(60):
        shares = {"n2": 1.0 if step < later else share, "n3": share * ratio}
        assert watcher.look(MARKER_BYTES_MAX * (step + 1), shares) is None


@pytest.mark.parametrize(("baseline_bytes", "void"), [(399, ["n3"]), (400, None)])
@pytest.mark.parametrize("was_recovering", [False, True])
def test_growth_is_measured_from_the_recorded_baseline(was_recovering, baseline_bytes, void):
    watcher = Watcher(ring())
    watcher.look(0, is_recovering=was_recovering)
    watcher.look(900, baseline_bytes=baseline_bytes)
    due = watcher.due_within(LONG_S, 900, lost=["n3"])
    assert (due and void_after(due)) == void


def test_markers_that_a_node_loads_or_pulls_at_its_start_are_no_growth():
    watcher = Watcher(ring(5))
    assert watcher.due_within(20, 3 * MARKER_BYTES_MAX, lost=["n3"], is_recovering=True) is None
    assert watcher.due_within(LONG_S, 5 * MARKER_BYTES_MAX, lost=["n3"]) is None


@pytest.mark.parametrize(
    ("marker_bytes", "lost", "void"),
    [
        (MARKER_BYTES_MAX + 1, ["n3"], ["n3"]),
        (MARKER_BYTES_MAX, ["n3"], None),
        (5 * MARKER_BYTES_MAX, [], None),
    ],
)
def test_after_a_refused_write_markers_above_their_limit_need_not_grow(marker_bytes, lost, void):
    watcher = Watcher(ring(), usual_bytes=marker_bytes)
    assert watcher.look(marker_bytes, lost=lost, is_full=True) is None
    due = watcher.due_within(LONG_S, marker_bytes, lost=lost)
    assert (due and void_after(due)) == void


def test_a_full_node_blames_no_member_that_is_compared():
    assert Watcher(ring()).due_within(LONG_S, 5 * MARKER_BYTES_MAX, is_full=True) is None


def test_a_member_may_restart_and_recover_for_long_while_markers_press():
    watcher = Watcher(ring())
    assert watcher.due_within(40, MARKER_BYTES_MAX, lost=["n3"]) is None
    watcher.boots["n3"] += 1
    for lacking in range(256, 1, -1):
        assert watcher.look(2 * MARKER_BYTES_MAX, {"n3": 0.0}, lacking={"n3": lacking}) is None
    pulls = {"shares": {"n3": 0.0}, "lacking": {"n3": 2}}
    assert watcher.due_within(LONG_AWAY_S - 10, 2 * MARKER_BYTES_MAX, **pulls) is None
    assert void_after(watcher.due_within(10, 2 * MARKER_BYTES_MAX, **pulls)) == ["n3"]


def test_a_join_is_cancelled_only_once_it_is_stuck():
    watcher = Watcher(RingView.of(begin(ring().spec, ring(4).members)))
    for lacking in range(190, 100, -1):
        pulls = {"shares": {"n4": 0.0}, "lacking": {"n4": lacking}}
        assert watcher.due_within(LONG_AWAY_S - 10, MARKER_BYTES_MAX, **pulls) is None
    assert watcher.due_within(10, MARKER_BYTES_MAX, **pulls) == EndChange(
        "it cannot complete without n4"
    )


def test_a_member_is_not_blamed_for_a_long_sync_interval():
    watcher = Watcher(ring(), sync_interval_s=600)
    assert watcher.due_within(3 * 600, MARKER_BYTES_MAX, shares={"n3": 0.0}) is None
    assert void_after(watcher.due_within(600, MARKER_BYTES_MAX, shares={"n3": 0.0})) == ["n3"]


@pytest.mark.parametrize("share", [1.0, 0.0])
def test_a_member_that_stays_up_after_two_restarts_is_judged_by_its_comparisons(share):
    watcher, requests = Watcher(ring()), []
    for step in range(60):
        watcher.boots["n3"] += step in (1, 5)
        requests.append(watcher.look(MARKER_BYTES_MAX * (step + 1), {"n3": share}))
    assert any(requests) == (not share)


@pytest.mark.slow
@given(st.integers(1, 40), st.integers(1, 40))
def test_a_crash_loop_ends_in_a_void_member_unless_its_boots_last_for_a_purge(up, down):
    """n3 runs for `up` looks and is lost for `down` looks, again and again; a look takes 5 s."""
    watcher, requests = Watcher(ring(), limited=False), []
    for step in range(320):
        is_up = step % (up + down) < up
        watcher.boots["n3"] = 1 + step // (up + down)
        requests.append(watcher.look(10 * step, lost=[] if is_up else ["n3"]))
    assert any(requests) == (5 * (up - 1) < STEADY_S)


@pytest.mark.parametrize("view", [ring(5, replicas=5), ring(6, zones="aabbcc")])
def test_two_members_become_void_if_each_partition_keeps_a_majority(view):
    due = Watcher(view, "n3").due_within(LONG_S, MARKER_BYTES_MAX, lost=["n1", "n2"])
    assert void_after(due) == ["n1", "n2"]


def test_markers_still_press_after_a_return_that_came_before_their_purge():
    watcher = Watcher(ring())
    assert watcher.due_within(LONG_AWAY_S, MARKER_BYTES_MAX, lost=["n3"])
    watcher.view = voided(ring(), "n3")
    assert watcher.due_within(LONG_S, MARKER_BYTES_MAX) is None, (
        "only the member asks for its return"
    )
    watcher.view, watcher.compared["n3"] = returned(watcher.view, "n3"), 0
    assert void_after(watcher.due_within(LONG_AWAY_S, MARKER_BYTES_MAX, lost=["n3"])) == ["n3"]


@pytest.mark.parametrize(
    ("state", "returns"),
    [
        ({}, True),
        ({"lost": ["n2"]}, True),
        ({"unreachable": ["n2"], "suspected": ["n2"]}, True),
        ({"unreachable": ["n2"], "suspected": ["n2"], "is_degraded": True}, False),
        ({"lacking": {"n2": 256}}, True),
        ({"unreachable": ["n2"]}, False),
        ({"is_disk_behind": True}, False),
    ],
)
def test_a_void_member_returns_as_soon_as_it_could_be_compared(state, returns):
    assert (Watcher(voided(ring(), "n3"), "n3").look(0, **state) == Return()) == returns


def test_a_second_return_waits_unless_the_member_is_needed():
    view = voided(returned(voided(ring(), "n3"), "n3"), "n3")
    watcher = Watcher(view, "n3")
    assert watcher.due_within(100, lost=["n1", "n2"]) is None
    assert watcher.look(0, lost=["n2"]) is None, "it was cut off, and has not met n2 again yet"
    assert watcher.due_within(RETURN_PAUSE_S - watcher.now_s - 5) is None
    assert watcher.look(0) == Return()
    assert Watcher(view, "n3").due_within(AWAY_S, lost=["n2"]) == Return()


@pytest.mark.parametrize(("well_s", "void_s"), [(300, RETURN_PAUSE_S), (RETURN_PAUSE_S, 0)])
def test_a_member_that_soon_fails_again_stays_void_for_a_whole_pause(well_s, void_s):
    other = Watcher(returned(voided(ring(), "n3"), "n3"))
    assert other.due_within(well_s) is None
    change = other.due_within(LONG_AWAY_S, MARKER_BYTES_MAX, lost=["n3"])
    void = finish(begin(other.view.spec, change.target, removed=change.removed))
    member = Watcher(RingView.of(void), "n3")
    member.now_s = other.now_s
    assert member.due_within(LONG_S) == Return()
    assert member.now_s - other.now_s == pytest.approx(void_s, abs=5)


def test_a_degraded_node_blames_only_a_dead_member_and_returns_only_if_it_is_needed():
    assert (
        Watcher(ring()).due_within(LONG_S, MARKER_BYTES_MAX, unreachable=["n3"], is_degraded=True)
        is None
    )
    assert void_after(
        Watcher(ring()).due_within(LONG_S, MARKER_BYTES_MAX, lost=["n3"], is_degraded=True)
    ) == ["n3"]
    member = Watcher(voided(ring(), "n3"), "n3")
    assert member.due_within(LONG_S, is_degraded=True) is None
    assert member.due_within(AWAY_S, lost=["n2"], is_degraded=True) == Return()


def test_a_member_that_is_needed_returns_despite_a_broken_link():
    watcher = Watcher(voided(ring(5), "n3"), "n3")
    assert watcher.due_within(LONG_S, unreachable=["n2"]) is None
    assert watcher.due_within(AWAY_S, unreachable=["n2"], lost=["n4"]) == Return()


def test_the_change_of_an_operator_is_cancelled_only_if_it_stops_purging_for_too_long():
    view = ring(4)
    leaving = RingView.of(begin(view.spec, view.members[:3]))
    removing = RingView.of(begin(view.spec, view.members[:3], removed=["n4"]))
    assert Watcher(leaving).due_within(LONG_S, 0, lost=["n4"]) is None
    due = Watcher(leaving).due_within(LONG_AWAY_S, MARKER_BYTES_MAX, lost=["n4"])
    assert due == EndChange("it cannot complete without n4")
    assert Watcher(leaving).due_within(LONG_S, MARKER_BYTES_MAX, lost=["n3", "n4"]) is None
    assert Watcher(removing).due_within(LONG_S, MARKER_BYTES_MAX, lost=["n4"]) is None
    watcher = Watcher(leaving)
    for lacking in range(64, 0, -1):
        assert watcher.look(MARKER_BYTES_MAX, {"n4": 0.0}, lacking={"n2": lacking}) is None, (
            "it goes on"
        )


def test_a_cancelled_change_does_not_begin_again_at_once():
    watcher = Watcher(ring())
    assert watcher.due_within(LONG_AWAY_S, MARKER_BYTES_MAX, lost=["n3"])
    watcher.view = RingView.of(cancel(begun(ring(), "n3").spec))
    assert watcher.due_within(LONG_AWAY_S - 5, MARKER_BYTES_MAX, lost=["n3"]) is None
    assert watcher.look(MARKER_BYTES_MAX, lost=["n3"])


def test_the_end_of_a_broken_link_that_becomes_void_does_not_cancel_that():
    voiding, driver = begun(ring(), "n1"), ChangeDriver("n1", 1)
    assert Watcher(voiding).due_within(LONG_S, MARKER_BYTES_MAX, unreachable=["n2"]) is None
    driver.up("n3", boot=1)
    driver.enter(voiding.spec, "n2", 0.0)
    assert driver.next_ring(MUCH_LATER_S) is None


def test_the_driver_cancels_a_voiding_that_has_lost_another_member():
    voiding, driver = begun(ring(), "n3"), ChangeDriver("n1", 1)
    driver.up("n2", boot=1)
    driver.enter(voiding.spec, "n1", 0.0)
    driver.down("n2", 5.0)
    assert driver.next_ring(4.0 + AWAY_S) is None
    assert driver.next_ring(5.0 + AWAY_S) == cancel(voiding.spec)


@pytest.mark.parametrize("lost", ["n2", "n3"])
def test_the_driver_cancels_a_return_in_the_way_of_0_5_0_that_has_lost_a_member(lost):
    returning, driver = begun(voided(ring(), "n3")), ChangeDriver("n1", 1)
    driver.up("n2", boot=1)
    driver.up("n3", boot=1)
    driver.enter(returning.spec, "n1", 0.0)
    driver.down(lost, 5.0)
    assert driver.next_ring(4.0 + AWAY_S) is None
    assert driver.next_ring(5.0 + AWAY_S) == cancel(returning.spec)


def test_a_return_changes_only_the_name_and_earlier_releases_agree():
    void = voided(ring(5), "n3")
    back = returned(void, "n3", 7)
    assert (back.rows, back.table_number) == (ring(5).rows, void.table_number)
    for each in (back, voided(back, "n3")):
        assert RingSpec.from_wire(each.as_wire()).member("n3").pause_from_ms == WALL_MS + 7000
        assert as_earlier_releases_read(each.as_wire()).digest == each.digest
    for view in (back, begun(void)):
        with pytest.raises(InvalidRingError, match="n3 cannot return"):
            returned(view, "n3")


def test_the_driver_finishes_without_a_report_of_the_void_member():
    voiding, driver = begun(ring(), "n3"), ChangeDriver("n1", 1)
    driver.up("n2", boot=1)
    driver.enter(voiding.spec, "n1", 0.0)
    driver.progress(voiding.epoch, "n1", boot=1, unsynced=0, recovering=0, now=0.0)
    assert (driver.next_ring(MUCH_LATER_S), driver.waits_for()) == (None, ())
    driver.progress(voiding.epoch, "n2", boot=1, unsynced=0, recovering=0, now=0.0)
    assert driver.next_ring(MUCH_LATER_S).void == {"n3"}


def test_people_are_told_what_such_a_change_does():
    assert change_text(begun(ring(), "n3")) == "the replicas of n3 become void"
    view = voided(ring(4), "n3")
    assert change_text(begun(view)) == "n3 gets replicas again"
    others = [each for each in view.members if each.id != "n3"]
    assert change_text(begin(view.spec, others, removed=["n3"])) == "n3 is removed"


def test_the_longest_id_that_can_be_void():
    for chars, can in ((VOID_ID_CHARS_MAX, True), (VOID_ID_CHARS_MAX + 1, False)):
        view = RingView(1, [*ring(2).members, RingMember("x" * chars, "x:1")], 256, 3)
        assert (change_without(view, ["x" * chars]) is not None) == can


def as_earlier_releases_read(wire):
    """They take a placeholder for an ordinary member, and ignore its sixth field."""
    members_at, target_at = 4, 7
    members, target = ([RingMember(*row[:5]) for row in wire[at]] for at in (members_at, target_at))
    spec = RingSpec.from_wire(wire)
    return RingView.of(attrs.evolve(spec, members=members, target=target))


@pytest.mark.parametrize("seed", range(6))
def test_only_the_replicas_of_a_void_member_move_and_earlier_releases_agree(seed):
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


def test_a_healthy_member_skips_its_pause_if_an_owner_needs_it():
    watcher = Watcher(voided(returned(voided(ring(), "n3"), "n3"), "n3"), "n3")
    assert watcher.look(0, needing_void={"n9"}) is None
    assert watcher.look(0, needing_void={"n2"}, is_disk_behind=True) is None
    assert watcher.look(0, needing_void={"n2"}, unreachable=["n1"]) is None
    assert watcher.look(0, needing_void={"n2"}) == Return()
