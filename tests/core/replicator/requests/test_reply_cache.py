"""Outcomes kept for retries: which ones, for how long, and which are dropped."""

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


def outcome(request_id):
    return Refused(request_id, FailureCode.TIMEOUT, "late")


def test_a_write_under_way_is_known_without_an_outcome():
    sessions = ReplyCache()
    session = sessions.get(7)
    sessions.begin(session, 1)
    assert sessions.get(7) is session
    assert session.outcomes == {1: None}


def test_the_outcome_is_kept_until_it_is_settled():
    sessions = ReplyCache()
    session = sessions.get(7)
    for request_id in (1, 2, 5):
        sessions.begin(session, request_id)
        sessions.end(7, request_id, outcome(request_id))
    sessions.settle(session, 3)
    assert session.outcomes == {5: outcome(5)}
    sessions.settle(session, 5)
    assert session.outcomes == {5: outcome(5)}, "below means below"
    sessions.settle(session, 6)
    assert session.outcomes == {}


def test_settling_stops_at_the_first_that_the_client_has_not():
    sessions = ReplyCache()
    session = sessions.get(7)
    for request_id in (9, 2):
        sessions.begin(session, request_id)
    sessions.settle(session, 5)
    assert list(session.outcomes) == [9, 2], "ids grow, so the oldest stand first"


def test_an_outcome_that_nobody_waits_for_is_not_kept():
    sessions = ReplyCache()
    sessions.end(7, 1, outcome(1))
    assert len(sessions) == 0
    session = sessions.get(7)
    sessions.end(7, 1, outcome(1))
    assert session.outcomes == {}


def test_sessions_do_not_share_ids():
    sessions = ReplyCache()
    for session_id in (7, 8):
        sessions.begin(sessions.get(session_id), 1)
    sessions.end(7, 1, outcome(1))
    assert sessions.get(8).outcomes == {1: None}


def finish(sessions, session, request_id):
    assert sessions.begin(session, request_id)
    sessions.end(session.session_id, request_id, outcome(request_id))


def test_beyond_the_limit_the_oldest_outcomes_are_forgotten_and_counted():
    sessions = ReplyCache()
    session = sessions.get(7)
    for request_id in range(OUTCOMES_MAX + 3):
        finish(sessions, session, request_id)
    assert len(session.outcomes) == OUTCOMES_MAX + 3 - FORGOTTEN_AT_ONCE
    assert next(iter(session.outcomes)) == FORGOTTEN_AT_ONCE
    assert sessions.forgotten == FORGOTTEN_AT_ONCE


def test_a_request_under_way_is_never_forgotten():
    """Otherwise a retry would execute it a second time."""
    sessions = ReplyCache()
    session = sessions.get(7)
    for request_id in range(10):
        assert sessions.begin(session, request_id)
    for request_id in range(10, OUTCOMES_MAX + 1):
        finish(sessions, session, request_id)
    assert list(session.outcomes)[:11] == [*range(10), 10 + FORGOTTEN_AT_ONCE]
    assert session.under_way == 10


def test_a_session_with_too_many_requests_is_refused_until_one_ends():
    sessions = ReplyCache()
    session = sessions.get(7)
    for request_id in range(UNDER_WAY_MAX):
        assert sessions.begin(session, request_id)
    assert not sessions.begin(session, UNDER_WAY_MAX)
    assert UNDER_WAY_MAX not in session.outcomes
    sessions.end(7, 5, outcome(5))
    sessions.end(7, 5, outcome(5))
    assert sessions.begin(session, UNDER_WAY_MAX)
    assert not sessions.begin(session, UNDER_WAY_MAX + 1)
    sessions.settle(session, 10)
    assert session.under_way == UNDER_WAY_MAX - 9
    assert sessions.forgotten == 0


def test_it_is_known_how_far_the_client_has_settled():
    sessions = ReplyCache()
    session = sessions.get(7)
    for below in (5, 9, 3):
        sessions.settle(session, below)
    assert session.settled_below == 9


def test_a_session_outlives_its_connection_for_a_while():
    sessions = ReplyCache()
    session = sessions.get(7)
    sessions.begin(session, 1)
    sessions.session_ended(7, now=100.0)
    sessions.session_ended(8, now=100.0 + IDLE_S - 1)
    assert sessions.get(7).outcomes == {1: None}


def test_it_is_forgotten_when_another_one_leaves_after_that():
    sessions = ReplyCache()
    sessions.get(7)
    sessions.get(8)
    sessions.session_ended(7, now=100.0)
    sessions.session_ended(8, now=100.0 + IDLE_S)
    assert len(sessions) == 1


def test_a_session_that_came_back_is_not_idle():
    sessions = ReplyCache()
    session = sessions.get(7)
    sessions.begin(session, 1)
    sessions.session_ended(7, now=100.0)
    assert sessions.get(7) is session
    sessions.get(8)
    sessions.session_ended(8, now=100.0 + 2 * IDLE_S)
    assert sessions.get(7).outcomes == {1: None}


def test_the_largest_of_many_ended_sessions_loses_its_outcomes():
    sessions, large = ReplyCache(), ENDED_OUTCOMES_MAX // 4
    for number in range(6):
        session = sessions.get(number)
        count = min(large, OUTCOMES_MAX) if number else 3
        for request_id in range(count):
            finish(sessions, session, request_id)
        sessions.session_ended(number, 0.0)
    assert (sessions.get(1).outcomes, sessions.get(1).forgotten_below) == ({}, OUTCOMES_MAX)
    sessions.session_ended(1, 0.0)
    assert sessions.forgotten == OUTCOMES_MAX
    assert len(sessions.get(0).outcomes) == 3, "the small one is kept"
    sessions.session_ended(0, IDLE_S)
    assert len(sessions) == 1


def test_large_records_are_not_kept_with_an_outcome():
    sessions = ReplyCache()
    session = sessions.get(7)
    sessions.begin(session, 1)
    small, large = bytes(KEPT_RECORD_BYTES_MAX), bytes(KEPT_RECORD_BYTES_MAX + 1)
    stamp = b"s" * 16
    sessions.end(7, 1, AtomicReply(1, [b"", b"", stamp], [small, large, None], [], 3, 2))
    kept = session.outcomes[1]
    assert (kept.stamps, kept.records) == ([b"", b"", stamp], [small, None, None])
    assert [(each.index, each.code) for each in kept.failures] == [(1, FailureCode.OVERLOADED)]


def test_answers_of_commands_that_have_written_are_kept_however_large():
    """The reply is the only place that still has the value that GETDEL deleted."""
    sessions, large = ReplyCache(), bytes(10_000)
    session = sessions.get(7)
    sessions.begin(session, 1)
    sessions.end(7, 1, AtomicReply(1, [b"s" * 16], [large], [], 3, 2))
    kept = session.outcomes[1]
    assert (kept.records, kept.failures) == ([large], [])
