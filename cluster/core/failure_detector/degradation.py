"""Decides whether this node is *degraded*: most running peers answer it late or not at all.

That suggests a local fault, so clients prefer other coordinators. A faulty node cannot tell a dead
peer from one that it fails to reach. It therefore takes the number of running peers from the last
`Ack`, and assumes that all peers run while none answers.
"""

from math import inf
from typing import Final

from cluster.core.evidence import Evidence, Reason
from cluster.core.failure_detector.members import Members, ObservedState
from cluster.core.failure_detector.probes import Probes
from cluster.core.types import NodeId

DEGRADED_S: Final = 30.0
"""How long a late answer counts as evidence that this node is degraded."""

OUT_OF_TOUCH_S: Final = 10.0
"""How long an unresponsive peer counts as evidence that this node is degraded. Once contact
resumes, this leaves time for enough probes to show whether the peer answers late."""

WITNESSES_MIN: Final = 2
"""Minimum number of peers that must answer late or not at all. Trouble with a single peer does not
show which end is at fault."""


class Degradation:
    """The evidence that this node is degraded. Times are in `OwnTime`."""

    def __init__(self, members: Members, probes: Probes) -> None:
        self._members: Final = members
        self._probes: Final = probes
        self._late_at: dict[NodeId, float] = {}
        self._until = -inf
        self._late: tuple[NodeId, ...] = ()
        """The peers that counted as evidence when `_until` was last extended."""
        self.reported_peers = 0
        """The number of running peers according to the last `Ack`, including its sender."""

    def holds_at(self, own_now: float) -> bool:
        """Return whether this node counts as degraded."""
        return own_now < self._until

    def evidence(self, own_now: float) -> Evidence:
        """Return why this node counts as degraded, or why it does not."""
        if self.holds_at(own_now):
            return Reason.PEERS_LATE.given(late=self._late)
        return Reason.PEERS_PROMPT.given(running=self._members.count - 1)

    def note_late(self, node_id: NodeId, own_now: float) -> None:
        """Record a late answer."""
        self._late_at[node_id] = own_now
        self.review(own_now)

    def forget(self, node_id: NodeId) -> None:
        """Drop the evidence of a member that was removed."""
        self._late_at.pop(node_id, None)

    def review(self, own_now: float) -> None:
        """Mark this node as degraded for as long as there is evidence from most running peers."""
        peers = self._members.known.values()
        in_touch = [each.node_id for each in peers if each.in_touch]
        unreachable = sum(each.observed_state is ObservedState.UNREACHABLE for each in peers)
        running = len(peers)
        if in_touch:
            running = min(running, max(self.reported_peers, len(in_touch) + unreachable))
        expiries = [self._evidence_until(node, own_now) for node in in_touch]
        expiries += [own_now + OUT_OF_TOUCH_S] * (running - len(in_touch))
        needed = max(WITNESSES_MIN, running // 2 + 1)
        if running >= needed and (until := sorted(expiries)[-needed]) > self._until:
            prompt = {node for node in in_touch if self._evidence_until(node, own_now) <= own_now}
            self._until, self._late = until, tuple(sorted(self._members.known.keys() - prompt))

    def _evidence_until(self, node_id: NodeId, own_now: float) -> float:
        """Return the time until which a peer that is in touch counts as evidence.

        A probe counts as soon as it is overdue, because an unhealthy node has long probe timeouts.
        """
        until = self._late_at.get(node_id, -inf) + DEGRADED_S
        probe = self._probes.of(node_id)
        if probe is not None and probe.was_repeated_by(own_now) and not probe.is_behind_transfer:
            return max(until, own_now + OUT_OF_TOUCH_S)
        return until
