"""Lets the Redis port look at the replicator's records without a message.

A request costs ten times as much as the lookup. The replicator never waits in a handler, so other
tasks never see half of a change. Nothing here changes a record. But a read counts in the metrics,
and in the popularity by which the node evicts.
"""

from collections.abc import Sequence
from typing import Final

from cluster.core.journal.ledger import JournalLedger
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.reserved_keys import any_reserved
from cluster.core.values import KEY_BYTES_MAX
from cluster.services.replicator.metrics import ReplicatorMetrics


class ReplicaReader:
    """Reads the replicas of this node."""

    def __init__(
        self, coordinator: Coordinator, metrics: ReplicatorMetrics, journal: JournalLedger | None
    ) -> None:
        self._coordinator: Final = coordinator
        self._metrics: Final = metrics
        self._strict: Final = journal if journal is not None and journal.is_strict else None

    def may_fill(self) -> bool:
        """Whether this node refuses writes when its memory is full."""
        limit = self._coordinator.replicas.memory_limit
        return limit is not None and not limit.evicts

    def read(self, keys: Sequence[bytes]) -> Sequence[bytes | None] | None:
        """Return the local records of keys for a client; None: it needs an ordinary request.

        Like a reply, this reveals nothing that a strict disk (`--fsync-interval 0`) does not have
        yet. It also needs a trusted clock, and a replica here that votes for each key.
        """
        if not self._coordinator.is_clock_sure:
            return None
        strict = self._strict
        if strict and strict.next_saved > strict.saved.flush:
            return None  # some changes are not on the disk yet
        if any_reserved(keys):
            return None
        for key in keys:
            route = self._coordinator.routes.of_key(key)
            route = route.current_only or route  # during a ring change, without the target owners
            if not (route.local and route.votes and 0 < len(key) <= KEY_BYTES_MAX):
                return None
        return self._coordinator.replicas.table.get_many(keys)

    def count(self, records: Sequence[bytes | None], wall_ms: int) -> None:
        """Count records that a client has got as hits and misses."""
        self._metrics.read(records, wall_ms)

    def peek(self, key: bytes) -> bytes | None:
        """Return the record of a key; that counts as no use of it."""
        return self._coordinator.replicas.table.get(key)

    def may_own(self, key: bytes) -> bool:
        """Whether this node is a current or target owner of a key, or has no ring to tell."""
        routes = self._coordinator.routes
        return routes.view is None or routes.of_key(key).local

    def is_first_owner(self, key: bytes) -> bool:
        """Whether clients choose this node to coordinate a key that they share."""
        view = self._coordinator.routes.view
        own = self._coordinator.settings.node_id
        return view is not None and not view.is_changing and view.owners_of(key)[0] == own
