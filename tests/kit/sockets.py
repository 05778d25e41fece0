"""Addresses for sockets that work on macOS as on Linux."""

import socket
import tempfile
from contextlib import contextmanager

import pytest


def is_address_here(host):
    """Whether this machine has an address."""
    try:
        socket.create_server((host, 0), family=socket.getaddrinfo(host, 0)[0][0]).close()
    except OSError:
        return False
    return True


def further_loopbacks(count):
    """Return loopback addresses other than 127.0.0.1, or skip the test. macOS has only `::1`."""
    found = list(filter(is_address_here, ("127.0.0.2", "127.0.0.3", "::1")))
    if len(found) < count:
        pytest.skip(f"needs {count + 1} loopback addresses; on macOS: ifconfig lo0 alias 127.0.0.2")
    return found[:count]


@contextmanager
def unix_socket_path():
    """Give a path for a Unix socket. It may have 104 bytes, and `tmp_path` is longer on macOS."""
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        yield f"{folder}/socket"
