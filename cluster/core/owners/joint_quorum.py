"""Joint quorums: the answers that an operation needs while the owners of a partition change.

Invariant: during a ring change, a QUORUM operation needs a majority of both the current and the
target owners, as in Raft's joint consensus. It therefore overlaps with operations that use only one
of the two tables, just before or after the change.

Example: n4 replaces n3, so the current owners are n1, n2, n3 and the target owners are n1, n2, n4.
Answers from n1 and n2 satisfy both tables. Answers from n1 and n3 do not, because a later read from
n2 and n4 could miss the write. With n4's answer as well, they do.

An owner whose replica is still being pulled is *late*: it knows nothing about earlier writes. It
counts only in the target table, which no request relies on alone until the replica is complete.

Epochs never decrease, and an owner answers only at its own epoch. So a read sees every write that
completed before it began:

1. At the same epoch, both have a majority of the current owners, and two majorities overlap.
2. Across the start of a change, both have a majority of the old owners. If the write has the older
   epoch, the shared owner returns it. If the read has, that owner no longer answers it.
3. Across the end of a change, both have a majority of the target owners. These pulled the earlier
   writes after all current owners had left the previous epoch, so none could be added later.
4. If the epochs are further apart, the older request finds no majority. All owners left its epoch
   before the change finished, except for members that were removed as dead.
"""

from collections.abc import Collection, Sequence

import attrs

from cluster.core.types import Level, NodeId
from cluster.core.values import quorum


@attrs.frozen(eq=False)
class JointQuorum:
    """The number of owners that one consistency level needs in each of the two tables."""

    current: tuple[NodeId, ...]
    target: tuple[NodeId, ...]
    need: int
    """Number of answers needed from `current`."""
    need_target: int

    @classmethod
    def of(
        cls, current: tuple[NodeId, ...], target: tuple[NodeId, ...], level: Level
    ) -> "JointQuorum":
        """Return the joint quorum for a consistency level."""
        return cls(current, target, level.needed(len(current)), level.needed(len(target)))

    def at_level(self, level: Level) -> "JointQuorum":
        """Return the joint quorum for the same owners at another level."""
        return self.of(self.current, self.target, level)

    def is_met(self, nodes: Collection[NodeId], late: Collection[NodeId] = ()) -> bool:
        """Return whether these nodes form the quorum. Late ones count only in the target table."""
        current = [node for node in self.current if node in nodes and node not in late]
        target = [node for node in self.target if node in nodes]
        return len(current) >= self.need and len(target) >= self.need_target

    @property
    def is_partial(self) -> bool:
        """Whether a later `QUORUM` request might not overlap with this quorum."""
        return self.need < quorum(len(self.current)) or self.need_target < quorum(len(self.target))

    def choose(
        self, nodes: Sequence[NodeId], own: NodeId | None, late: Collection[NodeId]
    ) -> list[NodeId]:
        """Return a small set of nodes to ask first, which forms the quorum if that is possible.

        Owners that count in both tables are preferred, so that two answers are enough when one of
        three owners changes.

        Args:
            nodes: the available nodes, in order of preference.
            own: this node if it has already answered; otherwise None.
            late: the late owners; see the module docstring.
        """
        current = {node for node in self.current if node not in late}
        target = set(self.target)
        in_both = current & target
        answering = set() if own is None else {own}
        chosen: list[NodeId] = []
        for node in sorted(nodes, key=lambda each: each not in in_both):
            helps_current = node in current and len(answering & current) < self.need
            helps_target = node in target and len(answering & target) < self.need_target
            if helps_current or helps_target:
                answering.add(node)
                chosen.append(node)
        return chosen

    def description(self) -> str:
        """Describe the required owners, for an error message."""
        return (
            f"{self.need} of {len(self.current)} replicas in the current ring and "
            f"{self.need_target} of {len(self.target)} in the new one"
        )
