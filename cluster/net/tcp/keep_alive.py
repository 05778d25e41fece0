"""TCP options that detect when the other side of a long-lived connection has vanished.

The other side may vanish without closing, if its machine or the network fails. The kernel therefore
probes idle connections, and ends those without any answer for `UNREACHABLE_AFTER_S`.
"""

import contextlib
import socket
from typing import Final

UNREACHABLE_AFTER_S: Final = 60
"""A connection ends after this long without an answer from the other side's kernel."""

PROBED_AFTER_S: Final = 20
PROBED_EVERY_S: Final = 10
"""Idle time before the first probe, and time between probes. Both are short enough to keep firewall
state from expiring.
"""

_KEEP_ALIVE: Final = {
    "TCP_KEEPIDLE": PROBED_AFTER_S,
    "TCP_KEEPALIVE": PROBED_AFTER_S,  # the macOS name of TCP_KEEPIDLE
    "TCP_KEEPINTVL": PROBED_EVERY_S,
    "TCP_KEEPCNT": (UNREACHABLE_AFTER_S - PROBED_AFTER_S) // PROBED_EVERY_S,
    "TCP_USER_TIMEOUT": UNREACHABLE_AFTER_S * 1000,  # for sent data that is not acknowledged
}
"""Socket options by name. Not every system has all of them."""


def keep_alive(sock: socket.socket) -> None:
    """Enable TCP keepalive on a socket."""
    if sock.family not in (socket.AF_INET, socket.AF_INET6):
        return
    with contextlib.suppress(OSError):  # fails on some systems if the peer has already closed
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in _KEEP_ALIVE.items():
            option = getattr(socket, name, None)
            if option is not None:
                sock.setsockopt(socket.IPPROTO_TCP, option, value)
