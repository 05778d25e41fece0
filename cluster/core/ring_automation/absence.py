"""Decides when to exclude an absent member (make it *void*), and when that member returns.

Invariant: excluding or readmitting a member loses no write acknowledged by a quorum and resurrects
no deleted key, even if the member is still running. Timers and sizes only decide when to ask.

Example: n3 is down, so n1 and n2 cannot purge tombstones. After these have exceeded their budget
for 60 s, n1 requests a ring change that replaces n3 with the placeholder `void:n3`. n1 and n2 pull
from each other and resume purging. When n3 starts again, it adopts that ring, drops its replicas
and requests its return. One ring decision restores its name, and it recovers as after a restart.

docs/protocol/absence.md lists the conditions. The argument uses n owners and a majority of W.

**No write is lost.** After the change, every remaining owner has all earlier writes. A placeholder
acknowledges nothing, so each later write is at W of them. The returning member has thus missed
writes but forgotten none. It can recover from a single voting owner, which also has everything
written at ALL. Its empty replicas count as whole, so after a full stop they form a majority with
the disk of one of two other owners. This holds only if it was confirmed in the ring in which it was
void. Otherwise an earlier boot may have returned and voted, and it recovers as after a disk loss.

**No deleted key returns.** The member's old replicas belong to an earlier table, so any later ring
makes it drop them, even if it missed the ring in which it was void. However, owners that have not
heard of its return still purge without it. A write that reached them in their ring, and is resent
to the member in the next, could outlive its tombstone. A recovering replica therefore accepts no
writes until n - W other owners have sent a message in its ring. They cannot all be returning too,
so one of them has left the earlier ring, where no further purge can then be proven.
"""

from collections.abc import Collection, Mapping
from collections.abc import Set as AbstractSet
from typing import Final, TypeAlias

import attrs

from cluster.core.anti_entropy.schedule import BURST_GAPS
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import VOID_ID_CHARS_MAX, RingMember
from cluster.core.ring.waiting import is_in_pause, too_small_text
from cluster.core.ring_keeper.change_driver import AWAY_S
from cluster.core.types import BootId, NodeId
from cluster.core.values import quorum

LONG_AWAY_S: Final = 60.0
"""How long markers must exceed their budget before a member becomes void. A purge takes longer than
this anyway, and a restart takes less."""

SYNC_INTERVALS_MIN: Final = BURST_GAPS + 1
"""The minimum of that wait in sync intervals. A healthy member is compared within this time."""

COMPARED_MIN: Final = 0.5
"""A member whose comparisons add up to this fraction of all leaves is not blocking purges."""

OTHERS_COMPARED_MIN: Final = 2.0
"""Full comparisons required with every other member during that wait. The margin avoids blaming a
member when all comparisons are slow, or when this node is at fault."""

LOOP_RESTARTS: Final = 3
"""This many restarts without a steady boot count as a crash loop. Maintenance may take two."""

STEADY_S: Final = 120.0
"""How long a boot must run with all its replicas to be steady, so that retired registers can be
purged."""


@attrs.frozen
class BeginChange:
    """A request to begin a change to `target`, without waiting for the `removed` members."""

    target: tuple[RingMember, ...]
    removed: tuple[NodeId, ...]


@attrs.frozen
class EndChange:
    """A request to cancel the change in progress, with a reason for the log."""

    reason: str


@attrs.frozen
class Return:
    """A request to reinstate this void node in place of its placeholder."""


Due: TypeAlias = BeginChange | EndChange | Return | None


@attrs.frozen(kw_only=True)
class Observation:
    """The state of the cluster as one node sees it now.

    Attributes:
        now_s: the time on this node's clock.
        wall_ms: this node's wall clock.
        boots: the latest known boot of each node.
        reachable: the reachable nodes, including this one.
        suspected: the nodes that no member can reach, but that may still refute the suspicion.
        lost: the nodes that count as dead.
        lacking: how many replicas each node still has to pull. Unlisted nodes lack none.
        is_recovering: whether any local replica cannot vote.
        compared: a running total of comparisons with each node that shares partitions with this
            one. Each comparison adds the fraction of leaves that it found equal.
        marker_bytes: memory used by local tombstones, expiry markers and retired registers.
        baseline_bytes: for each node in `compared`, `marker_bytes` as recorded at its latest
            comparison, or at the end of this node's recovery if that was later.
        is_full: whether this node has recently refused a write for lack of memory.
        is_disk_behind: whether this node's journal lags so much that comparisons would not count.
        is_too_small: whether this node is undersized and has recently refused records.
        needing_void: the nodes that ask the void members to skip their pause.
        is_degraded: whether most peers answer this node late or not at all, in which case missing
            comparisons are its own fault.
        is_hasty: whether to exclude lost members immediately. Only simulations set this.
    """

    now_s: float
    wall_ms: int
    boots: Mapping[NodeId, BootId]
    reachable: AbstractSet[NodeId]
    suspected: AbstractSet[NodeId]
    lost: AbstractSet[NodeId]
    lacking: Mapping[NodeId, int]
    is_recovering: bool = False
    compared: Mapping[NodeId, float]
    marker_bytes: int
    baseline_bytes: Mapping[NodeId, int]
    is_full: bool = False
    is_disk_behind: bool = False
    is_too_small: bool = False
    needing_void: AbstractSet[NodeId] = frozenset()
    is_degraded: bool = False
    is_hasty: bool = False

    def is_whole(self, node: NodeId) -> bool:
        """Return whether a node is reachable and has all its replicas."""
        return node in self.reachable and not self.lacking.get(node)


@attrs.define
class _Peer:
    """Tracks whether another owner is blocking purges.

    Attributes:
        usual_bytes: the lowest marker memory since the peer was last compared, capped at the marker
            limit if this node has been full since.
        compared: the peer's `Observation.compared` at that comparison.
        pressed: the observation at which markers went over budget; None while they are within it.
        boot: the peer's last known boot; 0 if unknown.
        restarts: number of restarts since its last steady boot.
        whole_since_s: when that boot became reachable with all its replicas.
        lacking: how many replicas it still had to pull at the last observation.
    """

    usual_bytes: float
    compared: float = 0.0
    pressed: Observation | None = None
    boot: BootId = 0
    restarts: int = 0
    whole_since_s: float = 0.0
    lacking: int = 0

    @property
    def is_looping(self) -> bool:
        """Whether the peer restarts too often for its comparisons and pulls to achieve anything."""
        return self.restarts >= LOOP_RESTARTS

    def follow(self, node: NodeId, seen: Observation) -> None:
        """Update the peer's restart count and comparison progress from an observation."""
        self._count_restarts(node, seen)
        self.lacking = seen.lacking.get(node, 0)
        compared = seen.compared[node]
        if compared >= self.compared + COMPARED_MIN and not self.is_looping:
            self.usual_bytes = seen.baseline_bytes[node]
            self.compared = compared
            self.pressed = None
        self.usual_bytes = min(self.usual_bytes, seen.marker_bytes)
        # The running total is reset when a void member returns.
        self.compared = min(self.compared, compared)

    def _count_restarts(self, node: NodeId, seen: Observation) -> None:
        boot = seen.boots.get(node, 0)
        if self.boot and boot > self.boot:
            self.restarts += 1
        if boot != self.boot or not seen.is_whole(node):
            self.whole_since_s = seen.now_s
        elif seen.now_s - self.whole_since_s >= STEADY_S:
            self.restarts = 0
        self.boot = boot


class AbsenceWatch:
    """Monitors one node's comparisons, and decides which ring request is due."""

    def __init__(
        self,
        own: NodeId,
        marker_bytes_max: float,
        sync_interval_s: float,
        *,
        has_memory_limit: bool,
    ) -> None:
        """Set the limits.

        Args:
            own: this node.
            marker_bytes_max: the value of `--tombstone-bytes-max`; infinity disables exclusion.
            sync_interval_s: the value of `--sync-interval`.
            has_memory_limit: whether markers beyond `marker_bytes_max` displace values.
        """
        self._own: Final = own
        self._marker_bytes_max: Final = marker_bytes_max
        self._has_memory_limit: Final = has_memory_limit
        self._patience_s: Final = max(LONG_AWAY_S, SYNC_INTERVALS_MIN * sync_interval_s)
        self._epoch = 0
        self._peers: dict[NodeId, _Peer] = {}
        self._needed_since_s: float | None = None
        """While this node is void, when it first saw that an owner is lost; None if none is."""

    def due(self, view: RingView, seen: Observation) -> Due:
        """Process an observation, and return the request that is due, if any."""
        self._follow(view, seen)
        if self._own in view.void:
            return Return() if self._may_return(view, seen) else None
        self._needed_since_s = None
        if self._own in view.removed:
            return None  # the node at the other end of a broken link asked first
        if view.is_changing and seen.is_too_small and not seen.is_whole(self._own):
            return EndChange(too_small_text(self._own))
        awaited = self._awaited(view, seen).difference(view.removed)
        change = change_without(view, view.void | awaited) if awaited else None
        if change is not None and view.is_changing:
            return EndChange(f"it cannot complete without {', '.join(sorted(awaited))}")
        holders = {each.id for each in view.members} - view.void - awaited
        if change is None or not all(map(seen.is_whole, holders)):
            return None
        return _with_renewed_pauses(change, awaited, seen.wall_ms)

    # ------------------------------------------------------------------ becoming void

    def _follow(self, view: RingView, seen: Observation) -> None:
        """Track, for each other owner, whether and since when markers are over budget."""
        # Restart the wait after a new ring, or when a peer's pulls make progress.
        starts_over = view.epoch != self._epoch or any(
            seen.lacking.get(node, 0) < peer.lacking and not peer.is_looping
            for node, peer in self._peers.items()
        )
        self._epoch = view.epoch
        # Markers that this node loads or pulls while recovering do not count as growth.
        nodes = (*seen.compared, *view.void) if not seen.is_recovering else ()
        self._peers = {
            node: self._peers.get(node) or _Peer(seen.baseline_bytes.get(node, seen.marker_bytes))
            for node in nodes
        }
        for node, peer in self._peers.items():
            if node not in seen.compared:  # a void node, which may return before any purge
                self._peers[node] = _Peer(min(peer.usual_bytes, seen.marker_bytes))
                continue
            peer.follow(node, seen)
            if seen.is_full:  # markers cannot grow on a full node, so any excess counts as growth
                peer.usual_bytes = min(peer.usual_bytes, self._marker_bytes_max)
            if not self._presses(peer.usual_bytes, seen.marker_bytes):
                peer.pressed = None
            elif peer.pressed is None or starts_over:
                peer.pressed = seen

    def _presses(self, usual_bytes: float, marker_bytes: int) -> bool:
        """Return whether markers are over budget, so that purging must resume.

        They are if they have grown by more than half their limit, or at all once they displace
        values.
        """
        takes_room = self._has_memory_limit and marker_bytes > self._marker_bytes_max
        return marker_bytes - usual_bytes > (0 if takes_room else self._marker_bytes_max / 2)

    def _awaited(self, view: RingView, seen: Observation) -> set[NodeId]:
        """Return the owners that block purging, provided that all others are being compared."""
        if seen.is_hasty:
            return {each.id for each in view.members if each.id in seen.lost} - view.void
        pressed = {
            node: peer.pressed
            for node, peer in self._peers.items()
            if peer.pressed is not None and seen.now_s - peer.pressed.now_s >= self._patience_s
        }
        if seen.is_degraded and not pressed.keys() <= seen.lost:
            return set()
        for node in seen.compared.keys() - pressed.keys():
            compared = (seen.compared[node] - at.compared.get(node, 0) for at in pressed.values())
            if any(each < OTHERS_COMPARED_MIN for each in compared):
                return set()
        return set(pressed) if len(pressed) < len(seen.compared) else set()

    # ------------------------------------------------------------------ ending the exclusion

    def _may_return(self, view: RingView, seen: Observation) -> bool:
        """Return whether quorums need this void node, or it is healthy and its pause is over."""
        own = view.member(self._own)
        assert own is not None, "it is a void member"
        holders = {each.id for each in view.members} - view.void
        is_needed = self._needed_for_s(view, seen) >= AWAY_S
        if view.is_changing or seen.is_disk_behind:
            return False
        has_broken_link = not holders <= seen.reachable | seen.suspected | seen.lost
        # The pause lets the other nodes purge. Skip it if one of them is impaired, as they cannot.
        must_pause = is_in_pause(own, seen.wall_ms) and holders.isdisjoint(seen.needing_void)
        has_waited = not (seen.is_degraded or must_pause)
        return is_needed or (has_waited and not has_broken_link)

    def _needed_for_s(self, view: RingView, seen: Observation) -> float:
        """Track and return how long an owner has been lost; 0 if none is."""
        members = {each.id for each in view.members}
        # An isolated node would consider all others lost, so require a majority.
        has_majority = len(members & seen.reachable) >= quorum(len(members))
        if not has_majority or seen.lost.isdisjoint(members - view.void):
            self._needed_since_s = None
            return 0.0
        if self._needed_since_s is None:
            self._needed_since_s = seen.now_s
        return seen.now_s - self._needed_since_s


def _with_renewed_pauses(change: BeginChange, failed: set[NodeId], wall_ms: int) -> BeginChange:
    """Restart the pause of the members that failed again during their previous pause."""
    target = tuple(
        attrs.evolve(each, pause_from_ms=wall_ms)
        if each.id in failed and is_in_pause(each, wall_ms)
        else each
        for each in change.target
    )
    return attrs.evolve(change, target=target)


def change_without(view: RingView, away: Collection[NodeId]) -> BeginChange | None:
    """Return the change after which exactly the `away` members are void.

    Returns None if the others are not a majority of the ring and of each partition's owners, or if
    an id is too long for a placeholder.
    """
    absent_owners = {each.owner_id for each in view.members if each.id in away}
    if len(view.members) - len(absent_owners) < quorum(len(view.members)):
        return None
    for owners in view.table.group_sets:
        if len(owners) - len(absent_owners.intersection(owners)) < view.quorum_size:
            return None
    if any(len(node) > VOID_ID_CHARS_MAX for node in away):
        return None
    target = tuple(attrs.evolve(each, is_void=each.id in away) for each in view.members)
    return BeginChange(target, tuple(sorted(away)))
