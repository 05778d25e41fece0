"""Replies go to a session's newest connection, and never to a closed one.

`heard` and `gone` take a session id and a connection number; newer connections have higher numbers.
`heard` returns whether the frame counts, and `gone` whether the session is now disconnected.
"""

from cluster.services.replicator.destinations import ENDED_MAX, ReplyRoutes

FIRST, SECOND = object(), object()
SESSION, OTHER_SESSION = 7, 8


def test_replies_go_to_where_requests_come_from():
    callers = ReplyRoutes()
    assert callers.get(SESSION) is None
    assert callers.heard(SESSION, 1, FIRST)
    assert callers.heard(OTHER_SESSION, 2, SECOND)
    assert (callers.get(SESSION), callers.get(OTHER_SESSION)) == (FIRST, SECOND)


def test_a_late_frame_of_the_connection_before_does_not_turn_them_back():
    callers = ReplyRoutes()
    callers.heard(SESSION, 1, FIRST)
    assert callers.heard(SESSION, 2, SECOND)
    assert not callers.heard(SESSION, 1, FIRST)
    assert not callers.gone(SESSION, 1), "the session lives on"
    assert callers.get(SESSION) is SECOND
    assert callers.heard(SESSION, 2, SECOND)


def test_news_of_the_end_may_overtake_the_last_frames():
    callers = ReplyRoutes()
    assert callers.gone(SESSION, 3)
    assert not callers.heard(SESSION, 3, FIRST)
    assert not callers.heard(SESSION, 2, FIRST)
    assert len(callers) == 0
    assert callers.heard(SESSION, 4, SECOND)
    assert callers.gone(SESSION, 4)
    assert callers.gone(SESSION, 1)
    assert not callers.heard(SESSION, 4, SECOND)


def test_the_memory_of_ended_sessions_is_bounded():
    callers = ReplyRoutes()
    for session_id in range(ENDED_MAX + 1):
        callers.heard(session_id, session_id, FIRST)
        callers.gone(session_id, session_id)
    assert not callers.heard(1, 1, FIRST)
    assert callers.heard(0, 0, FIRST), "the oldest ended session is forgotten"
