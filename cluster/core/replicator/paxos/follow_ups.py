"""What comes next at level LINEARIZABLE; `replication.follow_ups` says how these are used."""

from collections.abc import Sequence
from typing import TypeAlias

import attrs

from cluster.core.replicator.common.request import PendingRequest
from cluster.core.replicator.paxos.atomic import AtomicStep
from cluster.core.replicator.paxos.proposal import Next, Proposal
from cluster.core.replicator.replication.follow_ups import ReplicationFollowUp


@attrs.define
class QueueSteps:
    """Queue steps for which the local replica has no room, since other owners have."""

    steps: Sequence[AtomicStep]


@attrs.define
class Advance:
    """Do what a proposal needs after the answers of its owners."""

    proposal: Proposal
    wanted: Next


@attrs.define
class AskApart:
    """Continue a proposal that a mixed round has not settled, in a round of its own owners."""

    proposal: Proposal


@attrs.define
class StepDone:
    """A request no longer waits for one of its steps."""

    request: PendingRequest


@attrs.define
class EndProposal:
    """Remove a proposal whose steps have their outcomes, so that the next ones get their turn."""

    proposal: Proposal


FollowUp: TypeAlias = ReplicationFollowUp | QueueSteps | Advance | AskApart | StepDone | EndProposal
"""All that a coordinator may have to do next."""
