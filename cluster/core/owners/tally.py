"""Tallies the owners' answers to one request. Used for writes, reads and Paxos proposals.

Each answer is an immutable value that records its sender, the sender's boot and the tables in which
it counts. It is thus never interpreted using earlier or later information about the owner.
"""

from collections.abc import Collection
from typing import NamedTuple

from cluster.core.messages.operations import NonVoting
from cluster.core.owners.joint_quorum import JointQuorum
from cluster.core.types import BootId, NodeId


class QuorumAnswer[T](NamedTuple):
    """One owner's answer.

    Attributes:
        node: the owner.
        boot: the boot in which it answered.
        non_voting: `NonVoting` flags for the tables in which it does not count; 0 for a full vote.
        content: the payload, which depends on the request.
    """

    node: NodeId
    boot: BootId
    non_voting: int
    content: T


def counts(node: NodeId, non_voting: int, joint: JointQuorum | None) -> bool:
    """Return whether an answer counts in the current table, or at least in the target table."""
    if not non_voting:
        return True
    return joint is not None and node in joint.target and not non_voting & NonVoting.TARGET


class QuorumTally[T](dict[NodeId, QuorumAnswer[T]]):
    """Maps each owner to its answer. Insert answers only with `add`."""

    __slots__ = ()

    def add(self, answer: QuorumAnswer[T]) -> None:
        """Add an answer unless it would replace a vote from the same or a later boot.

        Answers to resent requests may arrive in any order.
        """
        known = self.get(answer.node)
        if known is None or known.non_voting or known.boot < answer.boot:
            self[answer.node] = answer

    def void(self, node: NodeId, boot: BootId) -> bool:
        """Drop a node's answer if it predates `boot`, and return whether one was dropped."""
        if node not in self or self[node].boot >= boot:
            return False
        del self[node]
        return True

    def has_vote(self, node: NodeId) -> bool:
        """Return whether an owner has answered with a vote, so that it need not be asked again."""
        return node in self and not self[node].non_voting

    def counted(self, joint: JointQuorum | None = None) -> list[NodeId]:
        """Return the owners whose answers count in either table."""
        return [node for node, each in self.items() if counts(node, each.non_voting, joint)]

    def is_quorum(
        self, need: int, joint: JointQuorum | None, nodes: Collection[NodeId] | None = None
    ) -> bool:
        """Return whether some owners form a quorum, honouring the flags in their answers.

        Args:
            need: the number of votes required outside a ring change.
            joint: the quorum required instead during a ring change.
            nodes: the owners to count; by default, all that have answered. An owner that has not
                answered is assumed to vote.
        """
        if nodes is None:
            nodes = self
        if joint is not None:
            able = [n for n in nodes if n not in self or counts(n, self[n].non_voting, joint)]
            return joint.is_met(able, [node for node, each in self.items() if each.non_voting])
        votes = len(nodes)
        for each in self.values():  # a generator would cost three times as much
            if each.non_voting and each.node in nodes:
                votes -= 1
        return votes >= need
