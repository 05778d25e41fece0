"""Lists a whole cluster's keys one page at a time, for HTTP, `SCAN`, exports and clients.

Every node lists its own keys in the same order: by partition, then by key. All owners are therefore
asked for the keys after the same cursor, and the page ends where the earliest of their lists ends.

* An owner may have missed writes, so a majority of each key's owners must answer. Replicas that are
  recovering, or being pulled for a ring change, do not count.
* Owners drop replicas when the ring changes. If one of them knows a newer ring, the page is listed
  again with the owners of that ring.
* An owner may have missed a delete, so a key that few owners list may no longer exist.
* A delete that has failed may have left a tombstone at one owner, and the value only at a silent
  one. A listing for `clear` then reads the keys whose tombstones are not at a majority, which
  copies them there. Deleting these keys instead would break a lock that was just taken again.

As a result, every key that exists throughout the listing appears on a page. This module does not
depend on trio.
"""

import math
from base64 import b64encode
from bisect import bisect_right
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from functools import partial
from itertools import chain, pairwise
from typing import Any, Final, TypeAlias

import attrs

from cluster.client.control.answers import (
    ask_any_release,
    bytes_of,
    partitions_of,
    replicas_per_key,
)
from cluster.core.globs import ALL_KEYS
from cluster.core.key_limits import LISTED_KEYS_MAX, LONG_PAGE_KEYS_MAX
from cluster.core.storage.record import has_value, is_client_lease
from cluster.core.types import has_bit, partition_of, partition_shift
from cluster.core.values import quorum
from cluster.errors import (
    ClusterError,
    Forbidden,
    InternalError,
    InvalidValue,
    Unauthorized,
    Unavailable,
)

Control: TypeAlias = Callable[..., Awaitable[Any]]
"""Sends a control request to a node, as `Cache.control` does."""

ReadKeys: TypeAlias = Callable[[Sequence[bytes]], AsyncIterator[tuple[bytes, Any]]]
"""Reads keys at QUORUM, and yields each with its record or None. Raises `ClusterError`."""

AskOwner: TypeAlias = Callable[[str], Awaitable[None]]
Poll: TypeAlias = Callable[
    [Sequence[str], int, AskOwner], Awaitable[tuple[list[str], dict[str, ClusterError]]]
]
"""Queries owners, tolerating the given number of failures. Returns the owners that answered, and
the errors of the others.
"""

Place: TypeAlias = tuple[float, int, bytes]
"""A cursor position: the index of a prefix that the identity may see, a partition and a key."""
END: Final[Place] = (math.inf, 0, b"")


@attrs.frozen
class ListedPage:
    """One page of a listing.

    Attributes:
        lists: the ordered keys of each owner that answered. Some may lie beyond `after`.
        ends: where each of these lists ends.
        after: the cursor of the next page, or None on the last page.
        partitions: the number of partitions in the ring.
        witnesses: how many owners must list a key to prove that it has not been deleted.
        silent: the owners that did not answer or are recovering, with the reason.
        gap: why keys may be missing, or empty if the page is complete.
    """

    lists: Sequence[Sequence[bytes]]
    ends: Sequence[Place]
    after: str | None
    partitions: int
    witnesses: int
    silent: Mapping[str, str]
    gap: str

    @property
    def keys(self) -> list[bytes]:
        """All listed keys. The next page may repeat some of them."""
        return list(dict.fromkeys(chain(*self.lists)))

    @property
    def partition(self) -> int:
        """The partition in which the next page begins, or `partitions` after the last page."""
        if self.after is None:
            return self.partitions
        _, partition, _ = place_of(self.after)
        return partition

    def place(self, key: bytes) -> Place:
        """Return a key's position in a single-prefix listing."""
        return 0, partition_of(key, partition_shift(self.partitions)), key

    def counts(self) -> Counter[bytes]:
        """Count the owners that list each key up to `after`, in a single-prefix listing."""
        return Counter(chain(*self.up_to(END)))

    def up_to(self, end: Place) -> list[Sequence[bytes]]:
        """Return the lists truncated at `after` and `end`, in a single-prefix listing."""
        end = min(end, place_of(self.after))
        return [keys[: bisect_right(keys, end, key=self.place)] for keys in self.lists]


class KeyListing:
    """One listing, which caches the ring between pages.

    Args:
        control: sends control requests to any node.
        poll: queries the owners.
        prefix: the key prefix to list.
        match: a pattern that keys must match (see `globs.portable`).
        read_for_clear: makes it a listing of the keys to delete, which omits held locks and
            includes absent keys whose value a client is loading.
    """

    def __init__(
        self,
        control: Control,
        poll: Poll,
        prefix: bytes = b"",
        match: bytes = ALL_KEYS,
        *,
        read_for_clear: ReadKeys | None = None,
    ) -> None:
        self._control: Final = control
        self._poll: Final = poll
        wanted = {"prefix_b64": prefix, "match_b64": b"" if match == ALL_KEYS else match}
        self._wanted: Final[dict[str, Any]] = {
            name: b64encode(value).decode() for name, value in wanted.items() if value
        }
        self._read: Final = read_for_clear
        if read_for_clear:
            self._wanted["claims"] = True
        self._ring: Any = None
        self._limit_max = LONG_PAGE_KEYS_MAX

    async def page(
        self, cursor: str, limit: int = LISTED_KEYS_MAX, *, allows_gap: bool = False
    ) -> ListedPage:
        """Return the page after a cursor. A page may be empty even if more keys follow.

        Args:
            cursor: the previous page's `after`, or empty for the first page.
            limit: the maximum number of keys per owner. It may be lowered in a large cluster.
            allows_gap: whether to return a page even if keys may be missing.

        Raises:
            InvalidValue: the cursor is invalid.
            Unavailable: too few owners answer.
        """
        ring = self._ring or await self._control("ring")
        while ring is not None:  # the owners are asked again whenever a newer ring turns up
            owners = [each["id"] for each in ring["nodes"]]
            replicas = replicas_per_key(ring)
            if not owners:
                raise Unavailable("the cluster has no ring yet; hypercache status says why")
            _, partition, _ = place_of(cursor)
            if not 0 <= partition < partitions_of(ring):
                raise InvalidValue(f"invalid key listing cursor: {cursor!r:.80}")
            self._ring = ring
            answers = dict[str, Any]()
            share_of_owner = self._limit_max * replicas // len(owners)
            limit = min(limit, max(LISTED_KEYS_MAX, share_of_owner))
            silent_max = replicas - quorum(replicas)
            ask = partial(self._ask, answers, cursor, limit)  # it fills `answers`
            answered, errors = await self._poll(owners, silent_max, ask)
            has_gap = len(answered) < len(owners) - silent_max and not is_covered(ring, answers)
            ring = await self._newer_ring(answers, has_gap=has_gap)
        silent = {owner: str(errors[owner]) for owner in sorted(errors)}
        reasons = "; ".join(f"{owner}: {reason}" for owner, reason in silent.items())
        gap = f"too few nodes list their keys: {reasons}" if has_gap else ""
        if has_gap and not (allows_gap and answers):
            refusals = (e for e in errors.values() if isinstance(e, Unauthorized | Forbidden))
            raise next(refusals, Unavailable(gap))
        # An owner with an older ring may list replicas that have missed a delete. A key is then
        # certain only if all its owners list it.
        is_behind = any(a["epoch"] < self._ring["epoch"] for a in answers.values())
        page = ListedPage(
            lists=[_counting_keys(self._ring, each) for each in answers.values()],
            ends=[place_of(each["cursor"]) for each in answers.values()],
            after=min((each["cursor"] for each in answers.values()), key=place_of),
            partitions=partitions_of(self._ring),
            witnesses=replicas if is_behind else quorum(replicas),
            silent=silent,
            gap=gap,
        )
        if self._read is None or has_gap or len(answered) == len(owners):
            return page
        deleted = Counter[bytes]()
        for owner in answered:
            deleted.update(await self._deleted(owner, cursor, place_of(page.after)))
        unsure = sorted((key for key in deleted if deleted[key] < page.witnesses), key=page.place)
        found = [
            key
            async for key, record in self._read(unsure)
            if has_value(record) and not is_client_lease(key, record)
        ]
        return attrs.evolve(page, lists=[*page.lists, found], ends=[*page.ends, END])

    async def _deleted(self, owner: str, cursor: str, end: Place) -> list[bytes]:
        """Return an owner's deleted keys from a cursor up to at least `end`."""
        ask = partial(self._control, "keys", node=owner, deleted=True, **self._wanted)
        keys = list[bytes]()
        prefix_index, partition, _ = end
        bound = {} if prefix_index else {"until": partition}
        while place_of(cursor) < end:
            page = partial(ask, cursor=cursor, limit=LISTED_KEYS_MAX)
            answer = await ask_any_release(page, **bound)
            keys += _counting_keys(self._ring, answer)
            cursor = answer["cursor"]
        return keys

    async def _ask(self, answers: dict[str, Any], cursor: str, limit: int, owner: str) -> None:
        """Record an owner's answer. A recovering owner still counts as failed in the poll."""
        ask = partial(self._control, "keys", node=owner, cursor=cursor, **self._wanted)
        try:
            answers[owner] = await ask(limit=limit)
        except InvalidValue, InternalError:  # small frames forbid long pages
            if limit <= LISTED_KEYS_MAX:
                raise
            self._limit_max = LISTED_KEYS_MAX
            answers[owner] = await ask(limit=LISTED_KEYS_MAX)
        if answers[owner]["recovering"]:
            raise Unavailable("it is recovering its replicas")

    async def _newer_ring(self, answers: Mapping[str, Any], *, has_gap: bool) -> Any:
        """Fetch a newer ring if the answers suggest one, or return None.

        Args:
            answers: the answers by node.
            has_gap: whether answers are missing, perhaps because owners have left the ring.

        Raises:
            Unavailable: an answer reports a later epoch, but no node returned a newer ring.
        """
        epoch = self._ring["epoch"]
        failure = None
        ahead = [node for node, each in answers.items() if each["epoch"] > epoch]
        if not ahead and not has_gap:
            return None
        any_node = None
        for node in (any_node, *ahead):
            try:
                ring = await self._control("ring", node=node)
                if ring["epoch"] > epoch:
                    return ring
            except ClusterError as error:
                failure = error
        if ahead:
            raise Unavailable(f"the ring has changed, and the new one is not known: {failure}")
        return None


def is_covered(ring: Any, answers: Mapping[str, Any]) -> bool:
    """Return whether the answers include a majority of voting replicas for every partition."""
    every = (1 << partitions_of(ring)) - 1
    at_least = [every] + [0] * quorum(replicas_per_key(ring))  # partitions with 0, 1, ... votes
    for each in answers.values():
        votes = int(each["voting"], base=16) if each["epoch"] == ring["epoch"] else 0
        at_least[1:] = [more | fewer & votes for fewer, more in pairwise(at_least)]
    return at_least[-1] == every


def _counting_keys(ring: Any, answer: Mapping[str, Any]) -> list[bytes]:
    """Return the keys in an answer, excluding those from non-voting replicas."""
    keys: list[Any] = answer["keys"]
    types = set(map(type, keys))
    if types == {str}:  # a fast path for `bytes_of`
        keys = [*map(str.encode, keys)]
    elif types != {bytes}:  # a node's own keys already arrive as bytes
        keys = [*map(bytes_of, keys)]
    if answer["epoch"] != ring["epoch"] or not (answer["recovering"] or ring.get("change")):
        return keys
    votes, shift = int(answer["voting"], base=16), partition_shift(partitions_of(ring))
    return [key for key in keys if has_bit(votes, partition_of(key, shift))]


def place_of(cursor: str | None) -> Place:
    """Parse a cursor into a position. None means the end.

    Raises:
        InvalidValue: the cursor is invalid.
    """
    if cursor is None:
        return END
    prefix_index, _, position = cursor.rpartition("/")
    try:
        partition, key = (position or "0.").split(".")
        return int(prefix_index or "0"), int(partition, base=16), bytes.fromhex(key)
    except ValueError:
        raise InvalidValue(f"invalid key listing cursor: {cursor!r:.80}") from None
