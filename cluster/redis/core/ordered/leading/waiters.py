"""The blocking pops that wait in one database, at its leader.

The leader hands no element to a pop that waits: its client may have left, or its node may be dead.
It wakes the pop, whose node checks the client and asks again. Meanwhile the element is reserved.
All of this is about order and speed only: every second, nodes name their sleeping pops.

Each pop gets a **place**, a number that rises from leader to leader. It names that when it asks
again, so a new leader restores the order of the queues.
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import count, islice, takewhile
from math import inf
from typing import Final, TypeAlias

import attrs

from cluster.core.types import NodeId

TURN_S: Final = 0.25
"""How long an element is reserved for a pop that was woken."""
UNHEARD_S: Final = 3.0
"""A pop that was not heard of for so long has left."""

Ticket: TypeAlias = tuple[NodeId, int]
Awaited: TypeAlias = tuple[bytes, str]
"""A key, and the group of the commands that wait for it."""
Length: TypeAlias = Callable[[bytes, str], int]
"""Returns how many elements of a key a pop of a group could take."""

STREAM: Final = "stream"
_GROUPS: Final = ("list", "sorted-set", STREAM)


@attrs.define
class _Waiter:
    awaited: Sequence[Awaited]
    asked_at: float
    place: int
    consumer_group: bytes | None
    is_asleep: bool = True


class Waiters:
    """The queue of pops for each key; `first_place` is above the places of earlier leaders."""

    def __init__(self, first_place: int) -> None:
        self._places: Final = count(first_place)
        self._unsorted: Final = set[Awaited]()
        self._all: Final[dict[Ticket, _Waiter]] = {}
        """The one that has asked least recently first."""
        self._queues: Final[dict[Awaited, dict[Ticket, None]]] = {}
        self._woken: Final[dict[Ticket, float]] = {}
        """With the end of their turns, the earliest first."""
        self._stirred: Final[dict[Awaited, None]] = {}
        """Queues of which a pop may have to be woken."""
        self._dropped: Final[list[Ticket]] = []

    def __contains__(self, ticket: Ticket) -> bool:
        return ticket in self._all

    @property
    def nodes(self) -> list[NodeId]:
        """The nodes that have pops here."""
        return [*dict.fromkeys(node for node, _ in self._all)]

    def counts(self) -> dict[Awaited, int]:
        """How many pops wait for each key."""
        return {awaited: len(queue) for awaited, queue in self._queues.items()}

    @property
    def is_idle(self) -> bool:
        """Whether no pop waits, and `wake` has nothing left to do."""
        return not (self._all or self._stirred or self._dropped)

    @property
    def due_at(self) -> float:
        """When `wake` has something to do."""
        return -inf if self._stirred or self._dropped else next(iter(self._woken.values()), inf)

    def may_take(self, ticket: Ticket, awaited: Awaited, length: int, *, is_new: bool) -> bool:
        """Whether a pop may take one of so many elements: it is its turn, or all others get one."""
        queue = self._in_order(awaited)
        return not queue or next(iter(queue)) == ticket or (is_new and length > len(queue))

    def _in_order(self, awaited: Awaited) -> dict[Ticket, None]:
        if awaited in self._unsorted:
            self._unsorted.remove(awaited)
            tickets = sorted(self._queues[awaited], key=lambda each: self._all[each].place)
            self._queues[awaited] = dict.fromkeys(tickets)
        return self._queues.get(awaited, {})

    def add(
        self,
        ticket: Ticket,
        awaited: Sequence[Awaited],
        now: float,
        place: int,
        consumer_group: bytes | None = None,
    ) -> int:
        """Let a pop wait, at its earlier place unless that is 0; returns its place."""
        known = self._all.pop(ticket, None)
        if place and known is None:
            self._unsorted.update(awaited)
        place = known.place if known else place or next(self._places)
        self._woken.pop(ticket, None)
        self._all[ticket] = _Waiter(awaited, now, place, consumer_group)
        for each in awaited:
            self._queues.setdefault(each, {})[ticket] = None
            if each[1] != STREAM:
                self._stirred[each] = None
        return place

    def renew(self, ticket: Ticket, now: float) -> bool:
        """Note that a pop sleeps at its node. Returns whether it should."""
        if (waiter := self._all.pop(ticket, None)) is not None:
            self._all[ticket], waiter.asked_at = waiter, now
        return waiter is not None and waiter.is_asleep

    def remove(self, ticket: Ticket) -> None:
        """Forget a pop, if it waits."""
        had_turn = self._woken.pop(ticket, None) is not None
        waiter = self._all.pop(ticket, None)
        if waiter is None:
            return
        for each in dict.fromkeys(waiter.awaited):
            del self._queues[each][ticket]
            if not self._queues[each]:
                del self._queues[each]
                self._unsorted.discard(each)
            elif each[1] != STREAM or had_turn:
                self._stirred[each] = None

    def drop(self, node: NodeId) -> None:
        """Forget the pops of a node that does not answer. They are woken, in case that it does."""
        for ticket in [each for each in self._all if each[0] == node]:
            self.remove(ticket)
            self._dropped.append(ticket)

    def changed(self, keys: Iterable[bytes]) -> None:
        """Note keys that may have elements now."""
        if not self._queues:
            return
        for key in keys:
            for group in _GROUPS:
                if (key, group) in self._queues:
                    self._stirred[key, group] = None

    def wake(self, length: Length, now: float) -> dict[NodeId, list[int]]:
        """Return the tickets that have to be woken, for each node.

        These are the first of a queue, as long as they are of one node: it keeps their order.
        Readers of a stream take nothing from each other, so all of them are woken. Of a consumer
        group only the first is, and the next one when that has left.
        """
        self._drop_late(now)
        tickets = [*self._dropped]
        self._dropped.clear()
        for awaited in self._stirred:
            queue = self._in_order(awaited)
            if awaited[1] == STREAM:
                firsts = {self._all[each].consumer_group: each for each in reversed(queue)}
                turns = [each for group, each in firsts.items() if group is not None]
                tickets += (each for each in queue if self._all[each].consumer_group is None)
            else:
                turns = _of_first_node(islice(queue, length(*awaited))) if queue else []
            for ticket in turns:
                if ticket not in self._woken:
                    self._woken[ticket] = now + TURN_S
                    tickets.append(ticket)
        self._stirred.clear()
        by_node = dict[NodeId, list[int]]()
        for node, number in tickets:
            by_node.setdefault(node, []).append(number)
            if waiter := self._all.get((node, number)):
                waiter.is_asleep = False
        return by_node

    def _drop_late(self, now: float) -> None:
        """Drop all pops of a node that has missed a turn, and each pop that is not renewed."""
        while next(iter(self._woken.values()), inf) <= now:
            self.drop(next(iter(self._woken))[0])
        while self._all and next(iter(self._all.values())).asked_at + UNHEARD_S <= now:
            self._dropped.append(ticket := next(iter(self._all)))
            self.remove(ticket)


def _of_first_node(tickets: Iterable[Ticket]) -> list[Ticket]:
    """The first tickets, up to one of another node."""
    found = [*tickets]
    return [*takewhile(lambda each: each[0] == found[0][0], found)]
