"""A log of cluster changes as seen by one node, for operators and monitoring programs.

The log is bounded and keeps the newest events. A reader resumes by asking for the events after a
given number, and gaps in the numbers show whether it missed any. Numbers keep increasing across
restarts unless the clock is set back, so this also works with a number from an earlier boot. Unlike
metrics and log lines, events record each change once, in order.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

import attrs

EVENTS_MAX: Final = 1_000


@attrs.frozen
class Event:
    """One change in the cluster.

    Attributes:
        number: a sequence number, starting at the `wall_ms` of the boot's first event. A node
            produces far fewer than one event per millisecond, so numbers are never reused.
        wall_ms: the node's wall clock, in milliseconds since the epoch.
        kind: the topic, such as `member` or `ring`.
        subject: the node id that the event is about; empty if it is about the cluster.
        text: a human-readable description.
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
        """Whether the node is about to stop, so that listeners should unsubscribe."""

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
        """Return the retained events after `number`, oldest first.

        If `number` is beyond the newest event, return all events: it comes from an earlier boot
        whose clock was ahead.
        """
        if number > self._last:
            number = 0
        return [event for event in self._events if event.number > number]

    @property
    def last(self) -> int:
        """The number of the newest event; 0 if there is none."""
        return self._last

    def listen(self, listener: Callable[[], None]) -> Callable[[], None]:
        """Call `listener` on each new event. Return a function that unsubscribes it."""
        self._listeners.append(listener)

        def end() -> None:
            self._listeners.remove(listener)

        return end

    def _call(self) -> None:
        for listener in tuple(self._listeners):
            listener()
