"""Decides when the clients of one node have the elements of their pops; see `redelivery`."""

from itertools import takewhile
from math import inf
from typing import Final

from cluster.core.ordered.flows import Flows

CONFIRM_S: Final = 4.0
"""A client has its element if it sends another command. It also has if this node serves all its
clients for so long after the pop, since the client has recorded the element by then."""
WARY_S: Final = 120.0
"""That does not hold for this time after another node was lost. A client may still try to record
the element at that node, and then drop it and close its connections."""


class PopConfirmations:
    """The tickets of pops that the leader undoes, unless a batch confirms them."""

    def __init__(self, flows: Flows) -> None:
        self._flows: Final = flows
        self._delivered: Final[dict[int, float]] = {}
        """With the time at which each counts as confirmed."""
        self._confirmed: list[int] = []
        self._due_at = inf

    @property
    def due_at(self) -> float:
        """When a batch has to leave for them."""
        return self._due_at if self._delivered or self._confirmed else inf

    def delivered(self, ticket: int) -> None:
        """Note that the element of a pop is sent to its client."""
        self._delivered[ticket] = confirm_at = self._flows.now + CONFIRM_S
        self._due_at = min(self._due_at, confirm_at)

    def confirm(self, ticket: int) -> None:
        """Note that the client of a pop has its element; the next batch tells the leader."""
        self._delivered.pop(ticket, None)
        self._confirmed.append(ticket)
        self._due_at = min(self._due_at, self._flows.now + CONFIRM_S)
        self._flows.nudge()

    def abandon(self, ticket: int) -> None:
        """Note that the client of a pop has closed its connection without another command."""
        if self._is_wary():
            self._delivered.pop(ticket, None)

    def doubt_all(self) -> None:
        """Note that clients may be unable to record what they have popped."""
        self._delivered.clear()

    def drain(self) -> None:
        """Note that this node stops."""
        self.doubt_all()
        self._due_at = self._flows.now

    def take(self) -> tuple[list[int], list[int], list[int]]:
        """Return tickets for a batch: confirmed by clients, by time, and those that need more."""
        now, delivered = self._flows.now, self._delivered
        aged = [*takewhile(lambda each: delivered[each] <= now, delivered)]
        for ticket in aged:
            del delivered[ticket]
        renewed = aged if self._is_wary() else []
        delivered.update(dict.fromkeys(renewed, now + CONFIRM_S))
        self._due_at = next(iter(delivered.values()), inf)
        confirmed, self._confirmed = self._confirmed, []
        return confirmed, [] if renewed else aged, renewed

    def repeat(self, confirmed: list[int]) -> None:
        """Take back what clients have confirmed, since its batch got no answer."""
        self._confirmed += confirmed

    def _is_wary(self) -> bool:
        return self._flows.now < self._flows.peer_lost_at + WARY_S
