"""Asks the `ordered` actor to wait for the rows that this node lacks; see `awaited_rows`."""

from math import inf
from typing import Final

import trio

from actors import Context
from cluster.core.replicator.recovery.awaited_rows import AwaitedRows
from cluster.errors import ClusterError
from cluster.services.asking import ask
from cluster.services.messages.replicator import AwaitRows
from cluster.services.node_context import NodeContext
from cluster.services.replicator.internal_messages import RowsArrived

RETRY_S: Final = 0.25


class RowWaiter:
    """Keeps at most one request open per database."""

    def __init__(self, node: NodeContext, rows: AwaitedRows) -> None:
        self._node: Final = node
        self._rows: Final = rows
        self._asked: Final = set[int]()

    def check(self, ctx: Context[RowsArrived]) -> None:
        """Start waiting if rows are missing."""
        for database in sorted(self._rows.awaited - self._asked):
            self._asked.add(database)
            ctx.start_task(self._wait, ctx, self._rows.epoch, database, name="rows")

    def on_arrived(self, message: RowsArrived) -> None:
        """End a wait."""
        self._asked.remove(message.database)
        self._rows.on_caught_up(message.epoch, message.database)

    async def _wait(self, ctx: Context[RowsArrived], epoch: int, database: int) -> None:
        while True:
            try:
                await ask(self._node.refs.ordered, AwaitRows(epoch, database), inf)
            except ClusterError:  # it has restarted, lacks the ring, or cannot read the register
                await trio.sleep(RETRY_S)
            else:
                ctx.ref.tell_control(RowsArrived(epoch, database))
                return
