"""Tells a few nodes which leases to renew for this client; see `gateway.websocket.lease_keeper`."""

from collections.abc import Callable, Iterable
from collections.abc import Set as AbstractSet
from typing import Final

import attrs

from cluster.client.machine.links import ClientLink
from cluster.core.messages.leases import KeepLease

KEEPERS: Final = 3
"""The number of nodes that keep the leases. One is enough, but they may fail during a stall."""


def tell_keepers(
    leases: AbstractSet[KeepLease], links: Iterable[ClientLink], send: Callable[[ClientLink], None]
) -> None:
    """Queue the changes that make the oldest of these connections keep exactly these leases."""
    for rank, link in enumerate(links):
        wanted = frozenset(leases if rank < KEEPERS else ())
        if wanted != link.leases:
            link.notes += sorted(attrs.evolve(each, ttl_ms=0) for each in link.leases - wanted)
            link.notes += sorted(wanted - link.leases)
            link.leases = wanted
            send(link)
