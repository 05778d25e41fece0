"""Finds the differences between two owners' replicas, and decides which of them to repair.

Digests show which leaves differ, and (key hash, version) pairs show which keys do. Two kinds of
differences need no repair:

* **Writes in flight.** A write reaches one owner before the other, so replicas are compared in two
  passes. A node is repaired only if, in the second pass, it still lacks the newest version of the
  *first* pass. Any later version may itself be in flight.
* **Purgeable records.** One node may lack an old tombstone, or a record that expired longer ago
  than the maximum clock offset. That node may have purged the record after proving that no owner
  holds anything older, so the record is not restored. For registers the difference is still
  reported, because a retired register is removed only when no owner holds its record (see
  `retired_register_gc`).

A comparison only copies records to the node that lacks them. It never purges any.
"""

from array import array
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, TypeAlias

import attrs

from cluster.core.storage.clock import STAMP_BYTES, is_ballot, wall_ms_of
from cluster.core.storage.purge_cutoffs import EARLY_AGE_MS, MESSAGE_LIFETIME_MS
from cluster.core.storage.record import EXPIRES, EXPIRY_BYTES, TOMBSTONE

ABSENT: Final = b""
"""The version of a key that a node does not hold; lower than every other version."""

EARLY_REPAIR_MS: Final = EARLY_AGE_MS + MESSAGE_LIFETIME_MS - 5_000
"""Maximum age at which a missing tombstone is restored between owners that purge early. This is
slightly less than the earliest age at which either owner can prove that a purge is safe."""

_TOMBSTONE_VERSION_BYTES: Final = STAMP_BYTES + 1
_EXPIRING_VERSION_BYTES: Final = _TOMBSTONE_VERSION_BYTES + EXPIRY_BYTES

Pairs: TypeAlias = Sequence[tuple[int, bytes]]


@attrs.frozen
class PurgeAges:
    """The ages at which records may have been purged, in milliseconds."""

    tombstone_ms: int
    """The purge age of a tombstone, counted from its stamp."""
    offset_ms: int
    """The purge age of an expired record, counted from its expiry: the maximum clock offset."""
    purges_early: bool = False
    """Whether this node purges tombstones early if the other owners do; see `tombstone_gc`."""

    def agreed(self, *, peer_purges_early: bool) -> "PurgeAges":
        """Return the ages for a comparison. Early purging applies only if both owners use it."""
        if self.purges_early and peer_purges_early:
            return attrs.evolve(self, tombstone_ms=EARLY_REPAIR_MS)
        return attrs.evolve(self, purges_early=False)

    def is_purgeable(self, version: bytes, wall_ms: int) -> bool:
        """Return whether a node that lacks the record with this version may have purged it."""
        if len(version) == _TOMBSTONE_VERSION_BYTES and version[STAMP_BYTES] & TOMBSTONE:
            written_ms = wall_ms_of(version)
            return written_ms + self.tombstone_ms < wall_ms
        if len(version) == _EXPIRING_VERSION_BYTES and version[STAMP_BYTES] & EXPIRES:
            expiry_ms = int.from_bytes(version[-EXPIRY_BYTES:], "big")
            return expiry_ms + self.offset_ms < wall_ms
        return False


@attrs.frozen
class DifferingKey:
    """A key with different versions on two nodes. A missing record has the version `ABSENT`."""

    leaf: int
    own: bytes
    theirs: bytes

    @property
    def newest(self) -> bytes:
        """The higher of the two versions."""
        return max(self.own, self.theirs)


def is_version(version: bytes) -> bool:
    """Return whether these bytes are a well-formed `record.version`."""
    size = len(version)
    if size == STAMP_BYTES:
        return True
    if size == _TOMBSTONE_VERSION_BYTES:
        return version[STAMP_BYTES] == TOMBSTONE
    return size == _EXPIRING_VERSION_BYTES and version[STAMP_BYTES] == EXPIRES


def differing(own: bytes, theirs: bytes) -> list[int]:
    """Return the positions at which two packed arrays of sums differ."""
    assert len(own) == len(theirs), "validated on arrival"
    if own == theirs:
        return []
    columns = zip(array("Q", own), array("Q", theirs), strict=True)  # byte order is irrelevant
    return [at for at, (mine, other) in enumerate(columns) if mine != other]


def compare_pairs(
    leaf: int, own: Pairs, theirs: Pairs, limits: PurgeAges, wall_ms: int
) -> tuple[dict[int, DifferingKey], bool]:
    """Compare the versions of one leaf.

    Returns:
        The differing keys in hash order, and a flag. Purgeable records that only one node holds are
        omitted from the keys. The flag is True if any omitted record is a register.
    """
    held, offered = dict(own), dict(theirs)
    found: dict[int, DifferingKey] = {}
    is_lacking = False
    for key_hash in sorted(held.keys() | offered.keys()):
        mine, other = held.get(key_hash, ABSENT), offered.get(key_hash, ABSENT)
        if mine == other:
            continue
        apart = DifferingKey(leaf, mine, other)
        if ABSENT in (mine, other) and limits.is_purgeable(apart.newest, wall_ms):
            is_lacking = is_lacking or is_ballot(apart.newest)
            continue
        found[key_hash] = apart
    return found, is_lacking


@attrs.define
class DifferencesFound:
    """The differences found so far.

    Attributes:
        most: the number of keys at which `is_full` becomes true; None for no limit.
        among: the only keys to collect, by key hash; None for all.
        apart: the keys that differ, by key hash, grouped by leaf.
        leaves: the leaves of these keys.
        lacking: leaves in which only one node holds a purgeable register record.
    """

    most: int | None = None
    among: Mapping[int, DifferingKey] | None = None
    apart: dict[int, DifferingKey] = attrs.field(factory=dict)
    leaves: dict[int, None] = attrs.field(factory=dict)
    lacking: dict[int, None] = attrs.field(factory=dict)

    @property
    def is_full(self) -> bool:
        """Whether the key limit is reached."""
        return self.most is not None and len(self.apart) >= self.most

    def add(self, leaf: int, differs: dict[int, DifferingKey], is_lacking: bool) -> None:
        """Add the result of `compare_pairs` for a leaf."""
        among = self.among
        if among is not None:
            differs = {each: apart for each, apart in differs.items() if each in among}
        if differs:
            self.leaves[leaf] = None
        if is_lacking:
            self.lacking[leaf] = None
        self.apart |= differs


def still_behind(
    first: Mapping[int, DifferingKey], second: Mapping[int, DifferingKey], among: Iterable[int]
) -> tuple[list[int], list[int]]:
    """Find the keys for which a node still lacks the newest version of the first pass.

    Args:
        first: the differences of the first pass, by key hash.
        second: the differences of the second pass.
        among: the key hashes to examine, in this order.

    Returns:
        The key hashes to pull from the peer, and those to push to it.
    """
    pull: list[int] = []
    push: list[int] = []
    for key_hash in among:
        before = first[key_hash]
        now = second.get(key_hash)
        if now is None:
            continue
        if now.own < now.theirs and now.own < before.newest:
            pull.append(key_hash)
        elif now.theirs < now.own and now.theirs < before.newest:
            push.append(key_hash)
    return pull, push
