"""Decides which node drives a ring change, and when the change is finished or cancelled.

One node is the **change driver**: the node whose proposal has decided the change. That is the node
that was asked for it, unless another one has completed its proposal. If the driver is unreachable
for a while, it is the reachable member with the lowest id. Two drivers do no harm, since the ring
that they propose has to be decided, see `ring_consensus`. That member also steps in if the driver
does not act, since a restarted node has forgotten that it was the driver.

The driver finishes the change when every target member has reported, in its current boot, that it
has all its replicas, also on its disk if it has one. It cancels the change when a joining node has
been unreachable for `AWAY_S`. If the change makes a member void, that holds for every other member,
too, and for its disk: writes need all remaining owners of their key, though the one to be void may
be back. The same goes for a change by which a node of release 0.5.0 brings a void member back.
"""

from math import inf
from typing import Final

import attrs

from cluster.core.ring.decisions import cancel, finish
from cluster.core.ring.ring_spec import RingSpec
from cluster.core.values import BootId, NodeId

AWAY_S: Final = 10.0
"""Seconds that a node is unreachable before the others do without it: a restart is shorter."""

SAVING_S: Final = 2.0
"""Seconds that a target member may take to save its replicas before people are told of its disk."""

STUCK_DISK_S: Final = 30.0
"""Seconds after which such a disk ends a change that makes a member void."""

NOT_REPORTED: Final = -1
"""Stands for the number of missing partitions of a member that has not reported it."""


@attrs.define
class _Peer:
    boot: BootId
    away_since: float | None = None
    """Since when it is unreachable; None while it is reachable."""


class ChangeDriver:
    """The ring change under way, as one node sees it. Times are seconds on that node's clock."""

    def __init__(self, own: NodeId, boot: BootId) -> None:
        """Start without a ring."""
        self._own: Final = own
        self._peers: Final[dict[NodeId, _Peer]] = {own: _Peer(boot)}
        self._ring: RingSpec | None = None
        self.proposer: NodeId = ""
        """The node whose proposal has decided the change; empty if unknown."""
        self._began_at = 0.0
        self._due_since = inf
        """Since when the change could be ended."""
        self._told: Final[dict[NodeId, tuple[BootId, int]]] = {}
        """By target member: the boot of its last report, and the partitions that it lacked."""
        self._saving_since: Final[dict[NodeId, float]] = {}

    def enter(self, ring: RingSpec, proposer: NodeId, now: float) -> None:
        """Adopt a ring; `proposer` is the node that has decided the change that begins with it."""
        if self._ring is None or ring.epoch != self._ring.epoch:
            self._told.clear()
            self._saving_since.clear()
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

    def progress(self, epoch: int, node: NodeId, boot: BootId, unsynced: int) -> None:
        """Note how many partitions a target member still has to pull."""
        if self._ring is not None and epoch == self._ring.epoch:
            self._told[node] = (boot, unsynced)

    def note_saving(self, node: NodeId, now: float, *, is_saving: bool) -> None:
        """Note whether a target member has all its replicas, but not on its disk."""
        if is_saving:
            self._saving_since.setdefault(node, now)
        else:
            self._saving_since.pop(node, None)

    def waits_for_disks(self, now: float) -> tuple[NodeId, ...]:
        """The reachable target members whose disks hold up the change."""
        slow = (node for node, since in self._saving_since.items() if now - since >= SAVING_S)
        return tuple(sorted(filter(self._is_there, slow)))

    def unsynced(self) -> dict[NodeId, int]:
        """Partitions that each target member still has to pull, as reported in its current boot.

        `NOT_REPORTED` stands for a member that has not reported.
        """
        target = () if self._ring is None else self._ring.target
        return {each.id: 0 if each.is_void else self._left(each.id) for each in target}

    def _left(self, node: NodeId) -> int:
        """The partitions that a node still has to pull in its current boot, or `NOT_REPORTED`."""
        boot, unsynced = self._told.get(node, (0, NOT_REPORTED))
        known = self._peers.get(node)
        return NOT_REPORTED if known is not None and boot < known.boot else unsynced

    def waits_for(self) -> tuple[NodeId, ...]:
        """The unreachable nodes that have to come back before the change can finish.

        As long as any target member lacks replicas, all current members are needed, except removed
        ones: replicas are pulled from each of their owners. A joining node is needed only while it
        lacks replicas itself.
        """
        ring, unsynced = self._ring, self.unsynced()
        if ring is None or not any(unsynced.values()):
            return ()
        needed = {each.owner_id for each in ring.members}.difference(ring.removed)
        needed.update(node for node, left in unsynced.items() if left)
        return tuple(sorted(node for node in needed if not self._is_there(node)))

    def _is_there(self, node: NodeId) -> bool:
        known = self._peers.get(node)
        return known is not None and known.away_since is None

    def _is_gone(self, node: NodeId, now: float) -> bool:
        """Whether a node has been unreachable for `AWAY_S` during this ring change.

        One that was never reachable counts as unreachable since the change began.
        """
        known = self._peers.get(node)
        since = self._began_at if known is None else known.away_since
        return since is not None and now - max(since, self._began_at) >= AWAY_S

    def driver(self, now: float) -> NodeId:
        """The change driver; empty if no change is under way, or no member is reachable."""
        ring = self._ring
        if ring is None or not ring.is_changing:
            return ""
        return self._deputy(ring) if self._is_gone(self.proposer, now) else self.proposer

    def _deputy(self, ring: RingSpec) -> NodeId:
        """The reachable member with the lowest id, apart from removed ones; empty if none."""
        # A member that is or becomes void may run, and be the only one that misses the driver.
        holders = (each.id for each in ring.members if each.owner_id not in ring.removed)
        return min(filter(self._is_there, holders), default="")

    def next_ring(self, now: float) -> RingSpec | None:
        """The ring that ends the change, if it is time for this node to propose it; else None."""
        ring = self._ring
        if ring is None or not ring.is_changing:
            return None
        if self._own not in (driver := self.driver(now), self._deputy(ring)):
            return None
        ending = self._ending(ring, now)
        self._due_since = inf if ending is None else min(self._due_since, now)
        return ending if driver == self._own or now - self._due_since >= AWAY_S else None

    def _ending(self, ring: RingSpec, now: float) -> RingSpec | None:
        """The ring that cancels or finishes the change; None while the change has to go on."""
        watched = {each.id for each in ring.target if not each.is_void}
        is_about_absence = any(each.is_void or each.id in ring.void for each in ring.target)
        if not is_about_absence:  # watch only joining nodes
            watched.difference_update(each.id for each in ring.members)
        elif any(now - since >= STUCK_DISK_S for since in self._saving_since.values()):
            return cancel(ring)
        if any(self._is_gone(node, now) for node in watched):
            return cancel(ring)
        return None if any(self.unsynced().values()) else finish(ring)
