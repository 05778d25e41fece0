"""Requests the ring changes that `core.ring.absence` finds due; a part of `automation`."""

from typing import Final

from cluster.core.membership.members import ObservedState
from cluster.core.ring.absence import AbsenceWatch, BeginChange, Observation
from cluster.core.ring.ring import RingView
from cluster.errors import Unavailable
from cluster.services.asking import ask
from cluster.services.messages.peers import STATE_ALIVE, Members, MemberStatus
from cluster.services.messages.replicator import GetMarkerBytes, GetRecovery
from cluster.services.messages.ring_keeper import CancelChange, ChangeRing
from cluster.services.node_context import NodeContext

ASK_TIMEOUT_S: Final = 5.0
DECIDE_TIMEOUT_S: Final = 15.0
"""Longest wait for a decision. Even a majority that is slow to answer decides within 10 s."""

_GONE_STATES: Final = (ObservedState.DEAD.value, ObservedState.LEFT.value)


class AbsenceRequests:
    """Observes the cluster for an `AbsenceWatch`, and passes its requests to the ring keeper."""

    def __init__(self, node: NodeContext, watch: AbsenceWatch, *, has_detector: bool) -> None:
        """Start without an observation; `has_detector` says whether members are probed."""
        self._node: Final = node
        self._watch: Final = watch
        self._has_detector: Final = has_detector

    async def look(self, view: RingView, known: Members) -> bool:
        """Request the change that is due, if any. Returns whether none can be due soon.

        Raises:
            ClusterError: an actor does not answer, or the ring keeper refuses the request.
        """
        node = self._node
        if view.member(node.node_id) is None:
            return True
        reachable = {each.id for each in known if each.state == STATE_ALIVE}
        is_calm = not view.void and all(each.id in reachable for each in view.members)
        seen = Observation(
            now_s=node.environment.now(),
            reachable=reachable,
            lost={each.id for each in known if self._is_lost(each)},
            recovering=() if is_calm else await self._recovering(),
            marker_bytes=await ask(node, "replicator", GetMarkerBytes(), ASK_TIMEOUT_S),
            is_hasty=node.environment.buggify("tender_voids_hastily", 1.0),
        )
        due = self._watch.due(view, seen)
        if isinstance(due, BeginChange):
            await self._request(ChangeRing(view.epoch, due.target, due.removed))
        elif due is not None:
            await self._request(CancelChange(view.epoch))
            node.log("warning", f"cancelled the ring change: {due.reason}")
        return is_calm and not view.is_changing and not seen.is_hasty

    def _is_lost(self, member: MemberStatus) -> bool:
        """Whether no node reaches a member. One broken link is no reason to go on without it."""
        if member.state == STATE_ALIVE:
            return False
        was_never_met = not member.boot
        return member.state in _GONE_STATES or was_never_met or not self._has_detector

    async def _recovering(self) -> set[str]:
        status = await ask(self._node, "replicator", GetRecovery(), ASK_TIMEOUT_S)
        partitions = {**status.peers, self._node.node_id: status.warming}
        return {node for node, count in partitions.items() if count}

    async def _request(self, request: ChangeRing | CancelChange) -> None:
        answer = await ask(self._node, "ring_keeper", request, DECIDE_TIMEOUT_S)
        if answer.refused:
            raise Unavailable(answer.refused)
