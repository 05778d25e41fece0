"""When consumers have last asked for members of queues, as far as one leader knows.

A consumer that gets nothing changes no row, so these times are only in the leader's memory.
Programs remove consumers that seem idle. So a time that is not known counts as the latest possible.
"""

from collections import OrderedDict
from typing import Final

import attrs

VISITS_MAX: Final = 50_000
"""Most consumers of a database whose last visit is remembered."""
NO_GROUP_NAME: Final = b""


@attrs.define(eq=False)
class Consumption:
    """The pops of one key or consumer group; see `commands.backlogs`. 0 is an unknown time.

    Attributes:
        row_left: the key's row after the last pop; None once a review has turned it into `left`.
        left: the shortest backlog since the last pop.
        reviews: how many in a row have found a longer one.
    """

    row_key: bytes
    row_left: bytes | None
    is_queue: bool = False
    polled_since_ms: int = 0
    asked_ms: int = 0
    taken_ms: int = 0
    left: int = 0
    reviews: int = 0

    @property
    def rank(self) -> tuple[bool, bool, int]:
        """How much it is worth remembering. A key for one reply is asked for only briefly."""
        return (
            self.reviews > 0,
            self.asked_ms != self.polled_since_ms or not self.asked_ms,
            self.asked_ms,
        )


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
