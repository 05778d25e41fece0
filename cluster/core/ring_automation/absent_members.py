"""Decides which ring members have been unreachable for so long that they should be removed.

Only the reachable member with the lowest id requests the removal, so normally just one node does.
If several do, all requests but one are refused.
"""

from collections.abc import Mapping
from typing import Final

from cluster.core.types import NodeId


class AbsentMembers:
    """How long each ring member has been unreachable, as one node sees it."""

    def __init__(self, own: NodeId, after_s: float) -> None:
        """Set the timeout.

        Args:
            own: this node.
            after_s: seconds without contact after which a member should be removed.
        """
        self._own: Final = own
        self._after_s: Final = after_s
        self._since: dict[NodeId, float] = {}

    def given_up(self, now_s: float, members: Mapping[NodeId, bool]) -> list[NodeId]:
        """Return the members whose removal this node should request.

        Args:
            now_s: the time in seconds.
            members: maps each ring member to whether it is reachable.
        """
        away = [each for each, is_there in members.items() if not is_there]
        self._since = {each: self._since.get(each, now_s) for each in away}
        there = members.keys() - self._since.keys()
        if not there or self._own != min(there):
            return []
        return sorted(each for each in away if now_s - self._since[each] >= self._after_s)
