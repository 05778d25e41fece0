"""The control topic `drain`: shut this node down cleanly if the cluster can do without it.

In a cluster of three, each node finds that the other two are enough. All three would stop if they
were asked at the same moment. Therefore a node first shows in its status that it is `ending`, and
then checks that it is safe to restart, for which it asks the other owners: of two nodes, at least
one sees the other, and does not count on it.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final

import trio

from cluster.core.messages.operations import FailureDetail
from cluster.errors import Unavailable
from cluster.gateway.arguments import Arguments
from cluster.services.node_context import NodeContext


class DrainTopic:
    """Shuts one node down on request.

    Attributes:
        ending: whether the node is shutting down, or checks whether it may.
    """

    def __init__(
        self,
        node: NodeContext,
        status: Callable[[float], Awaitable[Mapping[str, Any]]],
        end: Callable[[], None],
    ) -> None:
        """Prepares the topic.

        Args:
            node: the node to shut down.
            status: returns its `status` body within the given seconds.
            end: begins a clean shutdown, as SIGTERM does.
        """
        self._node: Final = node
        self._status: Final = status
        self._end: Final = end
        self._turn: Final = trio.Lock()
        self.ending = False

    async def answer(self, given: Arguments, timeout_s: float) -> Any:
        """Shut this node down. Repeated requests get the same answer.

        With `force`, it does so even if the cluster needs the node.

        Raises:
            Unavailable: the node stays, because the cluster needs it; the message says why.
        """
        is_forced = given.flag("force")
        async with self._turn:
            if not self.ending:
                may_end = False
                self.ending = True
                try:
                    if not is_forced:
                        await self._refuse_if_missed(timeout_s)
                    may_end = True
                finally:  # the request may have been cancelled
                    self.ending = may_end
                self._end()
        return {"node": self._node.node_id, "ending": True}

    async def _refuse_if_missed(self, timeout_s: float) -> None:
        """Check whether the cluster can do without this node.

        Raises:
            Unavailable: it cannot.
        """
        status = await self._status(timeout_s)
        if reason := status["unsafe_reason"]:
            error = Unavailable(f"{self._node.node_id} is needed: {reason}")
            raise error.with_detail(FailureDetail.LASTING) if status["unsafe_lasts"] else error
