"""Room that tenants share: the tenant that has the most makes room for others.

A node has room for a limited number of connections or half-open handshakes, and for a limited
number of bytes that it keeps for others. Each holder belongs to a tenant: the identity behind its
connection, or the network address while no identity is known. So no tenant can keep the others out
by taking everything.

While there is room, every newcomer gets it. Otherwise it gets the room of other holders:

* of the tenant with the most, if the newcomer's tenant has less even afterwards;
* else of holders of the largest tenants that are due: they are idle, or have taken longer than
  usual.

This module reads no clock: times are passed in.
"""

from collections.abc import Callable, Hashable
from typing import Final, Generic, TypeVar

T = TypeVar("T", bound=Hashable)


class SharedCapacity(Generic[T]):
    """A limited number of places or bytes, and their holders.

    Args:
        size: places or bytes. It may change at any time; a change alone ends no holder.
        due: returns the time from which a holder makes room for any newcomer. Earlier, it makes
            room only for those of smaller tenants.
        end: called with a holder that has lost its room.
        least_s: how long a holder may stay in any case.
    """

    def __init__(
        self,
        size: int,
        *,
        due: Callable[[T], float],
        end: Callable[[T], None],
        least_s: float = 0.0,
    ) -> None:
        self.size = size
        self.taken = 0
        self._due: Final = due
        self._end: Final = end
        self._least_s: Final = least_s
        self._tenants: Final[dict[str, dict[T, int]]] = {}
        """By tenant: the places or bytes of each holder, oldest first."""
        self._came: Final[dict[T, tuple[str, float]]] = {}
        """The tenant of each holder, and when it came."""

    def __len__(self) -> int:
        return len(self._came)

    def has(self, tenant: str) -> bool:
        """Whether a tenant has any room now."""
        return tenant in self._tenants

    def enter(self, tenant: str, holder: T, now: float, amount: int = 1) -> bool:
        """Give a newcomer room; returns False if there is none for it.

        Other holders may be ended for it. The only holder may exceed `size`, unless that is 0.
        """
        while self.taken + amount > self.size and (self.taken or not self.size):
            held = sum(self._tenants.get(tenant, {}).values())
            victim = self._choose_victim(held + amount, now)
            if victim is None:
                return False
            self.leave(victim)
            self._end(victim)
        self._tenants.setdefault(tenant, {})[holder] = amount
        self._came[holder] = tenant, now
        self.taken += amount
        return True

    def leave(self, holder: T) -> None:
        """Free the room of a holder, if it still has some."""
        came = self._came.pop(holder, None)
        if came is not None:
            tenant, _ = came
            holders = self._tenants[tenant]
            self.taken -= holders.pop(holder)
            if not holders:
                del self._tenants[tenant]

    def _choose_victim(self, new_size: int, now: float) -> T | None:
        """Return the holder that makes room for a tenant that grows to `new_size`, if any does."""
        sizes = [(sum(holders.values()), holders) for holders in self._tenants.values()]
        largest_size = max((size for size, _ in sizes), default=0)
        candidates = (
            holder for size, holders in sizes if size == largest_size for holder in holders
        )
        holder = min(candidates, key=self._due, default=None)
        if holder is None:
            return None
        _, entered_at = self._came[holder]
        if now < entered_at + self._least_s:
            return None
        return holder if new_size < largest_size or self._due(holder) <= now else None
