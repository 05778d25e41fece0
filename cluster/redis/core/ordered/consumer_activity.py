"""When the consumers of streams have last asked for entries, as far as one leader knows.

A consumer that gets nothing changes no row, so these times are only in the leader's memory.
Programs remove consumers that seem idle. So a time that is not known counts as the latest possible.
"""

from collections import OrderedDict
from typing import Final

VISITS_MAX: Final = 50_000
"""Most consumers of a database whose last visit is remembered."""


class ConsumerVisits:
    """The last visit of each consumer, by the key of its row."""

    def __init__(self) -> None:
        self._at_ms: Final = OrderedDict[bytes, int]()
        self._unknown_until_ms = 0

    def missed_until(self, wall_ms: int) -> None:
        """Note that visits up to this time may be unknown."""
        self._unknown_until_ms = max(self._unknown_until_ms, wall_ms)

    def note(self, consumer: bytes, wall_ms: int) -> None:
        """Note a visit."""
        self._at_ms[consumer] = wall_ms
        self._at_ms.move_to_end(consumer)
        if len(self._at_ms) > VISITS_MAX:
            _, forgotten_ms = self._at_ms.popitem(last=False)
            self.missed_until(forgotten_ms)

    def last_ms(self, consumer: bytes) -> int:
        """Return a time after which the consumer has made no visit."""
        return self._at_ms.get(consumer, self._unknown_until_ms)
