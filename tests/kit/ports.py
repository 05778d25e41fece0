"""Unused ports for programs that cannot bind port 0 themselves."""

import socket
from contextlib import ExitStack


def free_ports(count, host="127.0.0.1"):
    """Return `count` different ports that are unused at the moment."""
    with ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server((host, 0))) for _ in range(count)]
        return [each.getsockname()[1] for each in listeners]


def free_port(host="127.0.0.1"):
    return free_ports(1, host)[0]
