"""Lists the keys of a whole cluster, a page at a time: for HTTP, `SCAN`, exports and `clear`.

Every node lists its own keys in the same order: by partition, then by key. So the owners are asked
for the keys after one cursor, and the page ends where the first of them has stopped.

* An owner may have missed writes. So a majority of the owners of each key has to answer. A node
  that is recovering its copies counts as silent.
* Owners drop their copies when the ring changes. So if one of them knows a newer ring, the page is
  listed again by the owners of that ring.
* An owner may have missed a delete. So a key that few owners list may not exist any more.

Then every key that exists during the whole listing is on a page. This module does without trio.
"""

import math
from base64 import b64encode
from bisect import bisect_right
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final, TypeAlias

import attrs

from cluster.client.control.answers import bytes_of, copies_per_key, partitions_of
from cluster.core.key_limits import LISTED_KEYS_MAX
from cluster.core.values import partition_of, partition_shift, quorum
from cluster.errors import ClusterError, InvalidValue, Unavailable

Control: TypeAlias = Callable[..., Awaitable[Any]]
"""Asks a node a control topic, as `Cache.control` does."""

AskOwner: TypeAlias = Callable[[str], Awaitable[Any]]
Poll: TypeAlias = Callable[
    [Sequence[str], int, AskOwner], Awaitable[tuple[dict[str, Any], dict[str, str]]]
]
"""Asks owners, of which so many may be silent; returns the answers, and why others gave none."""

Place: TypeAlias = tuple[float, int, bytes]
"""What a cursor names: one of the prefixes that an identity may see, a partition and a key."""
END: Final[Place] = (math.inf, 0, b"")


@attrs.frozen
class ListedPage:
    """A part of the keys.

    Attributes:
        lists: the keys of each owner that has answered, in order; some may lie behind `after`.
        after: the cursor of the next page; None: this is the last one.
        partitions: in the ring.
        witnesses: a key that so many owners list has not been deleted.
        silent: the owners that have not answered, with the reason.
    """

    lists: Sequence[Sequence[bytes]]
    after: str | None
    partitions: int
    witnesses: int
    silent: Mapping[str, str]

    @property
    def keys(self) -> list[bytes]:
        """All listed keys; the next page may have some of them again."""
        return list(dict.fromkeys(key for keys in self.lists for key in keys))

    @property
    def partition(self) -> int:
        """The partition in which the next page begins; `partitions` after the last page."""
        return self.partitions if self.after is None else place_of(self.after)[1]

    def place(self, key: bytes) -> Place:
        """Return the place of a key in a listing of one prefix."""
        return 0, partition_of(key, partition_shift(self.partitions)), key

    def counts(self) -> Counter[bytes]:
        """Count the owners that list each key up to `after`, in a listing of one prefix."""
        counts, end = Counter[bytes](), place_of(self.after)
        for keys in self.lists:
            counts.update(keys[: bisect_right(keys, end, key=self.place)])
        return counts


async def list_page(
    control: Control,
    poll: Poll,
    cursor: str,
    prefix: bytes = b"",
    match: bytes = b"",
    limit: int = LISTED_KEYS_MAX,
) -> ListedPage:
    """Return the page after a cursor. It may have no keys, although more follow.

    Args:
        control: reaches every node.
        poll: asks the owners.
        cursor: `after` of the page before; empty for the first page.
        prefix: of the wanted keys.
        match: a glob that they match; empty for all.
        limit: most keys that each owner lists.

    Raises:
        InvalidValue: the cursor is of no such listing.
        Unavailable: too few owners answer.
    """
    wanted = {"prefix_b64": prefix, "match_b64": match}
    given = {name: b64encode(value).decode() for name, value in wanted.items() if value}
    ask = partial(_keys_of, partial(control, "keys", cursor=cursor, limit=limit, **given))
    ring = await control("ring")
    while True:
        owners, copies = [each["id"] for each in ring["nodes"]], copies_per_key(ring)
        if not owners:
            raise Unavailable("the cluster has no ring yet; hypercache status says why")
        if not 0 <= place_of(cursor)[1] < partitions_of(ring):
            raise InvalidValue(f"no cursor of a list of keys: {cursor!r:.80}")
        spared = copies - quorum(copies)
        answers, silent = await poll(owners, spared, ask)
        newer = await _newer_ring(control, ring["epoch"], answers, has_gaps=len(silent) > spared)
        if newer is None:
            break
        ring = newer
    if len(silent) > spared:
        reasons = "; ".join(f"{owner}: {reason}" for owner, reason in sorted(silent.items()))
        raise Unavailable(f"too few nodes list their keys: {reasons}")
    return ListedPage(
        lists=[each["keys"] for each in answers.values()],
        after=min((each["cursor"] for each in answers.values()), key=place_of),
        partitions=partitions_of(ring),
        # During a change, a minority of the new owners may have missed a delete, too.
        witnesses=quorum(copies) + (spared if ring.get("change") else 0),
        silent=silent,
    )


async def _newer_ring(
    control: Control, epoch: int, answers: Mapping[str, Any], *, has_gaps: bool
) -> Any:
    """Look for a later ring if an answer names one or no epoch (0.1.0), or owners may have left."""
    ahead = [node for node, each in answers.items() if each.get("epoch", math.inf) > epoch]
    failure = None
    for node in (None, *ahead) if ahead or has_gaps else ():
        try:
            if (ring := await control("ring", node=node))["epoch"] > epoch:
                return ring
        except ClusterError as error:
            failure = error
    if any("epoch" in answers[node] for node in ahead):
        raise Unavailable(f"the ring has changed, and the new one is not known: {failure}")
    return None


async def _keys_of(ask: Control, owner: str) -> dict[str, Any]:
    answer = await ask(node=owner)
    if answer.get("recovering"):
        raise Unavailable("it is recovering its copies")
    keys = [key if type(key) is bytes else bytes_of(key) for key in answer["keys"]]
    return {**answer, "keys": keys}


def place_of(cursor: str | None) -> Place:
    """Return the place that a cursor names; None stands for the end.

    Raises:
        InvalidValue: it is no cursor.
    """
    if cursor is None:
        return END
    turn, _, position = cursor.rpartition("/")
    partition, _, key = (position or "0.").partition(".")
    try:
        return int(turn or "0"), int(partition, 16), bytes.fromhex(key)
    except ValueError:
        raise InvalidValue(f"no cursor of a list of keys: {cursor!r:.80}") from None
