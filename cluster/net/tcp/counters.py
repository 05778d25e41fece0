"""Reads the kernel's counters of a TCP connection. They are 0 except on Linux."""

import socket
import struct
import sys
from collections.abc import Callable
from math import inf
from typing import Final, NamedTuple

UNREAD_MIN_S: Final = 0.05
"""Shorter waits in a socket are ignored, since the kernel counts them in ticks of up to 10 ms."""
# `tcpi_state`, `tcpi_unacked`, `tcpi_last_data_recv`, `tcpi_last_ack_recv` and `tcpi_total_retrans`
# of Linux's `struct tcp_info`.
_TCP_INFO: Final = struct.Struct("=B23xI24xII40xI")
_CLOSE: Final = 7
_CLOSE_WAIT: Final = 8


class TcpCounters(NamedTuple):
    """The time since data last arrived, and the number of retransmitted segments."""

    quiet_s: float = 0.0
    retransmissions: int = 0
    closed_after_s: float = inf
    """How long after its last data the other end closed its side; infinite if not known to."""
    unacknowledged: int = 0
    """The number of sent segments that the other end has not acknowledged."""
    is_broken: bool = False
    """Whether the connection is over, as after a reset. Reads do not tell that after an EOF."""
    unblocked_at: float = -inf
    """When a send last continued after waiting for the other end to read, by trio's clock."""


def counters_of(connection: object) -> TcpCounters:
    """Return the counters of a stream or connection; all 0 if it is simulated."""
    read: Callable[[], TcpCounters] = getattr(connection, "tcp_counters", TcpCounters)
    return read()


def unread_s(stream: object) -> float:
    """Return a lower bound on how long the data just read had waited in the socket."""
    quiet_s = counters_of(stream).quiet_s
    return quiet_s if quiet_s >= UNREAD_MIN_S else 0.0


def read_counters(sock: socket.socket) -> TcpCounters:
    """Return the counters of a socket; all 0 if it is closed or does not use TCP."""
    if sys.platform != "linux":
        return TcpCounters()
    try:
        info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
        state, unacked, quiet_ms, since_ack_ms, retransmissions = _TCP_INFO.unpack(info)
    except OSError, struct.error:
        return TcpCounters()
    closed_after_ms = quiet_ms - since_ack_ms if state == _CLOSE_WAIT else inf  # a FIN is an ACK
    return TcpCounters(
        quiet_ms / 1000, retransmissions, closed_after_ms / 1000, unacked, state == _CLOSE
    )
