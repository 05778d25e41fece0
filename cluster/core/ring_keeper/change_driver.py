"""Decides which node drives a ring change, and when the change is finished or cancelled.

The **change driver** is the node whose proposal decided the change. That is the node that received
the request, unless another node completed its proposal. If the driver is unreachable for `AWAY_S`,
the reachable member with the lowest id takes over. That member also takes over if the driver does
not act, which happens when a restarted node has forgotten that it was the driver. Two drivers are
harmless, since their proposals go through consensus (`ring_consensus`).

The driver finishes the change once every target member has reported, in its current boot, that it
has all its replicas, and has saved them if it has a disk. It cancels the change if a joining node
has been unreachable for `AWAY_S`. A change that makes a member void is also cancelled if any other
target member is unreachable for that long or its disk is stuck. This is because, during such a
change, writes need all remaining owners of their key, even if the absent member has returned. The
same applies when a change reinstates a void member, as one in a ring saved by 0.5.0 may.

A removal is cancelled if it stalls while a member is recovering. That member has restarted during
the change, and waits for writes that only the dead node may have. The loss of those writes was not
accepted, so the change could never finish.
"""

from math import inf
from typing import Final

import attrs

from cluster.core.ring.decisions import cancel, finish
from cluster.core.ring.ring_spec import RingSpec
from cluster.core.ring.waiting import STALLED_S
from cluster.core.snapshot import StateTable
from cluster.core.types import BootId, NodeId

AWAY_S: Final = 10.0
"""How long a node may be unreachable before it is replaced as the driver, or causes a change to be
cancelled. This is long enough for a node to restart."""

SAVING_S: Final = 2.0
"""How long a target member may take to save its replicas before its disk is reported as slow."""

STUCK_DISK_S: Final = 30.0
"""A change that makes a member void is cancelled if a slow disk delays it for this long."""

NOT_REPORTED: Final = -1
"""The count of missing partitions for a member that has not reported yet."""


@attrs.frozen
class EndedChange:
    """A ring change that was finished or cancelled. Only a node that cancels it has a `reason`."""

    ring: RingSpec
    is_cancelled: bool
    reason: str
    at_s: float


@attrs.define
class _Peer:
    boot: BootId
    away_since: float | None = None
    """When the peer became unreachable; None while it is reachable."""


class ChangeDriver:
    """One node's view of the ring change in progress. Times are seconds on the node's clock."""

    def __init__(self, own: NodeId, boot: BootId) -> None:
        self._own: Final = own
        self._peers: Final[dict[NodeId, _Peer]] = {own: _Peer(boot)}
        self._ring: RingSpec | None = None
        self.proposer: NodeId = ""
        """The node whose proposal decided the change; empty if unknown."""
        self._began_at = 0.0
        self._due_since = inf
        """When the change became ready to finish or cancel; infinite if it is not ready."""
        self._reports: Final[dict[NodeId, tuple[BootId, int]]] = {}
        """Each target member's last report: its boot and the number of missing partitions."""
        self._recovering: Final[dict[NodeId, int]] = {}
        """The number of recovering partitions in each member's last report."""
        self._progressed_at = 0.0
        self._saving_since: Final[dict[NodeId, float]] = {}
        self.awaits_rows: Final[dict[NodeId, bool]] = {}
        """Whether each member, in its last report, lacked the rows of an ordered database."""
        self.cancel_reason = ""
        """Why this node wants to cancel the change in progress, if it does."""
        self.ended: EndedChange | None = None
        """The last change that this node has seen end."""

    def enter(self, ring: RingSpec, proposer: NodeId, now: float) -> None:
        """Adopt a ring. If it begins a change, `proposer` is the node whose proposal decided it."""
        if (old := self._ring) is None or ring.epoch != old.epoch:
            # A finished change gives the table its epoch. A later table hides the outcome.
            if old is not None and old.is_changing and ring.table_number <= old.epoch:
                is_cancelled = ring.table_number != old.epoch
                reason = self.cancel_reason if is_cancelled else ""
                self.ended = EndedChange(old, is_cancelled, reason, now)
            self.cancel_reason = ""
            self._reports.clear()
            self._recovering.clear()
            self._saving_since.clear()
            self.awaits_rows.clear()
            self._progressed_at = now
            self._began_at, self._due_since = now, inf
            self.proposer = proposer
        self._ring = ring

    def up(self, node: NodeId, boot: BootId) -> None:
        """Note that a node is reachable."""
        self._peers[node] = _Peer(boot)

    def down(self, node: NodeId, now: float) -> None:
        """Note that a node is no longer reachable."""
        if node in self._peers and self._peers[node].away_since is None:
            self._peers[node].away_since = now

    def progress(
        self, epoch: int, node: NodeId, boot: BootId, unsynced: int, *, recovering: int, now: float
    ) -> None:
        """Note how many partitions a member still has to pull for the target, and to recover."""
        if self._ring is None or epoch != self._ring.epoch:
            return
        if (self._reports.get(node), self._recovering.get(node)) != ((boot, unsynced), recovering):
            self._progressed_at = now
        self._reports[node] = (boot, unsynced)
        self._recovering[node] = recovering

    def stalled_s(self, now: float) -> float:
        """Return the time since any member last reported progress in this change."""
        return now - self._progressed_at

    def note_saving(self, node: NodeId, now: float, *, is_saving: bool) -> None:
        """Note whether a target member has pulled all its replicas but is still saving them."""
        if is_saving:
            self._saving_since.setdefault(node, now)
        else:
            self._saving_since.pop(node, None)

    def waits_for_disks(self, now: float) -> tuple[NodeId, ...]:
        """Return the reachable target members whose disks are delaying the change."""
        slow = (node for node, since in self._saving_since.items() if now - since >= SAVING_S)
        return tuple(sorted(filter(self._is_reachable, slow)))

    def waits_for_rows(self) -> tuple[NodeId, ...]:
        """Return the target members that wait for the rows of an ordered database."""
        return tuple(sorted(node for node, waits in self.awaits_rows.items() if waits))

    def unsynced(self) -> dict[NodeId, int]:
        """Return how many partitions each target member still has to pull.

        The value is `NOT_REPORTED` for a member that has not reported in its current boot.
        """
        target = () if self._ring is None else self._ring.target
        return {each.id: 0 if each.is_void else self._missing(each.id) for each in target}

    def _missing(self, node: NodeId) -> int:
        """Return how many partitions a node lacks in its current boot, or `NOT_REPORTED`."""
        boot, unsynced = self._reports.get(node, (0, NOT_REPORTED))
        known = self._peers.get(node)
        return NOT_REPORTED if known is not None and boot < known.boot else unsynced

    def waits_for(self) -> tuple[NodeId, ...]:
        """Return the unreachable nodes that must come back before the change can finish.

        While any target member lacks replicas, all current members except removed ones are needed,
        because a replica is pulled from each of its owners. A joining node is needed only while it
        lacks replicas itself.
        """
        ring, unsynced = self._ring, self.unsynced()
        if ring is None or not any(unsynced.values()):
            return ()
        needed = {each.owner_id for each in ring.members}.difference(ring.removed)
        needed.update(node for node, left in unsynced.items() if left)
        return tuple(sorted(node for node in needed if not self._is_reachable(node)))

    def describe(self) -> StateTable:
        """Describe each current or target member, and its progress in the change."""
        nodes = sorted(each.id for each in self._ring.everyone()) if self._ring else []
        left = {node: count for node, count in self.unsynced().items() if count != NOT_REPORTED}
        rows = (
            {
                "member": node,
                "reachable": self._is_reachable(node),
                "partitions_left": left.get(node),
                "waits_for_disk": node in self._saving_since,
            }
            for node in nodes
        )
        return StateTable.of(rows, len(nodes))

    def _is_reachable(self, node: NodeId) -> bool:
        known = self._peers.get(node)
        return known is not None and known.away_since is None

    def _has_timed_out(self, node: NodeId, now: float) -> bool:
        """Return whether a node has been unreachable for `AWAY_S` during this ring change.

        A node that was never reachable counts as unreachable since the change began.
        """
        known = self._peers.get(node)
        since = self._began_at if known is None else known.away_since
        return since is not None and now - max(since, self._began_at) >= AWAY_S

    def driver(self, now: float) -> NodeId:
        """Return the change driver; empty if there is no change, or no driver is known for it."""
        ring = self._ring
        if ring is None or not ring.is_changing:
            return ""
        return (
            self._fallback_driver(ring)
            if self._has_timed_out(self.proposer, now)
            else self.proposer
        )

    def _fallback_driver(self, ring: RingSpec) -> NodeId:
        """Return the lowest id among reachable members that are not removed; empty if none."""
        # Void members are candidates too, because a void member may be running and may be the only
        # node that cannot reach the driver.
        holders = (each.id for each in ring.members if each.owner_id not in ring.removed)
        return min(filter(self._is_reachable, holders), default="")

    def next_ring(self, now: float) -> RingSpec | None:
        """Return the ring that ends the change if this node should propose it now, else None."""
        ring = self._ring
        if ring is None or not ring.is_changing:
            return None
        if self._own not in (driver := self.driver(now), self._fallback_driver(ring)):
            return None
        ending = self._final_ring(ring, now)
        self._due_since = inf if ending is None else min(self._due_since, now)
        return ending if driver == self._own or now - self._due_since >= AWAY_S else None

    def _final_ring(self, ring: RingSpec, now: float) -> RingSpec | None:
        """Return the ring that cancels or finishes the change; None if the change must continue."""
        watched = {each.id for each in ring.target if not each.is_void}
        is_about_absence = any(each.is_void or each.id in ring.void for each in ring.target)
        if not is_about_absence:  # watch only joining nodes
            watched.difference_update(each.id for each in ring.members)
        elif any(now - since >= STUCK_DISK_S for since in self._saving_since.values()):
            return self.cancel(ring, f"a disk did not save its replicas within {STUCK_DISK_S:g} s")
        if away := sorted(node for node in watched if self._has_timed_out(node, now)):
            return self.cancel(ring, f"{', '.join(away)} could not be reached for {AWAY_S:g} s")
        if not any(self.unsynced().values()):
            return finish(ring)
        if self._needs_removed(ring, now):
            return self.cancel(ring, "a restarted member needs writes from a node being removed")
        return None

    def cancel(self, ring: RingSpec, reason: str) -> RingSpec:
        """Return the ring that cancels a change, and remember the reason."""
        self.cancel_reason = reason
        return cancel(ring)

    def _needs_removed(self, ring: RingSpec, now: float) -> bool:
        """Return whether a member's recovery has stalled for lack of a node being removed."""
        return (
            not ring.loss
            and any(each.id in ring.removed for each in ring.members)
            and any(self._recovering.values())
            and self.stalled_s(now) >= STALLED_S
            and not self.waits_for()
        )
