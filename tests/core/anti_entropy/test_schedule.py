"""When owners are compared: never later than the interval, and earlier if there is a reason."""

import random
from itertools import pairwise

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.core.anti_entropy.schedule import BURST_GAPS, SESSIONS_MAX, RepairSchedule

INTERVAL_S = 16.0
SHORTEST_S = 1.0
LONGEST_S = 0.75 * INTERVAL_S
"""The longest gap for the node with the lower id. Gaps are up to a tenth shorter at random."""
BOOT = 5
SUM = 7
"""The sum of the digests that a node shares with a peer, while nothing changes."""


def schedule_of(node="n2", *peers, now=0.0):
    schedule = RepairSchedule(node, INTERVAL_S, random.Random(1))
    for peer in peers:
        schedule.peer_up(peer, BOOT, now)
    return schedule


def begun(schedule, now):
    """Begin the sessions that are due; return their peers."""
    return [node for node, _ in schedule.begin(now)]


def end_clean(schedule, node, now):
    schedule.ended(node, (), now, "clean")


def test_the_lower_id_begins_soon_and_then_ever_later_up_to_its_part_of_the_interval():
    schedule, now, starts = schedule_of("n1", "n2"), 0.0, []
    while now < 100.0:
        now = schedule.wake_at
        assert begun(schedule, now) == ["n2"]
        starts.append(now)
        end_clean(schedule, "n2", now)
    gaps = [b - a for a, b in pairwise(starts)]
    assert starts[0] == SHORTEST_S
    assert all(0.9 * gap <= real <= gap for real, gap in zip(gaps, (2.0, 4.0, 8.0), strict=False))
    assert all(0.9 * LONGEST_S <= gap <= LONGEST_S for gap in gaps[4:])


def test_the_higher_id_begins_only_if_nothing_was_heard_for_the_interval():
    schedule = schedule_of("n2", "n1")
    assert schedule.wake_at == INTERVAL_S
    schedule.compared_by_peer("n1", 10.0)
    assert schedule.wake_at == 10.0 + INTERVAL_S
    assert begun(schedule, 25.9) == []
    assert begun(schedule, 26.0) == ["n1"]


def test_marks_of_who_has_left_the_ring_are_let_go_of():
    schedule = schedule_of("n1", "n2")
    schedule.mark("n2", [1], 0.0)
    schedule.mark("n3", [2], 0.0)
    schedule.keep(["n1"])
    schedule.peer_up("n3", BOOT, 0.0)
    assert sorted(schedule.begin(INTERVAL_S)) == [("n2", [1]), ("n3", [])]


def test_want_of_room_is_no_reason_to_hurry():
    schedule, now, starts = schedule_of("n1", "n2"), 0.0, []
    while now < 60.0:
        now = schedule.wake_at
        assert begun(schedule, now) == ["n2"]
        starts.append(now)
        schedule.ended("n2", (), now, "full")
    assert all(gap >= 0.9 * LONGEST_S for gap in [b - a for a, b in pairwise(starts)][3:])


@pytest.mark.parametrize("outcome", ["repaired", "partial", "timeout", "refused", "lost"])
def test_a_session_that_was_not_clean_is_repeated_soon(outcome):
    schedule = schedule_of("n1", "n2")
    for now in (1.0, 3.0, 10.0):
        schedule.force("n2", now)
        begun(schedule, now)
        end_clean(schedule, "n2", now)
    schedule.force("n2", 15.0)
    begun(schedule, 15.0)
    schedule.ended("n2", (), 16.0, outcome)
    assert 16.0 + 0.9 * SHORTEST_S <= schedule.wake_at <= 16.0 + SHORTEST_S


def test_a_session_that_keeps_failing_is_tried_ever_later_within_the_interval():
    schedule, now, starts = schedule_of("n1", "n2"), 0.0, []
    for _ in range(12):
        now = schedule.wake_at
        begun(schedule, now)
        starts.append(now)
        schedule.ended("n2", (), now, "timeout")
    gaps = [b - a for a, b in pairwise(starts)]
    assert gaps[0] <= SHORTEST_S
    assert 0.9 * LONGEST_S <= gaps[-1] <= LONGEST_S


def test_marks_come_first_and_stay_until_something_came_of_them():
    schedule = schedule_of("n2", "n1", "n3")
    for now in (1.0, 3.0):
        begun(schedule, now)
        end_clean(schedule, "n3", now)
    schedule.mark("n1", [4, 5, 4], 4.0)
    assert schedule.marks == 2
    assert schedule.wake_at <= 4.0 + SHORTEST_S
    assert ("n1", [4, 5]) in schedule.begin(5.0)
    schedule.ended("n1", [4, 5], 6.0, "timeout")
    assert ("n1", [4, 5]) in schedule.begin(7.0)
    schedule.mark("n1", [9], 7.5)
    schedule.ended("n1", [4, 5], 8.0, "repaired")
    assert ("n1", [9]) in schedule.begin(9.0)


def test_marks_of_a_peer_that_is_away_wait_for_it():
    schedule = schedule_of("n1")
    schedule.mark("n2", [1], 0.0)
    assert schedule.wake_at is None
    schedule.peer_up("n2", BOOT, 10.0)
    assert schedule.begin(11.0) == [("n2", [1])]
    schedule.peer_down("n2")
    schedule.ended("n2", [1], 12.0, "lost")
    schedule.peer_up("n2", BOOT + 1, 20.0)
    assert schedule.begin(21.0) == [("n2", [1])]
    assert schedule.boot_of("n2") == BOOT + 1


def test_a_burst_puts_comparisons_off_but_not_for_ever():
    schedule = schedule_of("n1", "n2")
    schedule.in_burst, now = True, 0.0
    while not begun(schedule, now):
        now = schedule.wake_at
    assert now == BURST_GAPS * LONGEST_S
    end_clean(schedule, "n2", now)
    assert begun(schedule, schedule.wake_at) == []
    schedule.in_burst = False
    assert begun(schedule, schedule.wake_at) == ["n2"], "it is over"


def test_a_burst_does_not_put_off_what_is_known_to_be_missing_or_asked_for():
    schedule = schedule_of("n1", "n2", "n3")
    schedule.in_burst = True
    schedule.mark("n2", [4], 2.0)
    schedule.force("n3", 2.0)
    assert schedule.begin(3.0) == [("n2", [4]), ("n3", [])]


def test_few_at_once_the_longest_due_first():
    schedule = schedule_of("n0", *(f"n{number}" for number in range(1, 6)))
    schedule.peer_up("n9", BOOT, -1.0)
    assert begun(schedule, 50.0)[0] == "n9"
    assert begun(schedule, 50.0) == []
    assert schedule.wake_at is None
    end_clean(schedule, "n9", 51.0)
    assert len(begun(schedule, 51.0)) == 1


def test_a_peer_that_cannot_be_reached_is_not_compared_with():
    schedule = schedule_of("n1", "n2", "n3")
    schedule.peer_down("n2")
    assert not schedule.force("n2", 5.0)
    assert schedule.force("n3", 0.5)
    assert begun(schedule, 0.5) == ["n3"]
    schedule.reset()
    assert schedule.peers() == []
    assert schedule.boot_of("n3") is None
    assert schedule.wake_at is None
    end_clean(schedule, "n3", 6.0)
    schedule.compared_by_peer("n3", 7.0)
    assert schedule.longest_gap_s(9.0) == 0.0


@pytest.mark.slow
@settings(deadline=None, max_examples=50)
@given(st.integers(0, 10_000), st.integers(1, SESSIONS_MAX))
def test_no_pair_waits_longer_than_the_interval_whatever_happens(seed, peers):
    rng = random.Random(seed)
    names = [f"n{number}" for number in range(peers)]
    schedule, now = schedule_of("n", *names), 0.0
    last = dict.fromkeys(names, 0.0)
    while now < 300.0:
        now = max(now, schedule.wake_at)
        for node, marked in schedule.begin(now):
            assert now - last[node] <= INTERVAL_S
            last[node] = now
            outcome = rng.choice(["clean", "settled", "repaired", "partial"])
            schedule.ended(node, marked, now + rng.random(), outcome)
        if rng.random() < 0.3:
            schedule.mark(rng.choice(names), [rng.randrange(9)], now)
        assert schedule.longest_gap_s(now) <= INTERVAL_S


def test_a_peer_is_given_its_hints_first_but_not_beyond_the_interval():
    hinted = {"n2"}
    schedule = RepairSchedule("n1", INTERVAL_S, random.Random(1), hinted.__contains__)
    schedule.peer_up("n2", BOOT, 0.0)
    schedule.peer_up("n3", BOOT, 0.0)
    now = schedule.wake_at
    assert begun(schedule, now) == ["n3"]
    end_clean(schedule, "n3", now)
    hinted.clear()
    assert schedule.wake_at == pytest.approx(now + SHORTEST_S)
    assert begun(schedule, schedule.wake_at) == ["n2"]
    end_clean(schedule, "n2", 2.0)
    hinted.add("n2")
    schedule.mark("n2", [7], 2.0)
    peers = []
    while "n2" not in peers:
        now = schedule.wake_at
        peers = begun(schedule, now)
        for node in peers:
            end_clean(schedule, node, now)
    assert now == 2.0 + INTERVAL_S


def test_a_forced_comparison_does_not_wait_for_hints():
    schedule = RepairSchedule("n1", INTERVAL_S, random.Random(1), lambda _: True)
    schedule.peer_up("n2", BOOT, 0.0)
    assert begun(schedule, 1.0) == []
    schedule.force("n2", 1.5)
    assert begun(schedule, 1.5) == ["n2"]
    end_clean(schedule, "n2", 1.6)
    schedule.mark("n2", [7], 1.6)
    assert begun(schedule, 5.0) == [], "it was forced once"


def test_where_hints_are_kept_a_peer_that_is_back_can_wait():
    schedule = RepairSchedule("n1", INTERVAL_S, random.Random(1), patient=True)
    schedule.peer_up("n2", BOOT, 100.0)
    assert schedule.wake_at == 100.0 + LONGEST_S
    assert begun(schedule, 112.0) == ["n2"]
    end_clean(schedule, "n2", 112.0)
    assert schedule.wake_at >= 112.0 + 0.9 * LONGEST_S, "nothing was found: no haste"
    schedule.mark("n2", [7], 113.0)
    assert schedule.wake_at == 113.0 + SHORTEST_S


def test_a_node_that_stood_still_waits_for_its_hints_but_not_for_ever():
    schedule = RepairSchedule("n3", INTERVAL_S, random.Random(1), patient=True)
    schedule.peer_up("n1", BOOT, 0.0)
    now = INTERVAL_S + 5.0
    assert begun(schedule, now) == []
    assert schedule.wake_at == now + INTERVAL_S
    now = schedule.wake_at + 5.0
    assert begun(schedule, now) == ["n1"]


OTHERS = ("n1", "n3", "n4")


def resting(peers=OTHERS):
    """Return n2's schedule after comparisons in the order of the peers, all with `SUM`."""
    schedule = schedule_of("n2", *peers)
    for number, peer in enumerate(peers):
        schedule.compared_by_peer(peer, number / 100, SUM)
    return schedule


def run(schedule, until_s, sums):
    """Do all checks and sessions; return when each session began, and with which peer."""
    sessions = []
    while (now := min(each for each in (schedule.wake_at, schedule.check_at) if each)) <= until_s:
        schedule.checked(schedule.begin_check(now), sums)
        for peer in begun(schedule, now):
            sessions.append((now, peer))
            schedule.ended(peer, (), now, "clean", sums.get(peer))
    return sessions


@pytest.mark.slow
@pytest.mark.parametrize("size", [3, 30, 300])
def test_unchanged_peers_are_compared_in_turn_and_no_more_often_if_there_are_many(size):
    peers = [f"n{number}" for number in range(size + 1) if number != 2]
    schedule = resting(peers)
    sessions = run(schedule, size * INTERVAL_S, dict.fromkeys(peers, SUM))
    assert len(sessions) <= 2 * size
    assert {peer for _, peer in sessions} == set(peers)
    assert schedule.longest_gap_s(size * INTERVAL_S) <= INTERVAL_S


@pytest.mark.parametrize("sums", [dict.fromkeys(OTHERS, SUM + 1), {}], ids=["other", "unknown"])
def test_a_changed_sum_leads_to_comparisons_in_time_whoever_has_the_lower_id(sums):
    schedule = resting(("n4", "n3", "n1"))
    assert {peer for _, peer in run(schedule, 0.86 * INTERVAL_S, sums)} == set(OTHERS)


def test_a_check_does_not_postpone_a_comparison_that_has_a_reason():
    schedule = resting()
    now = schedule.check_at
    schedule.mark("n3", [1], now)
    schedule.force("n4", now)
    schedule.checked(schedule.begin_check(now), dict.fromkeys(OTHERS, SUM))
    assert begun(schedule, now + SHORTEST_S) == ["n4", "n3"]


def test_nothing_is_checked_with_few_peers_or_after_a_change_of_the_ring():
    assert resting(("n1", "n3")).check_at is None
    schedule = resting()
    schedule.keep(OTHERS)
    assert schedule.check_at is None


def test_waiting_for_a_free_session_is_not_taken_for_a_pause_of_the_process():
    schedule = RepairSchedule("n1", 10.0, random.Random(1), patient=True)
    for node in ("n2", "n3", "n4"):
        schedule.peer_up(node, 1, 0.0)
    assert [node for node, _ in schedule.begin(7.5)] == ["n2", "n3"]
    schedule.ended("n2", [], 8.6, "settled")
    assert schedule.begin(8.6) == [("n4", [])]
