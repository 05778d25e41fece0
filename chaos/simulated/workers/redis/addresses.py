"""Interprets the `redis` argument of a test: how many servers there are, and where."""

from collections.abc import Mapping
from typing import Any, TypeAlias
from urllib.parse import urlsplit

from chaos.errors import NotPossible
from chaos.simulated.workers.escapes import REDIS_PORT

Addresses: TypeAlias = bool | tuple[str, ...]
"""True for one server at every address, or each server's `host:port` or socket path."""


def checked_redis(redis: Any) -> Addresses:
    """Validate the argument, and normalize its addresses. Raises `ValueError`."""
    if type(redis) is bool:
        return redis
    if not (type(redis) in (list, tuple) and redis and all(type(each) is str for each in redis)):
        raise ValueError(f"redis must be True, False or a list of addresses, not {redis!r:.80}")
    addresses = tuple(map(_normalized, redis))
    if len({*addresses}) < len(addresses):
        raise ValueError(f"redis lists the same server twice: {', '.join(addresses)}")
    return addresses


def default_nodes(redis: Addresses, options: Mapping[str, Any] | None, otherwise: int) -> int:
    """Return the number of nodes for a test that names none. Node options ask for a cluster."""
    return 0 if redis and not options else otherwise


def server_of(addresses: Addresses, address: str) -> int:
    """Return the index of the server at an address. Raises `NotPossible` if there is none."""
    if isinstance(addresses, bool):
        return 0
    if (address := _normalized(address)) not in addresses:
        raise NotPossible(
            f"there is no simulated Redis at {address}, only at {', '.join(addresses)}: add the "
            "address to the test's `redis` list, or declare it with `allow_real`"
        )
    return addresses.index(address)


def _normalized(address: str) -> str:
    """Return a socket path, or `host:port` without the scheme, credentials and database."""
    if address.count(":") > 1 and not {*"/[@"} & {*address}:  # IPv6, as a socket reports it
        address = "[{}]:{}".format(*address.rsplit(":", 1))
    url = urlsplit(address if "://" in address or address.startswith("/") else f"//{address}")
    if not (url.hostname or url.path):
        raise ValueError("a Redis address needs a host or the path of a socket")
    host = f"[{url.hostname}]" if ":" in (url.hostname or "") else url.hostname
    return f"{host}:{url.port or REDIS_PORT}" if host else url.path
