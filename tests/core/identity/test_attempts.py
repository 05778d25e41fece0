"""Failed attempts: only those who fail have to wait, and memory is bounded."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.identity.attempts import (
    ATTEMPT_S,
    FREE_ATTEMPTS,
    PLACES_MAX,
    FailedAttempts,
    place_of,
)


def test_after_some_failures_there_is_a_pause_that_ends_by_itself():
    attempts = FailedAttempts()
    for _ in range(FREE_ATTEMPTS):
        assert attempts.pause_s("10.0.0.1:5000", 0.0) == 0.0
        attempts.add("10.0.0.1:6000", 0.0)
    assert attempts.pause_s("10.0.0.1:7000", 0.0) == ATTEMPT_S
    assert attempts.pause_s("10.0.0.2:7000", 0.0) == 0.0, "another one is not held back"
    assert attempts.pause_s("10.0.0.1:7000", ATTEMPT_S) == 0.0
    attempts.add("10.0.0.1:7000", ATTEMPT_S)
    assert attempts.pause_s("10.0.0.1:7000", ATTEMPT_S) == ATTEMPT_S


@pytest.mark.slow
@given(st.lists(st.tuples(st.integers(1, 5), st.floats(0, 100)), max_size=60))
def test_a_pause_never_exceeds_the_time_of_one_attempt(failures):
    attempts, now = FailedAttempts(), 0.0
    for host, pause_s in failures:
        now += pause_s
        attempts.add(f"10.0.0.{host}:1", now)
        for each in range(6):
            assert 0.0 <= attempts.pause_s(f"10.0.0.{each}:1", now) <= ATTEMPT_S + 1e-6


def test_only_so_many_places_are_remembered():
    attempts = FailedAttempts()
    for each in range(PLACES_MAX + 100):
        attempts.add(f"10.{each >> 8}.{each & 255}.1:1", 0.0)
    assert len(attempts) == PLACES_MAX


def test_of_ipv6_a_network_counts_as_one_place():
    assert place_of("[2001:db8::1]:5000") == place_of("[2001:db8::ffff:2]:6000")
    assert place_of("[2001:db8::1]:5000") != place_of("[2001:db8:0:1::1]:5000")
    assert place_of("[::1]:5000") == place_of("[::1]:5001") != place_of("[::1:0:0:0:1]:5000")
    assert place_of("[::ffff:10.0.0.1]:5000") == place_of("10.0.0.1:6000") == "10.0.0.1"
    assert place_of("client-1:5000") == "client-1", "hosts of the simulated network have names"
