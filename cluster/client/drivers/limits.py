"""Limits shared by all drivers."""

from typing import Final

DIAL_TIMEOUT_S: Final = 3.0
HANDSHAKE_TIMEOUT_S: Final = 3.0

ATTEMPT_S: Final = 0.5
"""Connection timeout in seconds for each of a host's addresses except the last. The trio driver
does not use it, since its transport tries addresses in parallel.
"""

FRAME_BYTES_MAX: Final = 64 * 1024 * 1024
"""The largest frame that a client accepts. Each node announces its own limit in `Welcome`."""

SESSION_ID_BITS: Final = 64
