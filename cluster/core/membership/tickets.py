"""Shows a client that a copy of its process has used its session.

A snapshot of memory may hold connections that only seem open. Each copy then finds out with its
first write, connects again, and retries that write under the same session and request id.

So each `Hello` of a client has a new random *ticket*, and the `Welcome` names the ticket with which
the session came to that node before. A ticket that the client has not drawn is that of a copy.
"""

from collections import OrderedDict, deque
from typing import Final

from cluster.core.ring.ring_spec import MEMBERS_MAX
from cluster.core.values import BootId

NO_TICKET: Final = 0
TICKET_BITS: Final = 64
OWN_TICKETS_MAX: Final = 4 * MEMBERS_MAX
"""How many tickets a client keeps of each kind: sent ones, and accepted ones."""


class LastTickets:
    """The last ticket of each session or boot; those that came last are kept."""

    def __init__(self, count_max: int) -> None:
        self._count_max: Final = count_max
        self._tickets: Final[OrderedDict[int, int]] = OrderedDict()

    def exchange(self, holder: int, ticket: int) -> int:
        """Keep a ticket, and return the one before it; `NO_TICKET` if none is known."""
        before = self._tickets.pop(holder, NO_TICKET)
        if ticket != NO_TICKET:
            self._tickets[holder] = ticket
        if len(self._tickets) > self._count_max:
            self._tickets.popitem(last=False)
        return before


class OwnTickets:
    """The tickets of one client that nodes may name."""

    def __init__(self) -> None:
        self._sent: Final[deque[int]] = deque(maxlen=OWN_TICKETS_MAX)
        """The latest tickets. A node may have kept one although its `Welcome` was lost."""
        self._accepted: Final = LastTickets(OWN_TICKETS_MAX)

    def sent(self, ticket: int) -> None:
        """Note the ticket of a `Hello`."""
        self._sent.append(ticket)

    def accepted(self, boot: BootId, ticket: int, before: int) -> bool:
        """Note that a node has taken a ticket. Returns whether the one before was an own one."""
        return before in (NO_TICKET, self._accepted.exchange(boot, ticket)) or before in self._sent
