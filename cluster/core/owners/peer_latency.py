"""Tracks peer latency, and decides in which order to ask peers.

Each peer has a smoothed round-trip time, in which a new sample has a weight of 1/8 (Jacobson,
"Congestion Avoidance and Control", SIGCOMM 1988). Peers with similar latency take turns, which
spreads the read load. A peer that is far slower than the fastest one is *slow*, and is asked last.
It may be distant, busy or hung.

A peer that is never asked would stay slow forever, so a slow peer is occasionally asked in addition
to the required owners. That answer is only timed, and no read waits for it. The time spent waiting
for a missing answer counts as a lower bound for the latency, so a hung peer becomes slow after two
or three rounds even though it sends nothing.

While no peer is slow, peers to which this node is about to send missing records (`behind`) are
asked after the others, because their answers would differ and cost another round.

This module decides only the order. Other modules track which peers are reachable and how many are
needed.
"""

from collections.abc import Sequence
from math import inf
from typing import Final

import attrs

from cluster.core.types import NodeId

SHARE: Final = 1 / 8
"""Weight of a new sample in the smoothed round-trip time."""

SHARE_OF_SLOW: Final = 1 / 2
"""Weight of a new sample for a slow peer, which is sampled rarely."""

SLOW_FROM_S: Final = 0.01
SLOW_RATIO: Final = 3.0
SLOW_MARGIN_S: Final = 0.02
"""A peer becomes slow when its round-trip time exceeds 10 ms, and is either 3 times that of the
fastest peer or 20 ms longer. The margin separates distant regions."""

QUICK_BELOW: Final = 0.5
"""A slow peer counts as fast again below this fraction of both limits, which prevents flapping."""

MISSED_S: Final = 0.05
"""Minimum round-trip time to assume for an answer that has not arrived when a hedge is due."""

TRY_S: Final = 0.25
"""Interval between the extra requests that measure a slow peer again."""

FORGOTTEN_S: Final = 5.0
"""How long to wait for a late answer that is only being timed, before timing another instead."""

PERIOD_S: Final = 0.1
STREAM_READS: Final = 41
"""More reads than this in one period count as a stream. It is prime, so that streams that last one
period do not all end at the same peer."""


class Turns:
    """Rotates reads among equally fast peers.

    The turn normally advances with every read, but only once per period during a stream of reads. A
    peer that has just answered has warm CPU caches, and so answers more cheaply.
    """

    def __init__(self, stream_reads: int = STREAM_READS) -> None:
        self._stream_reads: Final = stream_reads
        self.current = 0
        """The turn of the last read; see `PeerLatency.order`."""
        self._period_end = -inf
        self._reads = 0
        """Number of reads in the current period."""
        self._turns_max = stream_reads

    def next(self, now: float) -> int:
        """Return the turn for a new read."""
        if now >= self._period_end:
            stream_goes_on = self._reads > self._stream_reads and now < self._period_end + PERIOD_S
            self._turns_max = 1 if stream_goes_on else self._stream_reads
            self._period_end, self._reads = now + PERIOD_S, 0
        self._reads += 1
        if self._reads <= self._turns_max:
            self.current += 1
        return self.current


@attrs.define(eq=False)
class _PeerTimes:
    """Timing data for one peer, in seconds on the node's clock."""

    round_trip_s: float
    tried_at: float = 0.0
    """When the peer was last asked despite being slow."""
    late_round: int = 0
    """A round that ended without the peer's answer; 0 if there is none."""
    late_since: float = 0.0
    """When the peer was asked in that round."""


class PeerLatency:
    """The round-trip times of one node's peers."""

    def __init__(self) -> None:
        self._peers: dict[NodeId, _PeerTimes] = {}
        self._slow: dict[NodeId, _PeerTimes] = {}
        self.behind: Final[set[NodeId]] = set()
        """Peers that are about to receive missing records. The sender maintains this set."""

    @property
    def any_slow(self) -> bool:
        """Whether any peer is slow, so that peers do not simply take turns."""
        return bool(self._slow)

    @property
    def slow(self) -> int:
        """Number of slow peers."""
        return len(self._slow)

    def round_trip_s(self, node: NodeId) -> float | None:
        """Return a peer's smoothed round-trip time; None if it has not been measured."""
        peer = self._peers.get(node)
        return None if peer is None else peer.round_trip_s

    # ------------------------------------------------------------------ timing

    def answered(self, node: NodeId, took_s: float) -> None:
        """Record the round-trip time of an answer."""
        peer = self._peers.get(node)
        if peer is None:
            peer = self._peers[node] = _PeerTimes(took_s)
        elif node in self._slow:
            peer.round_trip_s += (took_s - peer.round_trip_s) * SHARE_OF_SLOW
        else:
            peer.round_trip_s += (took_s - peer.round_trip_s) * SHARE
        if peer.round_trip_s > SLOW_FROM_S or node in self._slow:
            self._judge(node, peer)

    def missed(self, node: NodeId, waited_s: float) -> None:
        """Note that a peer had not answered when a hedge was due."""
        peer = self._peers.get(node)
        at_least_s = max(waited_s, MISSED_S)
        if peer is None or at_least_s > peer.round_trip_s:
            self.answered(node, at_least_s)

    def note_unanswered(self, node: NodeId, round_id: int, asked_at: float, now: float) -> None:
        """Note a round that ended without a peer's answer, to time the answer if it comes late."""
        peer = self._peers.get(node)
        if peer is None:
            peer = self._peers[node] = _PeerTimes(now - asked_at)
        if not peer.late_round or now - peer.late_since > FORGOTTEN_S:
            peer.late_round, peer.late_since = round_id, asked_at

    def answered_late(self, node: NodeId, round_id: int, now: float) -> None:
        """Time an answer to a round that has ended, if it was noted."""
        peer = self._peers.get(node)
        if peer is not None and peer.late_round == round_id:
            peer.late_round = 0
            self.answered(node, now - peer.late_since)

    def forget(self, node: NodeId) -> None:
        """Forget an unreachable peer, since its old latency says nothing about a new connection."""
        self._peers.pop(node, None)
        self._slow.pop(node, None)

    # ------------------------------------------------------------------ order

    def order(self, nodes: Sequence[NodeId], turn: int) -> Sequence[NodeId]:
        """Return these peers in the order in which they should be asked.

        Args:
            nodes: the peers, in the same order on every call.
            turn: see `Turns`.
        """
        if len(nodes) <= 1:
            return nodes
        slow = self._slow
        if not slow:
            first = turn % len(nodes)
            turned = [*nodes[first:], *nodes[:first]] if first else nodes
            return sorted(turned, key=self.behind.__contains__) if self.behind else turned
        quick = [node for node in nodes if node not in slow]
        first = turn % len(quick) if quick else 0
        slower = sorted(
            (node for node in nodes if node in slow), key=lambda node: slow[node].round_trip_s
        )
        return [*quick[first:], *quick[:first], *slower]

    def to_try(self, nodes: Sequence[NodeId], now: float) -> NodeId | None:
        """Pick a slow peer that is due to be measured again, if any, and mark it as tried."""
        for node in nodes:
            peer = self._slow.get(node)
            if peer is not None and now - peer.tried_at >= TRY_S:
                peer.tried_at = now
                return node
        return None

    def _judge(self, node: NodeId, peer: _PeerTimes) -> None:
        """Mark a peer as slow or fast by comparing it with the fastest peer."""
        quickest_s = min(each.round_trip_s for each in self._peers.values())
        limit_s = max(SLOW_FROM_S, SLOW_RATIO * quickest_s)
        excess_s = peer.round_trip_s - quickest_s
        if node not in self._slow:
            if peer.round_trip_s > limit_s or excess_s > SLOW_MARGIN_S:
                self._slow[node] = peer
        elif peer.round_trip_s < limit_s * QUICK_BELOW and excess_s < SLOW_MARGIN_S * QUICK_BELOW:
            del self._slow[node]
