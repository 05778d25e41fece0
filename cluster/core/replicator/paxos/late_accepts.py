"""Sends chosen records, in delayed batches, to the owners that have not accepted them.

No client waits for these records, so many writes can share a message. Each peer gets at most one
batch per `GATHER_S`, once all rounds of its previous batch have ended. Like ordinary writes,
records are reported as missed if they do not arrive within `DELIVERY_S` or the peer is unreachable.
So are records that do not fit into the queue. Once a peer's queue is half full, thrifty rounds stop
skipping owners (`has_room`).
"""

from collections.abc import Callable, Sequence
from typing import Final

import attrs

from cluster.core.owners.routes import Routes
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.counters import Counters
from cluster.core.replicator.common.output import Output
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.common.sizes import pieces, size_of
from cluster.core.replicator.replication.follow_ups import PushRecords
from cluster.core.types import NodeId

GATHER_S: Final = 0.05
DELIVERY_S: Final = 2.0
"""How long a batch is resent before its records are reported as missed."""

WAITING_KEYS_MAX: Final = 2_000
BYTES_MAX: Final = 2 << 20
"""Maximum number of keys and bytes queued per peer, excluding the batch in flight."""


@attrs.define(eq=False)
class _Waiting:
    """The records queued for one peer."""

    keys: list[bytes] = attrs.field(factory=list)
    records: list[bytes] = attrs.field(factory=list)
    size_bytes: int = 0
    round_ids: Sequence[int] = ()
    """The rounds of the most recent batch."""


class LateAccepts:
    """Queues one node's chosen records for the owners that lack them."""

    def __init__(
        self,
        settings: Settings,
        time: BatchTime,
        routes: Routes,
        output: Output,
        counters: Counters,
        push: Callable[[PushRecords], int],
        is_under_way: Callable[[int], bool],
        behind: set[NodeId],
    ) -> None:
        """Start with empty queues.

        `push` starts a batch's round and returns its id, and `is_under_way` returns whether that
        round is still open. `behind` holds the peers that lack records. It is shared with
        `PeerLatency`, which orders those peers last unless a peer is slow, because their stale
        answers would cost a round.
        """
        self._settings: Final = settings
        self._time: Final = time
        self._routes: Final = routes
        self._output: Final = output
        self._counters: Final = counters
        self._push: Final = push
        self._is_under_way: Final = is_under_way
        self._waiting: Final[dict[NodeId, _Waiting]] = {}
        self.behind: Final = behind
        self.wake_at: float | None = None
        """When `tick` is next due, in seconds on the node's clock. None if no peer is behind."""

    def has_room(self, node: NodeId) -> bool:
        """Return whether a peer's queue is less than half full."""
        waiting = self._waiting.get(node)
        return waiting is None or (
            len(waiting.keys) < WAITING_KEYS_MAX // 2 and waiting.size_bytes < BYTES_MAX // 2
        )

    def note(self, node: NodeId, keys: Sequence[bytes], records: Sequence[bytes]) -> None:
        """Queue chosen records for an owner that lacks them."""
        waiting = self._waiting.get(node)
        if waiting is None:
            waiting = self._waiting[node] = _Waiting()
        size = size_of(keys, records)
        if (
            len(waiting.keys) + len(keys) > WAITING_KEYS_MAX
            or waiting.size_bytes + size > BYTES_MAX
        ):
            self._output.missed(node, keys, records)
            return
        self._counters.register_accepts_late += len(keys)
        waiting.keys += keys
        waiting.records += records
        waiting.size_bytes += size
        self.behind.add(node)  # prefer other owners until it has caught up
        if self.wake_at is None:
            self.wake_at = self._time.now + GATHER_S

    def tick(self) -> None:
        """Once `GATHER_S` has passed, send the next batch to each peer with none in flight."""
        if self.wake_at is None or self._time.now < self.wake_at:
            return
        for node, waiting in self._waiting.items():
            if any(map(self._is_under_way, waiting.round_ids)):
                continue
            if waiting.keys:
                self._waiting[node] = _Waiting(round_ids=self._send_batch(node, waiting))
            else:
                self.behind.discard(node)  # it has caught up, or was reported as missing records
        self.wake_at = self._time.now + GATHER_S if self.behind else None

    def ring_changed(self) -> None:
        """Report all queued records as missed, because their owners may have changed."""
        for node, waiting in self._waiting.items():
            if waiting.keys:
                self._output.missed(node, waiting.keys, waiting.records)
        self._waiting.clear()
        self.behind.clear()
        self.wake_at = None

    def flush(self) -> None:
        """Send all queued records immediately, because this node is about to stop."""
        for node, waiting in self._waiting.items():
            if waiting.keys:
                self._waiting[node] = _Waiting(round_ids=self._send_batch(node, waiting))

    def _send_batch(self, node: NodeId, waiting: _Waiting) -> list[int]:
        """Push the newest record of each key to a peer, and return the ids of the rounds."""
        newest: dict[bytes, bytes] = {}
        for key, record in zip(waiting.keys, waiting.records, strict=True):
            if record > newest.get(key, b""):
                newest[key] = record
        keys = list(newest)
        records = list(newest.values())
        if not self._routes.is_reachable(node) and node != self._settings.node_id:
            self._output.missed(node, keys, records)
            return []
        round_ids = []
        for some, _ in pieces(range(len(keys)), keys, records, self._settings.round_bytes_max):
            push = PushRecords(
                (node,),
                [keys[at] for at in some],
                [records[at] for at in some],
                self._time.now + DELIVERY_S,
                tells_missed=True,
            )
            round_ids.append(self._push(push))
        return round_ids
