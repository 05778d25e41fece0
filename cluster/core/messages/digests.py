"""Anti-entropy messages, with which two owners compare their replicas level by level.

Level 0 compares all shared partitions: first as a single sum and, if that differs, by their roots.
Level 1 compares the 16 digests below a partition's root, level 2 the 16 leaves below one such
digest, and level 3 the keys in a leaf, as (key hash, version) pairs. Records are then requested by
key hash. `merkle` defines the digests. A level 2 item is numbered `partition * 16 + inner`, and a
leaf `partition * 256 + leaf`.

A reply may cover only the first of the requested items, but always at least one. This lets the
responder limit its work and the frame size. The requester then asks for the rest.
"""

from collections.abc import Sequence
from typing import Final, TypeAlias

import attrs

from cluster.core.types import NodeId

ROOT_LEVEL: Final = 0
INNER_LEVEL: Final = 1
LEAF_LEVEL: Final = 2
KEY_LEVEL: Final = 3
"""The levels, named after what their replies list. The numbers are part of the protocol."""

ITEMS_MAX: Final = {ROOT_LEVEL: 0, INNER_LEVEL: 64, LEAF_LEVEL: 128, KEY_LEVEL: 128}
"""Maximum number of items per request at each level. At levels 1 and 2, the digests in the reply
take at most 16 KiB, a quarter of the smallest `--frame-max`."""
RECORDS_MAX: Final = 256
"""Maximum number of records to request or push at once."""


@attrs.frozen
class DigestRequest:
    """Requests digests of partitions that both nodes own.

    Attributes:
        level: 0 to 3.
        items: the requested items; empty at level 0.
        root: at level 0, the sum modulo 2**64 of the requester's roots of the shared partitions, or
            0 if unknown. If the receiver has the same sum and is recovering none of them, it
            replies without digests.
    """

    exchange_id: int
    level: int
    items: list[int]
    root: int = 0


@attrs.frozen
class DigestReply:
    """Digests for a prefix of the requested items.

    Attributes:
        items: the items that this reply covers.
        sums: big-endian 8-byte digests. Level 0 has the roots of all shared partitions in ascending
            order, or none if `root` matched. Levels 1 and 2 have 16 per item.
        counts: at level 3, the number of pairs per item.
        pairs: at level 3, (key hash, record version) pairs, in item order.
        warming: at level 0, a little-endian bitmap marking which shared partitions do not vote yet
            at the responder; empty if all vote.
        hinted: at level 0, partitions whose comparison must not count for purging. It lists all of
            them while the responder's journal lags, or it is undersized and refuses records.
        interval_ms: at level 0, the maximum delay before the responder starts a comparison after
            its replicas change; 0 means no guarantee.
        purges_early: at level 0, whether the responder purges tombstones early if all owners do.
        flushes: how many numbered flushes its journal has saved in this boot, or 2**64 - 1 without
            a journal.
    """

    exchange_id: int
    boot: int
    level: int
    items: list[int]
    sums: bytes
    counts: list[int]
    pairs: list[tuple[int, bytes]]
    warming: bytes
    hinted: list[int]
    refused: int = 0
    interval_ms: int = 0
    purges_early: bool = False
    flushes: int | None = None


@attrs.frozen
class RecordsRequest:
    """Requests records by leaf and key hash, sorted by leaf."""

    exchange_id: int
    leaves: list[int]
    key_hashes: list[int]


@attrs.frozen
class RecordsReply:
    """The records for the first `covered` hashes. Missing records are omitted."""

    exchange_id: int
    boot: int
    covered: int
    keys: list[bytes]
    records: list[bytes]
    refused: int = 0


@attrs.frozen
class Compared:
    """Tells the other owner which partitions a comparison found equal.

    Attributes:
        at_ms: the sender's wall clock before the comparison began, in milliseconds.
        partitions: the partitions that were compared completely.
        except_leaves: the leaves of these partitions that differed.
        lacking_leaves: the leaves in which either node lacks a deleted or expired register.
        root: the common sum of the roots, if all shared partitions were equal. Each node then
            starts the next comparison when its own sum changes. None if the receiver must not rely
            on that.
        purges_early: whether both nodes purge tombstones early.
        flushes: the sender's last `DigestReply.flushes` in the comparison.
    """

    at_ms: int
    partitions: list[int]
    except_leaves: list[int]
    lacking_leaves: list[int] = attrs.field(factory=list)
    root: int | None = None
    purges_early: bool = False
    flushes: int | None = None


Question: TypeAlias = DigestRequest | RecordsRequest
Answer: TypeAlias = DigestReply | RecordsReply


def shared_with_all(own: NodeId, rows: Sequence[Sequence[NodeId]]) -> dict[NodeId, list[int]]:
    """Map each other node to the partitions that it shares with `own`, in ascending order.

    Args:
        own: this node.
        rows: the owners of each partition.
    """
    found: dict[NodeId, list[int]] = {}
    for partition, owners in enumerate(rows):
        if own in owners:
            for owner in owners:
                found.setdefault(owner, []).append(partition)
    found.pop(own, None)
    return found
