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
from cluster.client.control.key_listing import AskOwner, list_page
from cluster.client.drivers.background import result_of
from cluster.errors import ClusterError, Forbidden, Unauthorized, Unavailable


def delete_prefixed(cache: Cache, prefix: str) -> None:
    """Delete every key that begins with a prefix.

    Keys that other clients write meanwhile may stay. Keys that this client is not allowed to see do
    stay. The client needs the scopes `read` and `write`.

    Raises:
        Forbidden: the client lacks one of these scopes.
        Unavailable: so many nodes did not answer that some keys may be known to none of the others.
    """

    async def control(topic: str, **arguments: Any) -> Any:
        return cache.control(topic, **arguments)

    poll = partial(_ask_in_turn, {})
    cursor: str | None = ""
    while cursor is not None:
        try:
            page = result_of(list_page(control, poll, cursor, prefix.encode()))
        except Unavailable as error:
            what = f"keys that begin with {prefix!r:.80} may be left, clear again later"
            raise Unavailable(f"{what}: {error}") from error
        cache.delete_many(page.keys)
        cursor = page.after


async def _ask_in_turn(
    failed: dict[str, str], owners: Sequence[str], spared: int, ask: AskOwner
) -> tuple[dict[str, Any], dict[str, str]]:
    """Ask one owner after the other; those that have `failed` before only if they are needed."""
    answers: dict[str, Any] = {}
    for owner in sorted(owners, key=failed.__contains__):
        if owner in failed and len(answers) >= len(owners) - spared:
            break
        try:
            answers[owner] = await ask(owner)
        except (Unauthorized, Forbidden):
            raise
        except ClusterError as error:
            failed[owner] = str(error)
    return answers, {owner: failed[owner] for owner in owners if owner not in answers}
