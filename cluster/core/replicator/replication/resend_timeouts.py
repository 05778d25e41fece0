"""Decides how long to wait for a peer's answer before resending.

If a peer has not answered because it is overloaded, resends put it further behind, and everything
ends up being sent several times. The timeout therefore adapts to each peer, like TCP's
retransmission timer (RFC 6298): the smoothed round-trip time plus 4 times its deviation.

An answer to a resent message is not a valid sample, because it may belong to any of the copies
(Karn and Partridge, SIGCOMM 1987). But if a peer is so slow that everything is resent, there are no
other samples. So the timeout doubles each time it expires, until the peer answers a message that
was sent only once. If messages are merely being lost, such answers keep arriving.

No state is kept for peers that answer quickly.
"""

from typing import Final

import attrs

from cluster.core.types import NodeId

SHARE: Final = 1 / 8
SHARE_OF_DEVIATION: Final = 1 / 4
DEVIATIONS: Final = 4.0
"""The smoothing gains (alpha and beta) and the deviation multiplier (K) from RFC 6298."""


@attrs.define(eq=False)
class _Slow:
    """The round-trip estimate for a slow peer. Times are in seconds."""

    round_trip_s: float
    deviation_s: float
    doubled: int = 0
    """How many times the timeout has doubled since the last valid sample."""
    silent_since: float | None = None
    """Start of the current timeout period, or None if nothing was resent since the last sample."""


class ResendTimeouts:
    """Tracks the resend timeout of each peer. Times are seconds on the node's clock."""

    def __init__(self, least_s: float, most_s: float) -> None:
        """Start with the assumption that every peer is fast.

        Args:
            least_s: the minimum timeout, which fast peers get.
            most_s: the maximum timeout.
        """
        self._least_s: Final = least_s
        self._most_s: Final = most_s
        self._quick_s: Final = least_s / (1 + DEVIATIONS / 2)
        """A fast peer is considered slow once a round trip takes longer than this."""
        self._slow: dict[NodeId, _Slow] = {}

    @property
    def any(self) -> bool:
        """Whether any peer is being tracked as slow."""
        return bool(self._slow)

    def wait_s(self, node: NodeId) -> float:
        """Return a peer's resend timeout in seconds."""
        peer = self._slow.get(node)
        if peer is None:
            return self._least_s
        wait_s = max(self._least_s, peer.round_trip_s + DEVIATIONS * peer.deviation_s)
        return min(wait_s * 2**peer.doubled, self._most_s)

    def answered(self, node: NodeId, took_s: float) -> None:
        """Record the round-trip time of a message that was sent only once."""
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
        """Record a resend, and double the peer's timeout if it was silent for a whole timeout."""
        peer = self._slow.get(node)
        if peer is None:
            peer = self._slow[node] = _Slow(round_trip_s=0.0, deviation_s=0.0)
        if peer.silent_since is None:
            peer.silent_since = now
        elif now >= peer.silent_since + self.wait_s(node):
            peer.silent_since = now
            if self.wait_s(node) < self._most_s:
                peer.doubled += 1
