"""Lets a client detect that a copy of its process has used its session.

Invariant: all frames that a node reads for a session come from one history of one process. Each
frame carries a new random *ticket*, and the node keeps the last one. It stops reading a connection
once another connection has delivered a ticket for the same session.

Example: two processes are restored from one memory snapshot, and each numbers its next write 8.
Their connections are dead, so both reconnect and retry. The first copy recognises the ticket in
`Welcome` and continues. The second gets a ticket that it never generated, and starts a new session.
Without this check, the reply cache would acknowledge its write without executing it.
"""

from array import array
from collections import OrderedDict
from typing import Final

from cluster.core.ring.ring_spec import MEMBERS_MAX
from cluster.core.types import NodeId

NO_TICKET: Final = 0
TICKET_BYTES: Final = 8

SESSIONS_MAX: Final = 20_000
"""Maximum number of sessions whose last ticket a node keeps. The least recently used is dropped."""

UNREAD_MAX: Final = 2048
"""How many frames a node may have left unread at the time of its last answer. With more, a client
whose connection breaks mistakes itself for a copy."""


class LastTickets:
    """The last ticket of each session at one node."""

    def __init__(self) -> None:
        self._tickets: Final[OrderedDict[int, int]] = OrderedDict()

    def get(self, session_id: int) -> int:
        """Return the last ticket of a session; `NO_TICKET` if none is known."""
        return self._tickets.get(session_id, NO_TICKET)

    def replace(self, session_id: int, before: int, ticket: int) -> bool:
        """Replace a session's ticket, or return False if its current one is no longer `before`."""
        tickets = self._tickets
        if tickets.get(session_id, before) != before:
            return False
        tickets[session_id] = ticket
        tickets.move_to_end(session_id)
        if len(tickets) > SESSIONS_MAX:
            tickets.popitem(last=False)
        return True


class SentTickets:
    """The tickets that a client has sent to one node, any of which the node may report back.

    None are dropped while the node is silent. That is bounded, because a silent connection is
    closed after a few seconds.
    """

    def __init__(self) -> None:
        self._tickets: Final = array("Q")
        self.add: Final = self._tickets.append

    def __contains__(self, ticket: int) -> bool:
        return ticket == NO_TICKET or ticket in self._tickets

    def trim(self) -> None:
        """Drop old tickets. Call this when the node has answered."""
        if len(self._tickets) > 2 * UNREAD_MAX:
            del self._tickets[:-UNREAD_MAX]


class OwnTickets:
    """A client's tickets for its most recently connected nodes."""

    def __init__(self) -> None:
        self._by_node: Final[OrderedDict[NodeId, SentTickets]] = OrderedDict()

    def resume(self, node: NodeId, named: int) -> SentTickets | None:
        """Return the tickets for a new connection, or None if the node reported a copy's ticket."""
        sent = self._by_node.setdefault(node, SentTickets())
        self._by_node.move_to_end(node)
        if len(self._by_node) > 2 * MEMBERS_MAX:
            self._by_node.popitem(last=False)
        if named not in sent:
            return None
        sent.trim()
        sent.add(named)  # the node reports it again if this connection delivers no new ticket
        return sent
