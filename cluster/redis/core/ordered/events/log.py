"""The events of a database that wait for their commit."""

from typing import Final

from cluster.redis.core.event_setting import BY_EVENT, BY_KEY, OFF, EventSetting, is_on
from cluster.redis.core.ordered.transactions import KeyEvent

COMMIT_BYTES_MAX: Final = 8 << 20
"""Most bytes of the events of one commit. If it has more, none is sent."""
EVENT_BYTES: Final = 64
"""What an event counts beside its key."""


class KeyEventLog:
    """Keeps the events that the setting asks for.

    Attributes:
        is_on: whether the setting asks for any.
        notes_misses: whether it asks for those of reads that find no key.
        size_bytes: of the events since the last `take`. It serves as a mark for `undo`.
    """

    def __init__(self) -> None:
        self._setting = OFF
        self._channels = ""
        self._events: list[KeyEvent] = []
        self._kept_bytes = 0
        """Less than `size_bytes` if events were dropped."""
        self.is_on = self.notes_misses = False
        self.size_bytes = 0

    def follow(self, setting: EventSetting) -> None:
        """Let a setting decide about further events."""
        self._setting = setting
        self._channels = "".join(each for each in (BY_KEY, BY_EVENT) if each in setting)
        self.is_on = is_on(setting)
        self.notes_misses = self.is_on and "m" in setting

    def add(self, letter: str, name: str, key: bytes) -> None:
        """Add an event, if the class with this letter is wanted."""
        if letter not in self._setting:
            return
        self.size_bytes += EVENT_BYTES + len(key)
        if self.size_bytes <= COMMIT_BYTES_MAX:
            self._events.append(KeyEvent(self._channels, name, key))
            self._kept_bytes = self.size_bytes

    def undo(self, size_bytes: int) -> None:
        """Forget the events that were added since the log had this size."""
        self.size_bytes = size_bytes
        while self._kept_bytes > size_bytes:
            self._kept_bytes -= EVENT_BYTES + len(self._events.pop().key)

    def take(self) -> tuple[KeyEvent, ...] | None:
        """Remove and return all events; None if they were too many."""
        events = tuple(self._events) if self._kept_bytes == self.size_bytes else None
        self._events = []
        self.size_bytes = self._kept_bytes = 0
        return events
