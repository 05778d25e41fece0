"""What a program needs to start and stop nodes, and to start them again at the same address."""

import os
import pkgutil
import socket
import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from cluster.net.addresses import parse_address

SOCKET_VARIABLE: Final = "NOTIFY_SOCKET"
"""Names the socket of a service manager; see `service_manager`."""

SEED_ON_STDIN: Final = "_HYPERCACHE_SEED_ON_STDIN"
"""Set by the launcher for a node that reads its seed from standard input, after its imports.

Imports take most of a node's start-up time. This way they overlap with those of the first node,
whose address is not known until it listens."""

LAUNCHED: Final = "_HYPERCACHE_LAUNCHED"
"""Set by the launcher, whose temporary clusters need neither a disk nor `--memory-only`."""

STOPPED_WITHIN_S: Final = 45.0
"""How long to wait for a node to exit: longer than all timeouts of a clean shutdown together."""


def kept_port(address: str) -> socket.socket:
    """Reserve a port, so that no other program gets it; connections to it are refused.

    Only Linux lets a node listen on a reserved port, so that it is never free in between.
    """
    host, port = parse_address(address)
    keeper = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)
    if sys.platform == "linux":
        keeper.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        with suppress(OSError):  # another program was quicker, or the address is not local
            keeper.bind((host, port))
    return keeper


def node_environment() -> Mapping[str, str]:
    """Return this process's environment, without variables that are not meant for these nodes.

    These are the options of another node that the user runs, and the socket of a service manager,
    which would take the states of these nodes for those of the launcher.
    """
    kept = {name: text for name, text in os.environ.items() if not name.startswith("HYPERCACHE_")}
    kept.pop(SOCKET_VARIABLE, None)
    root = str(Path(__file__).parents[2])
    paths = [root, *filter(None, [kept.get("PYTHONPATH")])]
    if any(each.name in sys.stdlib_module_names for each in pkgutil.iter_modules([root])):
        paths.insert(0, str(Path(os.__file__).parent))  # or an old backport would hide its module
    return kept | {"PYTHONPATH": os.pathsep.join(paths), "PYTHONUNBUFFERED": "1"}
