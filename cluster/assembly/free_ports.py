"""Finds ports for a node whose own ones are taken, as those of a second node on a machine are."""

from typing import Final

from cluster.config import Config
from cluster.net.addresses import format_address, parse_address
from cluster.net.tcp.bind import is_taken
from cluster.parsing.values import PORT_MAX, port_of

TRIED_MAX: Final = 100
"""Most ports above a taken one that are tried. If all are taken, port 0 is advised."""


def flags_for_taken_ports(config: Config) -> str:
    """Return flags with a free port for each taken one, such as `--http 127.0.0.1:8947`.

    The node's own ports must be closed. The text is empty if none is taken.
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
