"""An actor that requests that members become void, and the return of its own node.

A shell around `core.ring_automation.absence`. It asks other actors for the state of the cluster now
and then, and passes the request that is due to the ring keeper.
"""

from collections import Counter
from typing import Final

from actors import Askable
from cluster.core.failure_detector.members import ObservedState
from cluster.core.ring_automation.absence import (
    AbsenceWatch,
    BeginChange,
    EndChange,
    Observation,
    Return,
)
from cluster.errors import ClusterError, Unavailable
from cluster.services.asking import ask
from cluster.services.inboxes import ToRingKeeper
from cluster.services.messages.failure_detector import IsDegraded
from cluster.services.messages.peers import STATE_ALIVE, GetMembers, MemberStatus
from cluster.services.messages.replicator import GetPurging, GetRecovery
from cluster.services.messages.ring_keeper import (
    CancelChange,
    ChangeAnswer,
    ChangeRing,
    GetRing,
    ReturnToRing,
    RingStatus,
)
from cluster.services.node_context import NodeContext
from cluster.services.ring_automation.tender import ASK_TIMEOUT_S, DECIDE_TIMEOUT_S, LOOK_S, Tender

ABSENCE_TENDER: Final = "absence_tender"
"""Name of the actor."""

CALM_LOOK_S: Final = 5.0
"""Pause between two looks while all members are reachable and hold their replicas."""


class AbsenceTender(Tender):
    """Observes the cluster for an `AbsenceWatch`, and carries out its requests."""

    def __init__(self, node: NodeContext, watch: AbsenceWatch) -> None:
        super().__init__()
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
        ring = await ask(node.refs.ring_keeper, GetRing(), ASK_TIMEOUT_S)
        view = ring.view
        if view is None or view.member(node.node_id) is None:
            return view is not None
        seen = await self._observe(ring)
        match self._watch.due(view, seen):
            case BeginChange(target, removed):
                await self._request(ChangeRing(view.epoch, target, removed))
            case EndChange(reason):
                await self._request(CancelChange(view.epoch, reason))
                node.log("warning", f"cancelled the ring change: {reason}")
            case Return():
                await self._request(ReturnToRing())
        are_all_there = all(each.id in seen.reachable for each in view.members)
        return are_all_there and not (view.void or view.is_changing or seen.is_hasty)

    async def _observe(self, ring: RingStatus) -> Observation:
        """Ask the other actors of this node about members, recovery and purging."""
        node = self._node
        known = await ask(node.refs.peers, GetMembers(), ASK_TIMEOUT_S)
        recovery = await ask(node.refs.replicator, GetRecovery(), ASK_TIMEOUT_S)
        purging = await ask(node.refs.replicator, GetPurging(), ASK_TIMEOUT_S)
        detector = node.refs.failure_detector
        # A void member that is no worse than the others should return.
        question = IsDegraded(unless_common=bool(ring.view and node.node_id in ring.view.void))
        is_degraded = detector is not None and await ask(detector, question, ASK_TIMEOUT_S)
        lacking = Counter({**recovery.peers, node.node_id: recovery.recovering})
        lacking.update({name: count for name, count in ring.unsynced.items() if count > 0})
        return Observation(
            now_s=node.environment.now(),
            wall_ms=node.environment.wall_ms(),
            boots={each.id: each.boot for each in known},
            reachable={each.id for each in known if each.state == STATE_ALIVE},
            suspected={each.id for each in known if each.state == ObservedState.SUSPECT},
            lost={each.id for each in known if _is_lost(each)},
            lacking=lacking,
            is_recovering=bool(recovery.recovering),
            compared=purging.compared,
            marker_bytes=purging.marker_bytes,
            baseline_bytes=purging.baseline_bytes,
            is_full=purging.is_full,
            is_disk_behind=purging.is_disk_behind,
            is_too_small=recovery.is_too_small,
            needing_void=recovery.needing_void,
            is_degraded=is_degraded,
            is_hasty=node.environment.buggify("tender_voids_hastily", 1.0),
        )

    async def _request(self, request: Askable[ToRingKeeper, ChangeAnswer]) -> None:
        answer = await ask(self._node.refs.ring_keeper, request, DECIDE_TIMEOUT_S)
        if answer.refused:
            raise Unavailable(answer.refused)


def _is_lost(member: MemberStatus) -> bool:
    """Whether no node reaches a member. After one broken link, others still do."""
    was_never_met = not member.boot
    return was_never_met or member.state in (ObservedState.DEAD, ObservedState.LEFT)
