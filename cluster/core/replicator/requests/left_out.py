"""Write-backs that leave out some owners while the cluster has a coordinator on release 0.2.0.

`owners.release_0_2` explains why. Such a write-back ignores the acks of those owners while they are
left out, and lists them in its messages to the other owners. It then asks them again. Otherwise it
is an ordinary write round. This code is unused once all nodes are upgraded.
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
        """Count an owner's answer, unless the owner is left out and the round is not yet done."""
        if answer.node in self.left_out and not self.done:
            return {}
        return super().take(answer)

    def message(self, node: NodeId = "") -> ReplicaWrite:
        """Build the message for an owner, including the list of left-out owners."""
        return attrs.evolve(super().message(node), left_out=list(self.left_out.items()))


class LeftOutWrites(WriteCoordinator):
    """Handles `LeftOutRound`s."""

    __slots__ = ()

    def new_round(self, push: PushRecords, left_out: LeftOut) -> LeftOutRound:
        """Create the round for a write-back. Start it like any other write round."""
        round_ = push.as_round(self._rounds.new_id(), LeftOutRound)
        round_.left_out = left_out
        round_.early_at = self._time.now + left_out.lasts_s
        return round_

    def early(self, round_: WriteRound) -> None:
        """Count all owners from now on, and resend to those that were left out."""
        assert isinstance(round_, LeftOutRound), "other rounds have the usual handler"
        left_out = round_.left_out
        round_.left_out = LeftOut()
        round_.early_at = inf
        round_.is_late = True
        if not round_.done:
            self._rounds.ask_again(round_, self._routes.reached(left_out))
            self.apply_own(round_)
