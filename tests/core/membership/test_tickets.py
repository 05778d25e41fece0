"""A client recognises its own tickets, also old ones and those whose answer was lost."""

from cluster.core.membership.tickets import NO_TICKET, OWN_TICKETS_MAX, LastTickets, OwnTickets

BOOT = 7


def test_a_ticket_whose_answer_was_lost_is_an_own_one():
    own = OwnTickets()
    own.sent(1)
    assert own.accepted(BOOT, 2, before=1)
    assert not own.accepted(BOOT, 3, before=99)


def test_an_accepted_ticket_outlasts_any_number_of_dials_to_other_nodes():
    own = OwnTickets()
    assert own.accepted(BOOT, 1, before=NO_TICKET)
    for ticket in range(10, 10 + 2 * OWN_TICKETS_MAX):
        own.sent(ticket)
        own.accepted(BOOT + 1, ticket, before=NO_TICKET)
    assert own.accepted(BOOT, 2, before=1)


def test_a_node_keeps_the_tickets_of_the_latest_sessions():
    last = LastTickets(2)
    for session in (1, 2, 3):
        last.exchange(session, 10 * session)
    assert [last.exchange(session, 5) for session in (3, 2, 1)] == [30, 20, NO_TICKET]
