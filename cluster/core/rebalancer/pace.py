"""Throttles the pulls of a ring change according to the client load at both ends.

No request waits for these replicas, because other owners answer until they are complete. Under
heavy load, each page is therefore followed by a pause of several times its duration. The pauses of
all sources add up, so pulls take only a small share of the time at both ends. Pages wait in the
same queues as client requests, so busier nodes get longer pauses. Pauses are capped, because the
time that a page spends on the network does not slow down clients.

The pause shrinks as the load falls (see `replicator.common.client_load`), and is zero under light
load. An optional limit in bytes per second applies to all sources combined.
"""

from typing import Final

from cluster.core.messages.transfer import HEAVY_LOAD

REST_FACTOR: Final = 9.0
"""Pause after a page under heavy load, as a multiple of its duration, on a joining node. Such a
node has little else to do, and several sources share the work of sending."""

OWNER_REST_FACTOR: Final = 30.0
"""Like `REST_FACTOR`, on a node that already owns partitions. Such a node also serves clients and
the pulls of other nodes."""

REST_MAX_S: Final = 0.2
"""Maximum pause per page for client load, so that a ring change still finishes. The limit in bytes
per second may require a longer pause."""


class MovePace:
    """Paces one node's pulls for a ring change. Times are seconds on the node's clock."""

    def __init__(self, bytes_per_s: int = 0, *, yields: bool = True) -> None:
        """Set the limits.

        Args:
            bytes_per_s: maximum bytes to pull per second; 0 means no limit.
            yields: whether to slow down for clients.
        """
        self._bytes_per_s: Final = bytes_per_s
        self._yields: Final = yields
        self._free_at = 0.0
        """When the accumulated pauses for all pages end, including those for the byte limit."""
        self.is_gentle: bool = yields
        """Whether pulls are currently throttled in favour of clients."""
        self.is_owner = False
        """Whether this node already owns partitions."""

    def next_at(self, now: float, took_s: float, size: int, load: int = HEAVY_LOAD) -> float:
        """Return when to request the next page from a source. All sources share one schedule.

        Args:
            now: when the page was merged.
            took_s: time from requesting the page until it was merged.
            size: the page's size in bytes.
            load: the client load of this node or of the source, whichever is higher.
        """
        self.is_gentle = self._yields and load > 0
        factor = OWNER_REST_FACTOR if self.is_owner else REST_FACTOR
        rest_s = min(took_s * factor, REST_MAX_S) * load / HEAVY_LOAD if self.is_gentle else 0.0
        if self._bytes_per_s:
            rest_s = max(rest_s, size / self._bytes_per_s)
        self._free_at = max(self._free_at, now) + rest_s
        return self._free_at if rest_s else now
