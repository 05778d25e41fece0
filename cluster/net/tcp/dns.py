"""Resolves the host names of seeds and outgoing connections under trio.

trio resolves names in a pool of 40 threads shared by all blocking calls. During a DNS outage, a
client that redials every two seconds would soon exhaust it. Names of outgoing connections are
therefore resolved by `dns_threads`, outside that pool.
"""

import contextlib
import ipaddress
import socket
from typing import Final

import trio

from cluster.net.addresses import format_address, parse_address
from cluster.net.tcp.dns_threads import LookupResult, SocketAddress, find

HEAD_START_S: Final = 0.25
"""Delay before the next address of a name is tried in parallel."""


async def connect_to(address: str) -> trio.SocketStream:
    """Connect to `host:port`, resolving the name at most once.

    Raises:
        OSError: name resolution failed, or no address accepted the connection.
        ValueError: `address` is malformed.
    """
    host, port = parse_address(address)
    if not is_name(address) or _has_own_resolver():
        return await trio.open_tcp_stream(host, port)
    return trio.SocketStream(await _first_to_answer(await look_up(host, port)))


async def look_up(host: str, port: int) -> list[SocketAddress]:
    """Return the addresses of a host.

    Raises:
        OSError: the name has no address, or no name server answers.
    """
    token, is_over = trio.lowlevel.current_trio_token(), trio.Event()
    results: list[LookupResult] = []

    def take(result: LookupResult) -> None:
        results.append(result)
        with contextlib.suppress(trio.RunFinishedError):
            token.run_sync_soon(is_over.set)

    find(host, port, then=take)
    await is_over.wait()
    if isinstance(results[0], OSError):
        raise results[0]
    return results[0]


async def _first_to_answer(places: list[SocketAddress]) -> trio.socket.SocketType:
    """Connect to one of these addresses; `trio.open_tcp_stream` would look them up again."""
    opened: list[trio.socket.SocketType] = []
    connected: list[trio.socket.SocketType] = []
    errors: list[OSError] = []

    async def attempt(place: SocketAddress, has_failed: trio.Event) -> None:
        family, address = place
        try:
            sock = trio.socket.socket(family, socket.SOCK_STREAM)
            opened.append(sock)
            await sock.connect(address)
        except OSError as error:
            errors.append(error)
            has_failed.set()
        else:
            connected.append(sock)
            nursery.cancel_scope.cancel()

    try:
        async with trio.open_nursery() as nursery:
            for place in places:
                has_failed = trio.Event()
                nursery.start_soon(attempt, place, has_failed)
                with trio.move_on_after(HEAD_START_S):
                    await has_failed.wait()
        if not connected:
            raise OSError("no address accepted the connection") from ExceptionGroup(
                "attempts", errors
            )
        opened.remove(connected[0])
        return connected[0]
    finally:
        for sock in opened:
            sock.close()


def _has_own_resolver() -> bool:
    """Whether this trio run has a custom resolver. trio has no getter, so swap and restore it."""
    resolver = trio.socket.set_custom_hostname_resolver(None)
    trio.socket.set_custom_hostname_resolver(resolver)
    return resolver is not None


def is_name(address: str) -> bool:
    """Whether the host in a valid `host:port` is a name rather than an IP address."""
    try:
        ipaddress.ip_address(parse_address(address)[0])
    except ValueError:
        return True
    return False


async def addresses_of(address: str) -> list[str]:
    """Return the sorted addresses of the machines behind `name:port`.

    A machine often has both IPv4 and IPv6 addresses, so only the family with more of them is used.

    Returns:
        `[address]` if there is only one machine, or an empty list if the name is unknown.
    """
    host, port = parse_address(address)
    try:
        found = await trio.socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except OSError, UnicodeError, RuntimeError:  # RuntimeError: no thread can be started
        return []
    by_family = {socket.AF_INET: set[str](), socket.AF_INET6: set[str]()}
    for family, *_, (ip, *_) in found:
        if family in by_family:
            by_family[family].add(format_address(str(ip), port))
    machines = max(by_family.values(), key=len)
    return sorted(machines) if len(machines) > 1 else [address]
