"""When owners are compared: never later than the interval, and earlier if there is a reason."""

import random
from itertools import pairwise

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.core.anti_entropy.schedule import BURST_GAPS, SESSIONS_MAX, RepairSchedule

INTERVAL_S = 16.0
SHORTEST_S = 1.0


def schedule(node="n2", *peers, now=0.0):
    made = RepairSchedule(node, INTERVAL_S, random.Random(1))
    for peer in peers:
        made.peer_up(peer, 5, now)
    return made


def begun(made, now):
    return [node for node, _ in made.begin(now)]


def clean(made, node, now):
    made.ended(node, (), now, "clean")


def test_the_lower_id_begins_soon_and_then_ever_later_up_to_its_part_of_the_interval():
    made, now, starts = schedule("n1", "n2"), 0.0, []
    while now < 100.0:
        now = made.wake_at
        assert begun(made, now) == ["n2"]
        starts.append(now)
        clean(made, "n2", now)
    gaps = [b - a for a, b in pairwise(starts)]
    assert starts[0] == SHORTEST_S
    assert all(0.9 * gap <= real <= gap for real, gap in zip(gaps, (2.0, 4.0, 8.0), strict=False))
    assert all(0.9 * 12.0 <= gap <= 12.0 for gap in gaps[4:])


def test_the_higher_id_begins_only_if_nothing_was_heard_for_the_interval():
    made = schedule("n2", "n1")
    assert made.wake_at == INTERVAL_S
    made.compared_by_peer("n1", 10.0)
    assert made.wake_at == 10.0 + INTERVAL_S
    assert begun(made, 25.9) == []
    assert begun(made, 26.0) == ["n1"]


def test_marks_of_who_has_left_the_ring_are_let_go_of():
    made = schedule("n1", "n2")
    made.mark("n2", [1], 0.0)
    made.mark("n3", [2], 0.0)
    made.keep(["n1"])
    made.peer_up("n3", 5, 0.0)
    assert sorted(made.begin(INTERVAL_S)) == [("n2", [1]), ("n3", [])]


def test_want_of_room_is_no_reason_to_hurry():
    made, now, starts = schedule("n1", "n2"), 0.0, []
    while now < 60.0:
        now = made.wake_at
        assert begun(made, now) == ["n2"]
        starts.append(now)
        made.ended("n2", (), now, "full")
    assert all(gap >= 0.9 * 12.0 for gap in [b - a for a, b in pairwise(starts)][3:])


@pytest.mark.parametrize("outcome", ["repaired", "partial", "timeout", "refused", "lost"])
def test_a_session_that_was_not_clean_is_repeated_soon(outcome):
    made = schedule("n1", "n2")
    for now in (1.0, 3.0, 10.0):
        made.force("n2", now)
        begun(made, now)
        clean(made, "n2", now)
    made.force("n2", 15.0)
    begun(made, 15.0)
    made.ended("n2", (), 16.0, outcome)
    assert 16.0 + 0.9 * SHORTEST_S <= made.wake_at <= 16.0 + SHORTEST_S


def test_a_session_that_keeps_failing_is_tried_ever_later_within_the_interval():
    made, now, starts = schedule("n1", "n2"), 0.0, []
    for _ in range(12):
        now = made.wake_at
        begun(made, now)
        starts.append(now)
        made.ended("n2", (), now, "timeout")
    gaps = [b - a for a, b in pairwise(starts)]
    assert gaps[0] <= SHORTEST_S
    assert 0.9 * 12.0 <= gaps[-1] <= 12.0


def test_marks_come_first_and_stay_until_something_came_of_them():
    made = schedule("n2", "n1", "n3")
    for now in (1.0, 3.0):
        begun(made, now)
        clean(made, "n3", now)
    made.mark("n1", [4, 5, 4], 4.0)
    assert made.marks == 2
    assert made.wake_at <= 4.0 + SHORTEST_S
    assert ("n1", [4, 5]) in made.begin(5.0)
    made.ended("n1", [4, 5], 6.0, "timeout")
    assert ("n1", [4, 5]) in made.begin(7.0)
    made.mark("n1", [9], 7.5)
    made.ended("n1", [4, 5], 8.0, "repaired")
    assert ("n1", [9]) in made.begin(9.0)


def test_marks_of_a_peer_that_is_away_wait_for_it():
    made = schedule("n1")
    made.mark("n2", [1], 0.0)
    assert made.wake_at is None
    made.peer_up("n2", 5, 10.0)
    assert made.begin(11.0) == [("n2", [1])]
    made.peer_down("n2")
    made.ended("n2", [1], 12.0, "lost")
    made.peer_up("n2", 6, 20.0)
    assert made.begin(21.0) == [("n2", [1])]
    assert made.boot_of("n2") == 6


def test_a_burst_puts_comparisons_off_but_not_for_ever():
    made = schedule("n1", "n2")
    made.in_burst, now = True, 0.0
    while not begun(made, now):
        now = made.wake_at
    assert now == BURST_GAPS * 0.75 * INTERVAL_S
    clean(made, "n2", now)
    assert begun(made, made.wake_at) == []
    made.in_burst = False
    assert begun(made, made.wake_at) == ["n2"], "it is over"


def test_a_burst_does_not_put_off_what_is_known_to_be_missing_or_asked_for():
    made = schedule("n1", "n2", "n3")
    made.in_burst = True
    made.mark("n2", [4], 2.0)
    made.force("n3", 2.0)
    assert made.begin(3.0) == [("n2", [4]), ("n3", [])]


def test_few_at_once_the_longest_due_first():
    made = schedule("n0", *(f"n{number}" for number in range(1, 6)))
    made.peer_up("n9", 5, -1.0)
    assert begun(made, 50.0)[0] == "n9"
    assert begun(made, 50.0) == []
    assert made.wake_at is None
    clean(made, "n9", 51.0)
    assert len(begun(made, 51.0)) == 1


def test_a_peer_that_cannot_be_reached_is_not_compared_with():
    made = schedule("n1", "n2", "n3")
    made.peer_down("n2")
    assert not made.force("n2", 5.0)
    assert made.force("n3", 0.5)
    assert begun(made, 0.5) == ["n3"]
    made.reset()
    assert made.peers() == []
    assert made.boot_of("n3") is None
    assert made.wake_at is None
    clean(made, "n3", 6.0)
    made.compared_by_peer("n3", 7.0)
    assert made.longest_gap_s(9.0) == 0.0


@settings(deadline=None, max_examples=50)
@given(st.integers(0, 10_000), st.integers(1, SESSIONS_MAX))
def test_no_pair_waits_longer_than_the_interval_whatever_happens(seed, peers):
    rng = random.Random(seed)
    names = [f"n{number}" for number in range(peers)]
    made, now = schedule("n", *names), 0.0
    last = dict.fromkeys(names, 0.0)
    while now < 300.0:
        now = max(now, made.wake_at)
        for node, marked in made.begin(now):
            assert now - last[node] <= INTERVAL_S
            last[node] = now
            outcome = rng.choice(["clean", "settled", "repaired", "partial"])
            made.ended(node, marked, now + rng.random(), outcome)
        if rng.random() < 0.3:
            made.mark(rng.choice(names), [rng.randrange(9)], now)
        assert made.longest_gap_s(now) <= INTERVAL_S


def test_a_peer_is_given_its_hints_first_but_not_beyond_the_interval():
    hinted = {"n2"}
    made = RepairSchedule("n1", INTERVAL_S, random.Random(1), hinted.__contains__)
    made.peer_up("n2", 5, 0.0)
    made.peer_up("n3", 5, 0.0)
    now = made.wake_at
    assert begun(made, now) == ["n3"]
    clean(made, "n3", now)
    hinted.clear()
    assert made.wake_at == pytest.approx(now + SHORTEST_S)
    assert begun(made, made.wake_at) == ["n2"]
    clean(made, "n2", 2.0)
    hinted.add("n2")
    made.mark("n2", [7], 2.0)
    looks = []
    while not looks or "n2" not in looks[-1][1]:
        now = made.wake_at
        looks.append((now, begun(made, now)))
        for node in looks[-1][1]:
            clean(made, node, now)
    assert looks[-1][0] == 2.0 + INTERVAL_S


def test_a_forced_comparison_does_not_wait_for_hints():
    made = RepairSchedule("n1", INTERVAL_S, random.Random(1), lambda _: True)
    made.peer_up("n2", 5, 0.0)
    assert begun(made, 1.0) == []
    made.force("n2", 1.5)
    assert begun(made, 1.5) == ["n2"]
    clean(made, "n2", 1.6)
    made.mark("n2", [7], 1.6)
    assert begun(made, 5.0) == [], "it was forced once"


def test_where_hints_are_kept_a_peer_that_is_back_can_wait():
    made = RepairSchedule("n1", INTERVAL_S, random.Random(1), patient=True)
    made.peer_up("n2", 5, 100.0)
    assert made.wake_at == 100.0 + 0.75 * INTERVAL_S
    assert begun(made, 112.0) == ["n2"]
    clean(made, "n2", 112.0)
    assert made.wake_at >= 112.0 + 0.9 * 0.75 * INTERVAL_S, "nothing was found: no haste"
    made.mark("n2", [7], 113.0)
    assert made.wake_at == 113.0 + SHORTEST_S


def test_a_node_that_stood_still_waits_for_its_hints_but_not_for_ever():
    made = RepairSchedule("n3", INTERVAL_S, random.Random(1), patient=True)
    made.peer_up("n1", 5, 0.0)
    now = INTERVAL_S + 5.0
    assert begun(made, now) == []
    assert made.wake_at == now + INTERVAL_S
    now = made.wake_at + 5.0
    assert begun(made, now) == ["n1"]


OTHERS = ("n1", "n3", "n4")


def resting(peers=OTHERS):
    """Return n2's schedule after comparisons in the order of the peers, all with the sum 7."""
    made = schedule("n2", *peers)
    for number, peer in enumerate(peers):
        made.compared_by_peer(peer, number / 100, 7)
    return made


def run(made, until_s, sums):
    """Do all checks and sessions; return when each session began, and with which peer."""
    sessions = []
    while (now := min(each for each in (made.wake_at, made.check_at) if each)) <= until_s:
        made.checked(made.begin_check(now), sums)
        for peer in begun(made, now):
            sessions.append((now, peer))
            made.ended(peer, (), now, "clean", sums.get(peer))
    return sessions


@pytest.mark.parametrize("size", [3, 30, 300])
def test_unchanged_peers_are_compared_in_turn_and_no_more_often_if_there_are_many(size):
    peers = [f"n{number}" for number in range(size + 1) if number != 2]
    made = resting(peers)
    sessions = run(made, size * INTERVAL_S, dict.fromkeys(peers, 7))
    assert len(sessions) <= 2 * size
    assert {peer for _, peer in sessions} == set(peers)
    assert made.longest_gap_s(size * INTERVAL_S) <= INTERVAL_S


@pytest.mark.parametrize("sums", [{"n1": 8, "n3": 8, "n4": 8}, {}], ids=["other", "unknown"])
def test_a_changed_sum_leads_to_comparisons_in_time_whoever_has_the_lower_id(sums):
    made = resting(("n4", "n3", "n1"))
    assert {peer for _, peer in run(made, 0.86 * INTERVAL_S, sums)} == set(OTHERS)


def test_a_check_does_not_postpone_a_comparison_that_has_a_reason():
    made = resting()
    now = made.check_at
    made.mark("n3", [1], now)
    made.force("n4", now)
    made.checked(made.begin_check(now), dict.fromkeys(OTHERS, 7))
    assert begun(made, now + SHORTEST_S) == ["n4", "n3"]


def test_nothing_is_checked_with_few_peers_or_after_a_change_of_the_ring():
    assert resting(("n1", "n3")).check_at is None
    made = resting()
    made.keep(OTHERS)
    assert made.check_at is None


def test_waiting_for_a_free_session_is_not_taken_for_a_pause_of_the_process():
    made = RepairSchedule("n1", 10.0, random.Random(1), patient=True)
    for node in ("n2", "n3", "n4"):
        made.peer_up(node, 1, 0.0)
    assert [node for node, _ in made.begin(7.5)] == ["n2", "n3"]
    made.ended("n2", [], 8.6, "settled")
    assert made.begin(8.6) == [("n4", [])]
