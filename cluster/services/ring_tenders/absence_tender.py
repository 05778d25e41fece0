"""An actor that requests the ring changes for members that are away for long, or have returned.

A shell around `core.ring_tenders.absence`. It asks other actors for the state of the cluster now
and then, and passes the request that is due to the ring keeper.
"""

from typing import Final

from actors import Askable
from cluster.core.failure_detector.members import ObservedState
from cluster.core.ring_tenders.absence import AbsenceWatch, BeginChange, Observation
from cluster.errors import ClusterError, Unavailable
from cluster.services.asking import ask
from cluster.services.inboxes import ToRingKeeper
from cluster.services.messages.peers import STATE_ALIVE, GetMembers, MemberStatus
from cluster.services.messages.replicator import GetMarkerBytes, GetRecovery
from cluster.services.messages.ring_keeper import CancelChange, ChangeAnswer, ChangeRing, GetRing
from cluster.services.node_context import NodeContext
from cluster.services.ring_tenders.tender import ASK_TIMEOUT_S, DECIDE_TIMEOUT_S, LOOK_S, Tender

ABSENCE_TENDER: Final = "absence_tender"
"""Name of the actor."""

CALM_LOOK_S: Final = 5.0
"""Pause between two looks while all members are reachable and hold their copies."""


class AbsenceTender(Tender):
    """Observes the cluster for an `AbsenceWatch`, and carries out its requests."""

    def __init__(self, node: NodeContext, watch: AbsenceWatch) -> None:
        self._node: Final = node
        self._watch: Final = watch
        self._refusal = ""
        """Why the last request was refused. A reason that lasts is logged once."""

    async def look(self) -> float:
        """Request the change that is due, if any; returns the pause before the next check."""
        try:
            is_calm = await self._request_due_change()
        except ClusterError as error:
            if str(error) != self._refusal:
                self._refusal = str(error)
                self._node.log("info", f"cannot change the ring for an absent member: {error}")
            return LOOK_S
        self._refusal = ""
        return CALM_LOOK_S if is_calm else LOOK_S

    async def _request_due_change(self) -> bool:
        """Request the change that is due, if any. Returns whether none can be due soon.

        Raises:
            ClusterError: an actor does not answer, or the ring keeper refuses the request.
        """
        node = self._node
        view = (await ask(node.refs.ring_keeper, GetRing(), ASK_TIMEOUT_S)).view
        if view is None or view.member(node.node_id) is None:
            return True
        known = await ask(node.refs.peers, GetMembers(), ASK_TIMEOUT_S)
        reachable = {each.id for each in known if each.state == STATE_ALIVE}
        is_calm = not view.void and all(each.id in reachable for each in view.members)
        seen = Observation(
            now_s=node.environment.now(),
            reachable=reachable,
            lost={each.id for each in known if _is_lost(each)},
            recovering=() if is_calm else await self._recovering(),
            marker_bytes=await ask(node.refs.replicator, GetMarkerBytes(), ASK_TIMEOUT_S),
            is_hasty=node.environment.buggify("tender_voids_hastily", 1.0),
        )
        due = self._watch.due(view, seen)
        if isinstance(due, BeginChange):
            await self._request(ChangeRing(view.epoch, due.target, due.removed))
        elif due is not None:
            await self._request(CancelChange(view.epoch))
            node.log("warning", f"cancelled the ring change: {due.reason}")
        return is_calm and not view.is_changing and not seen.is_hasty

    async def _recovering(self) -> set[str]:
        status = await ask(self._node.refs.replicator, GetRecovery(), ASK_TIMEOUT_S)
        partitions = {**status.peers, self._node.node_id: status.warming}
        return {node for node, count in partitions.items() if count}

    async def _request(self, request: Askable[ToRingKeeper, ChangeAnswer]) -> None:
        answer = await ask(self._node.refs.ring_keeper, request, DECIDE_TIMEOUT_S)
        if answer.refused:
            raise Unavailable(answer.refused)


def _is_lost(member: MemberStatus) -> bool:
    """Whether no node reaches a member. One broken link is no reason to go on without it."""
    was_never_met = not member.boot
    return was_never_met or member.state in (ObservedState.DEAD, ObservedState.LEFT)
