"""Lists the keys of the whole cluster, a page at a time.

Every node lists the keys that it stores in the same order: by partition, then by key. So all owners
are asked for the keys after one cursor, and the page ends where the first of them has stopped. An
owner may have missed a write or delete. So enough owners have to answer that at least one of them
has each write, and a key that only a minority lists is read to see whether it still exists.
"""

import math
from base64 import b64encode
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Any, Final, TypeAlias

import attrs
import trio

from cluster.client import Cache, Consistency
from cluster.client.control.ring_answer import copies_per_key
from cluster.core.values import partition_of, partition_shift, quorum
from cluster.errors import BatchError, ClusterError, InvalidValue, Unavailable
from cluster.gateway.bodies import bytes_of

PATIENCE_S: Final = 1.0
"""How long the last owners may take once enough of them have answered."""
HUNG_S: Final = 10.0
"""How long further pages do not wait for an owner that has let one wait in vain."""
READ_AT_ONCE: Final = 8
"""Keys that are read together to see whether they exist: their values may be large."""

Place: TypeAlias = tuple[float, bytes]
"""A partition and the last key before the place; its text is a cursor."""
END: Final[Place] = (math.inf, b"")


@attrs.frozen
class KeyPage:
    """A part of the keys.

    Attributes:
        keys: in the order of the listing.
        cursor: where the next page begins; empty after the last one.
        silent: the owners that have not answered, with the reason.
    """

    keys: list[bytes]
    cursor: str = ""
    silent: Mapping[str, str] = attrs.field(factory=dict)


async def list_keys(
    cache: Cache,
    ring: Any,
    prefix: bytes,
    match: bytes,
    cursor: str,
    limit: int,
    hung: dict[str, float],
) -> KeyPage:
    """Return the keys after a cursor.

    A key that exists during the whole listing is on exactly one page, whatever happens meanwhile.

    Args:
        cache: a client that may ask every node.
        ring: the answer to the control topic `ring`.
        prefix: of the wanted keys.
        match: a glob that they match; empty for all.
        cursor: of the page before; empty for the first page.
        limit: most keys of a page. It may have fewer, or none, although more follow.
        hung: the owners that have let a page wait in vain, and until when others do not wait for
            them; updated here.

    Raises:
        InvalidValue: the cursor is of no such listing.
        Unavailable: too few owners answer.
    """
    owners, copies = [each["id"] for each in ring["nodes"]], copies_per_key(ring)
    if not owners:
        raise Unavailable("the cluster has no ring yet")
    partitions = sum(each["primaries"] for each in ring["nodes"])
    place = _place_of(cursor)
    if not 0 <= place[0] < partitions:
        raise InvalidValue(f"no cursor of a list of keys: {cursor!r:.80}")
    ask = partial(
        cache.control,
        "keys",
        cursor=_cursor_at(place),
        limit=limit,
        prefix_b64=b64encode(prefix).decode(),
        match_b64=b64encode(match).decode(),
    )
    answers, silent = await _ask_all(owners, (copies - 1) // 2, ask, hung)
    pages = [
        ([bytes_of(shown) for shown in answer["keys"]], _place_of(answer["cursor"], END))
        for answer in answers
    ]
    found, end = merged(pages, partition_shift(partitions), limit)
    doubtful = [key for key, count in found.items() if count < quorum(copies)]
    gone = set(doubtful) - await _existing(cache, doubtful)
    return KeyPage([key for key in found if key not in gone], _cursor_at(end), silent)


def merged(
    pages: Collection[tuple[Sequence[bytes], Place]], shift: int, limit: int
) -> tuple[dict[bytes, int], Place]:
    """Merge the pages of all owners into one.

    Args:
        pages: the keys that each owner lists, and the place up to which these are all.
        shift: see `partition_of`.
        limit: most keys of the merged page.

    Returns:
        For each key in order how many owners list it, and the place up to which these are all.
    """
    end = min(place for _, place in pages)
    counts = Counter(key for keys, _ in pages for key in keys)
    places = sorted((partition_of(key, shift), key) for key in counts)
    places = [place for place in places if place <= end]
    if len(places) > limit:
        places = places[:limit]
        end = places[-1]
    return {key: counts[key] for _, key in places}, end


async def _ask_all(
    owners: Sequence[str],
    spared: int,
    ask: Callable[..., Awaitable[Any]],
    hung: dict[str, float],
) -> tuple[list[Any], dict[str, str]]:
    """Ask all owners; returns their answers, and the silent ones with the reason.

    Raises:
        Unavailable: more owners than `spared` are silent.
    """
    answers: dict[str, Any] = {}
    silent = dict.fromkeys(owners, "no answer in time")
    awaited = set(owners)
    async with trio.open_nursery() as nursery:

        async def ask_one(owner: str) -> None:
            try:
                answers[owner] = await ask(node=owner)
            except ClusterError as error:
                silent[owner] = str(error)
            else:
                del silent[owner]
            awaited.remove(owner)
            now, scope = trio.current_time(), nursery.cancel_scope
            if len(silent) <= spared:
                is_worth_it = any(hung.get(each, 0) <= now for each in awaited)
                scope.deadline = min(scope.deadline, now + PATIENCE_S * is_worth_it)

        for owner in owners:
            nursery.start_soon(ask_one, owner)
    now = trio.current_time()
    for owner in awaited:
        if hung.get(owner, 0) <= now:
            hung[owner] = now + HUNG_S
    for owner in answers:
        hung.pop(owner, None)
    if len(silent) > spared:
        reasons = "; ".join(f"{owner}: {reason}" for owner, reason in sorted(silent.items()))
        raise Unavailable(f"too few nodes list their keys: {reasons}")
    return list(answers.values()), silent


async def _existing(cache: Cache, keys: Sequence[bytes]) -> set[bytes]:
    """Those of these keys that can be read."""
    found = set[bytes]()
    for at in range(0, len(keys), READ_AT_ONCE):
        some = keys[at : at + READ_AT_ONCE]
        try:
            found.update(await cache.get_many(some, consistency=Consistency.QUORUM))
        except BatchError as error:
            raise next(iter(error.errors.values())) from None
    return found


def _place_of(cursor: str | None, none: Place = (0, b"")) -> Place:
    if not cursor:
        return none
    partition, _, key = cursor.partition(".")
    try:
        return int(partition, 16), bytes.fromhex(key)
    except ValueError:
        raise InvalidValue(f"no cursor of a list of keys: {cursor!r:.80}") from None


def _cursor_at(place: Place) -> str:
    partition, key = place
    return "" if place == END else f"{partition:x}.{key.hex()}"
