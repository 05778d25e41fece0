"""Deletes the keys of a cached function, under its own name and under its aliases.

A client with `key_prefixes` may have no access to the aliases. It then deletes the function's own
keys, and logs a warning.
"""

import glob
from collections.abc import Sequence

from cluster.client.entry import Consistency
from cluster.client.methods.cache import Cache
from cluster.client.methods.error_log import warn
from cluster.client.values import Key
from cluster.errors import BatchError, Forbidden, InvalidKey


async def delete_results(cache: Cache, keys: Sequence[Key], name: str) -> None:
    """Delete keys, the first of which is the call's own. Errors are raised as by `delete`."""
    try:
        await _delete(cache, keys)
    except (Forbidden, InvalidKey):  # an alias may also make a key too long
        own = [key for key in keys[1:] if str(key).startswith(_prefixes([name]))]
        await _delete(cache, [keys[0], *own])
        _warn_of_aliases(name)


async def delete_all_results(cache: Cache, names: Sequence[str]) -> None:
    """Delete all keys of a function in one scan, including the claims of running loaders."""
    prefixes = tuple(prefix.encode() for prefix in _prefixes(names))

    async def delete_page(keys: list[bytes]) -> None:
        own = [key for key in keys if key.startswith(prefixes)]
        await cache.delete_many(own, consistency=_level_of(cache))

    start = _common_prefix(names).encode()
    pattern = f"*{glob.escape(names[0].rpartition('.')[2])}[(<]*"
    await cache._clear(start, pattern, None, delete_page)  # noqa: SLF001 - of this package


async def _delete(cache: Cache, keys: Sequence[Key]) -> None:
    try:
        await cache.delete_many(keys, consistency=_level_of(cache))
    except BatchError as error:
        raise next(iter(error.errors.values())) from None


def _level_of(cache: Cache) -> Consistency | None:
    """Use at least QUORUM: a delete at ONE may miss the owners that accept a running load."""
    is_weak = cache._consistency is Consistency.ONE  # noqa: SLF001 - of this package
    return Consistency.QUORUM if is_weak else None


def _common_prefix(names: Sequence[str]) -> str:
    prefix = names[0]
    while not all(name.startswith(prefix) for name in names):
        prefix = prefix[:-1]
    return prefix


def _prefixes(names: Sequence[str]) -> tuple[str, ...]:
    return tuple(name + bracket for name in names for bracket in "(<")


def _warn_of_aliases(name: str) -> None:
    warn(
        f"{name}.invalidate cannot reach the results of processes that run this module as a "
        f'script, or import it by another name. Use cached(..., name="{name}")'
    )
