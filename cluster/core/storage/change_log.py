"""A log of the keys that a replica has changed recently, which shared near caches poll.

Invariant: if `since` reports no gap, it omits no key whose record was replaced after the cursor.
The log tracks neither records nor readers, so a poll reports each key's current record.
"""

import struct
from collections.abc import Sequence
from typing import Final

from cluster.core.types import hash_of

KEYS_MAX: Final = 32_768
BYTES_MAX: Final = 2 * 1024 * 1024
"""When the log exceeds either limit, its older half is discarded."""

POLL_KEYS_MAX: Final = 1024
"""The maximum number of changes in one reply, and of keys in each list of a poll."""

REPORT: Final = struct.Struct(">QQ")
"""A key's hash and the `fingerprint` of its record."""

NO_VOTE: Final = 0
"""The fingerprint that a replica reports while it cannot take part in a quorum."""

NO_LOG: Final = 0
"""The log id in a client's first poll."""


def fingerprint(key: bytes, version: bytes) -> int:
    """Hash a key's version, which is its record header as clients see it, or empty if absent."""
    return hash_of(version, hash_of(key, len(key))) | 1


class ChangeLog:
    """A bounded list of changed keys. A position counts all changes since the log was created.

    Attributes:
        id: distinguishes this log from all others.
        dropped: partitions that the node has dropped, without logging their keys.
    """

    def __init__(self, log_id: int) -> None:
        self.id: Final = log_id
        self.dropped: Final[set[int]] = set()
        self._start = 0
        self._keys: list[bytes] = []
        self._bytes = 0

    @property
    def end(self) -> int:
        """The position after the latest change."""
        return self._start + len(self._keys)

    def note(self, keys: Sequence[bytes]) -> None:
        """Append keys whose records may have changed."""
        self._keys += keys
        self._bytes += sum(map(len, keys))
        while len(self._keys) > KEYS_MAX or self._bytes > BYTES_MAX:
            half = len(self._keys) // 2
            self._bytes -= sum(map(len, self._keys[:half]))
            self._start += half
            del self._keys[:half]

    def since(self, position: int) -> list[bytes] | None:
        """Return the next changes after a position, or None if some were discarded."""
        if not self._start <= position <= self.end:
            return None
        first = position - self._start
        return self._keys[first : first + POLL_KEYS_MAX]
