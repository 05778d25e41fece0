"""Adds faults to real connections by wrapping the transport of nodes started with `--chaos`.

A node applies faults in both directions to the connections that it dials, and leaves accepted
connections to the node that dialled them. The faults come from a `FaultTable`, which may change at
any time, and are applied by the same code as in the simulated network. Nodes that run inside a
test's process also apply the faults for its clients, which are unaware of them.

A real socket cannot close silently: when this side closes a connection, the other end notices even
through a cut. When the other end closes while its direction is cut, this side does not notice, so a
connection can be half open.
"""

import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import cache, partial
from typing import Final

import trio

from cluster.net.interface import (
    DEFAULT_LIMITS,
    AcceptedConnection,
    Connection,
    ConnectionLimits,
    Handler,
    Transport,
)
from cluster.net.nurseries import plain_nursery
from cluster.net.simulation.fault_rules import CLIENTS, FaultTable, Host
from cluster.net.simulation.faulty_connection import FaultyConnection, FaultyLines


class FaultyTransport:
    """A transport that applies a table of faults to the connections it dials."""

    def __init__(
        self,
        inner: Transport,
        me: str,
        table: FaultTable,
        name_of: Callable[[str], str],
        rng: random.Random,
        *,
        limits: ConnectionLimits = DEFAULT_LIMITS,
        dialled: set[FaultyConnection] | None = None,
    ) -> None:
        """Wrap a transport.

        Args:
            inner: the transport that carries the frames.
            me: this host's name in fault rules.
            table: the active faults.
            name_of: maps an address to the host's name in fault rules, or to itself while the name
                is unknown. Rules may always use the address.
            rng: the source of randomness for faults.
            limits: the limits of `inner`.
            dialled: the open connections dialled by any node. All other connections belong to
                `CLIENTS`. If None, this transport applies no faults to accepted connections.
        """
        self._inner: Final = inner
        self.turned_away: Final = inner.turned_away
        self.serve: Final = inner.serve if dialled is None else self._serve
        self._dialled: Final = set() if dialled is None else dialled
        self._me: Final = me
        self._table: Final = table
        self._name_of: Final = name_of
        self._rng: Final = rng
        self._limits: Final = limits

    def around(self, inner: Transport, limits: ConnectionLimits) -> "FaultyTransport":
        """Wrap another of this host's transports with the same faults."""
        faults = self._me, self._table, self._name_of, self._rng
        return FaultyTransport(inner, *faults, limits=limits, dialled=self._dialled)

    async def _serve(
        self, address: str, handler: Handler, *,
        task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED,
    ) -> None:  # fmt: skip
        await self._inner.serve(address, partial(self._handle, handler), task_status=task_status)

    async def _handle(self, handler: Handler, inner: AcceptedConnection) -> None:
        @cache
        def other() -> Host:
            # The role in the greeting is not enough, because nodes also dial as clients.
            is_node = any(each.greeting == connection.greeting for each in self._dialled.copy())
            return "" if is_node else CLIENTS  # "" matches no rule; the dialler applies faults

        lines = FaultyLines(self._me, other, self._table, self._rng)
        connection = FaultyConnection(lines, inner, self._limits.frame_bytes_max)
        async with plain_nursery() as nursery:
            for task in (lines.keep_time, connection.read, connection.pass_on):
                nursery.start_soon(task)
            try:
                await handler(connection)
            finally:
                await connection.drain()
                lines.close()

    @asynccontextmanager
    async def dial(self, address: str, *, timeout_s: float) -> AsyncIterator[Connection]:
        """Open a connection; see `Transport.dial`."""

        def other() -> Host:
            name = self._name_of(address)
            return address if name == address else (name, address)

        lines = FaultyLines(self._me, other, self._table, self._rng)
        async with plain_nursery() as nursery:
            try:
                nursery.start_soon(lines.keep_time)
                began = trio.current_time()
                await lines.ask(address, timeout_s)
                left_s = max(0.0, began + timeout_s - trio.current_time())
                async with self._inner.dial(address, timeout_s=left_s) as inner:
                    left_s = max(0.0, began + timeout_s - trio.current_time())
                    await lines.answer(address, left_s, timeout_s)
                    connection = FaultyConnection(lines, inner, self._limits.frame_bytes_max)
                    nursery.start_soon(connection.read)
                    nursery.start_soon(connection.pass_on)
                    self._dialled.add(connection)
                    try:
                        yield connection
                    finally:
                        self._dialled.remove(connection)
                        await connection.aclose()
            finally:
                lines.close()
