"""The second stage of requests that read first: writing new expiries and sealing registers.

The rules are in docs/protocol/reads-and-writes.md.

A *register* is a LINEARIZABLE record, whose stamp is a ballot. Its *seal* is the record by which
its owners agree that it has expired. Until it is sealed, a later expiry may still win.
"""

from typing import Final

from cluster.core.messages.operations import Origin
from cluster.core.owners.routes import Routes
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.request import TOUCH, PendingRequest
from cluster.core.replicator.own_replicas import OwnReplicas
from cluster.core.replicator.paxos.intake import StepIntake
from cluster.core.replicator.replication.verdict import WriteKind
from cluster.core.replicator.replication.writes import WriteCoordinator
from cluster.core.storage import record as rec
from cluster.core.storage.clock import LOWEST_BALLOT, is_ballot
from cluster.core.storage.sealing import is_unsealed_register
from cluster.core.types import Level


class Expiries:
    """Starts the writes, if any, that follow the read of a get, touch or expire."""

    def __init__(
        self,
        time: BatchTime,
        routes: Routes,
        replicas: OwnReplicas,
        writes: WriteCoordinator,
        intake: StepIntake,
    ) -> None:
        self._time: Final = time
        self._routes: Final = routes
        self._replicas: Final = replicas
        self._writes: Final = writes
        self._intake: Final = intake

    def seal_expired(self, read: PendingRequest) -> None:
        """Seal the expired registers that a get has found, so that they stay expired."""
        # Ballots sort above all other stamps.
        has_registers = max(filter(None, read.records), default=b"") >= LOWEST_BALLOT
        if not has_registers or read.level == Level.ONE:
            return
        started_ms = self._time.wall_ms_at(read.started)
        for index, record in enumerate(read.records):
            if is_unsealed_register(record, started_ms) and not read.has_failed(index):
                self._intake.continue_as_register(read, index)

    def has_only_registers(self, request: PendingRequest) -> bool:
        """Whether the local replicas show that all keys of a request are registers."""
        replicas = [self._replicas.table.get(key) for key in request.keys]
        return all(replica is not None and is_ballot(replica) for replica in replicas)

    def propose(self, request: PendingRequest) -> None:
        """Propose the new expiry for every key of a touch or expire, without reading first."""
        request.records = [None] * len(request.keys)
        for index in range(len(request.keys)):
            self._intake.continue_as_register(request, index)

    def write(self, request: PendingRequest) -> None:
        """Write the values that a touch or expire has read, with their new expiry."""
        with_expiry = rec.prolonged if request.op == TOUCH else rec.expiring_at
        written: dict[int, bytes] = {}
        for index, record in enumerate(request.records):
            if record is None or request.has_failed(index) or self._has_ended(request, record):
                continue
            # Only a proposal can change a register, or a value that expired during the read.
            if is_ballot(record) or not rec.is_visible(record, self._time.wall_ms):
                request.records[index] = None  # the register step supplies the result
                self._intake.continue_as_register(request, index)
                continue
            after = with_expiry(record, request.expiry_ms)
            # Except at ALL, the read has already left an unchanged record on enough owners.
            if after is not record or request.level == Level.ALL:
                request.records[index] = after
                written[index] = rec.stamp_of(after)
        request.restamped = written
        groups: dict[int, list[int]] = {}
        for group, indices in self._routes.groups_of(request.keys).items():
            if present := [index for index in indices if index in written]:
                groups[group] = present
        if groups:
            self._writes.submit(
                request, groups, request.records, WriteKind.FINAL, Origin.WRITE_BACK
            )

    def _has_ended(self, request: PendingRequest, record: bytes) -> bool:
        """Return whether a record that a request has read is definitely deleted or expired."""
        wall_ms = self._time.wall_ms
        if rec.is_visible(record, wall_ms) or is_unsealed_register(record, wall_ms):
            return False
        # A value that expired during the read may have been replaced or extended just in time.
        started_ms = self._time.wall_ms_at(request.started)
        return request.level == Level.ONE or not rec.is_visible(record, started_ms)
