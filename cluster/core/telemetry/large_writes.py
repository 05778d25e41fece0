"""Finds the client and the key that account for most bytes of recent large values.

Request counts miss such a client, since a few large writes can keep a node busy.
"""

from collections import Counter, deque
from typing import Final, NamedTuple

from cluster.core.types import KEY_BYTES_MAX

LARGE_WRITE_BYTES: Final = 64 << 10
WINDOW_S: Final = 10.0
WRITES_MAX: Final = 1_024


class _Write(NamedTuple):
    at: float
    client: str
    key: bytes
    size_bytes: int


class TopWriter(NamedTuple):
    """The client and the key with the most bytes, and their shares of all large values."""

    client: str = ""
    client_share: float = 0.0
    key: bytes = b""
    key_share: float = 0.0


class LargeWrites:
    """The latest writes of at least `LARGE_WRITE_BYTES` that clients sent to one node."""

    def __init__(self) -> None:
        self._writes: Final = deque[_Write](maxlen=WRITES_MAX)

    def add(self, client: str, key: bytes, size_bytes: int, now: float) -> None:
        """Record a write, unless it is small."""
        if size_bytes >= LARGE_WRITE_BYTES:
            self._writes.append(_Write(now, client, key[:KEY_BYTES_MAX], size_bytes))

    def bytes_per_s(self, now: float) -> float:
        """Return the recent rate."""
        recent = self._recent(now)
        seconds = now - recent[0].at if len(recent) == WRITES_MAX else WINDOW_S
        return sum(each.size_bytes for each in recent) / (seconds or WINDOW_S)

    def top(self, now: float) -> TopWriter:
        """Return the heaviest recent client and key."""
        clients, keys = Counter[str](), Counter[bytes]()
        for each in self._recent(now):
            clients[each.client] += each.size_bytes
            keys[each.key] += each.size_bytes
        if not (total := keys.total()):
            return TopWriter()
        [(client, client_bytes)], [(key, key_bytes)] = clients.most_common(1), keys.most_common(1)
        return TopWriter(client, client_bytes / total, key, key_bytes / total)

    def _recent(self, now: float) -> list[_Write]:
        return [each for each in self._writes if each.at > now - WINDOW_S]
