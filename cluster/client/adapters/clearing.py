"""Deletes all keys with a prefix, for frameworks whose caches can be cleared.

Each node is asked for its keys, a page at a time, and these are deleted by `delete_many`. So when
this returns, no client reads an old value any more, and every key can be written again at once, by
any method. The time that this takes grows with the number of keys; other operations do not become
slower.
"""

from typing import Final

from cluster.client.blocking import Cache
from cluster.client.control.ring_answer import copies_per_key
from cluster.errors import ClusterError, Forbidden, Unauthorized, Unavailable

KEYS_PAGE: Final = 1000


def delete_prefixed(cache: Cache, prefix: str) -> None:
    """Delete every key that begins with a prefix.

    Keys that other clients write meanwhile may stay. Keys that this client is not allowed to see do
    stay. The client needs the scopes `read` and `write`.

    Raises:
        Forbidden: the client lacks one of these scopes.
        Unavailable: so many nodes did not answer that some keys may be known to none of the others.
            All keys that were found are deleted.
    """
    ring = cache.control("ring")
    owners, copies = [owner["id"] for owner in ring["nodes"]], copies_per_key(ring)
    if not owners:
        raise Unavailable("the cluster has no ring yet: clear again once its nodes are ready")
    silent = []
    for owner in owners:
        try:
            _delete_known(cache, owner, prefix)
        except (Unauthorized, Forbidden):
            raise
        except ClusterError as error:
            silent.append(f"{owner}: {error}")
    if len(silent) > (copies - 1) // 2:  # a majority has each key
        raise Unavailable(
            f"keys that begin with {prefix!r:.80} may be left, clear again later: "
            f"{'; '.join(silent)}"
        )


def _delete_known(cache: Cache, node: str, prefix: str) -> None:
    """Delete all keys with a prefix that one node has."""
    cursor: str | None = ""
    while cursor is not None:
        page = cache.control("keys", node=node, cursor=cursor, limit=KEYS_PAGE, prefix=prefix)
        cache.delete_many([key for key in page["keys"] if type(key) is str])  # else: no UTF-8
        cursor = page["cursor"]
