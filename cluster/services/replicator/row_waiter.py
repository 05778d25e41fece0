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

RETRY_S: Final = 0.1


class RowWaiter:
    """Keeps at most one request open."""

    def __init__(self, node: NodeContext, rows: AwaitedRows) -> None:
        self._node: Final = node
        self._rows: Final = rows
        self._is_waiting = False

    def check(self, ctx: Context[RowsArrived]) -> None:
        """Start waiting if rows are missing."""
        if not self._is_waiting and self._rows.are_awaited:
            self._is_waiting = True
            ctx.start_task(self._wait, ctx, self._rows.epoch, name="rows")

    def on_arrived(self, message: RowsArrived) -> None:
        """End the wait."""
        self._is_waiting = False
        self._rows.on_caught_up(message.epoch)

    async def _wait(self, ctx: Context[RowsArrived], epoch: int) -> None:
        while True:
            try:
                await ask(self._node.refs.ordered, AwaitRows(epoch), inf)
            except ClusterError:  # it has restarted, lacks the ring, or cannot read the registers
                await trio.sleep(RETRY_S)
            else:
                ctx.ref.tell_control(RowsArrived(epoch))
                return
