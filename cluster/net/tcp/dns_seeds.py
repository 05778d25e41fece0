"""Looks up the addresses of a name: the name of a service may stand for all nodes of a cluster."""

import ipaddress
import socket

import trio

from cluster.net.addresses import format_address, parse_address


def is_name(address: str) -> bool:
    """Whether the host of a valid `host:port` is a name, and may stand for several addresses."""
    try:
        ipaddress.ip_address(parse_address(address)[0])
    except ValueError:
        return True
    return False


async def addresses_of(address: str) -> list[str]:
    """The sorted addresses of the machines behind `name:port`.

    One machine often has an address of each family, so only the family with more addresses counts.

    Returns:
        Only `address` itself if there is one machine; an empty list if the name is unknown.
    """
    host, port = parse_address(address)
    try:
        found = await trio.socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError):
        return []
    families = [
        {format_address(str(each[4][0]), port) for each in found if each[0] == family}
        for family in (socket.AF_INET, socket.AF_INET6)
    ]
    most = max(families, key=len)
    return sorted(most) if len(most) > 1 else [address]
