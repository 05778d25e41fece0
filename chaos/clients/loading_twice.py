"""A call that shows whether the cluster keeps the results of cached functions."""

from cluster.client import Cache
from cluster.errors import Unavailable


async def load_twice(cache: Cache, key: str, result: str, ttl_s: float) -> None:
    """Call a cached function twice. It hides errors of the cluster, so its runs are counted.

    Raises:
        Unavailable: the function has run both times.
    """
    runs = 0

    async def load() -> str:
        nonlocal runs
        runs += 1
        return result

    for _ in range(2):
        await cache.get_or_load(key, load, ttl_s)
    if runs > 1:
        raise Unavailable("its result was not kept")
