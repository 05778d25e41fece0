"""Decides when to compare replicas with which peer.

`interval_s` is the longest gap between two comparisons of a pair. In each pair the node with the
lower id begins, after three quarters of that gap. The node with the higher id begins only if no
comparison has reached it for the whole gap. So each pair compares once, and if either node fails to
begin, the other one does.

Some events make a comparison due sooner, down to a sixteenth of the gap: a peer becomes reachable,
differences were found, a session failed or left something out, or partitions are marked because a
write to the peer is known to be missing. After that the gap doubles with every comparison that
finds nothing to repair. It also doubles if there is no memory for the missing records, since
comparing sooner would not free any.

Marks are kept, as partition numbers, until a later comparison begins.

If this node has hints for a peer, it replays these first, as far as the longest gap allows. Doing
both at once would send the same records twice, just when the peer is furthest behind.

While more is being written to this node than it holds, comparisons are postponed, up to
`BURST_GAPS` times the longest gap. Digests cost most then, and most records that differ are
overwritten before they are repaired. The same limit applies while a large message to or from the
peer is in transit: a comparison would find its records missing, and send them again.

Replicas that were equal stay so until one of them changes. So after a comparison that found all
roots equal, each of the two nodes only checks its own sum of them, for all such peers at once.
While the sum is the same, a check counts as a comparison. A node whose sum has changed begins the
next comparison in time, whichever id it has. Each check leaves out the peer whose last session is
the oldest, so that nothing depends on the other node's checks for ever. An idle node thus takes
part in as many sessions in a cluster of any size.

Only a few sessions run at the same time. Further ones wait, and the one that has been due longest
begins first.

This module does no I/O and reads no clock.
"""

import math
import random
from collections.abc import Callable, Iterable, Mapping
from typing import Final

import attrs

from cluster.core.anti_entropy.comparison import COMPARED
from cluster.core.backoff import ExponentialBackoff
from cluster.core.progress import STALL_S
from cluster.core.values import BootId, NodeId

SESSIONS_MAX: Final = 2
"""Most peers to compare with at the same time."""
SHORTEST: Final = 1 / 16
"""Shortest gap, as a part of the longest."""
LOWER_STARTS: Final = 0.75
"""The part of the longest gap after which the node with the lower id of a pair begins."""
HIGHER_STARTS: Final = 0.85
"""The same for the node with the higher id, if the other one may not know of a change. That leaves
time for a session of the other one to end first, and for the repair to end within the gap."""
CHECK_EVERY: Final = 0.5
"""Time between two checks of the own sums, as a part of the longest gap."""
CHECK_PEERS_MIN: Final = 3
"""With fewer peers, checks would cost as much as the comparisons that they save."""
SPREAD: Final = 0.1
"""The part by which gaps are shortened at random, so that not all comparisons begin together."""
BURST_GAPS: Final = 3
"""How many times longer a gap may be during a burst of writes."""


@attrs.define
class _ComparedPeer:
    """The state of comparisons with one reachable peer."""

    boot: BootId
    gap_s: float
    due_at: float
    compared_at: float
    """When the last comparison ended, or a check has counted as one."""
    session_at: float
    """When the last comparison ended."""
    root: int | None = None
    """The sum of the roots that both had then; None if they differed, or may differ by now."""
    marked: dict[int, None] = attrs.field(factory=dict)
    in_session: bool = False
    forced: bool = False
    failures: int = 0
    progress_at: float = -math.inf
    """When a large message to or from the peer last made progress."""


class RepairSchedule:
    """When to compare with each peer. Times are seconds on the node's clock.

    Attributes:
        in_burst: whether more is being written to this node than it holds.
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
            interval_s: the longest gap between two comparisons of a pair.
            rng: spreads the comparisons in time.
            hinted: whether hints for a peer wait to be replayed.
            patient: whether a peer that is back gets hints, from any node, so that its comparison
                can wait.
        """
        self._node_id: Final = node_id
        self._interval_s: Final = interval_s
        self._shortest_s: Final = interval_s * SHORTEST
        self._backoff: Final = ExponentialBackoff(self._shortest_s, interval_s)
        self._rng: Final = rng
        self._hinted: Final = hinted
        self._patient: Final = patient
        self._late_at = -math.inf
        """When this node last noticed that it had been paused."""
        self._was_full = False
        """Whether all sessions were in use after the last `begin`, so that others had to wait."""
        self._checked_at = -math.inf
        self._peers: dict[NodeId, _ComparedPeer] = {}
        self._marks_of_unreachable: dict[NodeId, dict[int, None]] = {}
        """Marks of unreachable peers."""
        self.in_burst = False
        self.marks = 0

    # ------------------------------------------------------------------ peers

    def peer_up(self, node: NodeId, boot: BootId, now: float) -> None:
        """Note that a peer is reachable. Compare with it soon, as it may have missed writes."""
        marked = self._marks_of_unreachable.pop(node, {})
        soon_s = self._shortest_s if marked else self._first_pause_s(node)
        self._peers[node] = _ComparedPeer(boot, soon_s, now + soon_s, now, now, marked=marked)

    def peer_down(self, node: NodeId) -> None:
        """Note that a peer is unreachable; its marks are kept."""
        peer = self._peers.pop(node, None)
        if peer is not None and peer.marked:
            self._marks_of_unreachable[node] = peer.marked

    def progressed(self, node: NodeId, now: float) -> None:
        """Note that a large message to or from a peer is making progress."""
        if (peer := self._peers.get(node)) is not None:
            peer.progress_at = now

    def keep(self, members: Iterable[NodeId]) -> None:
        """Note a new ring. Unreachable nodes that are not in `members` lose their marks."""
        for peer in self._peers.values():
            peer.root = None  # the two may share other partitions now
        for node in self._marks_of_unreachable.keys() - set(members):
            del self._marks_of_unreachable[node]

    def reset(self) -> None:
        """Treat all peers as unreachable until `peer_up` is called for them."""
        for node in list(self._peers):
            self.peer_down(node)

    def boot_of(self, node: NodeId) -> BootId | None:
        """Return the boot in which a peer is reachable; None if it is unreachable."""
        peer = self._peers.get(node)
        return None if peer is None else peer.boot

    def peers(self) -> list[NodeId]:
        """Return the reachable peers."""
        return list(self._peers)

    # ------------------------------------------------------------------ what makes it sooner

    def mark(self, node: NodeId, partitions: Iterable[int], now: float) -> None:
        """Note that a peer lacks writes in these partitions."""
        peer = self._peers.get(node)
        marked = self._marks_of_unreachable.setdefault(node, {}) if peer is None else peer.marked
        before = len(marked)
        marked.update(dict.fromkeys(partitions))
        self.marks += len(marked) - before
        if peer is not None and len(marked) > before:
            peer.due_at = min(peer.due_at, now + self._shortest_s)

    def force(self, node: NodeId, now: float) -> bool:
        """Make the comparison with a peer due now; False if the peer is unreachable."""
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
        self._was_full = under_way + len(begun) >= SESSIONS_MAX
        return begun

    def ended(
        self, node: NodeId, marked: Iterable[int], now: float, outcome: str, root: int | None = None
    ) -> None:
        """Note that a session that this node began has ended.

        Args:
            node: the peer.
            marked: the partitions that `begin` returned for it. They stay marked if the comparison
                failed.
            now: seconds on the node's clock.
            outcome: how the session ended, such as `clean`; see `comparison.SessionResult`.
            root: the sum of the roots, if all were equal and the peer checks its own as often.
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
        """Note that a peer has reported a comparison with this node, which the peer began."""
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
        """When to call `begin` next; None without peers, or while all sessions are in use."""
        waiting = [peer.due_at for peer in self._peers.values() if not peer.in_session]
        if not waiting or len(self._peers) - len(waiting) >= SESSIONS_MAX:
            return None
        return min(waiting)

    def longest_gap_s(self, now: float) -> float:
        """Return the longest time since the last comparison with any reachable peer, in seconds."""
        return max((now - peer.compared_at for peer in self._peers.values()), default=0.0)

    # ------------------------------------------------------------------ checks

    @property
    def check_at(self) -> float | None:
        """When to call `begin_check` next; None while it has nothing to check."""
        times = [peer.compared_at for peer in self._peers.values() if peer.root is not None]
        if len(self._peers) < CHECK_PEERS_MIN or not times:
            return None
        return max(min(times), self._checked_at) + CHECK_EVERY * self._interval_s

    def begin_check(self, now: float) -> list[NodeId]:
        """Return the peers whose sums of roots are to be checked now; none if no check is due."""
        check_at = self.check_at
        if check_at is None or now < check_at:
            return []
        self._checked_at = now
        equal = {node: peer for node, peer in self._peers.items() if peer.root is not None}
        oldest = _oldest(equal)
        return [node for node in equal if node != oldest]

    def checked(self, nodes: Iterable[NodeId], sums: Mapping[NodeId, int]) -> None:
        """Postpone the comparisons with those peers of `begin_check` whose sums are the same."""
        for node in nodes:
            peer = self._peers[node]
            if sums.get(node) != peer.root:
                peer.root = None
            elif not (peer.marked or peer.forced or peer.in_session):
                peer.compared_at, peer.gap_s = self._checked_at, self._interval_s
                self._set_due(node, peer, self._checked_at)

    # ------------------------------------------------------------------ gaps

    def _notice_pause(self, now: float) -> None:
        """If this node was paused, postpone all comparisons: other nodes replay hints to it now.

        This happens at most once in two intervals, so that a node that is always late still
        compares.
        """
        wake_at = self.wake_at
        late = not self._was_full and wake_at is not None and now - wake_at > self._shortest_s
        if self._patient and late and now - self._late_at > 2 * self._interval_s:
            self._late_at = now
            for node, peer in self._peers.items():
                if not peer.forced:
                    peer.compared_at, peer.due_at = now, now + self._longest_s(node)

    def _postpone(self, node: NodeId, peer: _ComparedPeer, now: float) -> bool:
        """Postpone a comparison for hints, a burst or a transfer; returns whether it was.

        Replayed hints, or most writes of a burst, make the comparison unnecessary.
        """
        latest = peer.compared_at + self._interval_s
        puts_off = self._hinted(node)
        if (self.in_burst and not peer.marked) or now < peer.progress_at + STALL_S:
            puts_off = True
            latest = peer.compared_at + BURST_GAPS * self._longest_s(node)
        if peer.forced or now >= latest or not puts_off:
            return False
        peer.due_at = min(now + self._shortest_s, latest)
        return True

    def _longest_s(self, node: NodeId) -> float:
        starts = self._node_id < node
        return self._interval_s * (LOWER_STARTS if starts else 1.0)

    def _first_pause_s(self, node: NodeId) -> float:
        """Return the time until the first comparison, which the lower id of a pair begins."""
        starts = self._node_id < node and not self._patient
        return self._shortest_s if starts else self._longest_s(node)

    def _set_due(self, node: NodeId, peer: _ComparedPeer, now: float) -> None:
        """Set when the next comparison with a peer is due; the lower id of a pair comes first."""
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
    """Return the peer whose last session is the oldest."""
    return min(peers, key=lambda node: peers[node].session_at)
