"""Asks the owners how many keys each partition has.

An owner may have missed writes and deletes. So a number holds only if a majority of the voting
replicas has the same keys, by the same ring.
"""

from base64 import b64encode
from collections.abc import Iterator, Mapping
from typing import Any, Final

from cluster.client.control.answers import replicas_per_key
from cluster.client.control.key_listing import Control
from cluster.client.control.owner_poll import OwnerPoll
from cluster.core.storage.counting import KeyCount, agreed_count
from cluster.core.values import quorum

DISPUTED_SHARE: Final = 0.25
"""If the owners differ on a larger share of a page, one may be stale: all of them are asked."""


class OwnerCounts:
    """See the module.

    Args:
        control: reaches every node.
        poll: asks as few owners as are needed.
        partitions: of the ring.
    """

    def __init__(self, control: Control, poll: OwnerPoll, partitions: int) -> None:
        self._control: Final = control
        self._few_owners: Final = poll
        self._all_owners: Final = OwnerPoll()
        self._partitions: Final = partitions

    async def agreed(self, prefix: bytes, *, is_first_database: bool) -> dict[int, int]:
        """Return the number of keys by partition, where owners agree on it; see `KeySelection`.

        Raises:
            ClusterError: the ring is unknown.
        """
        ring = await self._control("ring")
        wanted = {"prefix_b64": b64encode(prefix).decode(), "first_database": is_first_database}
        counts = list[int | None]()
        poll = self._few_owners
        while ring["nodes"] and len(counts) < self._partitions:
            page = await self._page(ring, poll, len(counts), wanted)
            if not page:
                break
            if poll is self._few_owners and page.count(None) > DISPUTED_SHARE * len(page):
                poll = self._all_owners
            else:
                counts += page
        return {partition: count for partition, count in enumerate(counts) if count is not None}

    async def _page(
        self, ring: Any, poll: OwnerPoll, first: int, wanted: Mapping[str, Any]
    ) -> list[int | None]:
        """Count the partitions from `first` up to where the first owner has stopped.

        None stands for a disputed one. There are no counts if too few owners answer by this ring.
        """
        answers = list[Any]()

        async def ask(owner: str) -> None:
            answers.append(await self._control("key_counts", node=owner, partition=first, **wanted))

        replicas = replicas_per_key(ring)
        majority = quorum(replicas)
        await poll([each["id"] for each in ring["nodes"]], replicas - majority, ask)
        votes = [[*_votes_in(each, first)] for each in answers if each["epoch"] == ring["epoch"]]
        is_outdated = any(each["epoch"] > ring["epoch"] for each in answers)
        if is_outdated or len(votes) < majority:
            return []
        if votes.count(votes[0]) == len(votes):
            return [each and each.keys for each in votes[0]]
        return [agreed_count(filter(None, each), majority) for each in zip(*votes, strict=False)]


def _votes_in(answer: Any, first: int) -> Iterator[KeyCount | None]:
    """An owner's count for each partition from the first on; None without a voting replica."""
    voting = int(answer["voting"], 16)
    for partition, count in enumerate(answer["counts"], first):
        yield KeyCount(*count) if voting >> partition & 1 else None
