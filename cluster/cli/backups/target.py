"""Finds out whether the target of an import already has keys."""

from contextlib import aclosing
from functools import partial

from cluster.cli.backups.ordered_keys import may_have, ordered_parts
from cluster.cli.backups.retrying import Retry
from cluster.client.control.key_listing import Control, KeyListing
from cluster.client.control.owner_poll import OwnerPoll
from cluster.core.reserved_keys import database_of
from cluster.core.storage.record import has_value, is_client_lease
from cluster.gateway.own_client import ClientStore
from cluster.redis.port.keyspace import prefix_of


async def has_keys(
    control: Control, store: ClientStore, retry: Retry, prefix: bytes, database: int | None
) -> bool:
    """Whether a key with this prefix has a value. Locks and Redis scripts do not count.

    Args:
        control: asks a node.
        store: reads records.
        retry: repeats a step while the cluster does not answer.
        prefix: of the keys that will be imported.
        database: the only Redis database that will get keys, or None for the whole cluster.
    """
    if database:
        if not may_have(database, prefix):
            return False
        prefix = max(prefix, prefix_of(database), key=len)
    if database != 0:
        async with aclosing(ordered_parts(control, prefix, retry, lambda _: None)) as parts:
            if await anext(parts, None):  # a damaged database also yields a part
                return True

    async def has_any(keys: list[bytes]) -> bool:
        # A listed key may be deleted, since its owner may have missed that.
        async with aclosing(store.look_at(keys)) as records:
            async for key, record in records:
                if has_value(record) and not is_client_lease(key, record):
                    return True
        return False

    listing = KeyListing(control, OwnerPoll(), prefix)
    cursor: str | None = ""
    while cursor is not None:
        page = await retry(partial(listing.page, cursor))
        keys = [key for key in page.keys if _is_in(database, key)]
        if await retry(partial(has_any, keys)):
            return True
        cursor = page.after
    return False


def _is_in(database: int | None, key: bytes) -> bool:
    own = database_of(key)
    return own is not None and database in {None, own}
