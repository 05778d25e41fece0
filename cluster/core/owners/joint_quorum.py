"""Joint quorums: the answers that are needed while the owners of a partition change.

Between the current table and its target, an operation needs enough owners of both, as in the joint
consensus of Raft. So a request that uses only one of the tables, a moment earlier or later, meets
an owner that knows of the operation.

An owner counts in each table that names it. An owner whose copy is being recovered, or was not
pulled yet, is *late*: it cannot vote about earlier writes. So it counts in the target only, where
no request relies on it before its copy is complete.
"""

from collections.abc import Collection, Sequence

import attrs

from cluster.core.values import Level, NodeId, quorum


@attrs.frozen(eq=False)
class JointQuorum:
    """How many owners are needed in each of the two tables, for one level."""

    current: tuple[NodeId, ...]
    """Owners in the current table."""
    target: tuple[NodeId, ...]
    need: int
    """How many owners of `current` are needed."""
    need_target: int

    @classmethod
    def of(
        cls, current: tuple[NodeId, ...], target: tuple[NodeId, ...], level: Level
    ) -> "JointQuorum":
        """The joint quorum of a level."""
        return cls(current, target, level.needed(len(current)), level.needed(len(target)))

    def at_level(self, level: Level) -> "JointQuorum":
        """The joint quorum of another level among the same owners."""
        return self.of(self.current, self.target, level)

    def is_met(self, nodes: Collection[NodeId], late: Collection[NodeId] = ()) -> bool:
        """Whether these nodes are enough; the late ones count in the target only."""
        have = sum(node in nodes and node not in late for node in self.current)
        return have >= self.need and sum(node in nodes for node in self.target) >= self.need_target

    @property
    def is_partial(self) -> bool:
        """Whether a later request at `QUORUM` may meet none of the owners that are enough here."""
        return self.need < quorum(len(self.current)) or self.need_target < quorum(len(self.target))

    def choose(
        self, nodes: Sequence[NodeId], own: NodeId | None, late: Collection[NodeId]
    ) -> list[NodeId]:
        """The nodes to ask first: few, but enough if there are enough.

        Owners that count in both tables come first: where one of three owners changes, two answers
        are enough.

        Args:
            nodes: nodes that can be asked, in order of preference.
            own: this node if it has answered already, else None.
            late: late owners, see the module.
        """
        missing = self.need - (own in self.current and own not in late)
        missing_target = self.need_target - (own in self.target)
        counted = [(n, n in self.current and n not in late, n in self.target) for n in nodes]
        chosen: list[NodeId] = []
        for node, in_current, in_target in sorted(counted, key=_one_table_only):
            if (in_current and missing > 0) or (in_target and missing_target > 0):
                missing -= in_current
                missing_target -= in_target
                chosen.append(node)
        return chosen

    def description(self) -> str:
        """The part of an error text that says how many owners are needed."""
        return (
            f"{self.need} of {len(self.current)} owners and, as the ring is changing, "
            f"{self.need_target} of the {len(self.target)} that are to take over"
        )


def _one_table_only(counted: tuple[NodeId, bool, bool]) -> bool:
    return not (counted[1] and counted[2])
