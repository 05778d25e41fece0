"""Suggests free ports when a node's ports are in use, typically by another node on the machine."""

from typing import Final

from cluster.config import Config
from cluster.net.addresses import format_address, parse_address
from cluster.net.tcp.bind import is_taken
from cluster.parsing.values import PORT_MAX, port_of

TRIED_MAX: Final = 100
"""How many higher port numbers to try before suggesting port 0."""


def flags_for_taken_ports(config: Config) -> str:
    """Return flags that replace each taken port with a free one, such as `--http 127.0.0.1:8947`.

    Returns an empty string if no port is taken. The node must have closed its own ports first.
    """
    reserved = {port_of(address) for address in config.ports.values()}
    flags = []
    for flag, address in config.ports.items():
        is_tcp = flag != "--bind" or config.transport is None or config.also_tcp
        if is_tcp and is_taken(address):
            free = _next_free(address, reserved)
            reserved.add(port_of(free))
            flags.append(f"{flag} {free}")
    return " ".join(flags)


def _next_free(address: str, reserved: set[int]) -> str:
    host, taken = parse_address(address)
    for port in range(taken + 1, min(taken + TRIED_MAX, PORT_MAX) + 1):
        candidate = format_address(host, port)
        if port not in reserved and not is_taken(candidate):
            return candidate
    return format_address(host, 0)
