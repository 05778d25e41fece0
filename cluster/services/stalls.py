"""Tells whether a request has waited in its socket while the node was stalled.

Redis and HTTP requests carry no deadline. Suppose that a client sends a session to a frozen node,
times out, closes the connection, and deletes the session through another node. If the frozen node
executed the write on resuming, the session would be back. So the ports drop a delayed write if its
client has closed the connection.

A half-closed connection looks the same as a closed one. But `nc` closes its sending side right
behind the request, whereas a client that times out has waited first. So a prompt close is no delay.
"""

from math import inf
from typing import Final

import trio

from cluster.net.tcp.counters import counters_of
from cluster.net.tcp.stream import TcpStream

DELAY_S: Final = 0.1
"""After this wait, a client with a short timeout may have given up."""
PROMPT_S: Final = 0.05
"""A client that closes so soon after its last bytes has not waited for a reply."""
TICK_S: Final = 1.0


def has_closed_promptly(stream: object) -> bool:
    """Whether a client has closed its side right behind its last bytes. TLS hides that."""
    return isinstance(stream, TcpStream) and counters_of(stream).closed_after_s < PROMPT_S


class Stalls:
    """Detects delayed requests.

    Linux reports how long bytes have been unread. On other systems, and after a pause of the whole
    machine, only a late timer reveals the stall.
    """

    def __init__(self) -> None:
        self._late_at = inf

    async def run(self) -> None:
        """Keep the timer going, until cancelled."""
        try:
            while True:
                self._late_at = trio.current_time() + TICK_S + DELAY_S
                await trio.sleep(TICK_S)
                if self.is_resuming(trio.current_time()):
                    await trio.sleep(DELAY_S)  # until the waiting requests are read
        finally:
            self._late_at = inf

    def is_resuming(self, now: float) -> bool:
        """Whether the timer is overdue, or has just been."""
        return now > self._late_at

    def has_delayed(
        self, stream: object, idle_since: float, *, may_half_close: bool = True
    ) -> bool:
        """Whether the bytes just read have waited, other than behind the connection's own requests.

        Args:
            stream: the connection.
            idle_since: the time just before its last reply was sent; minus infinity if there was
                none. A time taken afterwards would hide a stall that began right after the reply.
            may_half_close: False if the protocol sends last bytes before any close, as TLS does.
        """
        now = trio.current_time()
        if now < idle_since + DELAY_S:
            return False
        counters = counters_of(stream)
        if now < counters.unblocked_at + DELAY_S:  # the client has read that reply slowly
            return False
        if counters.quiet_s < DELAY_S:
            return self.is_resuming(now)
        if may_half_close and has_closed_promptly(stream):
            # A pooled connection may have carried new requests until the moment of its timeout.
            return idle_since > -inf and self.is_resuming(now - TICK_S)
        return True
