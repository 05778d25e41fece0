"""Constants with which transports, nodes and clients treat byte progress as a sign of liveness.

On a slow link, one large message can occupy a connection for many seconds, and all replies queue
behind it. The receiver sees the bytes arrive, and reports this to the sender in *receipts*. While
either end observes progress, it does not resend, suspect the other end or reconnect.

For example, 15 MiB take 12.6 s at 10 Mbit/s. The sender gets a receipt about every 13 ms. If the
receipts stop for `STALL_S`, its ordinary timeouts apply again.
"""

from typing import Final

import attrs

PROGRESS_BYTES: Final = 16 * 1024
PROGRESS_S: Final = 0.01
"""Minimum bytes and time between two receipts. Small messages and fast links therefore cause no
receipts, and a trickle of bytes does not count as progress."""

STALL_S: Final = 1.0
"""A transfer without progress for this long has stalled. This leaves time for TCP to retransmit."""

SLOWEST_BYTES_PER_S: Final = 500_000
"""The slowest supported transfer rate, which lets two transfers share a 10 Mbit/s link."""


def transfer_time_s(size_bytes: int) -> float:
    """Return the whole seconds that a message needs on the slowest supported link.

    A deadline travels inside its message, so it cannot be extended by later progress.
    """
    return size_bytes // SLOWEST_BYTES_PER_S


@attrs.define
class ResendTimer:
    """When to resend or abandon a transfer. Progress postpones this, but only for a limited time.

    Progress is reported per link, so other large messages could otherwise hide a loss forever.
    """

    due_at: float = 0.0
    _progress_until: float = attrs.field(default=0.0, init=False)

    def allow(self, since: float, size_bytes: int) -> None:
        """Accept progress for as long as `size_bytes` would take on the slowest supported link."""
        self._progress_until = since + STALL_S + transfer_time_s(size_bytes)

    def note_progress(self, now: float, wait_s: float = STALL_S) -> bool:
        """Postpone `due_at` to `wait_s` from now. Return False if progress no longer counts."""
        if now > self._progress_until:
            return False
        self.due_at = max(self.due_at, now + wait_s)
        return True
