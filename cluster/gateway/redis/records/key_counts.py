"""Asks the owners how many keys each partition has.

An owner may have missed writes and deletes. So a number holds only if a majority of the voting
copies has the same keys, by the same ring. Nodes up to release 0.3.0 cannot count, and have no say.
"""

from base64 import b64encode
from collections.abc import Iterator, Sequence
from typing import Any, Final

from cluster.client.control.answers import copies_per_key
from cluster.client.control.key_listing import Control
from cluster.client.control.owner_poll import OwnerPoll
from cluster.core.storage.counting import KeyCount, agreed_count
from cluster.core.values import quorum


class OwnerCounts:
    """See the module. `control` reaches every node, and the ring has so many `partitions`."""

    def __init__(self, control: Control, partitions: int) -> None:
        self._control: Final = control
        self._partitions: Final = partitions
        self._poll: Final = OwnerPoll()

    async def agreed(self, prefix: bytes, *, is_first_database: bool) -> dict[int, int]:
        """Return the number of keys by partition, where owners agree on it; see `count_keys`.

        Raises:
            ClusterError: the ring is unknown.
        """
        ring = await self._control("ring")
        wanted = {"prefix_b64": b64encode(prefix).decode(), "first_database": is_first_database}
        agreed = dict[int, int]()
        first = 0
        while first < self._partitions:
            answers = await self._page(ring, partition=first, **wanted)
            if not answers:
                break
            majority = quorum(copies_per_key(ring))
            # The page ends where the first owner has stopped.
            page = [*zip(*(_votes_in(each, first) for each in answers), strict=False)]
            for partition, votes in enumerate(page, first):
                if (count := agreed_count(filter(None, votes), majority)) is not None:
                    agreed[partition] = count
            first += len(page)
        return agreed

    async def _page(self, ring: Any, **arguments: Any) -> Sequence[Any]:
        """The answers of the owners that have this ring; none if too few do, or it is outdated."""
        answers = list[Any]()

        async def ask(owner: str) -> None:
            answers.append(await self._control("key_counts", node=owner, **arguments))

        owners = [each["id"] for each in ring["nodes"]]
        if not owners:
            return []
        copies = copies_per_key(ring)
        await self._poll(owners, copies - quorum(copies), ask)
        if any(each["epoch"] > ring["epoch"] for each in answers):
            return []
        current = [each for each in answers if each["epoch"] == ring["epoch"]]
        return current if len(current) >= quorum(copies) else []


def _votes_in(answer: Any, first: int) -> Iterator[KeyCount | None]:
    """An owner's count for each partition from the first on; None where it has no voting copy."""
    assert answer["counts"], "an owner counts at least one partition"
    voting = int(answer["voting"], 16)
    for partition, count in enumerate(answer["counts"], first):
        yield KeyCount(*count) if voting >> partition & 1 else None
