"""A cache for the sources of scripts, and for what is derived from them."""

from collections import OrderedDict
from typing import Final

ENTRY_BYTES: Final = 200
"""The memory of an entry beside its key and value."""


class ScriptCache:
    """Maps bytes to bytes within `bytes_max`, and evicts the least recently used entries.

    A source is a cheap key, since a `bytes` object computes its hash only once.
    """

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max: Final = bytes_max
        self._entries: Final = OrderedDict[bytes, bytes]()
        self._size_bytes = 0

    def get(self, key: bytes) -> bytes | None:
        """Return the value of a key, which counts as a use; None if there is none."""
        value = self._entries.get(key)
        if value is not None:
            self._entries.move_to_end(key)
        return value

    def add(self, key: bytes, value: bytes) -> None:
        """Keep an entry, unless its key has one already, or it is larger than the whole cache."""
        size_bytes = _size_of(key, value)
        if self.get(key) is not None or size_bytes > self._bytes_max:
            return
        self._entries[key] = value
        self._size_bytes += size_bytes
        while self._size_bytes > self._bytes_max:
            self._size_bytes -= _size_of(*self._entries.popitem(last=False))

    def clear(self) -> None:
        """Remove all entries."""
        self._entries.clear()
        self._size_bytes = 0


def _size_of(key: bytes, value: bytes) -> int:
    return ENTRY_BYTES + len(key) + len(value)
