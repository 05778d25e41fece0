"""The side of a transfer that sends the records of whole partitions.

A node pulls partitions from another owner in pages. A request names the partitions that are left,
in order, and the key in the first of them after which to continue. An answer is limited in keys and
bytes, so that neither side works on it for long. Within a partition, keys are sent in the order in
which they first arrived. Writes do not change that order: new keys are added at the end. So a key
tells where to continue.

A key that is removed may come again, at the end, and a transfer that continued after it would skip
all keys in between. So each page has a mark (`RecordTable.bookmark`), and the next request repeats
it. If the last key of the page may have been removed since, the partition starts again. Other
removals must not cause that: a node that evicts removes records all the time.

Nothing is sent of a partition that the requesting node already holds. Its request may name the
digest of its replica (`merkle`). Each record that it held when it looked up the digest it still
holds, or a newer one. So if the digest here is the same now, it has all records that are here.
While clients write, digests mostly differ because of a record or two. So a request may also name
the digests of the sixteenths of a partition, and gets only those that differ.

Along with a partition, the source sends its watermarks (`watermarks`): up to when it has evicted
keys. Another owner may hold older records of keys that this node no longer has. The requesting node
takes keys that were not sent for evicted. So a partition with watermarks is sent whole, and starts
again if it gets its first one between two pages: the mark tells that, too.

A pull guarantees two things: it contains all records that the source held when it answered the
first page and has not removed since, and from then on the source knew the boot of the requesting
node. `voting_replicas` says why both matter.

The messages are in `core.messages.transfer`. The rebalancer of the other node decides which
partitions are pulled from which node, and when.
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
"""Records that are read for one page to rebuild digests. The page ends with the partition in which
this number is reached."""


SUMMED_MIN: Final = 8
"""Partitions with fewer records are sent as a whole if they differ."""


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
            boot: boot of this node.
            table: records of this node.
            voting: which replicas of this node are complete.
            boots: returns the boots that this node knows.
            promised_in: returns the promises in partitions; see `acceptor.Acceptor`.
            bytes_max: most bytes of a page.
        """
        self._boot: Final = boot
        self._table: Final = table
        self._voting: Final = voting
        self._boots: Final = boots
        self._promised_in: Final = promised_in
        self._bytes_max: Final = min(bytes_max, PAGE_BYTES_MAX)
        self.refused = 0
        """Refused requests: under another ring, for partitions that this node does not own, or
        malformed."""
        self.same = 0
        """Partitions of which nothing was sent, since the requesting node has the same replica."""

    def answer(
        self, message: TransferRead, *, same_ring: bool, load: int = HEAVY_LOAD
    ) -> TransferReply:
        """Answer another owner with a page. Learn the boot of that owner before."""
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
        """Return the mark of a page: the bookmark of its last key, then a bit for watermarks."""
        return 2 * self._table.bookmark(after) + bool(self._watermarks_of(partition))

    def _may_continue(self, message: TransferRead) -> bool:
        """Whether a partition can continue after the last page, whose `_mark` is in `removals`."""
        bookmark, had_watermarks = divmod(message.removals, 2)
        if not had_watermarks and self._watermarks_of(message.partitions[0]):
            return False
        return self._table.is_in_place(message.after, bookmark)

    def _fill(self, page: "_Page", message: TransferRead) -> tuple[int, bytes]:
        """Fill a page.

        Returns:
            How many partitions are complete with it, and the last key sent of the next one.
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
            # Watermarks go with all keys: the receiver may have got others since its digest.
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
        """Answer that this many partitions, from the first on, have to be requested again later."""
        boots = self._boots()
        return TransferReply(
            message.request_id, self._boot, count, b"", [], [], b"", boots, withheld=True
        )

    def refuse(self, message: TransferRead, code: FailureCode) -> TransferReply:
        """Answer with a refusal."""
        self.refused += 1
        return TransferReply(message.request_id, self._boot, 0, b"", [], [], b"", [], code)


def to_look_at(table: RecordTable, partition: int) -> int:
    """Return how many records `root_of` has to read."""
    digests = table.digests
    return 0 if digests.is_exact(partition) else digests.size(partition)


def root_of(table: RecordTable, partition: int) -> int:
    """Return the current digest of a partition; rebuild only that one, and only if necessary."""
    digests = table.digests
    if not digests.size(partition):
        return 0  # without reading digests, which would end a burst
    if not digests.is_exact(partition):
        digests.refresh(iter((partition,)), 1)
    return digests.root(partition)


def sums_of(table: RecordTable, partition: int) -> bytes:
    """Return the digests of the sixteenths of a partition, whose own digest must be exact.

    Empty for a small partition.
    """
    if table.digests.size(partition) < SUMMED_MIN:
        return b""
    return packed(table.digests.inner(partition))


def _different(
    table: RecordTable, partition: int, sums: bytes, items: Iterator[tuple[bytes, bytes]]
) -> Iterator[tuple[bytes, bytes]]:
    """Filter records of a partition: leave out the sixteenths whose digests are equal to `sums`."""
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
        by_key = [each for each in promised if each[0]]
        self.promised += by_key
        self.floors += [(partition, ballot) for key, ballot in promised if not key]
        if by_key:
            self.floors.append((partition, max(ballot for _, ballot in by_key)))

    def fill(self, items: Iterator[tuple[bytes, bytes]], last: bytes) -> tuple[bool, bytes]:
        """Add records until the page is full.

        Args:
            items: the keys and records that are left of a partition.
            last: the last key of the partition that was sent before.

        Returns:
            Whether all of them fit. If not, also the last key of the partition that was sent.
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
    """Return the records after a key, and that key; if the key is missing, all records."""
    items = iter(records.items())
    if after not in records:
        return items, b""
    for key, _ in items:
        if key == after:
            break
    return items, after


def _bitmap(flags: Sequence[bool]) -> bytes:
    """Return a bitmap with one bit for each flag; empty if none is set."""
    return bitmap_of(sum(1 << at for at, flag in enumerate(flags) if flag))
