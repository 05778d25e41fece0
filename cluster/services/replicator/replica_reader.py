"""Lets the Redis port read the replicator's records without sending a message.

A request would cost ten times as much as the lookup. Direct access is safe because the replicator's
handlers never await, so other tasks cannot see a partial change. Reads modify no record, but they
do update the metrics and the popularity counts that eviction uses.
"""

from collections.abc import Sequence
from typing import Final

from cluster.core.journal.ledger import JournalLedger
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.reserved_keys import any_reserved
from cluster.core.types import KEY_BYTES_MAX
from cluster.services.replicator.metrics import ReplicatorMetrics


class ReplicaReader:
    """Read-only access to this node's replicas."""

    def __init__(
        self, coordinator: Coordinator, metrics: ReplicatorMetrics, journal: JournalLedger | None
    ) -> None:
        self._coordinator: Final = coordinator
        self._metrics: Final = metrics
        self._journal: Final = journal

    def may_fill(self) -> bool:
        """Whether this node refuses writes when its memory is full."""
        limit = self._coordinator.replicas.memory_limit
        return limit is not None and not limit.evicts

    def read(self, keys: Sequence[bytes]) -> Sequence[bytes | None] | None:
        """Return the local records of keys, or None if the caller must send a normal request.

        A local read needs a trusted clock, and valid, unreserved keys that all have a voting local
        replica. Their changes must also be on disk, unless the node has an `--fsync-interval`.
        """
        if not self._coordinator.is_clock_sure:
            return None
        if self._journal is not None and self._journal.awaited_by(keys) is not None:
            return None
        if any_reserved(keys):
            return None
        for key in keys:
            route = self._coordinator.routes.of_key(key)
            route = route.current_only or route  # ignore the target owners of a ring change
            if not (route.local and route.votes and 0 < len(key) <= KEY_BYTES_MAX):
                return None
        return self._coordinator.replicas.table.get_many(keys)

    def count(self, records: Sequence[bytes | None], wall_ms: int) -> None:
        """Count records that were returned to a client as hits or misses."""
        self._metrics.read(records, wall_ms)

    def peek(self, key: bytes) -> bytes | None:
        """Return a key's record without increasing its popularity."""
        return self._coordinator.replicas.table.get(key)

    def may_own(self, key: bytes) -> bool:
        """Whether this node is a current or target owner of a key. True if it has no ring yet."""
        routes = self._coordinator.routes
        return routes.view is None or routes.of_key(key).local

    def is_first_owner(self, key: bytes) -> bool:
        """Whether this node is the key's primary. Always False during a ring change."""
        view = self._coordinator.routes.view
        own = self._coordinator.settings.node_id
        return view is not None and not view.is_changing and view.owners_of(key)[0] == own
