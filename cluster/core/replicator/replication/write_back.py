"""Write-back: sends the records that a read found to owners that lack them.

A record that a guarantee depends on is written to a write quorum before the read answers. All other
missing records are repaired in the background (`read_repair`).
"""

from typing import Final

from cluster.core.messages.operations import Origin
from cluster.core.replicator.replication.context import CoordinatorContext, pieces
from cluster.core.replicator.replication.quorum import ReadOutcome, ReadRound, locate
from cluster.core.replicator.replication.read_repair import ReadRepair
from cluster.core.replicator.replication.request import RequestPart
from cluster.core.replicator.replication.rounds import Rounds
from cluster.core.replicator.replication.writes import WriteCoordinator
from cluster.core.values import Level, NodeId

REPAIR_DEADLINE_S: Final = 2.0
"""How long a background repair is resent; a later read finds the owners that it did not reach."""


class WriteBack:
    """The writes that reads of one node cause."""

    def __init__(
        self, context: CoordinatorContext, rounds: Rounds, writes: WriteCoordinator
    ) -> None:
        self._context: Final = context
        self._writes: Final = writes
        self.repairs: Final = ReadRepair(context, self._repair, rounds.__contains__)

    def write_to_quorum(self, read: ReadRound, outcome: ReadOutcome) -> None:
        """Write the records that a read found to a write quorum; the requests wait for that.

        Other owners that lack a record are noted for repair.
        """
        context = self._context
        records = [record or b"" for record in outcome.records]  # only found ones are written
        for holders, positions in outcome.write_back.items():
            acked = [read.answers[node] for node in holders]
            for some, _ in pieces(positions, read.keys, records, context.settings.round_bytes_max):
                parts = []
                for at, position in enumerate(some):
                    part, index = locate(read, position)
                    part.request.open_parts += part.open  # else it has timed out and was answered
                    parts.append(RequestPart(part.request, at, (index,), part.open))
                context.counters.write_backs += len(some)
                self._writes.push(
                    read.owners,
                    [read.keys[position] for position in some],
                    [records[position] for position in some],
                    read.deadline,
                    need=read.write_quorum,
                    origin=Origin.WRITE_BACK,
                    acked=acked,
                    parts=parts,
                    joint=None if read.joint is None else read.joint.at_level(Level.QUORUM),
                    left_out=read.left_out,
                )
        for behind, positions in outcome.repair.items():
            for position in positions:
                self.repairs.note(behind, read.keys[position], records[position])

    def _repair(self, node: NodeId, keys: list[bytes], records: list[bytes]) -> int:
        """Send a peer the records that reads found missing there; no request waits for it."""
        deadline = self._context.now + REPAIR_DEADLINE_S
        return self._writes.push((node,), keys, records, deadline, need=1)
