"""Digests of partitions, updated as records change: two owners compare them to find differences.

A partition has 16 x 16 leaves; the bits of a key's hash below those of its partition select one. A
record contributes the hash of its version (`record.version`: stamp, whether deleted, expiry), with
the hash of its key as seed. The digest of a leaf is the XOR of these contributions, that of an
inner node the XOR of its leaves, and the root of a partition the XOR of all. It does not depend on
the order of arrival, and a change is two XORs. Tables that hold the same versions have the same
digests. Tables with different versions of a key differ in its leaf, except with a probability of
2**-64. (Merkle, "A Digital Signature Based on a Conventional Encryption Function", 1987; XOR in
place of nested hashes: Bellare and Micciancio, "A New Paradigm for Collision-Free Hashing", 1997.
It is no protection against forgery: nodes trust each other.)

**Calm and burst.** Normally each change goes into the digests immediately (0.5 us a key). In a
burst, when more keys have changed in the last seconds than there are records, a write only marks
the partitions that it changes as stale (10 ns a key). A stale partition is rebuilt from its records
(0.6 us a record) when its digests are requested. For a moment after such a request, and again when
the burst has ended, changes go into the digests immediately, so that the answers are exact. So a
key that is overwritten many times between two requests is hashed once, and no replaced record is
kept alive for it.

No clock is read: a record contributes the same before and after its expiry, with its value and
without. This module does not know who compares digests, nor what follows from it.
"""

import sys
from array import array
from collections.abc import Container, Iterable, Iterator, Sequence
from itertools import islice
from typing import Final, TypeAlias

import xxhash

from cluster.core.storage.clock import STAMP_BYTES, reading_of
from cluster.core.storage.record import (
    EXPIRES,
    EXPIRY_BYTES,
    FLAGS_AT,
    HEADER_BYTES,
    TOMBSTONE,
    version,
)
from cluster.core.storage.sealing import aging_from_ms
from cluster.core.types import hash_of

FAN_OUT: Final = 16
"""Inner nodes of a partition, and leaves of each of them."""

LEAVES: Final = FAN_OUT * FAN_OUT
"""Leaves of a partition."""

LEAF_BITS: Final = 8
"""Bits of a key's hash, below those of its partition, that pick the leaf."""

BURST_KEYS: Final = 10_000
"""Fewer changes than this in the last seconds are no burst, however few records there are."""

BURST_CHECK_S: Final = 0.2
"""Pause between two calls of `check_burst`, in seconds."""

MEMORY: Final = 0.95
"""Factor by which earlier changes count less after each call of `check_burst`; after a call without
changes they count nothing. So a burst is more changes in about 4 s than there are records. A node
is asked for its digests about that often, so beyond that it is cheaper to rebuild them."""

FEW_KEYS: Final = BURST_KEYS // 20
"""Fewer changes than this between two calls of `check_burst` never add up to a burst, so that
`check_burst` need not be called."""

ATTENTION: Final = 3
"""For this many calls of `check_burst` after a request for digests, changes update them at once."""

REBUILD_RECORDS: Final = 32
"""Rebuilding a partition takes as long as this many records, even if it is empty."""

DIGEST_BYTES: Final = 8
DIGEST_BITS: Final = 64

_LOWEST: Final = 0 if sys.byteorder == "little" else FAN_OUT - 1
"""Index of the lowest digest in a row of 16 that is read as one number."""
_LAST_LEAF: Final = LEAVES - 1
_LATEST: Final = b"\xff" * 8
_EXPIRY_END: Final = HEADER_BYTES + EXPIRY_BYTES

digest_of: Final = xxhash.xxh3_64_intdigest
"""The contribution of a record: the hash of its version, with the hash of its key as seed."""

Held: TypeAlias = tuple[int, bytes, bytes]
"""A held record: hash of the key, key, record."""


class Digests:
    """The digests of all partitions of one table: 2 KiB for each partition that holds records.

    The digests of a partition are exact unless it is stale; then they are useless until `refresh`.

    Attributes:
        tombstones: by partition, the lowest clock reading (8 bytes, as in a stamp) of the
            tombstones merged since this was last taken out.
        expiries: by partition, the earliest expiry (as in a record) merged since it was taken out.
        has_news: whether `check_burst` should be called, and `tombstones` and `expiries` be taken
            out. A few changes of ordinary records do not set it.
        in_burst: whether more is being written than is held; see the module.
        open: leaves (by `hash >> shift`), roots of partitions, and that shift, for a caller that
            writes so much that a call for each record would be too slow.
        folded: changed keys that went into the digests immediately, since the start.
        rebuilt: records looked at to rebuild stale partitions, since the start.
        work: `rebuilt`, plus `REBUILD_RECORDS` for each rebuilt partition.
    """

    __slots__ = (
        "_attention",
        "_leaf_shift",
        "_marks",
        "_memory",
        "_partitions",
        "_rate",
        "_recent",
        "_roots",
        "_shift",
        "_stale",
        "_sums",
        "expiries",
        "folded",
        "has_news",
        "in_burst",
        "open",
        "rebuilt",
        "tombstones",
        "work",
    )

    def __init__(self, partitions: Sequence[dict[bytes, bytes]], shift: int) -> None:
        """Start with the digests of empty partitions.

        Args:
            partitions: the table's dicts of records, live and still empty.
            shift: a key's hash shifted right by this is its partition.
        """
        self._partitions: Final = partitions
        self._shift: Final = shift
        self._leaf_shift: Final = shift - LEAF_BITS
        # The operating system zeroes it when touched: partitions not owned take no memory.
        self._memory: Final = bytearray(DIGEST_BYTES * LEAVES * len(partitions))
        self._sums: Final = memoryview(self._memory).cast("Q")
        self._roots: Final = [0] * len(partitions)
        self._stale: Final = [False] * len(partitions)
        self.open: Final = (self._sums, self._roots, self._leaf_shift)
        self._marks: list[bool] | None = None
        """`_stale` while writes only mark their partitions; None while they update the digests."""
        self._recent = 0
        self._rate = 0.0
        self._attention = 0
        self.tombstones: Final[dict[int, bytes]] = {}
        self.expiries: Final[dict[int, bytes]] = {}
        self.has_news = False
        self.in_burst = False
        self.folded = 0
        self.rebuilt = 0
        self.work = 0

    @property
    def stale(self) -> int:
        """Number of partitions that must be rebuilt before their digests are of use."""
        return sum(self._stale)

    def begin(self, keys: int) -> list[bool] | None:
        """Announce that `keys` records will be written. Returns how to report the changes.

        Returns:
            The stale marks, in which the caller sets that of every partition that changes. None if
            each change has to be reported with `changed`, or put into `open`.
        """
        self._recent += keys
        if self._recent >= FEW_KEYS:
            self.has_news = True
        if self._marks is None:
            self.folded += keys
        return self._marks

    def changed(self, hashed: int, held: bytes | None, record: bytes) -> None:
        """Update the digests after a record was replaced, or added if `held` is None."""
        change = digest_of(version(record), hashed)
        if held is not None:
            change ^= digest_of(version(held), hashed)
        self._sums[hashed >> self._leaf_shift] ^= change
        self._roots[hashed >> self._shift] ^= change

    def removed(self, hashed: int, record: bytes) -> None:
        """Update the digests after a record was removed, as if it had never been there."""
        change = digest_of(version(record), hashed)
        self._sums[hashed >> self._leaf_shift] ^= change
        self._roots[hashed >> self._shift] ^= change

    def drop(self, partition: int) -> None:
        """Clear the digests of a partition whose records were all dropped."""
        at, size = partition * LEAVES * DIGEST_BYTES, LEAVES * DIGEST_BYTES
        self._memory[at : at + size] = bytes(size)
        self._roots[partition] = 0
        self._stale[partition] = False
        self.tombstones.pop(partition, None)
        self.expiries.pop(partition, None)

    def note_marker(self, partition: int, record: bytes) -> None:
        """Note from when on a new tombstone or expiring record may be purged."""
        self.has_news = True
        if record[FLAGS_AT] >= TOMBSTONE:
            hlc = reading_of(record)
            if hlc < self.tombstones.get(partition, _LATEST):
                self.tombstones[partition] = hlc
        else:
            expiry = record[HEADER_BYTES:_EXPIRY_END]
            if record[FLAGS_AT] == EXPIRES:
                expiry = aging_from_ms(record).to_bytes(EXPIRY_BYTES, "big")
            if expiry < self.expiries.get(partition, _LATEST):
                self.expiries[partition] = expiry

    def check_burst(self) -> None:
        """Decide whether there is a burst; called every `BURST_CHECK_S` while `has_news`."""
        rate = self._rate * MEMORY + self._recent if self._recent else 0.0
        self._rate = rate
        self._recent = 0
        self.has_news = rate >= FEW_KEYS
        if self._attention:
            self._attention -= 1
        self.in_burst = rate > BURST_KEYS and rate > sum(map(len, self._partitions))
        self._marks = self._stale if self.in_burst and not self._attention else None

    def refresh(self, partitions: Iterator[int], limit: int) -> bool:
        """Rebuild stale partitions, one slice of the work.

        Args:
            partitions: the partitions whose digests are requested; those that are done are
                consumed.
            limit: most `work`; the slice ends with the partition in which it is reached.

        Returns:
            Whether all are done.
        """
        until = self.work + limit
        stale = self._stale
        if True not in stale:
            partitions = islice(partitions, 1)  # none to rebuild: only note the request, if any
        for partition in partitions:
            self._attention = ATTENTION
            self._marks = None
            if stale[partition]:
                self.rebuild(partition)
                if self.work >= until:
                    return False
        return True

    def is_exact(self, partition: int) -> bool:
        """Whether the digests of a partition are exact, and stay so, without `refresh`."""
        return self._marks is None and not self._stale[partition]

    def root(self, partition: int) -> int:
        """The digest of a whole partition."""
        return self._roots[partition]

    def roots(self, partitions: Iterable[int]) -> list[int]:
        """The digests of many partitions."""
        return list(map(self._roots.__getitem__, partitions))

    def are_exact(self, partitions: Iterable[int]) -> bool:
        """Whether none of these partitions is stale."""
        return not any(map(self._stale.__getitem__, partitions))

    def inner(self, partition: int) -> list[int]:
        """The 16 digests below the root of a partition: each the XOR of 16 leaves.

        All leaves are read as one number. Each row of 16 is folded in half until its lowest digest
        contains all the others. What is shifted in from the next row stays above that digest.
        """
        start = partition * LEAVES
        number = int.from_bytes(self._sums[start : start + LEAVES], sys.byteorder)
        row_length = FAN_OUT
        while row_length > 1:
            row_length //= 2
            number ^= number >> row_length * DIGEST_BITS
        folded = memoryview(number.to_bytes(LEAVES * DIGEST_BYTES, sys.byteorder)).cast("Q")
        return folded[_LOWEST::FAN_OUT].tolist()

    def leaves(self, partition: int, inner: int) -> list[int]:
        """The digests of the 16 leaves below an inner node, 0 to 15, of a partition."""
        at = partition * LEAVES + inner * FAN_OUT
        return self._sums[at : at + FAN_OUT].tolist()

    def leaf_of(self, hashed: int) -> int:
        """The number of the leaf for a key with this hash: partition * 256 + leaf."""
        return hashed >> self._leaf_shift

    def records_of_leaves(self, partition: int, leaves: Container[int]) -> dict[int, list[Held]]:
        """The records of some leaves, by leaf; looks at every key of the partition, 0.2 us each.

        Args:
            partition: the partition.
            leaves: the leaves that are wanted, as `leaf_of` numbers them.
        """
        records = self._partitions[partition]
        shift = self._leaf_shift
        found: dict[int, list[Held]] = {}
        for key, hashed in zip(records, map(hash_of, records), strict=True):
            leaf = hashed >> shift
            if leaf in leaves:
                found.setdefault(leaf, []).append((hashed, key, records[key]))
        return found

    def size(self, partition: int) -> int:
        """Number of records in a partition, all of which `records_of_leaves` has to look at."""
        return len(self._partitions[partition])

    def rebuild(self, partition: int) -> None:
        """Compute the digests of a partition from its records."""
        records = self._partitions[partition]
        leaf_shift = self._leaf_shift
        digest = digest_of
        leaves = [0] * LEAVES
        for hashed, record in zip(map(hash_of, records), records.values(), strict=True):
            # `version` inlined for ordinary records: this runs once for each held record.
            its_version = record[:STAMP_BYTES] if record[FLAGS_AT] < EXPIRES else version(record)
            leaves[hashed >> leaf_shift & _LAST_LEAF] ^= digest(its_version, hashed)
        at = partition * LEAVES
        self._sums[at : at + LEAVES] = memoryview(array("Q", leaves))
        root = 0
        for leaf in leaves:
            root ^= leaf
        self._roots[partition] = root
        self._stale[partition] = False
        self.rebuilt += len(records)
        self.work += REBUILD_RECORDS + len(records)


def root_sum(roots: Iterable[int]) -> int:
    """One digest for the roots of many partitions."""
    return sum(roots) % (1 << DIGEST_BITS)


def packed(digests: Sequence[int]) -> bytes:
    """Pack digests for the wire: 8 bytes each, big-endian."""
    column = array("Q", digests)
    if sys.byteorder == "little":
        column.byteswap()
    return column.tobytes()


def unpacked(sums: bytes) -> Sequence[int]:
    """Unpack digests that were packed by `packed`."""
    column = array("Q", sums)
    if sys.byteorder == "little":
        column.byteswap()
    return column
