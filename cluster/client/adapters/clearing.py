"""Deletes all keys with a prefix, for frameworks whose caches can be cleared.

The keys are listed a page at a time, and deleted by `delete_many`. So when
this returns, no client reads an old value any more, and every key can be written again at once, by
any method. The time that this takes grows with the number of keys; other operations do not become
slower.
"""

from collections.abc import Sequence
from functools import partial
from typing import Any

from cluster.client.blocking import Cache
from cluster.client.control.key_listing import AskOwner, KeyListing
from cluster.client.drivers.background import result_of
from cluster.errors import BatchError, ClusterError, Forbidden, Unauthorized, Unavailable


def delete_prefixed(cache: Cache, prefix: str) -> None:
    """Delete every key that begins with a prefix.

    Keys that other clients write meanwhile may stay. Keys that this client is not allowed to see do
    stay. The client needs the scopes `read` and `write`.

    Raises:
        Forbidden: the client lacks one of these scopes.
        Unavailable: so many nodes did not answer that some keys may be known to none of the others,
            or deletes failed. The keys that can be reached are deleted.
    """

    async def control(topic: str, **arguments: Any) -> Any:
        return cache.control(topic, **arguments)

    listing = KeyListing(control, partial(_ask_in_turn, set()), prefix.encode())
    cursor: str | None = ""
    failure = ""
    while cursor is not None:
        page = None
        try:
            page = result_of(listing.page(cursor, allows_gap=True))
            cursor, failure = page.after, failure or page.gap
            cache.delete_many(page.keys)
        except (Unauthorized, Forbidden):
            raise
        except ClusterError as error:
            failure = failure or str(error)
            if not (page and isinstance(error, BatchError) and len(error.errors) < len(page.keys)):
                break  # nothing could be deleted: each further page would only take its time
    if failure:
        what = f"keys that begin with {prefix!r:.80} may be left, clear again later"
        raise Unavailable(f"{what}: {failure}")


async def _ask_in_turn(
    failed: set[str], owners: Sequence[str], spared: int, ask: AskOwner
) -> tuple[list[str], dict[str, ClusterError]]:
    """Ask one owner after the other; those that have `failed` before only if they are needed."""
    answered, errors = list[str](), dict[str, ClusterError]()
    for owner in sorted(owners, key=failed.__contains__):
        if owner in failed and len(answered) >= len(owners) - spared:
            break
        try:
            await ask(owner)
            answered.append(owner)
        except ClusterError as error:
            errors[owner] = error
    failed.update(errors)
    return answered, errors
