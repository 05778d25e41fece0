"""Decides when to compare replicas with each peer.

`interval_s` is the normal maximum gap between two comparisons of a pair. The node with the lower id
starts one after three quarters of that time. The other node starts one only if none has happened by
the end of the interval. This avoids duplicate work, without relying on one node alone.

The gap shrinks, to as little as a sixteenth of the interval, when a session repairs records, leaves
work unfinished or fails. It also shrinks when partitions are *marked* because the peer may have
missed a write and, if hints are disabled, when a peer becomes reachable. The gap doubles with each
comparison that repairs nothing. It also doubles if a node has no memory for the missing records,
since comparing sooner would not help. A mark is cleared only when this node starts a comparison
after the mark was set, and completes it.

Unless it is forced, a due comparison is postponed in three cases:

* Hints for the peer are waiting, for up to one interval. Comparing during their replay would send
  the same records twice, just when the peer is furthest behind.
* This node is in a write *burst* and the peer has no marks, for up to `BURST_GAPS` intervals.
  Digests cost most then, and most differing records would be overwritten before their repair.
* A large message to or from the peer is in transit, with the same limit. A comparison would find
  its records missing and send them again.

Equal replicas stay equal until one of them changes. So once a comparison has found all roots equal,
each node only *checks* its own sum of those roots, for all such peers at once. An unchanged sum
counts as a comparison. A node whose sum has changed starts the next comparison, whatever its id.
Each check skips the peer with the oldest session, so that no pair relies on checks forever. With
checks, the number of sessions of an idle node is independent of the cluster size.

At most `SESSIONS_MAX` sessions run at once, and the most overdue peer goes first. This module does
no I/O and reads no clock.
"""

import math
import random
from collections.abc import Callable, Iterable, Mapping
from typing import Final

import attrs

from cluster.core.anti_entropy.comparison import COMPARED
from cluster.core.backoff import ExponentialBackoff
from cluster.core.evidence import Field
from cluster.core.progress import STALL_S
from cluster.core.snapshot import StateSnapshot, StateTable
from cluster.core.types import BootId, NodeId

SESSIONS_MAX: Final = 2
"""Maximum number of concurrent sessions that this node starts."""
SHORTEST: Final = 1 / 16
"""The shortest gap, as a fraction of the interval."""
LOWER_STARTS: Final = 0.75
"""The fraction of the interval after which the node with the lower id starts a comparison."""
HIGHER_STARTS: Final = 0.85
"""Like `LOWER_STARTS`, for the node with the higher id, if all roots were last found equal.
That node cannot wait for its peer, because the peer's checks only detect the peer's own changes.
The value lets the peer's session finish first, but leaves time to repair within the interval."""
CHECK_EVERY: Final = 0.5
"""Time between two checks of the local root sums, as a fraction of the interval."""
CHECK_PEERS_MIN: Final = 3
"""Minimum number of peers for checks. With fewer, checks would cost as much as they save."""
SPREAD: Final = 0.1
"""Jitter: the node with the lower id shortens its gaps by up to this fraction, so that comparisons
do not start together."""
BURST_GAPS: Final = 3
"""The factor by which a write burst or a large transfer may stretch the longest gap."""


@attrs.define
class _ComparedPeer:
    """The state of comparisons with one reachable peer."""

    boot: BootId
    gap_s: float
    due_at: float
    compared_at: float
    """When the current gap began: at a comparison, a check, `peer_up` or a pause of this node."""
    session_at: float
    """When the last comparison was completed, not counting checks. Starts as the `peer_up` time."""
    root: int | None = None
    """The root sum that both nodes had at `session_at`, or None if checks cannot rely on one."""
    marked: dict[int, None] = attrs.field(factory=dict)
    in_session: bool = False
    forced: bool = False
    failures: int = 0
    progress_at: float = -math.inf
    """When a large message to or from the peer last made progress."""


class RepairSchedule:
    """When to compare with each peer. Times are seconds on the node's clock.

    Attributes:
        in_burst: whether more keys changed in the last few seconds than this node has records.
        marks: number of partitions marked so far.
    """

    def __init__(
        self,
        node_id: NodeId,
        interval_s: float,
        rng: random.Random,
        hinted: Callable[[NodeId], bool] = lambda _: False,
        *,
        patient: bool = False,
    ) -> None:
        """Start without peers.

        Args:
            node_id: this node.
            interval_s: the normal maximum gap between two comparisons of a pair.
            rng: the source of jitter.
            hinted: returns whether this node has hints for a peer.
            patient: whether hints are enabled, so that a returning peer needs no early comparison.
        """
        self._node_id: Final = node_id
        self._interval_s: Final = interval_s
        self._shortest_s: Final = interval_s * SHORTEST
        self._backoff: Final = ExponentialBackoff(self._shortest_s, interval_s)
        self._rng: Final = rng
        self._hinted: Final = hinted
        self._patient: Final = patient
        self._paused_at = -math.inf
        """When this node last noticed that it had been paused."""
        self._was_at_limit = False
        """Whether the last `begin` hit `SESSIONS_MAX`. If so, a delay does not imply a pause."""
        self._checked_at = -math.inf
        self._peers: dict[NodeId, _ComparedPeer] = {}
        self._marks_of_unreachable: dict[NodeId, dict[int, None]] = {}
        self.in_burst = False
        self.marks = 0

    # ------------------------------------------------------------------ peers

    def peer_up(self, node: NodeId, boot: BootId, now: float) -> None:
        """Add a reachable peer and schedule its first comparison, early if it has marks."""
        marked = self._marks_of_unreachable.pop(node, {})
        soon_s = self._shortest_s if marked else self._first_delay_s(node)
        self._peers[node] = _ComparedPeer(boot, soon_s, now + soon_s, now, now, marked=marked)

    def peer_down(self, node: NodeId) -> None:
        """Remove an unreachable peer, but keep its marks."""
        peer = self._peers.pop(node, None)
        if peer is not None and peer.marked:
            self._marks_of_unreachable[node] = peer.marked

    def progressed(self, node: NodeId, now: float) -> None:
        """Note that a large message to or from a peer is making progress."""
        if (peer := self._peers.get(node)) is not None:
            peer.progress_at = now

    def keep(self, members: Iterable[NodeId]) -> None:
        """After a ring change, forget all root sums, and the marks of unreachable non-members."""
        for peer in self._peers.values():
            peer.root = None  # the shared partitions may have changed
        for node in self._marks_of_unreachable.keys() - set(members):
            del self._marks_of_unreachable[node]

    def reset(self) -> None:
        """Treat all peers as unreachable until `peer_up` is called for them."""
        for node in list(self._peers):
            self.peer_down(node)

    def boot_of(self, node: NodeId) -> BootId | None:
        """Return a peer's boot id, or None if it is unreachable."""
        peer = self._peers.get(node)
        return None if peer is None else peer.boot

    def peers(self) -> list[NodeId]:
        """Return the reachable peers."""
        return list(self._peers)

    # ------------------------------------------------------------------ early comparisons

    def mark(self, node: NodeId, partitions: Iterable[int], now: float) -> None:
        """Mark partitions in which a peer may lack writes, and compare with it soon."""
        peer = self._peers.get(node)
        marked = self._marks_of_unreachable.setdefault(node, {}) if peer is None else peer.marked
        before = len(marked)
        marked.update(dict.fromkeys(partitions))
        self.marks += len(marked) - before
        if peer is not None and len(marked) > before:
            peer.due_at = min(peer.due_at, now + self._shortest_s)

    def force(self, node: NodeId, now: float) -> bool:
        """Make a peer's comparison due now. Return False if the peer is unreachable."""
        peer = self._peers.get(node)
        if peer is not None:
            peer.due_at = min(peer.due_at, now)
            peer.forced = True
        return peer is not None

    # ------------------------------------------------------------------ sessions

    def begin(self, now: float) -> list[tuple[NodeId, list[int]]]:
        """Return the peers to begin a session with now, and the partitions marked for each."""
        self._notice_pause(now)
        under_way = sum(peer.in_session for peer in self._peers.values())
        due = [
            (peer.due_at, node)
            for node, peer in self._peers.items()
            if peer.due_at <= now and not peer.in_session and not self._postpone(node, peer, now)
        ]
        begun: list[tuple[NodeId, list[int]]] = []
        for _, node in sorted(due)[: max(0, SESSIONS_MAX - under_way)]:
            peer = self._peers[node]
            peer.in_session = True
            peer.forced = False
            marked, peer.marked = peer.marked, {}
            begun.append((node, list(marked)))
        self._was_at_limit = under_way + len(begun) >= SESSIONS_MAX
        return begun

    def ended(
        self, node: NodeId, marked: Iterable[int], now: float, outcome: str, root: int | None = None
    ) -> None:
        """Record the end of a session that this node started, and schedule the next one.

        Args:
            node: the peer.
            marked: the partitions that `begin` returned for it. They stay marked if the comparison
                failed.
            now: seconds on the node's clock.
            outcome: how the session ended, such as `clean`; see `comparison.SessionResult`.
            root: the root sum, if all roots were equal and the peer uses the same interval.
        """
        peer = self._peers.get(node)
        compared = outcome in COMPARED
        if peer is None:
            if not compared:
                self._marks_of_unreachable.setdefault(node, {}).update(dict.fromkeys(marked))
            return
        peer.in_session = False
        peer.root = root
        if compared:
            peer.compared_at = now
            peer.session_at = now
            peer.failures = 0
            shorter = outcome in {"repaired", "partial"}
            peer.gap_s = self._shortest_s if shorter else peer.gap_s * 2
        else:
            peer.marked.update(dict.fromkeys(marked))
            peer.gap_s = self._backoff.pause_s(peer.failures)
            peer.failures += 1
        self._set_due(node, peer, now)

    def compared_by_peer(self, node: NodeId, now: float, root: int | None = None) -> None:
        """Record a comparison that the peer started and completed."""
        peer = self._peers.get(node)
        if peer is not None and not peer.in_session:
            peer.compared_at = now
            peer.failures = 0
            peer.gap_s = self._interval_s
            peer.session_at, peer.root = now, root
            if not peer.marked:
                self._set_due(node, peer, now)

    @property
    def wake_at(self) -> float | None:
        """When to call `begin` next; None if `SESSIONS_MAX` is reached or no peer is waiting."""
        waiting = [peer.due_at for peer in self._peers.values() if not peer.in_session]
        if not waiting or len(self._peers) - len(waiting) >= SESSIONS_MAX:
            return None
        return min(waiting)

    def longest_gap_s(self, now: float) -> float:
        """Return the longest time since the last comparison with any reachable peer, in seconds."""
        return max((now - peer.compared_at for peer in self._peers.values()), default=0.0)

    def describe(self, now: float) -> StateSnapshot:
        """Describe the next comparisons in order, after the unreachable peers that have marks."""
        nodes = sorted(self._peers, key=lambda node: self._peers[node].due_at)
        nodes = [*sorted(self._marks_of_unreachable), *nodes]
        facts = {"interval_s": self._interval_s, "write_burst": self.in_burst}
        return StateSnapshot.of(
            facts, peers=StateTable.of((self._row(x, now) for x in nodes), len(nodes))
        )

    def _row(self, node: NodeId, now: float) -> dict[str, Field]:
        peer = self._peers.get(node)
        state = "waiting for hints" if self._hinted(node) else "scheduled"
        if peer is None or peer.in_session:
            state = "comparing" if peer else "unreachable"
        return {
            "peer": node,
            "state": state,
            "next_in_s": max(0.0, peer.due_at - now) if peer and not peer.in_session else None,
            "waited_s": now - peer.compared_at if peer else None,
            "marked": len(peer.marked if peer else self._marks_of_unreachable[node]),
            "failures": peer.failures if peer else None,
        }

    # ------------------------------------------------------------------ checks

    @property
    def check_at(self) -> float | None:
        """When to call `begin_check` next; None if there are too few peers or no root sums."""
        times = [peer.compared_at for peer in self._peers.values() if peer.root is not None]
        if len(self._peers) < CHECK_PEERS_MIN or not times:
            return None
        return max(min(times), self._checked_at) + CHECK_EVERY * self._interval_s

    def begin_check(self, now: float) -> list[NodeId]:
        """Return the peers whose root sums are due for a check."""
        check_at = self.check_at
        if check_at is None or now < check_at:
            return []
        self._checked_at = now
        equal = {node: peer for node, peer in self._peers.items() if peer.root is not None}
        oldest = _oldest(equal)
        return [node for node in equal if node != oldest]

    def checked(self, nodes: Iterable[NodeId], sums: Mapping[NodeId, int]) -> None:
        """Postpone the comparisons with the checked peers whose root sums are unchanged."""
        for node in nodes:
            peer = self._peers[node]
            if sums.get(node) != peer.root:
                peer.root = None
            elif not (peer.marked or peer.forced or peer.in_session):
                peer.compared_at, peer.gap_s = self._checked_at, self._interval_s
                self._set_due(node, peer, self._checked_at)

    # ------------------------------------------------------------------ gaps

    def _notice_pause(self, now: float) -> None:
        """Postpone unforced comparisons if this node has just been paused.

        This lets peers replay their hints first, so it applies only if hints are enabled. It
        happens at most once in two intervals, so that a node that is always late still compares.
        """
        wake_at = self.wake_at
        late = not self._was_at_limit and wake_at is not None and now - wake_at > self._shortest_s
        if self._patient and late and now - self._paused_at > 2 * self._interval_s:
            self._paused_at = now
            for node, peer in self._peers.items():
                if not peer.forced:
                    peer.compared_at, peer.due_at = now, now + self._longest_s(node)

    def _postpone(self, node: NodeId, peer: _ComparedPeer, now: float) -> bool:
        """Postpone a comparison for hints, a burst or a transfer. Return True if postponed."""
        latest = peer.compared_at + self._interval_s
        should_wait = self._hinted(node)
        if (self.in_burst and not peer.marked) or now < peer.progress_at + STALL_S:
            should_wait = True
            latest = peer.compared_at + BURST_GAPS * self._longest_s(node)
        if peer.forced or now >= latest or not should_wait:
            return False
        peer.due_at = min(now + self._shortest_s, latest)
        return True

    def _longest_s(self, node: NodeId) -> float:
        starts = self._node_id < node
        return self._interval_s * (LOWER_STARTS if starts else 1.0)

    def _first_delay_s(self, node: NodeId) -> float:
        """Return the delay before the first comparison with a peer.

        The delay is short if hints are disabled and this node has the lower id.
        """
        starts = self._node_id < node and not self._patient
        return self._shortest_s if starts else self._longest_s(node)

    def _set_due(self, node: NodeId, peer: _ComparedPeer, now: float) -> None:
        """Schedule the next comparison with a peer. The node with the lower id goes first."""
        if peer.marked:
            peer.due_at = now + self._shortest_s
            return
        peer.gap_s = min(peer.gap_s, self._longest_s(node))
        if self._node_id < node:
            peer.due_at = now + peer.gap_s * (1.0 - SPREAD * self._rng.random())
        elif peer.root is None:
            peer.due_at = now + peer.gap_s
        else:
            peer.due_at = now + min(peer.gap_s, HIGHER_STARTS * self._interval_s)


def _oldest(peers: Mapping[NodeId, _ComparedPeer]) -> NodeId:
    return min(peers, key=lambda node: peers[node].session_at)
