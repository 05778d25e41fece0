"""What a key holds at one place of an order: a value, and the span in which it expires.

A history does not show the moment of an expiry. A node computes it at some time during the call,
by its own clock, and other nodes compare it with theirs. So an order knows a span. Before the span
every operation finds the value, and after it none does. Within it, either may happen.
"""

import math
from typing import Final, NamedTuple


class HeldValue(NamedTuple):
    """The state of a key. Times are seconds since the start of the run; infinite: never.

    Attributes:
        value: the last value that was written, expired or not; None: there is none.
        earliest_s: from when an operation may find that the value has expired.
        latest_s: until when an operation may find the value.
        is_expired: whether the order has passed `latest_s`: it has an operation that began later.
    """

    value: str | None
    earliest_s: float = math.inf
    latest_s: float = math.inf
    is_expired: bool = False

    def may_be_absent(self, until_s: float) -> bool:
        """Whether an operation that takes effect by this time may find no value."""
        return self.value is None or self.earliest_s <= until_s

    def found_absent(self, invoke_s: float, everywhere_s: float) -> "HeldValue":
        """Return the state after an operation has found no value, and written none.

        Args:
            invoke_s: when the operation began.
            everywhere_s: when the slowest clock has reached the time that the operation has seen.
        """
        if self.value is None:
            return self
        is_expired = self.is_expired or invoke_s > self.latest_s
        return HeldValue(self.value, self.earliest_s, min(self.latest_s, everywhere_s), is_expired)


ABSENT: Final = HeldValue(None)
