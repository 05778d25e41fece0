"""Detects whether a node has missed keyspace events of a database.

Invariant: a commit's events count as next only if they directly follow the last known ones. Each
commit with events stores a random *mark* in the head, and its events carry that mark and the
previous one. A new leader finds the mark in the head, so the chain continues across leaders.

Example: a node's last mark is A. Events marked (A, B) are NEXT and go to its subscribers. A second
copy is KNOWN and is ignored. If (B, C) is lost, (C, D) arrives AFTER_GAP: the node disconnects its
subscribers and continues from D.
"""

import enum
from collections import OrderedDict
from typing import Final

from cluster.redis.core.ordered.head import FIRST_MARK

MARKS_MAX: Final = 4_096
"""Most marks of a database that a node remembers: those of several seconds."""


class ChainLink(enum.Enum):
    """How the events of a commit fit the chain."""

    NEXT = enum.auto()
    KNOWN = enum.auto()
    """They come again, or were given up."""
    AFTER_GAP = enum.auto()


class EventChain:
    """The latest marks of one database, in the order in which this node has learnt them."""

    def __init__(self, mark: int = FIRST_MARK) -> None:
        self._marks: Final = OrderedDict[int, None]({mark: None})

    def __contains__(self, mark: int) -> bool:
        return mark in self._marks

    def add(self, previous: int, mark: int) -> ChainLink:
        """Note the events of a commit. After a gap, the chain goes on from them."""
        if mark in self._marks:
            return ChainLink.KNOWN
        is_next = previous == next(reversed(self._marks))
        self.skip_to(previous)
        self.skip_to(mark)
        return ChainLink.NEXT if is_next else ChainLink.AFTER_GAP

    def skip_to(self, mark: int) -> None:
        """Give up the events up to a mark."""
        self._marks[mark] = None
        if len(self._marks) > MARKS_MAX:
            self._marks.popitem(last=False)
