"""Messages with which two owners compare their replicas, level by level.

Level 0 compares all partitions that both own: by one number first, and if that differs by their
roots. Level 1 compares the 16 digests below the root of a partition, level 2 the 16 leaves below
one of these, and level 3 the keys of a leaf, as (hash of the key, version). Then records are
requested by the hash of their key. `merkle` defines the digests. An item of level 2 is `partition *
16 + inner`, a leaf is `partition * 256 + leaf`.

An answer may cover fewer items than were asked for, but always the first ones and at least one. The
answering node limits its own time and the size of the frame, and the asking node continues from
there.
"""

from collections.abc import Sequence
from typing import Final, TypeAlias

import attrs

from cluster.core.types import NodeId

ROOT_LEVEL: Final = 0
INNER_LEVEL: Final = 1
LEAF_LEVEL: Final = 2
KEY_LEVEL: Final = 3
"""The levels, by what their answers list. The numbers are part of the protocol."""

ITEMS_MAX: Final = {ROOT_LEVEL: 0, INNER_LEVEL: 64, LEAF_LEVEL: 128, KEY_LEVEL: 128}
"""By level: most items of one question. For levels 1 and 2 they take a sixteenth of a frame of the
smallest size."""
RECORDS_MAX: Final = 256
"""Most records to ask for, or to push, at a time."""


@attrs.frozen
class DigestRequest:
    """Asks for digests of partitions that both nodes own.

    Attributes:
        exchange_id: chosen by the asking node, and repeated in the answer.
        level: 0 to 3.
        items: the items that are asked for; none at level 0.
        root: at level 0, the sum modulo 2**64 of the asking node's roots of the partitions that
            both own. If the other node has the same sum, it answers without digests. 0: unknown.
    """

    exchange_id: int
    level: int
    items: list[int]
    root: int = 0


@attrs.frozen
class DigestReply:
    """The digests of the first of the items asked for.

    Attributes:
        exchange_id: the id of the request.
        boot: the boot of the node that answers.
        level: the level that was asked for, 0 to 3.
        items: the items that are answered.
        sums: 8 bytes each, the high byte first. Level 0: the roots of all partitions that both
            nodes own, ascending, or none if `root` was equal; levels 1 and 2: 16 for each item.
        counts: level 3: how many pairs each item has.
        pairs: level 3: (hash of the key, version of the record), in the order of the items.
        warming: level 0: which of these partitions do not vote yet at this node: a bit for each,
            the lowest of the first byte first; empty if none.
        hinted: level 0: partitions whose comparison must not count for purging: all, while the
            journal of this node is behind, or it is undersized and refuses records. Up to 0.5.0
            also those for which it keeps hints.
        refused: the `FailureCode` if the request was refused, else 0.
        interval_ms: level 0: this node begins a comparison within this time after its replicas have
            changed; 0: it does not promise that.
        purges_early: level 0: whether this node purges tombstones early if all owners do.
        flushes: the numbered flushes that its journal has saved in this boot; 2**64 - 1: it has
            no journal. None up to release 0.6.0.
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
    """Asks for records by the hashes of their keys, each with its leaf, ascending by leaf."""

    exchange_id: int
    leaves: list[int]
    key_hashes: list[int]


@attrs.frozen
class RecordsReply:
    """The records for the first `covered` of the hashes, without those that are not held."""

    exchange_id: int
    boot: int
    covered: int
    keys: list[bytes]
    records: list[bytes]
    refused: int = 0


@attrs.frozen
class Compared:
    """Tells the other owner the result of a comparison: these partitions are equal.

    Attributes:
        at_ms: the sender's wall clock before the comparison began, in milliseconds.
        partitions: the partitions that were compared completely.
        except_leaves: the leaves of these partitions that were not equal.
        lacking_leaves: the leaves in which one of the two lacks a deleted or expired register;
            None: the sender has not checked that.
        root: the sum of the roots that both had, if all partitions that both own were equal. Each
            of the two then begins the next comparison once its own sum is another. None: the
            receiver must not rely on that.
        purges_early: whether both nodes purge tombstones early.
        flushes: the sender's last `DigestReply.flushes` in the comparison.
    """

    at_ms: int
    partitions: list[int]
    except_leaves: list[int]
    lacking_leaves: list[int] | None = None
    root: int | None = None
    purges_early: bool = False
    flushes: int | None = None


Question: TypeAlias = DigestRequest | RecordsRequest
Answer: TypeAlias = DigestReply | RecordsReply


def shared_with_all(own: NodeId, rows: Sequence[Sequence[NodeId]]) -> dict[NodeId, list[int]]:
    """Return, by other node, the partitions that both own, ascending; one pass finds them all.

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
