"""A limited resource that tenants share. When it runs out, the largest tenant gives way.

A node limits its connections, its half-open handshakes and the bytes that it buffers for others.
Each holder belongs to a tenant: its connection's identity or, until that is known, its network
address. No tenant can lock out the others by taking everything.

While there is spare capacity, every newcomer is admitted. Otherwise it displaces a holder of the
largest tenant, provided that either:

* the newcomer's tenant would still be smaller than that tenant, or
* the holder is *due*, because it is idle or has taken longer than usual.

This module reads no clock: times are passed in.
"""

from collections.abc import Callable, Hashable
from typing import Final


class SharedCapacity[T: Hashable]:
    """A limited number of slots or bytes, and their holders.

    Args:
        size: the capacity. It may be changed at any time, which by itself evicts no holder.
        due: returns the time from which any newcomer may displace a holder. Before that, only
            newcomers from smaller tenants may.
        end: called with each holder that is displaced.
        least_s: how long a new holder is protected from being displaced.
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
        """The amount that each holder uses, by tenant, with the oldest holder first."""
        self._came: Final[dict[T, tuple[str, float]]] = {}
        """Each holder's tenant and admission time."""

    def __len__(self) -> int:
        return len(self._came)

    def has(self, tenant: str) -> bool:
        """Return whether a tenant currently has any holders."""
        return tenant in self._tenants

    def enter(self, tenant: str, holder: T, now: float, amount: int = 1) -> bool:
        """Admit a holder, displacing others if necessary. Return False if it does not fit.

        A sole holder may exceed `size`, unless `size` is 0.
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
        """Release a holder's capacity, if it still has any."""
        came = self._came.pop(holder, None)
        if came is not None:
            tenant, _ = came
            holders = self._tenants[tenant]
            self.taken -= holders.pop(holder)
            if not holders:
                del self._tenants[tenant]

    def _choose_victim(self, new_size: int, now: float) -> T | None:
        """Return the holder to displace for a tenant that is growing to `new_size`, if any."""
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
