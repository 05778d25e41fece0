"""Limits how many expired registers a node reads at a time, since each read writes a seal."""

from collections import OrderedDict
from typing import Final

SEALING_MAX: Final = 1_000
"""Reads of expired registers that one node has under way; others wait for their turn. So a large
read that misses its deadline leaves seals for the next try, and not just open promises."""


class SealingPlaces:
    """The keys that may be sealed now, and those that wait for a place among them."""

    def __init__(self) -> None:
        self._holders: Final[set[bytes]] = set()
        self._waiting: Final[OrderedDict[bytes, None]] = OrderedDict()
        """Keys without a place, oldest first."""

    def take(self, key: bytes) -> bool:
        """Give a key a place, or let it wait for one. Returns whether it has a place."""
        if key in self._holders:
            return True
        if len(self._holders) >= SEALING_MAX:
            self._waiting[key] = None
            return False
        assert not self._waiting, "keys wait only while all places are taken"
        self._holders.add(key)
        return True

    def stop_waiting(self, key: bytes) -> None:
        """Forget that a key waits, if it does: it goes on without a place."""
        self._waiting.pop(key, None)

    def release(self, key: bytes) -> bytes | None:
        """Pass the place of a key, if it has one, to the key that has waited longest.

        Returns:
            The key that has got the place; None if no key has.
        """
        if key not in self._holders:
            return None
        self._holders.remove(key)
        if not self._waiting:
            return None
        following, _ = self._waiting.popitem(last=False)
        self._holders.add(following)
        return following
