"""The tally: the answers of owners to one question, for writes, reads and proposals alike.

An answer is one immutable value. It says who gave it, in which boot, and where it counts. So its
content is never judged by what became known of the owner earlier or later.
"""

from collections.abc import Collection
from typing import Generic, NamedTuple, TypeVar

from cluster.core.messages.operations import NonVoting
from cluster.core.owners.joint_quorum import JointQuorum
from cluster.core.types import BootId, NodeId

T = TypeVar("T")


class QuorumAnswer(NamedTuple, Generic[T]):
    """The answer of one owner.

    Attributes:
        node: the owner.
        boot: the boot in which it answered.
        non_voting: where the answer does not count, a set of `NonVoting`; 0: its replica votes.
        content: depends on the question.
    """

    node: NodeId
    boot: BootId
    non_voting: int
    content: T


def counts(node: NodeId, non_voting: int, joint: JointQuorum | None) -> bool:
    """Whether an answer counts among the current owners, or at least among the target owners."""
    if not non_voting:
        return True
    return joint is not None and node in joint.target and not non_voting & NonVoting.TARGET


class QuorumTally(dict[NodeId, QuorumAnswer[T]]):
    """The answers by owner. They are added by `add` only."""

    __slots__ = ()

    def add(self, answer: QuorumAnswer[T]) -> None:
        """Take an answer, unless its boot has voted already: resends may arrive in any order."""
        known = self.get(answer.node)
        if known is None or known.non_voting or known.boot < answer.boot:
            self[answer.node] = answer

    def void(self, node: NodeId, boot: BootId) -> bool:
        """Drop the answer that a node gave before this boot; True if there was one."""
        if node not in self or self[node].boot >= boot:
            return False
        del self[node]
        return True

    def has_vote(self, node: NodeId) -> bool:
        """Whether an owner has answered with a vote, so that it need not be asked again."""
        return node in self and not self[node].non_voting

    def counted(self, joint: JointQuorum | None = None) -> list[NodeId]:
        """The owners whose answers count in either table."""
        return [node for node, each in self.items() if counts(node, each.non_voting, joint)]

    def is_quorum(
        self, need: int, joint: JointQuorum | None, nodes: Collection[NodeId] | None = None
    ) -> bool:
        """Whether some owners of a key are enough, each counted as its answer says.

        Args:
            need: how many votes are enough while the owners stay the same.
            joint: the quorums that are needed instead while they change.
            nodes: the owners; None: all that have answered. One without an answer may vote.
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
