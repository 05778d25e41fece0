"""Validates pulled pages and merges them into the record table.

The whole page is validated before any of its records is stored. This module also looks up the
digests of the local replicas, which are included in the next page requests.
"""

from collections.abc import Sequence
from typing import Final

from cluster.core.messages.transfer import TransferReply
from cluster.core.replicator.paxos.acceptor import check_promise
from cluster.core.replicator.recovery.counters import RecoveryCounters
from cluster.core.replicator.recovery.source import ROOTS_LOOKED_MAX, root_of, sums_of, to_look_at
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.storage.clock import highest_reading
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.memory.watermarks import highest_of
from cluster.core.storage.record import check_many
from cluster.core.types import (
    CoreError,
    NodeId,
    check_key,
    hash_of,
    partition_of,
    partition_shift,
)


class PageReceiver:
    """Stores pulled pages in this node's record table."""

    def __init__(self, coordinator: Coordinator, counters: RecoveryCounters) -> None:
        self._coordinator: Final = coordinator
        self._time: Final = coordinator.time
        self._clock: Final = coordinator.clock
        self._table: Final = coordinator.replicas.table
        self._counters: Final = counters
        self._epoch = 0
        self._last_partition: Final[dict[NodeId, tuple[int, set[bytes]]]] = {}
        """For each source, the partition in which its last page ended, and the keys sent for it."""

    def start_over(self, epoch: int) -> None:
        """Forget partially received partitions, and accept only pages for `epoch`."""
        self._epoch = epoch
        self.forget_parts()

    def forget_parts(self) -> None:
        """Forget the keys of partially received partitions, because no page will continue them."""
        self._last_partition.clear()

    def merge(self, sender: NodeId, page: TransferReply, epoch: int = 0) -> str:
        """Merge a page from another owner.

        This also adopts the owner's known boots, promises, retired registers, evictions and key
        popularity. Only an undersized node checks for free memory; see `storage.memory.limit`.

        Args:
            sender: the other owner.
            page: the page.
            epoch: the epoch at which the page was requested, or 0 for the current epoch.

        Returns:
            Why the page was rejected, or an empty string if it was merged.
        """
        if epoch not in {0, self._epoch}:
            return f"it was asked for at epoch {epoch}"
        boots = [*page.boots, (sender, page.boot)]
        if not self._coordinator.boot_gossip.learn_from(sender, boots):
            return (
                "it names a boot of another node that is implausibly far ahead of the local "
                "clock: restart that node, or this one if its clock is wrong"
            )
        try:
            stamps = _checked_stamps(page, self._table.partitions)
        except CoreError as error:
            self._counters.transfer_records_invalid += 1
            return str(error)
        if stamps:
            refusal = self._clock.observe(highest_reading(stamps), self._time.wall_ms)
            if refusal is not None:
                self._counters.transfer_records_skewed += 1
                return (
                    "a record is stamped further ahead of the local clock than --clock-offset-max"
                )
        limit = self._coordinator.replicas.memory_limit
        if limit is not None and not limit.has_room_for_needed(page.keys, page.records):
            return f"this node {limit.why_full()}"
        self._store(sender, page)
        return ""

    def _store(self, sender: NodeId, page: TransferReply) -> None:
        """Store the records, promises, retired registers and evictions of a checked page."""
        lost = self._table.apply_many(page.keys, page.records)
        self._coordinator.acceptor.recover(page.promised, page.promises)
        for key, retired in page.given_up:
            self._table.recover_retired(key, retired)
        if isinstance(self._table, EvictingTable):
            self._table.queue_markers(page.keys, page.records, lost)
            self._table.popularity.learn(map(hash_of, page.keys), page.uses)
            self._take_watermarks(self._table, sender, page)

    def _take_watermarks(self, table: EvictingTable, sender: NodeId, page: TransferReply) -> None:
        """Adopt an owner's watermarks for the partitions that a page completes.

        The table needs every key that the owner has sent for such a partition, in any page.
        """
        shift = partition_shift(table.partitions)
        sent: dict[int, set[bytes]] = {}
        if sender in self._last_partition:
            partition, keys = self._last_partition.pop(sender)
            sent[partition] = keys
        for key in page.keys:  # the keys of one partition are adjacent
            partition = partition_of(key, shift)
            sent.setdefault(partition, set()).add(key)
            self._last_partition[sender] = (partition, sent[partition])
        for partition, _, readings in page.watermarks:
            table.take_watermarks(partition, readings, sent.get(partition, ()))

    def roots(self, partitions: Sequence[int]) -> list[tuple[int, int]]:
        """Return the root digests of local replicas, for as many partitions as fit in a slice."""
        found: list[tuple[int, int]] = []
        looked = 0
        for partition in partitions:
            if looked > ROOTS_LOOKED_MAX:
                break
            looked += to_look_at(self._table, partition)
            found.append((partition, root_of(self._table, partition)))
        return found

    def sums(self, roots: Sequence[tuple[int, int]]) -> list[tuple[int, bytes]]:
        """Return the 16 inner digests of each partition whose root was just looked up."""
        found = [(partition, sums_of(self._table, partition)) for partition, _ in roots]
        return [(partition, sums) for partition, sums in found if sums]


def _checked_stamps(page: TransferReply, partitions: int) -> list[bytes]:
    """Validate a page, and return all its items that begin with a clock reading.

    Raises:
        CoreError: if a record, key, ballot or watermark is malformed.
    """
    check_many(page.records)
    for key in page.keys:
        check_key(key)
    shift = partition_shift(partitions)
    ballots = list(page.promises)
    for key, stamp in (*page.promised, *page.given_up):
        check_key(key)
        ballots.append((partition_of(key, shift), stamp))
    for partition, stamp in ballots:
        check_promise(partition, stamp, partitions)
    watermarks = [highest_of(readings) for _, _, readings in page.watermarks]
    return [*page.records, *(stamp for _, stamp in ballots), *watermarks]
