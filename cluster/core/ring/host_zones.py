"""Gives members without `--zone` their host as the zone, so that replicas avoid sharing a machine.

Example: n1 and n2 advertise host a, n3 host b and n4 host c. They get the zones `host:a`, `host:a`,
`host:b` and `host:c`, so no key has replicas on both n1 and n2.

The zones are assigned when a ring is bootstrapped or a change is planned, and become part of the
ring. Every release therefore computes the same owners from it, even after a node has moved.
"""

import re
from collections.abc import Sequence
from typing import Final

import attrs
import xxhash

from cluster.core.ring.ring_spec import ZONE_CHARS_MAX, RingMember

HOST_ZONE: Final = "host:"
"""The prefix of a zone that was derived from an address."""


def with_host_zones(
    members: Sequence[RingMember], replication_factor: int, before: Sequence[RingMember] = ()
) -> tuple[RingMember, ...]:
    """Return the members of a new table, with host zones if they need them.

    Args:
        members: the members of the first ring, or the target of a change.
        replication_factor: owners per partition.
        before: the current members. If they need host zones but have none, as in a ring from 0.9.0,
            none are added, because that would move replicas that the change does not concern.
    """
    has_them = any(each.zone.startswith(HOST_ZONE) for each in members)
    needs_them = _needs_zones(members, replication_factor)
    if has_them or (needs_them and not _needs_zones(before, replication_factor)):
        return tuple(attrs.evolve(each, zone=each.zone or _zone_of(each)) for each in members)
    return tuple(members)


def _needs_zones(members: Sequence[RingMember], replication_factor: int) -> bool:
    """Return whether members without zones share hosts, of which there is one for each replica."""
    hosts = len(set(map(_zone_of, members)))
    return 1 < replication_factor <= hosts < len(members) and not any(x.zone for x in members)


def _zone_of(member: RingMember) -> str:
    host = member.address.rpartition(":")[0].lower()
    zone = HOST_ZONE + re.sub(r"[\[\]%]", "", host)
    if len(zone) > ZONE_CHARS_MAX:
        return HOST_ZONE + xxhash.xxh3_64_hexdigest(host.encode())
    return zone
