"""How long a node waits for the answer of a peer before it resends."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.replicator.replication.resend_timeouts import ResendTimeouts

LEAST_S = 0.2
MOST_S = 5.0


def new_timeouts():
    return ResendTimeouts(LEAST_S, MOST_S)


@pytest.mark.slow
@given(st.lists(st.tuples(st.booleans(), st.floats(0.0, 60.0), st.floats(0.0, 1.0))))
def test_it_is_always_within_its_limits(events):
    timeouts, now = new_timeouts(), 0.0
    for is_answer, took_s, pause_s in events:
        now += pause_s
        if is_answer:
            timeouts.answered("n2", took_s)
        else:
            timeouts.asked_again("n2", now)
        assert LEAST_S <= timeouts.wait_s("n2") <= MOST_S
        assert timeouts.wait_s("n3") == LEAST_S, "one peer says nothing of another"


def test_a_quick_peer_leaves_no_trace():
    timeouts = new_timeouts()
    for _ in range(10):
        timeouts.answered("n2", 0.001)
    assert not timeouts.any


@pytest.mark.parametrize("usual_s", [0.15, 0.5, 1.0])
def test_a_consistently_slow_peer_rarely_gets_a_resend(usual_s):
    timeouts, rng, late = new_timeouts(), random.Random(1), 0
    for number in range(1_000):
        took_s = rng.uniform(0.8, 1.2) * usual_s
        if took_s > timeouts.wait_s("n2"):
            late += number > 10  # the first answers teach it the usual time
            timeouts.asked_again("n2", float(number))
        else:
            timeouts.answered("n2", took_s)
    assert late < 20
    assert timeouts.wait_s("n2") < max(LEAST_S, 3 * usual_s)


def test_where_others_are_answered_what_is_repeated_was_lost():
    timeouts, now = new_timeouts(), 0.0
    for number in range(1_000):
        now += 0.01
        if number % 3:
            timeouts.asked_again("n2", now)
        else:
            timeouts.answered("n2", 0.001)
        assert timeouts.wait_s("n2") == LEAST_S


def test_a_peer_that_is_quick_again_gets_the_shortest_timeout():
    timeouts = new_timeouts()
    for number in range(9):
        timeouts.asked_again("n2", 10.0 * number)
    assert timeouts.wait_s("n2") == MOST_S
    timeouts.answered("n2", 0.001)
    assert timeouts.wait_s("n2") == LEAST_S
