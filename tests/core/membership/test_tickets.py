"""Tickets show which of several copies of a process has continued a session."""

from cluster.core.membership.tickets import (
    NO_TICKET,
    SESSIONS_MAX,
    UNREAD_MAX,
    LastTickets,
    OwnTickets,
)


def test_only_the_first_of_two_connections_continues_a_session():
    """`replace` takes the session, the ticket that it should have, and its next ticket."""
    last = LastTickets()
    assert last.replace(1, NO_TICKET, 10)
    assert last.replace(1, 10, 11)
    assert not last.replace(1, 10, 12)
    assert last.get(1) == 11


def test_the_session_that_was_silent_longest_is_forgotten_and_may_continue():
    last = LastTickets()
    for session in (*range(SESSIONS_MAX), 0, SESSIONS_MAX):
        last.replace(session, 7, 7)
    assert [last.get(0), last.get(1)] == [7, NO_TICKET]
    assert last.replace(1, 7, 8)


def test_a_client_knows_its_ticket_however_many_later_frames_were_lost():
    own = OwnTickets()
    own.resume("n1", NO_TICKET).add(1)
    for _ in range(3):
        sent = own.resume("n1", 1)
        for ticket in range(3, 3 * UNREAD_MAX):
            sent.add(ticket)
    assert own.resume("n1", 2) is None, "only a copy of the client can have sent ticket 2"
    sent.trim()
    assert 1 not in sent
