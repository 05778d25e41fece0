"""Outcomes kept for retries: which ones, for how long, and which are dropped."""

import pytest

from cluster.core.messages.operations import AtomicReply, FailureCode, Refused
from cluster.core.replicator.requests.reply_cache import (
    ENDED_OUTCOMES_MAX,
    FORGOTTEN_AT_ONCE,
    IDLE_S,
    KEPT_RECORD_BYTES_MAX,
    OUTCOMES_MAX,
    UNDER_WAY_MAX,
    ReplyCache,
)

SESSION, OTHER_SESSION = 7, 8


def outcome(request_id):
    return Refused(request_id, FailureCode.TIMEOUT, "late")


def test_a_write_under_way_is_known_without_an_outcome():
    cache = ReplyCache()
    session = cache.get(SESSION)
    cache.begin(session, 1)
    assert cache.get(SESSION) is session
    assert session.outcomes == {1: None}


def test_the_outcome_is_kept_until_it_is_settled():
    cache = ReplyCache()
    session = cache.get(SESSION)
    for request_id in (1, 2, 5):
        cache.begin(session, request_id)
        cache.end(SESSION, request_id, outcome(request_id))
    cache.settle(session, 3)
    assert session.outcomes == {5: outcome(5)}
    cache.settle(session, 5)
    assert session.outcomes == {5: outcome(5)}, "only ids below 5 are settled"
    cache.settle(session, 6)
    assert session.outcomes == {}


def test_settling_stops_at_the_first_that_the_client_has_not():
    cache = ReplyCache()
    session = cache.get(SESSION)
    for request_id in (9, 2):
        cache.begin(session, request_id)
    cache.settle(session, 5)
    assert list(session.outcomes) == [9, 2], "ids grow, so the oldest stand first"


def test_an_outcome_that_nobody_waits_for_is_not_kept():
    cache = ReplyCache()
    cache.end(SESSION, 1, outcome(1))
    assert len(cache) == 0
    session = cache.get(SESSION)
    cache.end(SESSION, 1, outcome(1))
    assert session.outcomes == {}


def test_sessions_do_not_share_ids():
    cache = ReplyCache()
    for session_id in (SESSION, OTHER_SESSION):
        cache.begin(cache.get(session_id), 1)
    cache.end(SESSION, 1, outcome(1))
    assert cache.get(OTHER_SESSION).outcomes == {1: None}


def finish(cache, session, request_id):
    assert cache.begin(session, request_id)
    cache.end(session.session_id, request_id, outcome(request_id))


@pytest.mark.slow
def test_beyond_the_limit_the_oldest_outcomes_are_forgotten_and_counted():
    cache = ReplyCache()
    session = cache.get(SESSION)
    for request_id in range(OUTCOMES_MAX + 3):
        finish(cache, session, request_id)
    assert len(session.outcomes) == OUTCOMES_MAX + 3 - FORGOTTEN_AT_ONCE
    assert next(iter(session.outcomes)) == FORGOTTEN_AT_ONCE
    assert cache.forgotten == FORGOTTEN_AT_ONCE


def test_a_request_under_way_is_never_forgotten():
    """Otherwise a retry would execute it a second time."""
    cache = ReplyCache()
    session = cache.get(SESSION)
    for request_id in range(10):
        assert cache.begin(session, request_id)
    for request_id in range(10, OUTCOMES_MAX + 1):
        finish(cache, session, request_id)
    assert list(session.outcomes)[:11] == [*range(10), 10 + FORGOTTEN_AT_ONCE]
    assert session.under_way == 10


def test_a_session_with_too_many_requests_is_refused_until_one_ends():
    cache = ReplyCache()
    session = cache.get(SESSION)
    for request_id in range(UNDER_WAY_MAX):
        assert cache.begin(session, request_id)
    assert not cache.begin(session, UNDER_WAY_MAX)
    assert UNDER_WAY_MAX not in session.outcomes
    cache.end(SESSION, 5, outcome(5))
    cache.end(SESSION, 5, outcome(5))
    assert cache.begin(session, UNDER_WAY_MAX)
    assert not cache.begin(session, UNDER_WAY_MAX + 1)
    cache.settle(session, 10)
    assert session.under_way == UNDER_WAY_MAX - 9, "of the ten settled ones, one had ended before"
    assert cache.forgotten == 0


def test_it_is_known_how_far_the_client_has_settled():
    cache = ReplyCache()
    session = cache.get(SESSION)
    for below in (5, 9, 3):
        cache.settle(session, below)
    assert session.settled_below == 9


def test_a_session_outlives_its_connection_for_a_while():
    cache = ReplyCache()
    session = cache.get(SESSION)
    cache.begin(session, 1)
    cache.session_ended(SESSION, now=100.0)
    cache.session_ended(OTHER_SESSION, now=100.0 + IDLE_S - 1)
    assert cache.get(SESSION).outcomes == {1: None}


def test_it_is_forgotten_when_another_one_leaves_after_that():
    cache = ReplyCache()
    cache.get(SESSION)
    cache.get(OTHER_SESSION)
    cache.session_ended(SESSION, now=100.0)
    cache.session_ended(OTHER_SESSION, now=100.0 + IDLE_S)
    assert len(cache) == 1


def test_a_session_that_came_back_is_not_idle():
    cache = ReplyCache()
    session = cache.get(SESSION)
    cache.begin(session, 1)
    cache.session_ended(SESSION, now=100.0)
    assert cache.get(SESSION) is session
    cache.get(OTHER_SESSION)
    cache.session_ended(OTHER_SESSION, now=100.0 + 2 * IDLE_S)
    assert cache.get(SESSION).outcomes == {1: None}


@pytest.mark.slow
def test_the_largest_of_many_ended_sessions_loses_its_outcomes():
    cache, large = ReplyCache(), ENDED_OUTCOMES_MAX // 4
    for number in range(6):
        session = cache.get(number)
        count = min(large, OUTCOMES_MAX) if number else 3
        for request_id in range(count):
            finish(cache, session, request_id)
        cache.session_ended(number, 0.0)
    assert (cache.get(1).outcomes, cache.get(1).forgotten_below) == ({}, OUTCOMES_MAX)
    cache.session_ended(1, 0.0)
    assert cache.forgotten == OUTCOMES_MAX
    assert len(cache.get(0).outcomes) == 3, "the small one is kept"
    cache.session_ended(0, IDLE_S)
    assert len(cache) == 1


def test_large_records_are_not_kept_with_an_outcome():
    cache = ReplyCache()
    session = cache.get(SESSION)
    cache.begin(session, 1)
    small, large = bytes(KEPT_RECORD_BYTES_MAX), bytes(KEPT_RECORD_BYTES_MAX + 1)
    stamp = b"s" * 16
    cache.end(SESSION, 1, AtomicReply(1, [b"", b"", stamp], [small, large, None], [], 3, 2))
    kept = session.outcomes[1]
    assert (kept.stamps, kept.records) == ([b"", b"", stamp], [small, None, None])
    assert [(each.index, each.code) for each in kept.failures] == [(1, FailureCode.OVERLOADED)]


def test_answers_of_commands_that_have_written_are_kept_however_large():
    """The reply is the only place that still has the value that GETDEL deleted."""
    cache, large = ReplyCache(), bytes(10_000)
    session = cache.get(SESSION)
    cache.begin(session, 1)
    cache.end(SESSION, 1, AtomicReply(1, [b"s" * 16], [large], [], 3, 2))
    kept = session.outcomes[1]
    assert (kept.records, kept.failures) == ([large], [])
