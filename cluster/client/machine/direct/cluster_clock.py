"""The clock for the stamps that a client makes itself: it follows the clocks of the nodes.

The wall clock of the client's machine may be wrong by hours, and is never used. Every frame of a
node has a reading of its clock, taken when the frame was written. From then on the client counts
the time that passes. So its stamps are behind by the time that a frame travels, which is less than
the clocks of nodes differ. So a client that writes a key after another client rarely meets a higher
stamp.

The reading in a delayed frame is too old. So a lower reading changes the clock only slowly, unless
the client knows when it has asked for that frame (`fall_back`).

Readings stay ahead of the time after the clocks of the nodes were set back, and so does this clock.
So it can show that a value has not expired, but not that it has. `machine.node_time` has the time.
"""

from typing import Final

from cluster.client.machine.seen_stamps import SeenStamps
from cluster.core.storage.clock import client_boot, stamp
from cluster.core.types import COUNTER_BITS, MS_PER_S, Stamp

AHEAD_MAX_MS: Final = 250
"""How far ahead of the clock of the nodes a reading may be for the client to follow it. Nodes
accept no more from a client.
"""


FALLS_MS_PER_S: Final = 10.0
"""How fast the clock follows lower readings, in milliseconds per second since the last one."""


_ROUNDING_MS: Final = 0.01
"""More than the rounding error of such times, so that a reading that just arrived is returned
unchanged.
"""


class ClusterClock:
    """Makes strictly increasing readings close to the clocks of the nodes."""

    __slots__ = ("_at", "_heard", "_last", "_offset_ms", "is_known")

    def __init__(self) -> None:
        self.is_known = False
        """Whether any node has sent its clock."""
        self._heard = 0
        """The last reading of a node; 0: there was none."""
        self._at = 0.0
        """When the last reading arrived."""
        self._offset_ms = 0.0
        """How far the clock of the nodes is ahead of the client's."""
        self._last = 0

    def hear(self, reading: int, now: float) -> None:
        """Note the reading in a frame of a node; 0: the frame has none."""
        if reading:
            offset_ms = (reading >> COUNTER_BITS) - now * MS_PER_S
            if self._heard and offset_ms < self._offset_ms:
                least_ms = self._offset_ms - (now - self._at) * FALLS_MS_PER_S
                offset_ms = max(offset_ms, least_ms)
            self._heard, self._at, self._offset_ms = reading, now, offset_ms
            self.is_known = True

    def fall_back(self, asked_at: float) -> None:
        """Follow the last reading at once if it shows that this clock is far ahead.

        Args:
            asked_at: when the request was sent whose answer had that reading.
        """
        most_ms = (self._heard >> COUNTER_BITS) - asked_at * MS_PER_S
        if self._offset_ms > most_ms + AHEAD_MAX_MS:
            self._offset_ms = most_ms

    def wall_ms(self, now: float) -> int:
        """Return the clock of the nodes in milliseconds; only `fall_back` sets it back.

        It is never below the last reading, so a record that has expired there is not visible.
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
        """Make the next readings exceed that of an owner; returns False if it is too far ahead."""
        if (reading >> COUNTER_BITS) - self.wall_ms(now) > AHEAD_MAX_MS:
            return False
        self._last = max(self._last, reading)
        return True


class SessionStamps:
    """Makes the stamps of a session's writes: a reading of the clock, and the session's id."""

    def __init__(self, clock: ClusterClock, session: SeenStamps, session_id: int) -> None:
        self._clock: Final = clock
        self._session: Final = session
        self._boot = client_boot(session_id)

    def renew_session(self, session_id: int) -> None:
        """Stamp further writes with the id of another session."""
        self._boot = client_boot(session_id)

    def new_stamp(self, now: float) -> Stamp:
        """Return a stamp above all that were made before; the session counts it as seen."""
        reading = self._clock.tick(now, self._session.clock)
        self._session.observe(reading)
        return stamp(reading, self._boot)
