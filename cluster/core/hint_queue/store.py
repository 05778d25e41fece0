"""The hints that a node holds: keys whose writes a peer missed, by peer and partition.

A hint is a dirty key, not a log entry: a key written a thousand times while its owner was
unreachable needs one hint. A hint stores only the stamp and size; the replay reads the record from
the table.

If a hint exceeds a limit or expires, the caller drops it and marks the partition for anti-entropy.
`HintLedger` remembers which peers had hints, in case the store is lost in a crash.
"""

from collections import Counter
from collections.abc import Iterator
from itertools import islice
from typing import Final

import attrs

from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.types import ITEM_BYTES, NodeId

HINT_BYTES: Final = 160
"""Memory overhead per hint, excluding its key and stamp: two objects and a dict entry."""

COUNT: Final = "count"
NODE_COUNT: Final = "node_count"
BYTES: Final = "bytes"
NODE_BYTES: Final = "node_bytes"
"""Names of the limits that a hint can exceed."""

WITHIN_LIMITS: Final = ""

_SPARE_DICTS: Final = 2048
_SIZE_BYTES: Final = 4
"""Length of a hint's second field, which holds the wire size of the key and the record."""


@attrs.frozen
class HintLimits:
    """Limits for the number, size and age of hints.

    Attributes:
        count_max: maximum number of hints in total.
        bytes_max: maximum memory for all hints.
        node_count_max: maximum number of hints per peer.
        ttl_s: how long a peer's hints for a partition are kept after the first hint is added.
        node_bytes_max: maximum memory per peer, so that one peer cannot fill the store.
    """

    count_max: int = 1_000_000
    bytes_max: int = 256 << 20
    node_count_max: int = 500_000
    ttl_s: float = 3 * 3600.0
    node_bytes_max: int = 128 << 20

    def named(self, limit: str) -> int:
        """Return the limit that `HintStore.add` has named."""
        return {
            COUNT: self.count_max,
            NODE_COUNT: self.node_count_max,
            BYTES: self.bytes_max,
            NODE_BYTES: self.node_bytes_max,
        }[limit]


@attrs.define
class HintLedger:
    """Hint counts that are kept outside the store, so that they survive a crash of the actor.

    Attributes:
        buckets: the number of partitions with hints, for each peer.
        held: number of hints.
        in_hand: the peer whose hints are currently being added, if any.
    """

    buckets: Counter[NodeId] = attrs.field(factory=Counter)
    held: int = 0
    in_hand: NodeId | None = None
    _token: int = 0

    def opened(self, node: NodeId) -> None:
        """Count a partition that has received its first hint for a peer."""
        self.buckets[node] += 1

    def closed(self, node: NodeId) -> None:
        """Stop counting a partition that has no more hints for a peer."""
        self.buckets[node] -= 1
        if not self.buckets[node]:
            del self.buckets[node]

    def lost(self) -> tuple[list[NodeId], int]:
        """Reset the counts after the store was lost.

        Returns:
            The peers that may have missed writes, and how many hints were lost.
        """
        nodes = dict.fromkeys(self.buckets)
        if self.in_hand is not None:
            nodes[self.in_hand] = None
        self.buckets.clear()
        held = self.held
        self.held = 0
        self.in_hand = None
        return list(nodes), held

    def new_token(self) -> int:
        """Return a delivery token that is unique within this boot."""
        self._token += 1
        return self._token


@attrs.define(eq=False)
class _Bucket:
    """The hints of one partition for one peer."""

    since: float
    """When the first hint was added."""
    hints: dict[bytes, bytes]
    size_bytes: int = 0


@attrs.define(eq=False)
class _Target:
    """The hints for one peer, by partition, with the oldest bucket first."""

    buckets: dict[int, _Bucket] = attrs.field(factory=dict)
    count: int = 0
    size_bytes: int = 0


@attrs.define
class HintBatch:
    """A batch of hints for one peer. They stay in the store until `HintStore.done` is called.

    Attributes:
        hints: the hints, by partition and key. `HintStore.done` compares them by identity to detect
            newer writes.
        count: number of hints.
    """

    hints: dict[int, dict[bytes, bytes]]
    count: int

    def keys(self) -> list[bytes]:
        """Return the keys of the hints."""
        return [key for hints in self.hints.values() for key in hints]


class HintStore:
    """A bounded store of hints. Times are seconds on the node's clock.

    Attributes:
        size_bytes: estimated memory used by the hints; never exceeds the limit.
    """

    def __init__(self, limits: HintLimits, ledger: HintLedger) -> None:
        self._limits: Final = limits
        self._ledger: Final = ledger
        self._targets: dict[NodeId, _Target] = {}
        self._spare_dicts: Final[list[dict[bytes, bytes]]] = [{} for _ in range(_SPARE_DICTS)]
        """Dicts for buckets. The garbage collector skips those that exist before a node serves."""
        self.size_bytes = 0

    def add(self, node: NodeId, partition: int, key: bytes, record: bytes, now: float) -> str:
        """Add a hint for a record that a peer has missed.

        Args:
            node: the peer.
            partition: the key's partition.
            key: the key that was written.
            record: the record that was written.
            now: the current time.

        Returns:
            The limit that the hint would exceed, or `WITHIN_LIMITS` if the key now has a hint.
        """
        target = self._targets.get(node)
        bucket = None if target is None else target.buckets.get(partition)
        # Each write creates a new object, so that `done` can tell if the peer missed another write.
        hint = _stamp_and_size(key, record)
        held = None if bucket is None else bucket.hints.get(key)
        if held is not None and hint < held:
            return WITHIN_LIMITS
        added_bytes = (
            len(hint) - len(held) if held is not None else HINT_BYTES + len(key) + len(hint)
        )
        limit = self._exceeded_limit(target, added_bytes, is_new=held is None)
        if limit:
            return limit
        if target is None:
            target = self._targets[node] = _Target()
        if bucket is None:
            hints = self._spare_dicts.pop() if self._spare_dicts else {}
            bucket = target.buckets[partition] = _Bucket(now, hints)
            self._ledger.opened(node)
        if held is None:
            target.count += 1
            self._ledger.held += 1
        bucket.hints[key] = hint
        bucket.size_bytes += added_bytes
        target.size_bytes += added_bytes
        self.size_bytes += added_bytes
        return WITHIN_LIMITS

    def take(self, node: NodeId, count_max: int, bytes_max: int) -> HintBatch:
        """Return a peer's oldest hints, as many as fit into one message but at least one.

        Args:
            node: the peer; it must have hints.
            count_max: maximum number of hints; at least 1.
            bytes_max: maximum size of the keys and records, based on their last known sizes.
        """
        buckets = self._targets[node].buckets
        taken = HintBatch(hints={}, count=0)
        for partition, bucket in buckets.items():
            for key, hint in islice(bucket.hints.items(), count_max - taken.count):
                bytes_max -= int.from_bytes(hint[STAMP_BYTES:], "big")
                if bytes_max < 0 and taken.count:
                    return taken
                taken.hints.setdefault(partition, {})[key] = hint
                taken.count += 1
            if taken.count >= count_max:
                break
        return taken

    def done(self, node: NodeId, taken: HintBatch) -> int:
        """Remove the hints of a batch, except those that were replaced after `take`.

        Returns:
            How many hints were removed.
        """
        target = self._targets.get(node)
        if target is None:
            return 0
        before = target.count
        for partition, hints in taken.hints.items():
            bucket = target.buckets.get(partition)
            if bucket is None:
                continue
            for key, hint in hints.items():
                if bucket.hints.get(key) is hint:
                    del bucket.hints[key]
                    freed_bytes = HINT_BYTES + len(key) + len(hint)
                    bucket.size_bytes -= freed_bytes
                    target.size_bytes -= freed_bytes
                    self.size_bytes -= freed_bytes
                    target.count -= 1
            if not bucket.hints:
                self._close(node, target, partition)
        self._ledger.held -= before - target.count
        return before - target.count

    def drop(self, node: NodeId, partition: int) -> int:
        """Remove a peer's hints for one partition, and return how many there were."""
        target = self._targets.get(node)
        bucket = None if target is None else target.buckets.get(partition)
        if target is None or bucket is None:
            return 0
        count = len(bucket.hints)
        self._ledger.held -= count
        target.count -= count
        target.size_bytes -= bucket.size_bytes
        self.size_bytes -= bucket.size_bytes
        self._close(node, target, partition)
        return count

    def _close(self, node: NodeId, target: _Target, partition: int) -> None:
        hints = target.buckets.pop(partition).hints
        hints.clear()
        if len(self._spare_dicts) < _SPARE_DICTS:
            self._spare_dicts.append(hints)
        self._ledger.closed(node)
        if not target.buckets:
            del self._targets[node]

    def _exceeded_limit(self, target: _Target | None, more: int, *, is_new: bool) -> str:
        """Return the limit that a hint needing `more` bytes would exceed, or `WITHIN_LIMITS`."""
        limits = self._limits
        if is_new and target is not None and target.count >= limits.node_count_max:
            return NODE_COUNT
        if is_new and self.count >= limits.count_max:
            return COUNT
        held_bytes = 0 if target is None else target.size_bytes
        if more > 0 and held_bytes + more > limits.node_bytes_max:
            return NODE_BYTES
        if more > 0 and self.size_bytes + more > limits.bytes_max:
            return BYTES
        return WITHIN_LIMITS

    # ------------------------------------------------------------------ status

    def __contains__(self, node: NodeId) -> bool:
        return node in self._targets

    @property
    def count(self) -> int:
        """The number of hints held."""
        return self._ledger.held

    def counts(self) -> dict[NodeId, int]:
        """Return the number of hints for each peer that has any."""
        return {node: target.count for node, target in self._targets.items()}

    def count_of(self, node: NodeId) -> int:
        """Return the number of hints for one peer."""
        target = self._targets.get(node)
        return 0 if target is None else target.count

    def buckets(self) -> list[tuple[NodeId, int]]:
        """Return every (peer, partition) pair that has hints."""
        return [
            (node, partition)
            for node, target in self._targets.items()
            for partition in target.buckets
        ]

    def oldest(self) -> Iterator[tuple[float, NodeId, int]]:
        """Yield the creation time, peer and partition of each peer's oldest bucket."""
        for node, target in self._targets.items():
            partition, bucket = next(iter(target.buckets.items()))
            yield bucket.since, node, partition

    @property
    def oldest_since(self) -> float | None:
        """A lower bound on when the oldest hint was added; None if there are no hints."""
        return min((since for since, _, _ in self.oldest()), default=None)


def _stamp_and_size(key: bytes, record: bytes) -> bytes:
    size = len(key) + len(record) + ITEM_BYTES
    return record[:STAMP_BYTES] + size.to_bytes(_SIZE_BYTES, "big")
