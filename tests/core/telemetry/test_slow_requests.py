"""The slowest requests of the last ten minutes."""

from types import SimpleNamespace

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.telemetry.slow_requests import KEPT_MAX, MINUTE_MS, SlowRequest, SlowRequests


def request(took_s, at_ms=0):
    return SlowRequest(
        took_s=took_s,
        at_ms=at_ms,
        op="get",
        level="QUORUM",
        outcome="ok",
        chain=1,
        keys=(b"k",),
        key_count=1,
    )


def note(slow, took_s, at_ms):
    """Add a request as the replicator does: most are left out by two comparisons."""
    if took_s > slow.floor_s or at_ms >= slow.until_ms:
        slow.add(request(took_s, at_ms))


@pytest.mark.slow
@given(st.lists(st.integers(1, 1000)))
def test_the_slowest_of_a_minute_are_kept(times):
    slow = SlowRequests()
    for took in times:
        note(slow, took, 5)
    found = [each.took_s for each in slow.slowest(6)]
    assert found == sorted(times, reverse=True)[:KEPT_MAX]


def test_a_minute_of_trouble_does_not_hide_the_next_one():
    slow = SlowRequests()
    for _ in range(100):
        note(slow, 5.0, 1000)
    for _ in range(100):
        note(slow, 0.1, 1000 + MINUTE_MS)
    found = slow.slowest(1001 + MINUTE_MS)
    assert [each.took_s for each in found] == [5.0] * KEPT_MAX + [0.1] * KEPT_MAX


def test_old_requests_are_left_out():
    slow = SlowRequests()
    for minute in range(15):
        note(slow, 1.0 + minute, minute * MINUTE_MS + 1)
    found = slow.slowest(14 * MINUTE_MS + 2)
    assert [each.took_s for each in found] == [float(took) for took in range(15, 5, -1)]
    assert slow.slowest(100 * MINUTE_MS) == []


def test_exactly_the_listed_requests_are_pinned():
    pinned = []
    slow = SlowRequests(SimpleNamespace(pin=pinned.append, unpin=pinned.remove))
    for number in range(900):
        slow.add(attrs.evolve(request(number * 37 % 101, number * 1000), chain=number))
    assert sorted(pinned) == sorted(each.chain for each in slow.slowest(899_000))


def test_lock_waits_leave_room_for_other_requests():
    pinned = []
    slow = SlowRequests(SimpleNamespace(pin=pinned.append, unpin=pinned.remove))
    for second in range(900):
        slow.add(attrs.evolve(request(1 + second, second * 1000), op="lock"))
    note(slow, 0.02, 899_000)
    assert [each.took_s for each in slow.slowest(899_000)] == [900, 899, 898, 0.02]
    assert len(pinned) == 10 * 3 + 1
