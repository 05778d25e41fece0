"""Parses and formats `host:port` addresses. IPv6 hosts are bracketed, as in `[::1]:7946`."""

import re
from typing import Final

PORT_MAX: Final = 65_535
HOST_CHARS_MAX: Final = 253
"""The maximum length of a host name, excluding a trailing dot."""

_BRACKETED: Final = re.compile(
    r"\[(?P<host>[0-9A-Fa-f:.]+(?:%[A-Za-z0-9_.-]+)?)\]:(?P<port>[0-9]{1,5})"
)
_PLAIN: Final = re.compile(r"(?P<host>[A-Za-z0-9_-]+(?:\.[A-Za-z0-9_-]+)*\.?):(?P<port>[0-9]{1,5})")


def parse_address(text: str) -> tuple[str, int]:
    """Split `host:port` or `[ipv6]:port` into host and port, removing the brackets.

    Raises:
        ValueError: the text has neither form, or the port is above 65535.
    """
    match = _BRACKETED.fullmatch(text) or _PLAIN.fullmatch(text)
    if match is None or len(match["host"].removesuffix(".")) > HOST_CHARS_MAX:
        raise ValueError(f"an address must be host:port or [ipv6]:port, not {text!r:.300}")
    port = int(match["port"])
    if port > PORT_MAX:
        raise ValueError(f"a port must be 0 to {PORT_MAX}, not {port}")
    # Drop the trailing dot of `localhost.`, which few resolvers accept.
    host = "localhost" if match["host"].lower() == "localhost." else match["host"]
    return host, port


def format_address(host: str, port: int) -> str:
    """Join host and port; the inverse of `parse_address`."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
