"""How fast hints are replayed: faster while all is well, slower at once when it is not."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.hint_queue.pace import WINDOW_MAX, ReplayPace


def test_batches_grow_by_a_fixed_number_while_they_are_full_and_acked_in_time():
    pace, sizes = ReplayPace(0.0), []
    for _ in range(20):
        sizes.append(pace.window)
        pace.done(pace.window, took_s=0.001, now=1.0)
    assert sizes[:4] == [32, 64, 96, 128]
    assert sizes[-1] == pace.window == WINDOW_MAX
    pace.done(10, took_s=0.001, now=1.0)
    assert pace.window == WINDOW_MAX


def test_a_batch_that_is_not_full_proves_nothing():
    pace = ReplayPace(0.0)
    pace.done(5, took_s=0.001, now=1.0)
    assert pace.window == 32, "as at the start"


def test_a_slow_batch_halves_the_next_one_measured_by_what_the_peer_can_do():
    near, far = ReplayPace(0.0), ReplayPace(0.0)
    near.done(32, took_s=0.001, now=1.0)
    near.done(64, took_s=0.11, now=2.0)
    assert near.window == 32
    far.done(32, took_s=0.2, now=1.0)
    far.done(64, took_s=0.2, now=1.0)
    assert far.window == 96  # a long way is no trouble


def test_after_a_batch_clients_have_three_times_as_long_for_themselves():
    pace = ReplayPace(0.0)
    pace.done(32, took_s=0.01, now=5.0)
    assert pace.next_at == 5.03
    pace.done(32, took_s=60.0, now=70.0)
    assert pace.next_at == 70.1, "but at most 0.1 s"


def test_many_hints_are_spread_over_the_time_that_there_is_for_them():
    pace, now, left, batches = ReplayPace(0.0), 0.0, 15_000, 0
    while left:
        now, count = pace.next_at + 0.002, min(pace.window, left)
        left -= count
        pace.done(count, 0.002, now, left)
        batches += 1
    assert 7.5 < now < 9.0
    assert batches * 0.002 < now / 30


def test_few_hints_are_there_at_once_and_many_do_not_wait_once_the_time_is_over():
    pace = ReplayPace(0.0)
    pace.done(32, took_s=0.001, now=1.0, left=40)
    assert pace.next_at == 1.2
    pace.done(32, took_s=0.001, now=60.0, left=100_000)
    assert pace.next_at == pytest.approx(60.003), "there is no time left"


def test_failures_wait_twice_as_long_each_time_and_one_success_forgives_them():
    pace, pauses = ReplayPace(0.0), []
    for _ in range(7):
        pace.failed(10.0)
        pauses.append(pace.next_at - 10.0)
    assert pauses == [0.5, 1.0, 2.0, 4.0, 8.0, 8.0, 8.0]
    assert pace.window == 4
    pace.done(4, took_s=0.001, now=20.0)
    pace.failed(30.0)
    assert pace.next_at == 30.5


def test_how_long_it_will_take_follows_from_how_long_it_took():
    pace = ReplayPace(0.0)
    assert pace.eta_s(100) == 0.0
    pace.done(10, took_s=0.9, now=1.0)
    assert pace.eta_s(100) == 10.0, "10 hints took 1 s, with the pause"


@pytest.mark.slow
@given(
    st.integers(1, WINDOW_MAX),
    st.lists(st.tuples(st.booleans(), st.integers(1, 500), st.floats(0, 100))),
)
def test_batches_keep_their_limits_and_time_goes_on(most, ends):
    pace, now = ReplayPace(0.0, most), 0.0
    for ok, count, took_s in ends:
        now += took_s
        if ok:
            pace.done(count, took_s, now)
        else:
            pace.failed(now)
        assert 1 <= pace.window <= most
        assert now <= pace.next_at <= now + 8.0
        assert 0.0 <= pace.hint_s <= 101.0
