"""The rate of large values, and the client and key that account for most of them."""

import pytest

from cluster.core.telemetry.large_writes import WINDOW_S, WRITES_MAX, LargeWrites, TopWriter

MIB = 1 << 20


def test_bytes_count_and_small_or_old_writes_do_not():
    writes = LargeWrites()
    writes.add("old", b"old", 50 * MIB, 0.0)
    writes.add("batch", b"report", 3 * MIB, WINDOW_S)
    for _ in range(8):
        writes.add("web", b"page", MIB // 8, WINDOW_S)
        writes.add("web", b"session", 1000, WINDOW_S)
    assert writes.top(WINDOW_S + 1) == ("batch", 0.75, b"report", 0.75)
    assert writes.bytes_per_s(WINDOW_S + 1) == 4 * MIB / WINDOW_S
    assert (writes.top(3 * WINDOW_S), writes.bytes_per_s(3 * WINDOW_S)) == (TopWriter(), 0)


def test_the_rate_is_right_when_more_writes_arrive_than_are_kept():
    writes = LargeWrites()
    for number in range(3 * WRITES_MAX):
        writes.add("batch", b"report", MIB, number / 1000)
    assert writes.bytes_per_s(3 * WRITES_MAX / 1000) == pytest.approx(1000 * MIB)
