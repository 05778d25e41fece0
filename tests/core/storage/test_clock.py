"""The hybrid clock. A reading is a time in milliseconds, with a counter in its lowest bits.

`observe` returns None if it accepts the reading of another clock, and otherwise its refusal.
"""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.storage.clock import (
    SET_BACK_SLACK_MS,
    STAMP_BYTES,
    HybridClock,
    boot_of,
    client_boot,
    hlc_of,
    stamp,
)
from cluster.core.types import COUNTER_BITS

FULL_COUNTER = 0xFFFF
WALLS = st.integers(1, 1 << 40)
READINGS = st.integers(0, (1 << 63) - 1)


def test_a_reading_is_the_wall_clock_while_that_moves_on():
    clock = HybridClock()
    assert [clock.tick(1000) >> COUNTER_BITS, clock.tick(1001) >> COUNTER_BITS] == [1000, 1001]
    assert clock.last == 1001 << COUNTER_BITS


def test_within_one_millisecond_it_counts():
    clock = HybridClock()
    assert [clock.tick(1000) & FULL_COUNTER for _ in range(3)] == [0, 1, 2]


def test_a_full_counter_carries_into_the_milliseconds():
    clock = HybridClock()
    clock.observe(1000 << COUNTER_BITS | FULL_COUNTER, 1000)
    assert clock.tick(1000) == 1001 << COUNTER_BITS


def test_a_wall_clock_set_back_is_harmless():
    clock = HybridClock()
    before = clock.tick(5000)
    assert clock.tick(10) == before + 1
    assert clock.observe(before, 10) is None
    assert clock.refused == 0


def test_clocks_that_were_set_back_go_on_together_from_what_they_had_reached():
    clock, other = HybridClock(offset_max_ms=500), HybridClock(offset_max_ms=500)
    clock.tick(5_000_000)
    other.tick(5_000_000 - SET_BACK_SLACK_MS)
    assert other.observe(clock.tick(1000), 1000) is None
    assert clock.observe(other.tick(1000), 1000) is None
    beyond = clock.last + ((SET_BACK_SLACK_MS + 1) << COUNTER_BITS)
    assert clock.observe(beyond, 1000) is not None, "nobody can have reached that"
    assert clock.observe(5_000_501 << COUNTER_BITS, 5_000_000) is not None, (
        "the wall clock has caught up"
    )


def test_the_clock_accepts_a_far_future_time_that_most_members_have_reached():
    clock, far = HybridClock(offset_max_ms=500), 5_000_000 << COUNTER_BITS
    for member, hlc in (("n2", far + 2), ("n2", far + 3), ("n3", 900 << COUNTER_BITS), ("n4", far)):
        assert clock.last < far, "one node alone may be wrong"
        is_refused = clock.observe(hlc, 1000) is not None
        clock.note_refusal(member, hlc, members=3, is_refused=is_refused)
    assert clock.last == far
    assert not clock.ahead
    assert clock.observe(far + 9, 1000) is None


def test_a_member_whose_clock_is_right_again_does_not_count():
    clock, far = HybridClock(offset_max_ms=500), 5_000_000 << COUNTER_BITS
    clock.note_refusal("n2", far, members=3, is_refused=True)
    clock.note_refusal("n2", 900 << COUNTER_BITS, members=3, is_refused=False)
    clock.note_refusal("n3", far, members=3, is_refused=True)
    assert (clock.last, clock.ahead) == (0, {"n3": far})


def test_a_remote_clock_at_the_offset_is_believed_and_beyond_it_refused():
    clock = HybridClock(offset_max_ms=500)
    last = clock.tick(1000)
    skewed = clock.observe(1501 << COUNTER_BITS, 1000)
    assert skewed is not None
    assert (skewed.ahead_ms, skewed.remote_ms, skewed.wall_ms) == (501, 1501, 1000)
    assert (clock.last, clock.refused) == (last, 1)
    assert clock.observe(1500 << COUNTER_BITS | FULL_COUNTER, 1000) is None
    assert clock.tick(1000) == 1501 << COUNTER_BITS
    assert clock.refused == 1


@pytest.mark.slow
@given(st.lists(st.tuples(WALLS, READINGS | st.none()), max_size=50))
def test_ticks_rise_and_are_above_all_that_was_observed(events):
    clock = HybridClock()
    highest = 0
    for wall_ms, observed in events:
        if observed is None:
            reading = clock.tick(wall_ms)
            assert reading > highest
            assert reading >= wall_ms << COUNTER_BITS
            highest = reading
        elif clock.observe(observed, wall_ms) is None:
            highest = max(highest, observed)
        else:
            assert observed >> COUNTER_BITS > wall_ms + clock.offset_max_ms
        assert clock.last == highest


@pytest.mark.slow
@given(st.lists(WALLS, max_size=50).map(sorted), st.data())
def test_a_clock_is_never_further_ahead_than_a_wall_clock_that_moves_on_and_the_offset(walls, data):
    clock = HybridClock(offset_max_ms=500)
    near = st.integers(-1_000, 1_000)
    for number, wall_ms in enumerate(walls):
        observed = data.draw(
            READINGS | near.map(lambda ms, at=wall_ms: max(0, at + ms) << COUNTER_BITS) | st.none()
        )
        if observed is None:
            clock.tick(wall_ms)
        else:
            clock.observe(observed, wall_ms)
        assert clock.last <= (wall_ms + 500 << COUNTER_BITS | FULL_COUNTER) + number + 1


@pytest.mark.slow
@given(READINGS, READINGS, READINGS, READINGS)
def test_stamps_order_like_reading_and_boot(hlc_a, boot_a, hlc_b, boot_b):
    a, b = stamp(hlc_a, boot_a), stamp(hlc_b, boot_b)
    assert (a < b) == ((hlc_a, boot_a) < (hlc_b, boot_b))
    assert len(a) == STAMP_BYTES
    assert (hlc_of(a), boot_of(a)) == (hlc_a, boot_a)
    assert (hlc_of(a + b"rest of a record"), boot_of(a + b"rest")) == (hlc_a, boot_a)


def test_a_client_is_believed_half_as_far_ahead_as_a_node():
    clock = HybridClock(offset_max_ms=500)
    clock.observe_client((1_250 << COUNTER_BITS) + 7, 1_000)
    assert clock.last == (1_250 << COUNTER_BITS) + 7, (
        "causality through clients of nodes with close clocks"
    )
    clock.observe_client(1_251 << COUNTER_BITS, 1_000)
    assert (clock.last, clock.refused) == ((1_250 << COUNTER_BITS) + 7, 1)


def test_no_client_can_push_a_node_to_where_a_peer_that_lags_refuses_it():
    """The peer's clock is half of the bound behind, as correct clocks may be."""
    pushed, lagging = HybridClock(offset_max_ms=500), HybridClock(offset_max_ms=500)
    for ahead_ms in range(0, 2_000, 50):
        pushed.observe_client(((10_000 + ahead_ms) << COUNTER_BITS) + FULL_COUNTER, 10_000)
        assert lagging.observe(pushed.tick(10_000), 10_000 - 249) is None


@pytest.mark.slow
@given(st.integers(0, (1 << 64) - 1))
def test_a_stamp_of_a_client_does_not_tell_its_session(session_id):
    """With a session's id, another client could connect as that session and get its answers."""
    boot = client_boot(session_id)
    assert boot >> 62 == 1, "the second highest bit marks a client"
    neighbours = [client_boot(session_id ^ 1 << bit) for bit in range(64)]
    changed = [(boot ^ each).bit_count() for each in neighbours]
    assert min(changed) >= 8
    assert 28 <= sum(changed) / 64 <= 34, "one other bit of the id changes about half of the hash"
