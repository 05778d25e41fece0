"""Tells at one node whether it has had all events of a database.

Each commit with events gets a random **mark**, which its head keeps until the next such commit. Its
events travel with that mark and the one before. So they form a chain, whoever leads.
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
