"""Consistency levels and quorum sizes.

Do not move `Consistency`: pickles and the keys of `cached` functions contain its module name.
"""

import enum


class Consistency(enum.IntEnum):
    """How many replicas of a key must answer: ONE, QUORUM (a majority) or ALL.

    At level LINEARIZABLE a majority agrees on one order of all operations on the key. The level is
    set per request or for a whole cache.
    """

    ONE = 1
    QUORUM = 2
    ALL = 3
    LINEARIZABLE = 4
    """A majority agrees, by Paxos, on one order of all operations on a key."""

    def needed(self, owners: int) -> int:
        """Return how many answers this level needs. `owners` includes unreachable owners."""
        if self is Consistency.ONE:
            return 1
        return owners if self is Consistency.ALL else quorum(owners)


def quorum(owners: int) -> int:
    """Return the size of a majority, so that any two quorums overlap.

    `owners` must include unreachable owners.
    """
    assert owners >= 1, "a partition has at least one owner"
    return owners // 2 + 1
