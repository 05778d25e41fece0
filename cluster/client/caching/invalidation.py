"""Deletes the keys of a cached function, under its own name and under its aliases.

A client with `key_prefixes` may have no access to the aliases, so its invalidation raises.
"""

from collections.abc import Sequence
from contextlib import suppress

from cluster.client.entry import Consistency
from cluster.client.methods.cache import Cache
from cluster.client.values import Key, encode_key
from cluster.core.globs import escaped
from cluster.errors import BatchError, Forbidden, InvalidKey


async def delete_results(cache: Cache, keys: Sequence[Key], names: Sequence[str]) -> None:
    """Delete keys of the function with these names. Errors are raised as by `delete`."""
    valid = []
    for key in keys:
        with suppress(InvalidKey):  # nothing is stored under a key that is too long
            encode_key(key, cache._prefix)  # noqa: SLF001 - of this package
            valid.append(key)
    try:
        await _delete(cache, valid)
    except Forbidden as error:
        if len(names) == 1:
            raise
        for key in valid:  # a caller that survives the error should not read its own old result
            with suppress(Forbidden):
                await _delete(cache, [key])
        raise Forbidden(
            f"{error}. Results may remain under one of the function's names ({', '.join(names)}). "
            'Add name="..." to `cached`, with a prefix that this client may use'
        ) from None


async def delete_all_results(cache: Cache, names: Sequence[str]) -> None:
    """Delete all keys of a function in one scan, including the claims of running loaders."""
    prefixes = tuple(f"{name}{bracket}".encode() for name in names for bracket in "(<")

    async def delete_page(keys: list[bytes]) -> None:
        own = [key for key in keys if key.startswith(prefixes)]
        await cache.delete_many(own, consistency=_level_of(cache))

    start = _common_prefix(names).encode()
    pattern = b"*%b[(<]*" % escaped(names[0].rpartition(".")[2].encode())
    await cache._clear(start, pattern, None, delete_page)  # noqa: SLF001 - of this package
    # A scan silently omits the keys that the client may not use, but deleting one is refused.
    await delete_results(cache, prefixes, names)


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
