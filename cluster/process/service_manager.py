"""Tells the service manager, such as systemd, that the node is ready, or that it is stopping.

This is the protocol of sd_notify(3): a datagram to the Unix socket that the environment variable
NOTIFY_SOCKET names. If the name begins with `@`, it is an abstract one. Without the variable there
is no such manager.
"""

import os
from typing import Final

import trio
import trio.socket
from loguru import logger

from cluster.process.starting import SOCKET_VARIABLE

EXIT_UNSAVED: Final = 3
"""The exit code of a node after a shutdown in which its disk did not take the last changes."""

READY: Final = b"READY=1\nSTATUS="
STOPPING: Final = b"STOPPING=1"

SEND_TIMEOUT_S: Final = 5.0
"""The socket takes no datagram while the queue of the service manager is full."""


async def notify(state: bytes) -> None:
    """Send a state to the service manager, if there is one. A failure is only logged."""
    name = os.environ.get(SOCKET_VARIABLE)
    if not name:
        return
    address = "\0" + name[1:] if name.startswith("@") else name
    try:
        with trio.socket.socket(trio.socket.AF_UNIX, trio.socket.SOCK_DGRAM) as sender:
            with trio.fail_after(SEND_TIMEOUT_S):
                await sender.sendto(state, address)
    except (OSError, trio.TooSlowError) as error:
        reason = getattr(error, "strerror", None) or "it is not accepting messages"
        logger.warning(
            "cannot send {} to the service manager: {}", state.decode().split("\n")[0], reason
        )
