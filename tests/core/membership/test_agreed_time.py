"""Which clock to trust: guarantees that hold as long as a majority of clocks is right."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.membership.agreed_time import CLOCKS_MAX, MEMORY_S, REPEATED_S, AgreedTime

WALL_MS = 1_700_000_000_000
LIMIT_MS = 500


class Machine:
    """The clocks of one machine, set by the test."""

    def __init__(self, skew_ms, now=10.0):
        self.skew_ms, self.at = skew_ms, now

    def now(self):
        return self.at

    def wall_ms(self):
        return wall_ms(self.skew_ms, self.at)


def wall_ms(skew_ms, now):
    return int(WALL_MS + now * 1000 + skew_ms)


def time_of(own, machine):
    return AgreedTime(own, LIMIT_MS, machine.now, machine.wall_ms)


def clock_of(own, skews_ms, delay_s=0.0):
    """Return the agreed time of `own` after it has received all clocks, 10 s after its start.

    Also returns its machine.
    """
    machine = Machine(skews_ms[own])
    time = time_of(own, machine)
    time.set_members(skews_ms)
    machine.at += delay_s
    for node, skew_ms in skews_ms.items():
        if node != own:
            time.on_reading(node, wall_ms(skew_ms, 10.0), 10.0 - delay_s)
    machine.at = 10.0
    return time, machine


near = st.integers(-LIMIT_MS // 2, LIMIT_MS // 2)
anything = st.integers(-(10**9), 10**9)


@pytest.mark.slow
@given(good=st.lists(near, min_size=3, max_size=5), bad=st.lists(anything, max_size=2))
def test_a_minority_of_bad_clocks_leaves_all_nodes_within_the_limit(good, bad):
    skews_ms = {f"n{at}": skew_ms for at, skew_ms in enumerate([*good, *bad])}
    errors_ms = []
    for own in skews_ms:
        time, _ = clock_of(own, skews_ms)
        errors_ms.append(time.wall_ms() - wall_ms(0, 10.0))
    assert max(errors_ms) - min(errors_ms) <= LIMIT_MS + 1
    # A bad clock that happens to be near counts as good, so twice the limit is the bound.
    assert all(abs(each) <= 1.5 * LIMIT_MS for each in errors_ms)


def test_without_a_majority_all_go_by_the_lowest_clock():
    skews_ms = {"n1": 0, "n2": 5000, "n3": 10_000}
    for own in skews_ms:
        time, _ = clock_of(own, skews_ms)
        assert time.wall_ms() == wall_ms(0, 10.0)
        assert not time.has_majority()


def test_an_agreement_outlives_the_others_for_a_while_and_a_jump_is_seen_at_once():
    time, machine = clock_of("n1", {"n1": 0, "n2": 0, "n3": 0})
    machine.at, machine.skew_ms = 10.0 + MEMORY_S, 7000
    assert time.wall_ms() == wall_ms(0, machine.at)
    machine.at += 1
    assert time.wall_ms() == wall_ms(7000, machine.at)


def test_a_late_answer_and_a_release_that_does_not_tell_say_nothing():
    slow, _ = clock_of("n1", {"n1": 5000, "n2": 0, "n3": 0}, delay_s=0.2)
    assert slow.wall_ms() == wall_ms(5000, 10.0)
    silent = time_of("n1", Machine(5000))
    silent.set_members(["n1", "n2"])
    assert silent.why_unsure()
    no_reading = 0
    silent.on_reading("n2", no_reading, 10.0)
    assert not silent.why_unsure()
    assert silent.wall_ms() == wall_ms(5000, 10.0)


def test_a_question_that_is_repeated_counts_from_the_first_time():
    machine = Machine(5000, now=0.0)
    time = time_of("n1", machine)
    time.set_members(["n1", "n2", "n3"])
    for node in ("n2", "n3"):
        machine.at = 10.0
        time.asked(node, 7)
        machine.at = 10.2
        time.asked(node, 7)
        time.answered(node, 6, wall_ms(0, 10.2))
        machine.at = 10.3
        time.answered(node, 7, wall_ms(0, 10.3))
    machine.at = 11.0
    assert time.wall_ms() == wall_ms(5000, 11.0), "0.3 s since the first question is too long"
    for node in ("n2", "n3"):
        time.asked(node, 8)
        time.answered(node, 8, wall_ms(0, 11.0))
    assert time.wall_ms() == wall_ms(0, 11.0)


def test_an_answer_that_was_held_up_says_little_though_another_question_came_between():
    machine = Machine(0, now=10.0)
    time = time_of("n1", machine)
    time.set_members(["n1", "n2"])
    time.asked("n2", 12)
    held_up = wall_ms(0, 10.0)
    machine.at = 10.5
    for number in (14, 12):
        time.asked("n2", number)
    machine.at = 10.55
    time.answered("n2", 12, held_up)
    assert time.ahead_ms() == 0
    assert time.wall_ms() == wall_ms(0, 10.55)


def test_a_probe_number_reused_much_later_gives_a_valid_clock_reading():
    machine = Machine(5000, now=10.0)
    time = time_of("n1", machine)
    time.set_members(["n1", "n2"])
    time.asked("n2", 1)
    machine.at += REPEATED_S + 1
    time.asked("n2", 1)
    time.answered("n2", 1, wall_ms(0, machine.at))
    assert time.wall_ms() == wall_ms(0, machine.at)


def test_a_lone_node_follows_its_machine_clock_at_once():
    alone, machine = clock_of("n1", {"n1": 0})
    assert not alone.why_unsure()
    machine.at, machine.skew_ms = 11.0, -7000
    assert alone.wall_ms() == wall_ms(-7000, 11.0)
    assert alone.ahead_ms() == 0


def test_a_non_member_takes_its_time_from_the_only_member():
    time = time_of("n4", Machine(5000))
    time.set_members(["n1"])
    assert time.why_unsure()
    time.on_reading("n1", wall_ms(0, 10.0), 10.0)
    assert not time.why_unsure()
    assert time.wall_ms() == wall_ms(0, 10.0)


def test_questions_that_nobody_answers_are_forgotten_the_oldest_first():
    time = time_of("n1", Machine(5000))
    time.set_members(["n1", "first", "second"])
    time.asked("first", 1)
    time.asked("second", 2)
    time.asked("first", 3)
    for at in range(CLOCKS_MAX - 1):
        time.asked(f"gone {at}", at)
    time.answered("second", 2, wall_ms(0, 10.0))
    assert time.why_unsure()
    time.answered("first", 3, wall_ms(0, 10.0))
    assert not time.why_unsure()
