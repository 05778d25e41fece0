"""The control topic `drain`: shut this node down cleanly if the cluster can do without it.

In a cluster of three, each node finds that the other two are enough. All three would stop if they
were asked at the same moment. Therefore a node first shows in its status that it is `ending`, and
then asks all other owners for their status: of two nodes, at least one sees the other, and stays.
It also asks them whom they reach, since two owners without a link are no majority.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final

import trio

from cluster.core.messages.operations import FailureDetail
from cluster.errors import ClusterError, Unavailable
from cluster.gateway.arguments import Arguments
from cluster.management.control.forwarding import ask_member
from cluster.management.control.node_reports import ANSWER_SHARE, silence_text
from cluster.services.asking import ask
from cluster.services.messages.peers import STATE_ALIVE, GetMembers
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
        reason = status["unsafe_reason"]
        if not reason and status["role"] == "owner":
            reason = await self._who_cannot_take_over(timeout_s)
        if reason:
            error = Unavailable(f"{self._node.node_id} is needed: {reason}")
            raise error.with_detail(FailureDetail.LASTING) if status["unsafe_lasts"] else error

    async def _who_cannot_take_over(self, timeout_s: float) -> str:
        """Name another owner that is ending, silent or cut from a third; empty if there is none."""
        members = await ask(self._node.refs.peers, GetMembers(), timeout_s)
        others = {
            each.id: each.address
            for each in members
            if each.is_owner and each.state == STATE_ALIVE and each.id != self._node.node_id
        }
        limit_s = ANSWER_SHARE * timeout_s
        reasons = list[str]()

        async def check(member: str, topic: str) -> None:
            try:
                body = await ask_member(self._node, member, others[member], topic, {}, limit_s)
            except ClusterError as error:
                reasons.append(f"{member}: {silence_text(error)}")
            else:
                if topic == "members":
                    reached = {row["id"] for row in body["members"] if row["state"] == STATE_ALIVE}
                    if unreached := sorted(others.keys() - reached):
                        reasons.append(f"{member} cannot reach {', '.join(unreached)}")
                elif body["ending"]:
                    reasons.append(f"{member} is shutting down, too")
            if reasons:
                nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            for each in others:
                nursery.start_soon(check, each, "status")
                nursery.start_soon(check, each, "members")
        return min(reasons, default="")
