"""The Python client, which connects to any nodes of a cluster to get, set and delete values.

There are clients for trio, asyncio and threads, all with the same methods:

    from cluster.client import connect             # trio: `async with connect(...) as cache`
    from cluster.client.asyncio import connect     # asyncio: the same
    from cluster.client.blocking import connect    # threads: `with connect(...) as cache`

    cache.set("user:1", {"name": "Ada"}, ttl=60)   # with `await` on trio and asyncio
    user = cache.get("user:1")

A pure state `machine` decides which node to ask, what to retry and when to give up. One of the
`drivers` does its I/O. The client shares the message and ring code with the nodes, but imports none
of their services.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from cluster.client.entry import Consistency, Entry, Stamp
    from cluster.client.methods.cache import Cache
    from cluster.client.methods.lock import Lock
    from cluster.client.near.options import Near
    from cluster.client.trio import connect

__all__ = ["Cache", "Consistency", "Entry", "Lock", "Near", "Stamp", "connect"]

_HOMES: Final = {
    "Cache": "methods.cache",
    "Consistency": "entry",
    "Entry": "entry",
    "Lock": "methods.lock",
    "Near": "near.options",
    "Stamp": "entry",
    "connect": "trio",
}


def __getattr__(name: str) -> Any:
    """Import parts of the client lazily, since most programs do not need trio."""
    if name not in _HOMES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    home = import_module(f"{__name__}.{_HOMES[name]}")
    value = globals()[name] = getattr(home, name)
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
