"""Read repair: sends batches of records to the owners that reads found to be stale.

If a write quorum already holds the newest record, the read answers immediately and queues a repair
for the stale owners. Each peer's queue keeps only the newest record per key, so a key that a
thousand reads find stale is repaired once. Repairs are sent after `FLUSH_S`, or as soon as a batch
is full. Each peer gets one batch at a time, so that a slow peer is not flooded.

The queues are bounded. Repairs that do not fit, or whose peer is unreachable, are dropped and
counted; the next read or anti-entropy finds them again. No guarantee depends on read repair,
because any record that a guarantee needs is written back before the read answers.
"""

from collections.abc import Callable, Iterable
from typing import Final

import attrs

from cluster.core.messages.operations import Origin
from cluster.core.owners.routes import Routes
from cluster.core.progress import transfer_time_s
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.counters import Counters
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.own_replicas import OwnReplicas
from cluster.core.replicator.replication.follow_ups import PushRecords
from cluster.core.storage.clock import is_ballot
from cluster.core.types import ITEM_BYTES, NodeId

FLUSH_S: Final = 0.02
"""How long a repair is delayed to batch it with others for the same peer."""

BATCHES_MAX: Final = 10
"""Maximum queue length per peer, in batches."""

BYTES_MAX: Final = 16 << 20
"""Maximum size of the queued keys and records, across all peers."""

DEADLINE_S: Final = 2.0
"""How long a batch is resent. If it never arrives, a later read finds the stale owner again."""


@attrs.define(eq=False)
class _Queue:
    """The repairs for one peer: the newest record of each key, in the order queued."""

    records: dict[bytes, bytes] = attrs.field(factory=dict)
    size_bytes: int = 0
    round_id: int = 0
    """The round id of the most recent batch, or 0 if none was sent."""


class ReadRepair:
    """Queues and sends the background read repairs of one node.

    Args:
        push: starts a round that sends records, and returns its id.
        is_under_way: returns whether the round with a given id is still running.
    """

    def __init__(
        self,
        settings: Settings,
        time: BatchTime,
        routes: Routes,
        replicas: OwnReplicas,
        counters: Counters,
        push: Callable[[PushRecords], int],
        is_under_way: Callable[[int], bool],
    ) -> None:
        self._settings: Final = settings
        self._time: Final = time
        self._routes: Final = routes
        self._replicas: Final = replicas
        self._counters: Final = counters
        self._push: Final = push
        self._is_under_way: Final = is_under_way
        self._queues: dict[NodeId, _Queue] = {}
        self.size_bytes = 0
        """Size of the queued keys and records."""
        self.wake_at: float | None = None
        """When `tick` is next due, in seconds on the node's clock, or None if nothing is queued."""

    def __len__(self) -> int:
        return sum(len(queue.records) for queue in self._queues.values())

    def note(self, nodes: Iterable[NodeId], key: bytes, record: bytes) -> None:
        """Repair owners that lack a record which a write quorum already holds."""
        if not self._settings.read_repair:
            return
        for node in nodes:
            if node == self._settings.node_id:
                self._repair_own(key, record)
            elif self._routes.is_reachable(node):
                self._add(node, key, record)
            else:
                self._counters.read_repairs_dropped += 1

    def _repair_own(self, key: bytes, record: bytes) -> None:
        """Merge a record into the local replica, unless it is full or not accepting writes."""
        is_full = (
            self._replicas.memory_limit is not None
            and not self._replicas.memory_limit.has_room_for([key], [record], Origin.REPAIR)
        )
        if is_full or (self._routes.closed and self._routes.is_closed([key])):
            self._counters.read_repairs_dropped += 1
            return
        if is_ballot(record):  # a register must not silently replace an ordinary write
            self._replicas.check_replaced([key], [record])
        lost = self._replicas.table.apply_many([key], [record])
        if not lost:
            self._counters.read_repairs += 1

    def _add(self, node: NodeId, key: bytes, record: bytes) -> None:
        """Queue a repair, replacing an older one for the key. Send the batch if it is full."""
        queue = self._queues.get(node)
        if queue is None:
            queue = self._queues[node] = _Queue()
        known = queue.records.get(key)
        if known is not None:
            self._counters.read_repairs_coalesced += 1
            if known >= record:
                return
        grows = len(record) - len(known) if known else len(key) + len(record) + ITEM_BYTES
        is_full = len(queue.records) >= BATCHES_MAX * self._settings.repair_keys
        if self.size_bytes + grows > BYTES_MAX or (is_full and not known):
            self._counters.read_repairs_dropped += 1
            return
        queue.records[key] = record
        self._grow(queue, grows)
        if len(queue.records) >= self._settings.repair_keys and not self._is_busy(queue):
            self._flush(node, queue)
        elif self.wake_at is None:
            self.wake_at = self._time.now + FLUSH_S

    def tick(self) -> None:
        """Send the repairs that have waited long enough."""
        if self.wake_at is None or self._time.now < self.wake_at:
            return
        for node, queue in self._queues.items():
            if queue.records and not self._is_busy(queue):
                self._flush(node, queue)
        waits = any(queue.records for queue in self._queues.values())
        self.wake_at = self._time.now + FLUSH_S if waits else None

    def forget(self, node: NodeId) -> None:
        """Drop the repairs for a peer that can no longer be reached."""
        queue = self._queues.pop(node, None)
        if queue is not None:
            self._counters.read_repairs_dropped += len(queue.records)
            self._grow(queue, -queue.size_bytes)

    def ring_changed(self) -> None:
        """Drop all repairs, because the owners may have changed. Later reads find them again."""
        for node in list(self._queues):
            self.forget(node)

    def _is_busy(self, queue: _Queue) -> bool:
        return self._is_under_way(queue.round_id)

    def _flush(self, node: NodeId, queue: _Queue) -> None:
        """Send one batch of at most `repair_keys` keys and `round_bytes_max` bytes."""
        settings = self._settings
        keys: list[bytes] = []
        size = 0
        for key, record in queue.records.items():
            more = len(key) + len(record) + ITEM_BYTES
            if keys and size + more > settings.round_bytes_max:
                break
            keys.append(key)
            size += more
            if len(keys) >= settings.repair_keys:
                break
        records = [queue.records.pop(key) for key in keys]
        self._grow(queue, -size)
        self._counters.read_repairs += len(keys)
        deadline = self._time.now + min(DEADLINE_S + transfer_time_s(size), settings.timeout_max_s)
        queue.round_id = self._push(PushRecords((node,), keys, records, deadline, need=1))

    def _grow(self, queue: _Queue, by_bytes: int) -> None:
        queue.size_bytes += by_bytes
        self.size_bytes += by_bytes
