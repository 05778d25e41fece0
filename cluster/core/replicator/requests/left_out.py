"""Write-backs that leave owners out, while a coordinator of release 0.2.0 is in the cluster.

`owners.release_0_2` says why. Such a write-back ignores the acks of these owners for as long as
they are left out, and names them to the other owners. Then it asks them again. In all else it is an
ordinary write round. Once all nodes are upgraded, nothing here runs.
"""

from math import inf

import attrs

from cluster.core.messages.operations import ReplicaWrite
from cluster.core.owners.release_0_2 import LeftOut
from cluster.core.owners.tally import QuorumAnswer
from cluster.core.replicator.replication.follow_ups import PushRecords
from cluster.core.replicator.replication.quorum import Refusals, WriteRound
from cluster.core.replicator.replication.verdict import WriteVerdict
from cluster.core.replicator.replication.writes import WriteCoordinator
from cluster.core.types import NodeId


@attrs.define(eq=False)
class LeftOutRound(WriteRound):
    """A write-back in which some owners do not count until `early_at`."""

    left_out: LeftOut = attrs.field(factory=LeftOut, init=False)

    def take(self, answer: QuorumAnswer[Refusals]) -> dict[WriteVerdict, list[int]]:
        """Count the answer of an owner, unless that is left out and the round still waits."""
        if answer.node in self.left_out and not self.done:
            return {}
        return super().take(answer)

    def message(self, node: NodeId = "") -> ReplicaWrite:
        """The message for an owner, which names those that are left out."""
        return attrs.evolve(super().message(node), left_out=list(self.left_out.items()))


class LeftOutWrites(WriteCoordinator):
    """The handler of such rounds."""

    __slots__ = ()

    def new_round(self, push: PushRecords, left_out: LeftOut) -> LeftOutRound:
        """Make the round of a write-back. It is started like any other write round."""
        round_ = push.as_round(self._rounds.new_id(), LeftOutRound)
        round_.left_out = left_out
        round_.early_at = self._time.now + left_out.lasts_s
        return round_

    def early(self, round_: WriteRound) -> None:
        """Let all owners count from now on, and ask those again that were left out."""
        assert isinstance(round_, LeftOutRound), "other rounds have the usual handler"
        left_out = round_.left_out
        round_.left_out = LeftOut()
        round_.early_at = inf
        round_.is_late = True
        if not round_.done:
            self._rounds.ask_again(round_, self._routes.reached(left_out))
            self.apply_own(round_)
