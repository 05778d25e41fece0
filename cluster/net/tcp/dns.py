"""Resolves host names on trio: those of seeds, and those that are dialled.

trio resolves names in threads, and a program has 40 of them for all blocking calls. A client that
dials again every other second would soon occupy all of them while no name server answers. So names
are first looked up by `dns_threads`, whose threads do not count towards the 40.
"""

import contextlib
import ipaddress
import socket

import trio

from cluster.net.addresses import format_address, parse_address
from cluster.net.tcp.dns_threads import LookupResult, find


async def wait_resolvable(host: str) -> None:
    """Wait until the system has resolved a host name, so that the next lookup is answered at once.

    Raises:
        OSError: the name has no address, or no name server answers.
    """
    if _has_own_resolver():
        return
    token, is_over, results = trio.lowlevel.current_trio_token(), trio.Event(), []

    def take(result: LookupResult) -> None:
        results.append(result)
        with contextlib.suppress(trio.RunFinishedError):
            token.run_sync_soon(is_over.set)

    find(host, 0, then=take)
    if not results:  # it is no numeric address
        await is_over.wait()
    if isinstance(results[0], OSError):
        raise results[0]


def _has_own_resolver() -> bool:
    """Whether this run has a custom resolver. Only setting a resolver returns the previous one."""
    resolver = trio.socket.set_custom_hostname_resolver(None)
    trio.socket.set_custom_hostname_resolver(resolver)
    return resolver is not None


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
