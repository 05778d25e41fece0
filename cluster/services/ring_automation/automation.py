"""An actor that requests ring changes by itself, if options of its node say so.

With `--join`, it requests partitions until the node owns some. It does so only once in a boot, so
that a node that was told to leave stays away. With `--remove-dead-after`, it requests the removal
of members that were unreachable for that long. Its requests are treated like those of users, and
refused for the same reasons.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final, TypeAlias

from actors import Context
from cluster.core.backoff import RetryDelays
from cluster.core.ring.ring import RingView
from cluster.core.ring_automation.absent_members import AbsentMembers
from cluster.errors import ClusterError, Unavailable
from cluster.services.asking import ask
from cluster.services.messages.peers import STATE_ALIVE, GetMembers
from cluster.services.messages.ring_keeper import GetRing
from cluster.services.node_context import NodeContext
from cluster.services.ring_automation.tender import (
    ASK_TIMEOUT_S,
    DECIDE_TIMEOUT_S,
    LOOK_S,
    Tender,
    TenderMessage,
)

RING_TENDER: Final = "ring_tender"
"""Name of the actor."""
AGAIN_S_MAX: Final = 60.0
"""Longest wait before a refused request is repeated."""

Answer: TypeAlias = Callable[[str, Mapping[str, Any], float], Awaitable[Any]]
"""Answers a control topic, given its arguments and a timeout in seconds."""


class RingAutomation(Tender):
    """The actor that requests ring changes as the options say; see the module."""

    def __init__(
        self, node: NodeContext, answer: Answer, *, joins: bool, remove_after_s: float | None
    ) -> None:
        """Creates the actor.

        Args:
            node: this node.
            answer: answers control topics at this node.
            joins: whether the node should own partitions.
            remove_after_s: how long a member may be unreachable before it is removed; None for
                ever.
        """
        super().__init__()
        self._node: Final = node
        self._answer: Final = answer
        self._joins = joins
        self._absences = (
            None if remove_after_s is None else AbsentMembers(node.node_id, remove_after_s)
        )

    async def started(self, ctx: Context[TenderMessage]) -> None:
        """Start the timer for the first check."""
        self._delays = RetryDelays(LOOK_S, AGAIN_S_MAX, ctx.rng)
        await super().started(ctx)

    async def look(self) -> float:
        """Request the change that is needed, if any; returns the pause before the next check."""
        wish: dict[str, Any] = {}
        try:
            view = (await ask(self._node.refs.ring_keeper, GetRing(), ASK_TIMEOUT_S)).view
            if view is not None:
                wish = await self._due_change(view)
            if wish:
                made = await self._answer("change", wish, DECIDE_TIMEOUT_S)
                self._node.log("info", f"requested a ring change automatically: {made['text']}")
        except ClusterError as error:
            level = "info" if isinstance(error, Unavailable) else "warning"
            self._node.log(level, f"would change the ring by {wish or 'nothing'}: {error}")
            return LOOK_S + self._delays.next_delay()
        self._delays.reset()
        return LOOK_S

    async def _due_change(self, view: RingView) -> dict[str, Any]:
        """The arguments for the topic `change`; empty if no change is needed."""
        own = self._node.node_id
        owns = any(each.id == own for each in view.members)
        self._joins = self._joins and not owns
        if view.is_changing:
            return {}
        if not owns:
            return {"join": [own]} if self._joins else {}
        if self._absences is None:
            return {}
        known = await ask(self._node.refs.peers, GetMembers(), ASK_TIMEOUT_S)
        there = {each.id for each in known if each.state == STATE_ALIVE}
        members = {each.id: each.id in there for each in view.members}
        gone = self._absences.given_up(self._node.environment.now(), members)
        return {"remove": gone} if gone else {}
