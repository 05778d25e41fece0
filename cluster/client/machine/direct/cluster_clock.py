"""The clock for client-made stamps, which follows the nodes' clocks.

The client's own wall clock may be wrong by hours, and is never used. Instead, every frame carries
the node's clock reading, and the client adds the time elapsed since it arrived. The result lags by
the frame's travel time, which is less than the skew between nodes. So a client that writes a key
after another client rarely finds a higher stamp.

A delayed frame carries a stale reading. Lower readings therefore pull the clock down only slowly,
unless the client knows when it requested the frame (`fall_back`).

If the nodes' wall clocks are set back, their readings stay ahead of the real time, and so does this
clock. It can thus prove that a value has not expired, but not that it has; see `machine.node_time`.
"""

from typing import Final

from cluster.client.machine.seen_stamps import SeenStamps
from cluster.core.storage.clock import client_boot, stamp
from cluster.core.types import COUNTER_BITS, MS_PER_S, Stamp

AHEAD_MAX_MS: Final = 250
"""How far a client's stamp may be ahead of the nodes' clock. Nodes refuse stamps that are more than
half of `--clock-offset-max` ahead, which by default is this value.
"""


FALLS_MS_PER_S: Final = 10.0
"""How fast the clock follows lower readings, in milliseconds per second since the last one."""


_ROUNDING_MS: Final = 0.01
"""Covers floating-point error, so that `wall_ms` never falls below a reading that just arrived."""


class ClusterClock:
    """Makes strictly increasing readings close to the clocks of the nodes."""

    __slots__ = ("_at", "_heard", "_last", "_offset_ms", "is_known")

    def __init__(self) -> None:
        self.is_known = False
        """Whether any node has sent its clock."""
        self._heard = 0
        """The last reading from a node, or 0 before the first."""
        self._at = 0.0
        """When the last reading arrived."""
        self._offset_ms = 0.0
        """How far the nodes' clock is ahead of the client's."""
        self._last = 0

    def hear(self, reading: int, now: float) -> None:
        """Record the clock reading from a frame. A reading of 0 means that the frame has none."""
        if reading:
            offset_ms = (reading >> COUNTER_BITS) - now * MS_PER_S
            if self._heard and offset_ms < self._offset_ms:
                least_ms = self._offset_ms - (now - self._at) * FALLS_MS_PER_S
                offset_ms = max(offset_ms, least_ms)
            self._heard, self._at, self._offset_ms = reading, now, offset_ms
            self.is_known = True

    def fall_back(self, asked_at: float) -> None:
        """Set the clock back at once if the last reading proves that it is far ahead.

        Args:
            asked_at: when the client sent the request whose answer carried that reading.
        """
        most_ms = (self._heard >> COUNTER_BITS) - asked_at * MS_PER_S
        if self._offset_ms > most_ms + AHEAD_MAX_MS:
            self._offset_ms = most_ms

    def wall_ms(self, now: float) -> int:
        """Return the nodes' clock in milliseconds. Only `fall_back` makes it jump backwards.

        It is never below the last reading, so a record that has expired at that node stays hidden.
        """
        return int(now * MS_PER_S + self._offset_ms + _ROUNDING_MS)

    def tick(self, now: float, seen: int) -> int:
        """Return the next reading, above all earlier ones.

        Args:
            now: seconds on the client's clock.
            seen: the highest reading that this session has seen. The next one is above it, too,
                unless it is more than `AHEAD_MAX_MS` ahead.
        """
        wall_ms = self.wall_ms(now)
        reading = max(wall_ms << COUNTER_BITS, self._heard)
        if seen >= reading and (seen >> COUNTER_BITS) - wall_ms <= AHEAD_MAX_MS:
            reading = seen + 1
        self._last = reading = max(reading, self._last + 1)
        return reading

    def reach(self, reading: int, now: float) -> bool:
        """Make later readings exceed an owner's reading. Return False if it is too far ahead."""
        if (reading >> COUNTER_BITS) - self.wall_ms(now) > AHEAD_MAX_MS:
            return False
        self._last = max(self._last, reading)
        return True


class SessionStamps:
    """Makes the stamps for a session's writes from a clock reading and the session id."""

    def __init__(self, clock: ClusterClock, session: SeenStamps, session_id: int) -> None:
        self._clock: Final = clock
        self._session: Final = session
        self._boot = client_boot(session_id)

    def renew_session(self, session_id: int) -> None:
        """Use a new session id in later stamps."""
        self._boot = client_boot(session_id)

    def new_stamp(self, now: float) -> Stamp:
        """Return a stamp above all earlier ones, and advance the session's clock to it."""
        reading = self._clock.tick(now, self._session.clock)
        self._session.observe(reading)
        return stamp(reading, self._boot)
