"""Brings chosen records in batches, a moment later, to owners that were not asked to accept them.

No client waits for these records, so many writes share a message: `GATHER_S` passes between two
batches for a peer, and one batch is under way at a time. Records that do not arrive within
`DELIVERY_S`, or are for an unreachable peer, are reported as missed, as ordinary writes are. So are
records for which there is no room. A peer whose queue is half full is asked to accept records at
once (`has_room`).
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
"""Most keys and bytes that wait for one peer, besides the batch under way."""


@attrs.define(eq=False)
class _Waiting:
    """The records that wait for one peer."""

    keys: list[bytes] = attrs.field(factory=list)
    records: list[bytes] = attrs.field(factory=list)
    size_bytes: int = 0
    round_id: int = 0
    """The latest batch that was sent; 0 if there is none."""


class LateAccepts:
    """Chosen records of one node, on their way to owners that lack them."""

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
        """Start with nothing to bring.

        `push` starts the round of a batch and returns its id, and `is_under_way` tells whether it
        is still open. The peers that lack records are kept in `behind`. That set is shared with
        `PeerLatency`, which asks these peers last: their answers would differ, and cost a round.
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
        """When `tick` is due next, in seconds on the node's clock; None if no records wait."""

    def has_room(self, node: NodeId) -> bool:
        """Whether the next records for this peer may wait here."""
        waiting = self._waiting.get(node)
        return waiting is None or (
            len(waiting.keys) < WAITING_KEYS_MAX // 2 and waiting.size_bytes < BYTES_MAX // 2
        )

    def note(self, node: NodeId, keys: Sequence[bytes], records: Sequence[bytes]) -> None:
        """Queue chosen records that this owner lacks."""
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
        self.behind.add(node)  # other owners are asked before it from now on
        if self.wake_at is None:
            self.wake_at = self._time.now + GATHER_S

    def tick(self) -> None:
        """Send the next batch to each peer whose last one has ended, once `GATHER_S` has passed."""
        if self.wake_at is None or self._time.now < self.wake_at:
            return
        for node, waiting in self._waiting.items():
            if self._is_under_way(waiting.round_id):
                continue
            if waiting.keys:
                self._waiting[node] = _Waiting(round_id=self._send_batch(node, waiting))
            else:
                self.behind.discard(node)  # it has caught up, and is asked in its turn again
        self.wake_at = self._time.now + GATHER_S if self.behind else None

    def ring_changed(self) -> None:
        """Report all waiting records as missed, since the owners of their keys may have changed."""
        for node, waiting in self._waiting.items():
            if waiting.keys:
                self._output.missed(node, waiting.keys, waiting.records)
        self._waiting.clear()
        self.behind.clear()
        self.wake_at = None

    def flush(self) -> None:
        """Send all waiting records at once, since this node is about to stop."""
        for node, waiting in self._waiting.items():
            if waiting.keys:
                self._waiting[node] = _Waiting(round_id=self._send_batch(node, waiting))

    def _send_batch(self, node: NodeId, waiting: _Waiting) -> int:
        """Push the newest record of each key to a peer.

        Returns:
            The id of the last round that does so; 0 if the peer is unreachable.
        """
        newest: dict[bytes, bytes] = {}
        for key, record in zip(waiting.keys, waiting.records, strict=True):
            if record > newest.get(key, b""):
                newest[key] = record
        keys = list(newest)
        records = list(newest.values())
        if not self._routes.is_reachable(node) and node != self._settings.node_id:
            self._output.missed(node, keys, records)
            return 0
        round_id = 0
        for some, _ in pieces(range(len(keys)), keys, records, self._settings.round_bytes_max):
            push = PushRecords(
                (node,),
                [keys[at] for at in some],
                [records[at] for at in some],
                self._time.now + DELIVERY_S,
                tells_missed=True,
            )
            round_id = self._push(push)
        return round_id
