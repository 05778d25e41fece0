"""Keeps a node that other machines can reach from serving callers that have no credentials.

If any port listens beyond loopback, the node needs required client certificates, an identity file
that admits neither anonymous clients nor peers without the secret, or `--insecure`. This holds at
startup and for every reload. Simulated nodes open no ports, so they are not checked.

For example, `--http 0.0.0.0:8946 --auth-file auth.toml` starts. If `[anonymous]` is then added to
the file, the node logs an error and keeps its previous rules.
"""

import socket
from typing import Final

import trio

from cluster.config import Config
from cluster.core.identity.rules import Rules
from cluster.errors import ConfigError
from cluster.net.addresses import format_address, parse_address
from cluster.parsing.values import is_local

CREATE_CREDENTIALS: Final = "hypercache token ops --scopes read,write,admin --file auth.toml"


async def port_needing_identities(config: Config) -> str:
    """Return the flag and address of a port that only identities can protect, or "" if none."""
    if config.insecure or config.requires_certificates:
        return ""
    for flag, address in config.ports.items():
        is_plugged = flag == "--bind" and config.transport is not None  # it may not use DNS
        if (is_plugged and not is_local(address)) or not await _is_loopback(address):
            return f"{flag} {address}"
    return ""


def refuse_open_access(port: str, rules: Rules | None) -> None:
    """Raise `ConfigError` if these rules admit callers without credentials to an exposed port.

    Args:
        port: the result of `port_needing_identities`.
        rules: the contents of the identity file, or None if the node has none.
    """
    if not port:
        return
    if rules is None:
        cause = "this node has no access control"
        remedy = f"run `{CREATE_CREDENTIALS}` and start all nodes with --auth-file auth.toml"
    elif rules.admits_old_peers:
        cause = "--auth-file accepts nodes without the secret"
        remedy = "remove required = false under [peer]"
    elif rules.anonymous is not None:
        cause = "--auth-file accepts clients without credentials"
        remedy = "remove [anonymous]"
    else:
        return
    raise ConfigError(
        f"{port} is not a loopback address, and {cause}: {remedy}. To allow access without "
        "credentials, as while you add them to a running cluster, start the node with --insecure"
    )


async def _is_loopback(address: str) -> bool:
    """Whether a listener at this address would bind only loopback addresses."""
    try:
        found = await trio.socket.getaddrinfo(*parse_address(address), type=socket.SOCK_STREAM)
    except OSError, UnicodeError:
        return False  # the name may resolve by the time that the port is opened
    return all(is_local(format_address(str(place[0]), 0)) for *_, place in found)
