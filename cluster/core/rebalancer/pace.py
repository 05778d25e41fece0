"""Paces the pulls of a ring change by the client load at both ends.

No request waits for such a replica: until it is complete, other owners answer. So under heavy load,
all sources pause after each page, for several times as long as the page took. That keeps the pulls
a small share of the time of both ends. A page waits in the same queues as a client request, so
busier nodes get longer pauses. Pauses have a maximum, because network time burdens no client.

The pause shrinks with the load (see `replicator.common.client_load`), and under light load there is
none. A limit in bytes per second for all sources together can be set, too.
"""

from typing import Final

from cluster.core.messages.transfer import HEAVY_LOAD

REST_FACTOR: Final = 9.0
"""Pause after a page, as a multiple of the time that it took, at a node that joins. Such a node has
little else to do, and several sources share the work of sending."""

OWNER_REST_FACTOR: Final = 30.0
"""Pause after a page, as a multiple of its time, at a node that already owns partitions: it works
for clients, and other nodes pull from it, too."""

REST_MAX_S: Final = 0.2
"""Longest pause after a page, so that a ring change finishes."""


class MovePace:
    """The pace of one node. Times are seconds on its clock."""

    def __init__(self, bytes_per_s: int = 0, *, yields: bool = True) -> None:
        """Set the limits.

        Args:
            bytes_per_s: most bytes to pull per second; 0 means no limit.
            yields: whether to slow down for clients.
        """
        self._bytes_per_s: Final = bytes_per_s
        self._yields: Final = yields
        self._free_at = 0.0
        """When the pauses for all pulled pages are over, and the byte rate is within its limit."""
        self.is_gentle: bool = yields
        """Whether to slow down, since clients may have to wait for the work on replicas."""
        self.is_owner = False
        """Whether this node already owns partitions."""

    def next_at(self, now: float, took_s: float, size: int, load: int = HEAVY_LOAD) -> float:
        """Return when the source of a page may be asked for the next one; sources take turns.

        Args:
            now: when the page was merged.
            took_s: seconds from its request until then.
            size: its size in bytes.
            load: the client load of this node or of the source, whichever is higher.
        """
        self.is_gentle = self._yields and load > 0
        factor = OWNER_REST_FACTOR if self.is_owner else REST_FACTOR
        rest_s = min(took_s * factor, REST_MAX_S) * load / HEAVY_LOAD if self.is_gentle else 0.0
        if self._bytes_per_s:
            rest_s = max(rest_s, size / self._bytes_per_s)
        self._free_at = max(self._free_at, now) + rest_s
        return self._free_at if rest_s else now
