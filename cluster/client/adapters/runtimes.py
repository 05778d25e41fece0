"""Runs the same code with the clients for trio, asyncio and threads.

Features built on a cache are written once, as coroutine functions that take an async `Cache`. For
the blocking client, this module passes them the async `Cache` that it wraps.
"""

from collections.abc import Callable
from typing import Any, TypeAlias

from cluster.client.methods import cache as _cache
from cluster.errors import InvalidValue

CacheSource: TypeAlias = Any
"""A client for trio, asyncio or threads, or a function without arguments that returns one.

The function form is for programs that define their cached functions before they connect.
"""


def cache_from(source: CacheSource) -> Any:
    """Resolve a `CacheSource` to a client.

    Raises:
        InvalidValue: there is no client, for example because the program has not connected yet.
    """
    cache = source if hasattr(source, "get_or_load") or not callable(source) else source()
    if hasattr(cache, "get_or_load"):
        return cache
    raise InvalidValue(
        f"the cache must be a connected client or a function that returns one, not {cache!r:.80}: "
        "connect first"
    )


def is_awaited(cache: Any) -> bool:
    """Return whether a client's methods must be awaited."""
    return isinstance(cache, _cache.Cache)


def run_with(cache: Any, work: Callable[[_cache.Cache], Any]) -> Any:
    """Call `work`, and return its result for a blocking client, or an awaitable otherwise."""
    if is_awaited(cache):
        return work(cache)
    from cluster.client.drivers.background import result_of  # noqa: PLC0415 - others do without

    return result_of(work(cache._session))  # noqa: SLF001 - they are of one package
