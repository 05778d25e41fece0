"""Rate-limits failed authentication attempts by network address.

After too many failures, an address is throttled for a while: its unknown tokens are not sent to the
verifier, and its refusals are brief. Credentials that this node already knows are still accepted,
so that a client cannot lock out others behind the same address.
"""

import ipaddress
from functools import lru_cache
from typing import Final

import attrs

FREE_ATTEMPTS: Final = 10
"""Number of failed attempts that an address may make in a burst."""
ATTEMPT_S: Final = 6.0
"""Seconds after which an address regains one attempt."""
PLACES_MAX: Final = 4096
"""Maximum number of addresses to track. The one with the oldest last failure is dropped first."""
IPV6_PREFIX: Final = 64
"""Length in bits of the IPv6 prefix that counts as one address, because a client usually controls
the whole prefix."""


@attrs.define
class _Place:
    failed: float
    """The failure count at time `at`. It decays by one every `ATTEMPT_S`."""
    at: float


class FailedAttempts:
    """Failed attempts by address. Times are seconds on any clock."""

    def __init__(self) -> None:
        self._places: Final[dict[str, _Place]] = {}

    def pause_s(self, remote: str, now: float) -> float:
        """Return for how many more seconds an address is throttled; 0 if it is not."""
        known = self._places.get(place_of(remote))
        if known is None:
            return 0.0
        excess_with_next = _counted_failures(known, now) - FREE_ATTEMPTS + 1
        return max(0.0, excess_with_next) * ATTEMPT_S

    def add(self, remote: str, now: float) -> None:
        """Count a failed attempt."""
        place = place_of(remote)
        known = self._places.pop(place, None)
        failed = 0.0 if known is None else _counted_failures(known, now)
        self._places[place] = _Place(min(failed + 1, FREE_ATTEMPTS), now)
        if len(self._places) > PLACES_MAX:
            del self._places[next(iter(self._places))]

    def __len__(self) -> int:
        return len(self._places)


@lru_cache(maxsize=PLACES_MAX)  # each HTTP request asks, and parsing is slow
def place_of(remote: str) -> str:
    """Return the host of an address or, for IPv6, its network."""
    host = remote.rpartition(":")[0] if not remote.endswith("]") else remote
    host = host.removeprefix("[").removesuffix("]")
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return host
    if isinstance(address, ipaddress.IPv6Address):
        if address.ipv4_mapped is not None:
            return str(address.ipv4_mapped)
        return str(ipaddress.IPv6Network((int(address), IPV6_PREFIX), strict=False))
    return host


def _counted_failures(place: _Place, now: float) -> float:
    return max(0.0, place.failed - (now - place.at) / ATTEMPT_S)
