"""Lets large transactions of ordered databases wait until the budget has room for their copies.

They wait before they are sent, so the wait takes nothing from their time at the leader. This also
limits what the leaders of other nodes have to hold for this one.
"""

from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

import trio

from cluster.core.ordered.budget import (
    BudgetAccess,
    CopyLine,
    transaction_bytes_max,
    why_beyond_budget,
)
from cluster.core.redis.answers import Problem
from cluster.core.redis.cell import CommandError


class LargeTransactions:
    """The large transactions of all clients of one node.

    Args:
        budget: the node's memory for clients.
        value_max: most bytes of a value.
    """

    def __init__(self, budget: BudgetAccess, value_max: int) -> None:
        self._budget: Final = budget
        self._value_max: Final = value_max
        self._line: Final = CopyLine()
        self._turns: Final = defaultdict[int, trio.StrictFIFOLock](trio.StrictFIFOLock)
        """A database takes one at a time. So one that is busy does not fill the line."""
        self._moved: Final = trio.lowlevel.ParkingLot()

    @asynccontextmanager
    async def under_way(self, database: int, size_bytes: int) -> AsyncIterator[None]:
        """Wait for a transaction's turn, and count its copies during the block.

        Raises:
            CommandError: it is too large for the budget.
        """
        budget, line = self._budget, self._line
        bytes_max = transaction_bytes_max(budget.size_bytes(), self._value_max)
        if size_bytes > bytes_max:
            raise CommandError(Problem(why_beyond_budget(bytes_max)))
        async with self._turns[database]:
            try:
                while not line.begin(database, size_bytes, budget.size_bytes()):
                    await self._moved.park()
                self._note_move()
                yield
            finally:
                line.end(database)
                self._note_move()

    def _note_move(self) -> None:
        self._budget.note_use(self._line.taken_bytes)
        self._moved.unpark_all()
