"""Gossip: membership updates that are piggybacked on other messages.

Das, Gupta, Motivala, "SWIM" (DSN 2002), section 4.1. The number of times each update is sent is a
small multiple of the logarithm of the cluster size, which reaches all members with high
probability. The least-sent updates go first. A newer update about a member replaces the older one,
so the queue holds at most one per member.

The number and size of the updates in one message are bounded, however many are queued.
"""

import heapq
import math
from typing import Final

import attrs

from cluster.core.messages.swim import SwimUpdate, update_bytes
from cluster.core.types import NodeId

RETRANSMIT_FACTOR: Final = 4
NEWS_PER_MESSAGE: Final = 8
NEWS_BYTES_PER_MESSAGE: Final = 600


@attrs.define
class _QueuedUpdate:
    news: SwimUpdate
    number: int
    passed_on: int = 0


class GossipQueue:
    """The updates that this node still has to pass on."""

    def __init__(self) -> None:
        self._waiting: dict[NodeId, _QueuedUpdate] = {}
        self._number = 0

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def __len__(self) -> int:
        return len(self._waiting)

    def add(self, news: SwimUpdate) -> None:
        """Queue an update, replacing any queued update about the same member."""
        self._number += 1
        self._waiting[news.node_id] = _QueuedUpdate(news, self._number)

    def take(self, members: int, first: SwimUpdate | None = None) -> list[SwimUpdate]:
        """Pick the updates that go with the next message.

        Args:
            members: number of members, which determines how many times an update is sent.
            first: an update to put before all others, if any. It counts towards the limits.
        """
        if not self._waiting and first is None:
            return []
        taken = [] if first is None else [first]
        room = NEWS_BYTES_PER_MESSAGE - sum(map(update_bytes, taken))
        limit = transmissions(members)
        least = heapq.nsmallest(NEWS_PER_MESSAGE, self._waiting.values(), key=_rank)
        for rumour in least:
            if first is not None and rumour.news.node_id == first.node_id:
                continue
            room -= update_bytes(rumour.news)
            if room < 0 or len(taken) >= NEWS_PER_MESSAGE:
                break
            taken.append(rumour.news)
            rumour.passed_on += 1
            if rumour.passed_on >= limit:
                del self._waiting[rumour.news.node_id]
        return taken


def transmissions(members: int) -> int:
    """Return how many times each update is sent in a cluster of this size."""
    return math.ceil(RETRANSMIT_FACTOR * math.log10(members + 1))


def _rank(rumour: _QueuedUpdate) -> tuple[int, int]:
    """Return the sort key: least-sent updates first, then the newest."""
    return rumour.passed_on, -rumour.number
