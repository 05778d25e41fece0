"""The sending side of a partition transfer.

A node pulls partitions from another owner in pages. Each request lists the remaining partitions in
order, and the key after which to continue in the first one. Pages are limited in keys and bytes, so
that neither side is busy for long. Within a partition, keys are sent in insertion order. Overwrites
do not change that order and new keys are appended, so a key can serve as the cursor.

If the cursor key is removed and then reinserted at the end, continuing after it would skip all the
keys in between. Each page therefore has a mark (`RecordTable.bookmark`), which the next request
echoes. If the page's last key may have been removed since, the partition restarts. Other removals
must not cause a restart, because an evicting node removes records constantly.

A partition that the requester already has is skipped. The request may include the digest of the
requester's replica (`merkle`), and that replica still has each record covered by the digest, or a
newer one. So if the source's digest matches, the requester has all the source's records. While
clients are writing, digests usually differ by only a record or two. A request may therefore also
include a partition's 16 inner digests, and gets only the subtrees that differ.

The source also sends each partition's `watermarks`, which say up to when it has evicted keys,
because another owner may hold older records for those keys. The requester treats keys that were not
sent as evicted. A partition with watermarks is therefore sent in full, and restarts if it gets its
first watermark between two pages. The mark detects this too.

A pull has two guarantees. It contains every record that the source held when it answered the first
page and has not since removed, and the source knew the requester's boot from that moment on.
`voting_replicas` explains why both matter.

The messages are in `core.messages.transfer`. The requester's rebalancer decides which partitions to
pull from which node, and when.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import zip_longest
from typing import Final

from cluster.core.messages.operations import FailureCode
from cluster.core.messages.transfer import (
    HEAVY_LOAD,
    PAGE_BYTES_MAX,
    PAGE_KEYS_MAX,
    PARTITIONS_MAX,
    TransferRead,
    TransferReply,
    bitmap_of,
)
from cluster.core.owners.voting_replicas import VotingReplicas
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.merkle import DIGEST_BYTES, FAN_OUT, packed, unpacked
from cluster.core.storage.table import RecordTable
from cluster.core.types import ITEM_BYTES, BootId, NodeId, Stamp, hash_of

ROOTS_LOOKED_MAX: Final = 1_000
"""Limit on the records scanned per page to rebuild digests. It is checked between partitions."""


SUMMED_MIN: Final = 8
"""Partitions with fewer records are sent in full if they differ."""


class TransferSource:
    """Answers `TransferRead` from the local table."""

    def __init__(
        self,
        boot: BootId,
        table: RecordTable,
        voting: VotingReplicas,
        boots: Callable[[], list[tuple[NodeId, BootId]]],
        promised_in: Callable[[Collection[int]], Mapping[int, Sequence[tuple[bytes, Stamp]]]],
        *,
        bytes_max: int = PAGE_BYTES_MAX,
    ) -> None:
        """Set up the source.

        Args:
            boot: this node's boot id.
            table: the local records.
            voting: tracks which local replicas are complete.
            boots: returns the boots that this node knows.
            promised_in: returns the promises in the given partitions; see `acceptor.Acceptor`.
            bytes_max: maximum size of a page.
        """
        self._boot: Final = boot
        self._table: Final = table
        self._voting: Final = voting
        self._boots: Final = boots
        self._promised_in: Final = promised_in
        self._bytes_max: Final = min(bytes_max, PAGE_BYTES_MAX)
        self.refused = 0
        """The number of refused requests, for any reason."""
        self.same = 0
        """The number of partitions skipped because the requester had an identical replica."""

    def answer(
        self, message: TransferRead, *, same_ring: bool, load: int = HEAVY_LOAD
    ) -> TransferReply:
        """Answer another owner with a page. The caller must record that owner's boot first."""
        partitions = message.partitions
        if not same_ring:
            return self.refuse(message, FailureCode.NOT_OWNER)
        owns_all = all(map(self._voting.is_own, partitions))
        if not owns_all or not 0 < len(partitions) <= PARTITIONS_MAX:
            return self.refuse(message, FailureCode.INVALID)
        if message.roots and len(message.roots) != len(partitions):
            return self.refuse(message, FailureCode.INVALID)
        page = _Page(min(message.bytes_max, self._bytes_max))
        done, after = self._fill(page, message)
        table = self._table
        seen = partitions[: done + 1]
        return TransferReply(
            request_id=message.request_id,
            boot=self._boot,
            done=done,
            remembers=all(self._voting.remembered >> each & 1 for each in seen),
            warming=_bitmap([self._voting.is_non_voting(each) for each in seen]),
            keys=page.keys,
            records=page.records,
            after=after,
            boots=self._boots(),
            removals=self._mark(partitions[done], after) if after else 0,
            promises=page.floors,
            watermarks=page.watermarks,
            uses=bytes(map(table.popularity.of, page.keys))
            if isinstance(table, EvictingTable)
            else b"",
            promised=page.promised,
            given_up=page.given_up,
            is_idle=not load,
            client_load=load,
        )

    def _watermarks_of(self, partition: int) -> bytes:
        table = self._table
        return table.watermarks.of_partition(partition) if isinstance(table, EvictingTable) else b""

    def _mark(self, partition: int, after: bytes) -> int:
        """Return a page's mark: the bookmark of its last key, with a low bit for watermarks."""
        return 2 * self._table.bookmark(after) + bool(self._watermarks_of(partition))

    def _may_continue(self, message: TransferRead) -> bool:
        """Return whether the previous page's cursor is still valid. Its mark is in `removals`."""
        bookmark, had_watermarks = divmod(message.removals, 2)
        if not had_watermarks and self._watermarks_of(message.partitions[0]):
            return False
        return self._table.is_in_place(message.after, bookmark)

    def _fill(self, page: "_Page", message: TransferRead) -> tuple[int, bytes]:
        """Fill a page.

        Returns:
            The number of partitions that the page completes, and the last key sent from the next.
        """
        table, after, looked = self._table, message.after, 0
        if not self._may_continue(message):
            after = b""
        named = zip_longest(message.partitions, message.roots, fillvalue=0)
        promised = self._promised_in(frozenset(message.partitions))
        for done, (partition, root) in enumerate(named):
            if root and not after and looked > ROOTS_LOOKED_MAX:
                return done, b""
            readings = self._watermarks_of(partition)
            promises = promised.get(partition, ()) if not after else ()
            retired = table.retired_registers.in_partition(partition)
            size = len(readings)
            for key, _ in (*promises, *retired):
                size += len(key) + ITEM_BYTES
            if done and size > page.left:
                return done, b""
            page.left -= size
            if promises:
                page.promise(partition, promises)
            is_same = False
            # With watermarks, send all keys: the receiver may have gained some since its digest.
            if root and not after and not readings:
                looked += to_look_at(table, partition)
                is_same = root == root_of(table, partition)
                self.same += is_same
            if not table.size_of(partition):
                after = b""
            elif not is_same:
                sums = message.sums[done] if done < len(message.sums) and not readings else b""
                remaining, after = _behind(table.partition(partition), after)
                complete, after = page.fill(_different(table, partition, sums, remaining), after)
                if not complete:
                    return done, after
            if readings:
                page.watermarks.append((partition, is_same, readings))
            page.given_up += retired
        return len(message.partitions), b""

    def withhold(self, message: TransferRead, count: int) -> TransferReply:
        """Answer that the first `count` partitions must be requested again later."""
        boots = self._boots()
        return TransferReply(
            message.request_id, self._boot, count, b"", [], [], b"", boots, withheld=True
        )

    def refuse(self, message: TransferRead, code: FailureCode) -> TransferReply:
        """Count a refusal, and return a reply that carries its `code`."""
        self.refused += 1
        return TransferReply(message.request_id, self._boot, 0, b"", [], [], b"", [], code)


def to_look_at(table: RecordTable, partition: int) -> int:
    """Return how many records `root_of` would have to scan."""
    digests = table.digests
    return 0 if digests.is_exact(partition) else digests.size(partition)


def root_of(table: RecordTable, partition: int) -> int:
    """Return a partition's root digest, rebuilding only that partition and only if necessary."""
    digests = table.digests
    if not digests.size(partition):
        return 0  # avoid reading the digests, which would end `merkle`'s burst mode
    if not digests.is_exact(partition):
        digests.refresh(iter((partition,)), 1)
    return digests.root(partition)


def sums_of(table: RecordTable, partition: int) -> bytes:
    """Return a partition's 16 inner digests. Its root digest must be up to date.

    The result is empty for a small partition.
    """
    if table.digests.size(partition) < SUMMED_MIN:
        return b""
    return packed(table.digests.inner(partition))


def _different(
    table: RecordTable, partition: int, sums: bytes, items: Iterator[tuple[bytes, bytes]]
) -> Iterator[tuple[bytes, bytes]]:
    """Filter out the records in subtrees whose inner digests match those in `sums`."""
    digests = table.digests
    if len(sums) != FAN_OUT * DIGEST_BYTES or not digests.is_exact(partition):
        return items
    pairs = zip(digests.inner(partition), unpacked(sums), strict=True)
    differ = {at for at, (here, there) in enumerate(pairs) if here != there}
    leaf_of = digests.leaf_of
    return (each for each in items if leaf_of(hash_of(each[0])) // FAN_OUT % FAN_OUT in differ)


class _Page:
    """The contents of one page, within its limits."""

    def __init__(self, bytes_max: int) -> None:
        self.keys: list[bytes] = []
        self.records: list[bytes] = []
        self.watermarks: list[tuple[int, bool, bytes]] = []
        self.floors: list[tuple[int, bytes]] = []
        self.promised: list[tuple[bytes, bytes]] = []
        self.given_up: list[tuple[bytes, bytes]] = []
        self.left = bytes_max

    def promise(self, partition: int, promised: Sequence[tuple[bytes, Stamp]]) -> None:
        """Add the promises of a partition; see `acceptor.Acceptor.promised_in`."""
        self.promised += [(key, ballot) for key, ballot in promised if key]
        self.floors += [(partition, ballot) for key, ballot in promised if not key]

    def fill(self, items: Iterator[tuple[bytes, bytes]], last: bytes) -> tuple[bool, bytes]:
        """Add records until the page is full.

        Args:
            items: the partition's remaining keys and records.
            last: the partition's last key that has already been sent.

        Returns:
            Whether all records fit and, if they did not, the partition's last key sent.
        """
        for key, record in items:
            size = len(key) + len(record) + ITEM_BYTES
            if self.keys and (size > self.left or len(self.keys) >= PAGE_KEYS_MAX):
                return False, last
            self.keys.append(key)
            self.records.append(record)
            self.left -= size
            last = key
        return True, b""


def _behind(
    records: Mapping[bytes, bytes], after: bytes
) -> tuple[Iterator[tuple[bytes, bytes]], bytes]:
    """Return the records after a key, and that key. If it is missing, start from the beginning."""
    items = iter(records.items())
    if after not in records:
        return items, b""
    for key, _ in items:
        if key == after:
            break
    return items, after


def _bitmap(flags: Sequence[bool]) -> bytes:
    """Return a bitmap with one bit per flag, or b"" if none is set."""
    return bitmap_of(sum(1 << at for at, flag in enumerate(flags) if flag))
