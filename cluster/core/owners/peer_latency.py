"""How quickly peers answer, and the order in which they are asked because of that.

Each peer has a smoothed round trip (Jacobson, "Congestion Avoidance and Control", SIGCOMM 1988: a
new value weighs an eighth). Peers that are about equally quick take turns, so that the read load
spreads. A peer that is far slower than the quickest one is *slow*, and is asked last: it may be far
away, busy, or hang.

A peer that is never asked would stay slow for ever. So now and then a slow peer is asked in
addition to the owners that are needed. No read waits for that answer; it is only timed. An answer
that has not arrived takes at least as long as it has been waited for. So a peer that hangs becomes
slow after two or three rounds, although it sends nothing.

Peers to which this node is about to send missing records (`behind`) are asked after the others:
their answers would differ, and cost another round.

This module decides only the order. Other modules know which peers are reachable and how many are
needed.
"""

from collections.abc import Sequence
from math import inf
from typing import Final

import attrs

from cluster.core.types import NodeId

SHARE: Final = 1 / 8
"""Weight of a new round trip in the smoothed one."""

SHARE_OF_SLOW: Final = 1 / 2
"""Weight of a new round trip for a slow peer, which is timed rarely."""

SLOW_FROM_S: Final = 0.01
SLOW_RATIO: Final = 3.0
SLOW_MARGIN_S: Final = 0.02
"""A peer becomes slow when its round trip is above 10 ms, and either 3 times the quickest or 20 ms
more. The margin separates distant regions."""

QUICK_BELOW: Final = 0.5
"""A slow peer is quick again below this share of both limits, so that it does not change with every
answer."""

MISSED_S: Final = 0.05
"""Shortest round trip to assume for an answer that has not arrived when a hedge is due."""

TRY_S: Final = 0.25
"""How long a slow peer is left alone before it is asked in addition to the others."""

FORGOTTEN_S: Final = 5.0
"""How long to time an answer that no read waits for; after that, another one is timed instead."""

PERIOD_S: Final = 0.1
STREAM_READS: Final = 41
"""More reads than this in a period are a stream. It is a prime, so that streams that last for one
period do not all end at the same peer."""


class Turns:
    """Whose turn it is among equally quick peers.

    It changes with every read, but in a stream of reads only with every period: a peer that has
    just answered has its code and data in the CPU's caches, and so answers at less cost.
    """

    def __init__(self) -> None:
        self.current = 0
        """The turn of the last read; see `PeerLatency.order`."""
        self._period_end = -inf
        self._reads = 0
        """In this period."""
        self._turns_max = STREAM_READS

    def next(self, now: float) -> int:
        """The turn of a new read."""
        if now >= self._period_end:
            stream_goes_on = self._reads > STREAM_READS and now < self._period_end + PERIOD_S
            self._turns_max = 1 if stream_goes_on else STREAM_READS
            self._period_end, self._reads = now + PERIOD_S, 0
        self._reads += 1
        if self._reads <= self._turns_max:
            self.current += 1
        return self.current


@attrs.define(eq=False)
class _PeerTimes:
    """The times of one peer, in seconds on the node's clock."""

    round_trip_s: float
    tried_at: float = 0.0
    """When the peer was last asked although it was slow."""
    late_round: int = 0
    """A round that has ended without the peer's answer; 0: none."""
    late_since: float = 0.0
    """When the peer was asked in that round."""


class PeerLatency:
    """The round trips of all peers of one node."""

    def __init__(self) -> None:
        self._peers: dict[NodeId, _PeerTimes] = {}
        self._slow: dict[NodeId, _PeerTimes] = {}
        self.behind: Final[set[NodeId]] = set()
        """Peers that lack records which are about to be sent to them; their sender notes them."""

    @property
    def any_slow(self) -> bool:
        """Whether any peer is slow, so that peers do not simply take turns."""
        return bool(self._slow)

    @property
    def slow(self) -> int:
        """How many peers are slow."""
        return len(self._slow)

    def round_trip_s(self, node: NodeId) -> float | None:
        """The smoothed round trip of a peer; None: it has not been timed."""
        peer = self._peers.get(node)
        return None if peer is None else peer.round_trip_s

    # ------------------------------------------------------------------ timing

    def answered(self, node: NodeId, took_s: float) -> None:
        """Take the round trip of an answer."""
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
        """Forget an unreachable peer: when it is back it may be as quick as any."""
        self._peers.pop(node, None)
        self._slow.pop(node, None)

    # ------------------------------------------------------------------ order

    def order(self, nodes: Sequence[NodeId], turn: int) -> Sequence[NodeId]:
        """These peers, in the order in which they should be asked.

        Args:
            nodes: in an order that is the same at every call.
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
        """Pick a slow peer that is due to be timed again, and note it as tried; None: none is."""
        for node in nodes:
            peer = self._slow.get(node)
            if peer is not None and now - peer.tried_at >= TRY_S:
                peer.tried_at = now
                return node
        return None

    def _judge(self, node: NodeId, peer: _PeerTimes) -> None:
        """Mark a peer as slow, or as quick again, by comparing it with the quickest."""
        quickest_s = min(each.round_trip_s for each in self._peers.values())
        limit_s = max(SLOW_FROM_S, SLOW_RATIO * quickest_s)
        excess_s = peer.round_trip_s - quickest_s
        if node not in self._slow:
            if peer.round_trip_s > limit_s or excess_s > SLOW_MARGIN_S:
                self._slow[node] = peer
        elif peer.round_trip_s < limit_s * QUICK_BELOW and excess_s < SLOW_MARGIN_S * QUICK_BELOW:
            del self._slow[node]
