"""How long to wait for the answer of a peer before a resend.

A resend is more work for a peer. If it did not answer because it has too much to do, resends put it
further behind, and everything is sent several times. So the time follows the peer, like the
retransmission timer of TCP (RFC 6298): the smoothed round trip plus 4 times its deviation.

An answer to a message that was resent says nothing about the round trip, since it may belong to any
of the copies (Karn and Partridge, SIGCOMM 1987). But if a peer is so slow that everything is
resent, there are no other answers. So the time is doubled whenever it has passed, until the peer
answers a message that was sent only once. If messages are merely lost, others are answered
meanwhile.

A peer that answers quickly costs nothing here: no times are kept for it.
"""

from typing import Final

import attrs

from cluster.core.types import NodeId

SHARE: Final = 1 / 8
SHARE_OF_DEVIATION: Final = 1 / 4
DEVIATIONS: Final = 4.0
"""The weights and the factor of RFC 6298."""


@attrs.define(eq=False)
class _Slow:
    """A peer that does not answer quickly. Times in seconds."""

    round_trip_s: float
    deviation_s: float
    doubled: int = 0
    """How often the time was doubled since the last answer to a message that was sent only once."""
    silent_since: float | None = None
    """When the first resend since such an answer was made, or when the time was doubled last; None:
    there was no resend since."""


class ResendTimeouts:
    """The answer times of a node's peers, in seconds on its clock."""

    def __init__(self, least_s: float, most_s: float) -> None:
        """Take every peer for a quick one at first.

        Args:
            least_s: shortest time to wait, which is right for a quick peer.
            most_s: longest time to wait.
        """
        self._least_s: Final = least_s
        self._most_s: Final = most_s
        self._quick_s: Final = least_s / (1 + DEVIATIONS / 2)
        """Longest first round trip after which a peer is still taken for a quick one."""
        self._slow: dict[NodeId, _Slow] = {}

    @property
    def any(self) -> bool:
        """Whether any peer is given more time than a quick one."""
        return bool(self._slow)

    def wait_s(self, node: NodeId) -> float:
        """How long to wait for an answer of this peer, in seconds."""
        peer = self._slow.get(node)
        if peer is None:
            return self._least_s
        wait_s = max(self._least_s, peer.round_trip_s + DEVIATIONS * peer.deviation_s)
        return min(wait_s * 2**peer.doubled, self._most_s)

    def answered(self, node: NodeId, took_s: float) -> None:
        """Take the time of an answer to a message that was sent only once."""
        peer = self._slow.get(node)
        if peer is None:
            if took_s > self._quick_s:
                self._slow[node] = _Slow(round_trip_s=took_s, deviation_s=took_s / 2)
            return
        peer.doubled = 0
        peer.silent_since = None
        error_s = abs(took_s - peer.round_trip_s)
        peer.deviation_s += (error_s - peer.deviation_s) * SHARE_OF_DEVIATION
        peer.round_trip_s += (took_s - peer.round_trip_s) * SHARE
        if peer.round_trip_s + DEVIATIONS * peer.deviation_s <= self._least_s:
            del self._slow[node]

    def asked_again(self, node: NodeId, now: float) -> None:
        """Note a resend to a peer, and double its timeout if it was silent for all of that."""
        peer = self._slow.get(node)
        if peer is None:
            peer = self._slow[node] = _Slow(round_trip_s=0.0, deviation_s=0.0)
        if peer.silent_since is None:
            peer.silent_since = now
        elif now >= peer.silent_since + self.wait_s(node):
            peer.silent_since = now
            if self.wait_s(node) < self._most_s:
                peer.doubled += 1
