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

from cluster.core.replicator.replication.context import CoordinatorContext, pieces, size_of
from cluster.core.replicator.replication.writes import WriteCoordinator
from cluster.core.values import NodeId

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
        context: CoordinatorContext,
        writes: WriteCoordinator,
        is_under_way: Callable[[int], bool],
    ) -> None:
        """Start with nothing to bring.

        Args:
            context: clock, routes, counters.
            writes: pushes the batches.
            is_under_way: whether a round is still open.
        """
        self._context: Final = context
        self._writes: Final = writes
        self._is_under_way: Final = is_under_way
        self._waiting: Final[dict[NodeId, _Waiting]] = {}
        self.behind: Final[set[NodeId]] = set()
        """Peers that lack records."""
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
            self._context.missed(node, keys, records)
            return
        self._context.counters.register_accepts_late += len(keys)
        waiting.keys += keys
        waiting.records += records
        waiting.size_bytes += size
        self.behind.add(node)
        if self.wake_at is None:
            self.wake_at = self._context.now + GATHER_S

    def tick(self) -> None:
        """Send the records that have waited long enough."""
        if self.wake_at is None or self._context.now < self.wake_at:
            return
        for node, waiting in self._waiting.items():
            if self._is_under_way(waiting.round_id):
                continue
            if waiting.keys:
                self._waiting[node] = _Waiting(round_id=self._bring(node, waiting))
            else:
                self.behind.discard(node)
        self.wake_at = self._context.now + GATHER_S if self.behind else None

    def ring_changed(self) -> None:
        """Report all waiting records as missed, since the owners of their keys may have changed."""
        for node, waiting in self._waiting.items():
            if waiting.keys:
                self._context.missed(node, waiting.keys, waiting.records)
        self._waiting.clear()
        self.behind.clear()
        self.wake_at = None

    def flush(self) -> None:
        """Send all waiting records at once, since this node is about to stop."""
        for node, waiting in self._waiting.items():
            if waiting.keys:
                self._waiting[node] = _Waiting(round_id=self._bring(node, waiting))

    def _bring(self, node: NodeId, waiting: _Waiting) -> int:
        """Push the newest record of each key to a peer.

        Returns:
            The id of the last round that does so; 0 if the peer is unreachable.
        """
        context, newest, round_id = self._context, dict[bytes, bytes](), 0
        for key, record in zip(waiting.keys, waiting.records, strict=True):
            if record > newest.get(key, b""):
                newest[key] = record
        keys, records = list(newest), list(newest.values())
        if not context.routes.is_reachable(node) and node != context.settings.node_id:
            context.missed(node, keys, records)
            return 0
        for some, _ in pieces(range(len(keys)), keys, records, context.settings.round_bytes_max):
            round_id = self._writes.push(
                (node,),
                [keys[at] for at in some],
                [records[at] for at in some],
                context.now + DELIVERY_S,
                tells_missed=True,
            )
        return round_id
