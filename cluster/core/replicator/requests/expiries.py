"""The second stage of requests that read first: new expiries, and seals of expired registers.

docs/protocol/reads-and-writes.md has the rules.

A *register* is a record of level LINEARIZABLE, whose stamp is a ballot. Its *seal* is the record by
which its owners agree that it has expired; until then a later expiry may still win.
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
    """Opens the further parts of such requests, if there is anything to write."""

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
        """Let a get seal the registers that it has found expired, so that they stay expired."""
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
        """Give all keys of a touch or expire their expiry as registers, without reading them."""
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
                request.records[index] = None  # the step of the register decides the answer
                self._intake.continue_as_register(request, index)
                continue
            after = with_expiry(record, request.expiry_ms)
            # The read has left an unchanged record at enough owners, except for level ALL.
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
        """Whether a record that a request has read is certainly without a value."""
        wall_ms = self._time.wall_ms
        if rec.is_visible(record, wall_ms) or is_unsealed_register(record, wall_ms):
            return False
        # A value that has expired during the read may have been replaced or prolonged in time.
        started_ms = self._time.wall_ms_at(request.started)
        return request.level == Level.ONE or not rec.is_visible(record, started_ms)
