"""The follow-ups of LINEARIZABLE operations; see `replication.follow_ups`."""

from collections.abc import Sequence
from typing import TypeAlias

import attrs

from cluster.core.replicator.common.request import PendingRequest
from cluster.core.replicator.paxos.atomic import AtomicStep
from cluster.core.replicator.paxos.proposal import Next, Proposal
from cluster.core.replicator.replication.follow_ups import ReplicationFollowUp


@attrs.define
class QueueSteps:
    """Queue steps that do not fit into the local replica but do fit at enough other owners."""

    steps: Sequence[AtomicStep]


@attrs.define
class Advance:
    """Take a proposal's next action, now that its owners have answered."""

    proposal: Proposal
    wanted: Next


@attrs.define
class AskApart:
    """Move a proposal that a mixed round has not settled to an unmixed round."""

    proposal: Proposal


@attrs.define
class StepDone:
    """Close the request part of a finished step."""

    request: PendingRequest


@attrs.define
class EndProposal:
    """Remove a finished proposal, so that the key's next steps can be proposed."""

    proposal: Proposal


FollowUp: TypeAlias = ReplicationFollowUp | QueueSteps | Advance | AskApart | StepDone | EndProposal
"""Any follow-up that a coordinator can execute."""
