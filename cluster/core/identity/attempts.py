"""Counts failed attempts to authenticate, by network address.

After too many failures, an address gets less attention for a while: the verifier is not asked about
its tokens, and refusals are short. Credentials that this node knows are accepted all the same, so
that no client can lock out others behind the same address.
"""

import ipaddress
from typing import Final

import attrs

FREE_ATTEMPTS: Final = 10
"""Failed attempts that an address may make at once."""
ATTEMPT_S: Final = 6.0
"""Seconds after which it may make one more."""
PLACES_MAX: Final = 4096
"""Most addresses to remember. Those whose last failure is the oldest are forgotten first."""
IPV6_PREFIX: Final = 64
"""Length in bits of the IPv6 prefix that counts as one address, since a client that has one address
in it usually has them all."""


@attrs.define
class _Place:
    failed: float
    """Failed attempts that still counted at the time `at`."""
    at: float


class FailedAttempts:
    """Failed attempts by address. Times are seconds on any clock."""

    def __init__(self) -> None:
        self._places: Final[dict[str, _Place]] = {}

    def pause_s(self, remote: str, now: float) -> float:
        """Return for how many seconds an address gets less attention; 0 if it does not."""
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


def place_of(remote: str) -> str:
    """Return the address without its port; for IPv6, the network that the address is in."""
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
