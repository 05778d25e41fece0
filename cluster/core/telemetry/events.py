"""Events: changes in the cluster as one node saw them, for people and programs that watch.

A log of limited length keeps the newest events. A reader that wants to continue asks for the events
after a number, and sees by the numbers whether it has missed any. The numbers of each boot are
above those of the previous one, so a number from an earlier boot is recognized as well. Metrics
count and logs explain; events tell each change once, in order.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

import attrs

EVENTS_MAX: Final = 1_000
"""Events that are kept."""


@attrs.frozen
class Event:
    """One change in the cluster.

    Attributes:
        number: one more for each event. The first event of a boot has its `wall_ms` as its number.
            A node has far fewer than one event a millisecond, so no number is used twice.
        wall_ms: the node's wall clock, milliseconds since the epoch.
        kind: the topic: `member`, `ring`, ...
        subject: the node id that the event is about; empty if it is about the cluster.
        text: for people.
    """

    number: int
    wall_ms: int
    kind: str
    subject: str
    text: str


class EventLog:
    """The newest events of one node, and the listeners for new ones."""

    def __init__(self) -> None:
        self._events: Final[deque[Event]] = deque(maxlen=EVENTS_MAX)
        self._last = 0
        self._listeners: Final[list[Callable[[], None]]] = []
        self.over = False
        """Whether the node is about to stop, so that listeners should leave."""

    def add(self, wall_ms: int, kind: str, subject: str, text: str) -> None:
        """Add an event and call the listeners."""
        self._last = self._last + 1 if self._last else max(1, wall_ms)
        self._events.append(Event(self._last, wall_ms, kind, subject, text))
        self._call()

    def end(self) -> None:
        """Tell the listeners that no more events will come."""
        self.over = True
        self._call()

    def after(self, number: int) -> list[Event]:
        """The events that are kept and have a greater number, oldest first.

        All events if no event has reached that number yet: it comes from an earlier boot whose
        clock was ahead.
        """
        if number > self._last:
            number = 0
        return [event for event in self._events if event.number > number]

    @property
    def last(self) -> int:
        """The number of the newest event; 0 if there is none."""
        return self._last

    def listen(self, listener: Callable[[], None]) -> Callable[[], None]:
        """Call `listener` at each new event; returns a function that ends this."""
        self._listeners.append(listener)

        def end() -> None:
            self._listeners.remove(listener)

        return end

    def _call(self) -> None:
        for listener in tuple(self._listeners):
            listener()
