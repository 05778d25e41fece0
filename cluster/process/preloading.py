"""Imports everything that a node needs before it serves.

A later import would stall all requests, and fail if the node has no free descriptors.
"""

from functools import cache
from typing import Final

from cluster.client.drivers.preloading import CLIENT_MODULES, preload

_MODULES: Final = (
    *CLIENT_MODULES, "_sha2", "_strptime", "_suggestions", "cluster.net.websocket.link_connection",
    "cluster.net.websocket.listener", "cluster.wire.formats.json_format", "difflib", "lupa.lua51",
    "unicodedata",
    # The charsets of HTTP bodies
    "encodings.ascii", "encodings.cp1252", "encodings.iso8859_15", "encodings.latin_1",
    "encodings.utf_16", "encodings.utf_16_be", "encodings.utf_16_le",
)  # fmt: skip


@cache
def preload_node() -> None:
    """Import the modules that the node, its libraries and Python itself load on first use."""
    preload(_MODULES, with_stdlib=True)
