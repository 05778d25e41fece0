"""Limits a node's concurrent reads of expired registers, because each one writes a seal."""

from collections import OrderedDict
from typing import Final

SEALING_MAX: Final = 1_000
"""Maximum number of keys being sealed at once. With this limit, a large read that times out has
already sealed some keys, so its retry has less to do. Otherwise it might leave only open promises.
"""


class SealingPlaces:
    """A semaphore with a FIFO queue, which limits the keys that are being sealed."""

    def __init__(self) -> None:
        self._holders: Final[set[bytes]] = set()
        self._waiting: Final[OrderedDict[bytes, None]] = OrderedDict()
        """The keys that are waiting for a place, oldest first."""

    def take(self, key: bytes) -> bool:
        """Give a key a place, or queue it for one. Return whether it has a place."""
        if key in self._holders:
            return True
        if len(self._holders) >= SEALING_MAX:
            self._waiting[key] = None
            return False
        assert not self._waiting, "keys wait only while all places are taken"
        self._holders.add(key)
        return True

    def stop_waiting(self, key: bytes) -> None:
        """Remove a key from the queue, if present, because it continues without a place."""
        self._waiting.pop(key, None)

    def release(self, key: bytes) -> bytes | None:
        """Pass a key's place, if it has one, to the key that has waited longest.

        Returns:
            The key that got the place, or None.
        """
        if key not in self._holders:
            return None
        self._holders.remove(key)
        if not self._waiting:
            return None
        following, _ = self._waiting.popitem(last=False)
        self._holders.add(following)
        return following
