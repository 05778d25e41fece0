"""Decides when the clients of one node have the elements of their pops; see `redelivery`."""

from collections.abc import Container
from itertools import takewhile
from math import inf
from typing import Final

import attrs

from cluster.core.ordered.flows import Flows

CONFIRM_S: Final = 4.0
"""A client has its element if it sends another command. It also has if this node serves all its
clients for so long after the pop, since the client has recorded the element by then."""
WARY_S: Final = 120.0
"""That does not hold for this time after another node was lost. A client may still try to record
the element at that node, and then drop it and close its connections."""
RECORD_S: Final = 120.0
"""Nor does it hold for this time while a client is connected that is expected to record a task."""


@attrs.define
class _DeliveredPop:
    """A pop that counts as confirmed at `due_at`, unless it needs more time."""

    tag: int
    due_at: float
    record_until: float
    is_unrecorded: bool
    is_closed: bool = False


class PopConfirmations:
    """The tickets of pops that the leader undoes, unless a batch confirms them."""

    def __init__(self, flows: Flows) -> None:
        self._flows: Final = flows
        self._delivered: Final[dict[int, _DeliveredPop]] = {}
        self._tags: Final[dict[int, int]] = {}
        """Of the pops that their connections may still confirm; see `tasks`."""
        self._confirmed: list[int] = []
        self._late: list[int] = []
        """Pops whose commit has used up much of their time. They are renewed at once."""
        self._due_at = inf

    @property
    def due_at(self) -> float:
        """When a batch has to leave for them."""
        return self._due_at if self._delivered or self._confirmed else inf

    def delivered(self, ticket: int, tag: int, asked_at: float, *, is_unrecorded: bool) -> None:
        """Note that the element of a pop is sent to its client."""
        now, self._tags[ticket] = self._flows.now, tag
        record_until = now + RECORD_S if tag and not is_unrecorded else now
        self._delivered[ticket] = _DeliveredPop(tag, now + CONFIRM_S, record_until, is_unrecorded)
        self._due_at = min(self._due_at, now + CONFIRM_S)
        if now >= asked_at + CONFIRM_S:
            self._late.append(ticket)
            self._due_at = now

    def claim(self, tag: int) -> int:
        """Let only the success of a record confirm its pop. Returns that ticket; 0: unknown."""
        return self.doubt([tag])[0] if [*self._tags.values()].count(tag) == 1 else 0

    def doubt(self, tags: Container[int]) -> list[int]:
        """Confirm no pop of these tasks, nor of their copies. Returns the tickets."""
        tickets = [ticket for ticket, tag in self._tags.items() if tag in tags]
        closed = [ticket for ticket, pop in self._delivered.items() if pop.tag in tags]
        for ticket in tickets + closed:
            self._tags.pop(ticket, None)
            self._delivered.pop(ticket, None)
        return tickets

    def moves_on(self, ticket: int) -> None:
        """Note that the client of a pop has sent another command on that connection."""
        if self._tags.pop(ticket, None) is not None:
            self.confirm(ticket)

    def confirm(self, ticket: int) -> None:
        """Note that the client of a pop has its element; the next batch tells the leader."""
        self._delivered.pop(ticket, None)
        self._confirmed.append(ticket)
        self._due_at = min(self._due_at, self._flows.now + CONFIRM_S)
        self._flows.nudge()

    def abandon(self, ticket: int) -> None:
        """Note that the client of a pop has closed its connection without another command."""
        self._tags.pop(ticket, None)
        if pop := self._delivered.get(ticket):
            pop.is_closed = True

    def doubt_all(self) -> None:
        """Note that clients may be unable to record what they have popped."""
        self._delivered.clear()

    def drain(self) -> None:
        """Note that this node stops."""
        pops = self._delivered.items()
        self._confirmed += [key for key, pop in pops if pop.is_closed and not self._is_wary(pop)]
        self.doubt_all()
        self._due_at = self._flows.now

    def take(self) -> tuple[list[int], list[int], list[int]]:
        """Return tickets for a batch: confirmed by clients, by time, and those that need more."""
        now, delivered = self._flows.now, self._delivered
        aged, renewed = list[int](), [each for each in self._late if each in delivered]
        for ticket in [*takewhile(lambda each: delivered[each].due_at <= now, delivered)]:
            pop = delivered.pop(ticket)
            if not pop.is_closed and (self._is_wary(pop) or now < pop.record_until):
                pop.due_at, delivered[ticket] = now + CONFIRM_S, pop
                renewed.append(ticket)
            elif not self._is_wary(pop):
                aged.append(ticket)
        self._due_at = next((pop.due_at for pop in delivered.values()), inf)
        confirmed, self._confirmed, self._late = self._confirmed, [], []
        return confirmed, aged, renewed

    def repeat(self, confirmed: list[int]) -> None:
        """Take back what clients have confirmed, since its batch got no answer."""
        self._confirmed += confirmed

    def _is_wary(self, pop: _DeliveredPop) -> bool:
        until = max(self._flows.wary_until.values(), default=-inf)
        return pop.due_at - CONFIRM_S < until and not pop.is_unrecorded
