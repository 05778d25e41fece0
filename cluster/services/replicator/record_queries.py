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
from cluster.core.storage.scanning import largest, scan
from cluster.core.types import CoreError
from cluster.services.messages.replicator import (
    CountedKeys,
    CountKeys,
    FindLargeKeys,
    GetRecord,
    GetReplicatorStatistics,
    LargeKeys,
    MergeRecords,
    RecordPage,
    ScanKeys,
)
from cluster.services.replicator.digest_answers import DigestAnswers


class RecordQueries:
    """Handles requests about the record table from this node's other actors."""

    def __init__(
        self,
        coordinator: Coordinator,
        replica: Replica,
        digests: DigestAnswers,
        recovery_counters: RecoveryCounters,
        voting: VotingReplicas,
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
            )
        except CoreError as error:
            ctx.fail(error)  # an invalid request must not crash this actor
            return
        ctx.answer(message, RecordPage(page.keys, page.cursor, *self._state_of_replicas()))

    def count_keys(self, ctx: Context[Never], message: CountKeys) -> None:
        """Answer with key counts for a slice of partitions, starting at `message.partition`."""
        counts = self._counter.count(message.selection, message.partition, self._time.wall_ms)
        ctx.answer(message, CountedKeys(counts, *self._state_of_replicas()))

    def _state_of_replicas(self) -> tuple[int, bool, int]:
        """Return the epoch, whether any replica is recovering, and a bitmap of voting replicas."""
        view = self._routes.view
        epoch = 0 if view is None else view.epoch
        recovering = self._voting.recovering_bits
        voting = self._voting.replicas.current & ~recovering
        return epoch, bool(recovering), voting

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
            clock_refused: clock readings in frames and writes that were too far ahead.
        """
        of_table = attrs.asdict(self._replicas.table.statistics())
        record_count = of_table.pop("records")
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
                "clock_refused": self._clock.refused,
            },
        )
