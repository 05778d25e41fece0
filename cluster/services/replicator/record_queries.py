"""Answers queries about the local records, and merges records fetched by anti-entropy."""

from typing import Final, Never

import attrs

from actors import Context
from cluster.core.anti_entropy.digest_queries import OtherRingError
from cluster.core.owners.voting_replicas import VotingReplicas
from cluster.core.replicator.recovery.counters import RecoveryCounters
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.replicator.requests.replica import Replica
from cluster.core.storage.counting import KeyCounter
from cluster.core.storage.record import as_seen, has_value, is_tombstone
from cluster.core.storage.scanning import largest, scan
from cluster.core.types import CoreError, has_bit, partition_of, partition_shift
from cluster.errors import Unavailable
from cluster.services.messages.replicator import (
    AwaitSaved,
    CountedKeys,
    CountKeys,
    FindLargeKeys,
    GetRecord,
    GetReplicatorStatistics,
    LargeKeys,
    MergeRecords,
    ProbeDisk,
    RecordPage,
    RescuedPage,
    RescueRecords,
    ScanKeys,
)
from cluster.services.replicator.digest_answers import DigestAnswers
from cluster.services.replicator.held_replies import HeldReplies


class RecordQueries:
    """Handles requests about the record table from this node's other actors."""

    def __init__(
        self,
        coordinator: Coordinator,
        replica: Replica,
        digests: DigestAnswers,
        recovery_counters: RecoveryCounters,
        voting: VotingReplicas,
        held: HeldReplies | None,
    ) -> None:
        self._coordinator: Final = coordinator
        self._time: Final = coordinator.time
        self._clock: Final = coordinator.clock
        self._routes: Final = coordinator.routes
        self._replicas: Final = coordinator.replicas
        self._replica: Final = replica
        self._digests: Final = digests
        self._recovery_counters: Final = recovery_counters
        self._voting: Final = voting
        self._held: Final = held
        self._counter: Final = KeyCounter(self._replicas.table)

    def get_record(self, ctx: Context[Never], message: GetRecord) -> None:
        """Answer with the key's record, or None."""
        ctx.answer(message, self._replicas.table.get(message.key))

    def scan_keys(self, ctx: Context[Never], message: ScanKeys) -> None:
        """Answer with a page of keys."""
        try:
            page = scan(
                self._replicas.table,
                message.cursor,
                message.limit,
                message.prefix,
                message.part,
                self._time.wall_ms,
                with_claims=message.with_claims,
                only_deleted=message.only_deleted,
            )
        except CoreError as error:
            ctx.fail(error)  # an invalid request must not crash this actor
            return
        ctx.answer(message, RecordPage(page.keys, page.cursor, *self._state_of_replicas()))

    def count_keys(self, ctx: Context[Never], message: CountKeys) -> None:
        """Answer with key counts for a slice of partitions, starting at `message.partition`."""
        counts = self._counter.count(message.selection, message.partition, self._time.wall_ms)
        ctx.answer(message, CountedKeys(counts, *self._state_of_replicas()))

    def await_saved(self, ctx: Context[Never], message: AwaitSaved | ProbeDisk) -> None:
        """Answer once a probe, or the changes that a listing may have seen, are on the disk."""
        assert self._held is not None, "without a disk, every page counts as saved"
        if isinstance(message, ProbeDisk):
            self._held.hold_probe(ctx.answer_later(message))
        else:
            self._held.hold_listing(message, ctx.answer_later(message))

    def rescue_records(self, ctx: Context[Never], message: RescueRecords) -> None:
        """Answer with a page of the values in the voting replicas, whether saved or not."""
        table = self._replicas.table
        _, is_recovering, voting, _ = self._state_of_replicas()
        if is_recovering:
            ctx.fail(Unavailable("the node is recovering its replicas, so it may lack keys"))
            return
        try:
            page = scan(table, message.cursor, prefix=message.prefix)
        except CoreError as error:
            ctx.fail(error)
            return
        values, unsaved, cursor = dict[bytes, bytes](), list[bytes](), page.cursor
        room = self._coordinator.settings.round_bytes_max // 2  # the last value may exceed it
        shift = partition_shift(table.partitions)
        for key, stored in zip(page.keys, table.peek_many(page.keys), strict=True):
            partition = partition_of(key, shift)
            if stored is None or not has_bit(voting, partition):
                continue
            record = as_seen(stored, self._time.wall_ms)
            if has_value(record):
                values[key] = record
            is_changed = table.unsaved is not None and table.unsaved.has_changed(key)
            if is_changed and (key in values or is_tombstone(record)):  # not an expired value
                unsaved.append(key)
            room -= 2 * len(key) + len(record)
            if room <= 0:
                cursor = f"{partition:x}.{key.hex()}"
                break
        ctx.answer(message, RescuedPage([*values], [*values.values()], unsaved, cursor))

    def _state_of_replicas(self) -> tuple[int, bool, int, bool]:
        """Return the fields of `RecordPage` from `epoch` on."""
        view = self._routes.view
        epoch = 0 if view is None else view.epoch
        recovering = self._voting.recovering_bits
        voting = self._voting.replicas.current & ~recovering
        is_saved = self._held is None or not self._held.may_hold_listings
        return epoch, bool(recovering), voting, is_saved

    def find_large_keys(self, ctx: Context[Never], message: FindLargeKeys) -> None:
        """Answer with the largest records in a slice of partitions, from `message.partition` on."""
        keys, next_partition = largest(
            self._replicas.table,
            partition=message.partition,
            limit=message.limit,
            wall_ms=self._time.wall_ms,
            over=message.over,
        )
        ctx.answer(message, LargeKeys(keys, next_partition))

    def merge_records(self, ctx: Context[Never], message: MergeRecords) -> None:
        """Merge records that anti-entropy has fetched from another owner."""
        view = self._routes.view
        # The message names the digest of the ring that the comparison used. None accepts any ring.
        if view is None or message.ring not in {None, view.digest}:
            ctx.fail(OtherRingError("the ring has changed, so the comparison must restart"))
            return
        try:
            ctx.answer(message, self._replica.merge_requested(message.keys, message.records))
        except CoreError as error:
            ctx.fail(error)  # invalid records from a peer must not crash this actor

    def statistics(self, ctx: Context[Never], message: GetReplicatorStatistics) -> None:
        """Answer with the counters of all components, plus the fields below.

        Returns:
            records: records in the table; further fields that begin with `records_`, such as
                `records_bytes`, describe its contents.
            row_bytes_max: the limit on the rows of ordered databases, or 0 if there is none.
            protected_bytes_max: the limit on state, or 0 if there is none.
            is_limited_by_disk: 1 if the disk has room for fewer records than the memory.
            clock_refused: clock readings in frames and writes that were too far ahead.
        """
        of_table = attrs.asdict(self._replicas.table.statistics())
        record_count = of_table.pop("records")
        limit = self._replicas.memory_limit
        ctx.answer(
            message,
            {
                **attrs.asdict(self._coordinator.counters),
                **self._coordinator.gauges(),
                **attrs.asdict(self._replica.counters),
                **self._digests.statistics(),
                **attrs.asdict(self._recovery_counters),
                "records": record_count,
                **{f"records_{name}": value for name, value in of_table.items()},
                "row_bytes_max": limit.row_bytes_max if limit else 0,
                "is_limited_by_disk": int(bool(limit and limit.disk_shortage)),
                "protected_bytes_max": self._coordinator.protected_room.state_bytes_max,
                "clock_refused": self._clock.refused,
            },
        )
