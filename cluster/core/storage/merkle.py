"""Incrementally updated partition digests, which two owners compare to find differences.

A partition has 16 x 16 leaves. A key's leaf is selected by the hash bits just below those that
select its partition. Each record contributes the hash of its version (`record.version`: stamp,
deletion flag and expiry), seeded with its key's hash. A leaf's digest is the XOR of these
contributions, and inner nodes and the root are the XOR of their leaves. Digests therefore do not
depend on arrival order, and a change costs two XORs. Tables with the same versions have the same
digests, and different versions of a key collide with a probability of 2**-64. Nodes trust each
other, so the digests need not resist forgery. See Merkle, "A Digital Signature Based on a
Conventional Encryption Function" (1987) and, for XOR instead of nested hashes, Bellare and
Micciancio, "A New Paradigm for Collision-Free Hashing" (1997).

**Bursts.** Normally each change updates the digests immediately (0.5 us per key). In a burst, when
more keys have changed in the last few seconds than there are records, a write only marks its
partitions as stale (10 ns per key). A stale partition is rebuilt (0.6 us per record) when its
digests are requested. Immediate updates resume briefly after such a request, so that the answers
are exact, and when the burst ends. A key that is overwritten many times between two requests is
thus hashed only once, and no replaced record has to be kept.

No clock is read: a record contributes the same hash before and after it expires, with or without
its value. Comparing digests and acting on differences is left to other modules.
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
"""The number of inner nodes per partition, and of leaves per inner node."""

LEAVES: Final = FAN_OUT * FAN_OUT
"""The number of leaves per partition."""

LEAF_BITS: Final = 8
"""The number of key hash bits, after the partition bits, that select the leaf."""

BURST_KEYS: Final = 10_000
"""The minimum number of recent changes for a burst, however few records there are."""

BURST_CHECK_S: Final = 0.2
"""The interval between calls to `check_burst`, in seconds."""

MEMORY: Final = 0.95
"""The decay factor for the change count at each `check_burst`. An interval without changes resets
the count. A burst is thus more changes in about 4 s than there are records. Digests are requested
about that often, so at higher rates it is cheaper to rebuild them.
"""

FEW_KEYS: Final = BURST_KEYS // 20
"""Fewer changes than this per interval never add up to a burst, so `check_burst` is not needed."""

ATTENTION: Final = 3
"""After a request, changes update the digests immediately for this many `check_burst` calls."""

REBUILD_RECORDS: Final = 32
"""The fixed cost of rebuilding a partition, even an empty one, measured in records."""

DIGEST_BYTES: Final = 8
DIGEST_BITS: Final = 64

_LOWEST: Final = 0 if sys.byteorder == "little" else FAN_OUT - 1
"""The index of the least significant digest when a row of 16 is read as one integer."""
_LAST_LEAF: Final = LEAVES - 1
_LATEST: Final = b"\xff" * 8
_EXPIRY_END: Final = HEADER_BYTES + EXPIRY_BYTES

digest_of: Final = xxhash.xxh3_64_intdigest
"""Computes a record's contribution: the hash of its version, seeded with its key's hash."""

Held: TypeAlias = tuple[int, bytes, bytes]
"""A stored record, as the key's hash, the key and the record."""


class Digests:
    """The digests of all partitions in one table. They take 2 KiB per partition.

    A partition's digests are exact unless it is stale, in which case `refresh` must rebuild them.

    Attributes:
        tombstones: maps each partition to the lowest clock reading (8 bytes, as in a stamp) of the
            tombstones merged since the entry was last consumed.
        expiries: likewise, maps each partition to the earliest expiry (as in a record).
        has_news: whether to call `check_burst` and consume `tombstones` and `expiries`. A few
            changes to ordinary records do not set it.
        in_burst: whether writes are in a burst; see the module docstring.
        open: the leaves (indexed by `hash >> shift`), the partition roots and that shift. Hot loops
            update these directly to avoid a call per record.
        folded: the total number of written keys that updated the digests immediately.
        rebuilt: the total number of records examined to rebuild partitions.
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
            partitions: the table's own record dicts, which must still be empty.
            shift: a key's hash shifted right by this is its partition.
        """
        self._partitions: Final = partitions
        self._shift: Final = shift
        self._leaf_shift: Final = shift - LEAF_BITS
        # The leaf digests of all partitions share one buffer.
        self._memory: Final = bytearray(DIGEST_BYTES * LEAVES * len(partitions))
        self._sums: Final = memoryview(self._memory).cast("Q")
        self._roots: Final = [0] * len(partitions)
        self._stale: Final = [False] * len(partitions)
        self.open: Final = (self._sums, self._roots, self._leaf_shift)
        self._marks: list[bool] | None = None
        """An alias of `_stale` while writes only mark their partitions, otherwise None."""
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
        """The number of partitions that must be rebuilt before their digests can be used."""
        return sum(self._stale)

    def begin(self, keys: int) -> list[bool] | None:
        """Announce that `keys` records will be written, and return how to report the changes.

        Returns:
            The list of stale flags, in which the caller must set the flag of each changed
            partition. If None, it must report each change with `changed` or through `open`.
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
        """Record the earliest time at which a new tombstone or expiring record starts to age."""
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
        """Do one slice of the work of rebuilding stale partitions.

        Args:
            partitions: the partitions whose digests are requested. Finished ones are consumed.
            limit: the `work` budget. The slice ends after the partition that exhausts it.

        Returns:
            Whether all partitions are done.
        """
        until = self.work + limit
        stale = self._stale
        if True not in stale:
            partitions = islice(partitions, 1)  # nothing is stale; just record any request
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
        """Return the digest of a whole partition."""
        return self._roots[partition]

    def roots(self, partitions: Iterable[int]) -> list[int]:
        """Return the root digest of each partition."""
        return list(map(self._roots.__getitem__, partitions))

    def are_exact(self, partitions: Iterable[int]) -> bool:
        """Whether none of these partitions is stale."""
        return not any(map(self._stale.__getitem__, partitions))

    def inner(self, partition: int) -> list[int]:
        """Return the 16 digests below a partition's root, each the XOR of 16 leaves.

        All leaves are read as one integer. Each row of 16 is folded in half until its lowest digest
        is the XOR of the whole row. Bits shifted in from the next row never reach that digest.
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
        """Return the 16 leaf digests below a partition's inner node (0 to 15)."""
        at = partition * LEAVES + inner * FAN_OUT
        return self._sums[at : at + FAN_OUT].tolist()

    def leaf_of(self, hashed: int) -> int:
        """Return the leaf number for a key hash, which is partition * 256 + leaf."""
        return hashed >> self._leaf_shift

    def records_of_leaves(self, partition: int, leaves: Container[int]) -> dict[int, list[Held]]:
        """Return the records in the given leaves. This scans the partition, at 0.2 us per key.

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
        """Return the number of records in a partition, all of which `records_of_leaves` scans."""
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
    """Combine the roots of many partitions into one digest."""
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
