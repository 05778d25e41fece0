"""The clients that a node uses internally to serve HTTP requests and Redis commands.

They are ordinary clients that connect to the websocket port and find each key's owners, so the same
rules apply as for other clients. They connect on first use and stay connected. A stopping node
refuses new clients before its other ports close, in which case they connect to its peers.

Unlike other clients, they follow the node's failure detector, and send no request to a member that
the node cannot reach. A write to such a member would time out with an unknown outcome.
"""

from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from math import inf
from typing import Any, Final

import trio

from cluster.client import Cache, Consistency, connect
from cluster.client.drivers.access import ClientAccess
from cluster.client.drivers.base import Driver
from cluster.client.drivers.on_trio import TrioDriver
from cluster.client.drivers.trio_block import opened, real_environment
from cluster.client.machine.operation import BatchOperation, ControlOperation, ReadOperation
from cluster.client.values import PassOn
from cluster.environment import Environment
from cluster.errors import ClusterError, Unavailable
from cluster.services.messages.peers import STATE_ALIVE, Members

LOOKED_AT_ONCE: Final = 16
"""The number of keys that `look_at` reads at a time."""


class _Connected[C]:
    """A client that connects on first use. `run` must be running in another task.

    Args:
        address: returns the address that this node listens on.
        timeout_s: the timeout for connecting and for each operation.
        token: returns the token that nodes use to authenticate as clients.
        environment: returns the clocks, randomness and network for a new client.
    """

    def __init__(
        self,
        address: Callable[[], str],
        timeout_s: float,
        token: Callable[[], str | None] = lambda: None,
        *,
        environment: Callable[[], Environment] = lambda: real_environment(None),
    ) -> None:
        self._members: Members = ()
        self._environment = environment
        self._address = address
        self._token = token
        self._timeout_s = timeout_s
        self._nursery: trio.Nursery | None = None
        self._connected: C | None = None
        self._connect_lock = trio.Lock()

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Keep the connections open until cancelled."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            task_status.started()
            try:
                await trio.sleep_forever()
            finally:
                self._nursery = None

    def follow(self, members: Members) -> None:
        """Update the member states that requests are routed by."""
        self._members = members
        if self._connected is not None:
            absent = frozenset(each.id for each in members if each.state != STATE_ALIVE)
            boots = {each.id: each.boot for each in members if each.state == STATE_ALIVE}
            self._driver_of(self._connected).follow(absent, boots)

    async def _get(self) -> C:
        """Return the connected client or driver, connecting first if necessary.

        Raises:
            Unavailable: it cannot connect.
        """
        if self._connected is not None:
            return self._connected
        with trio.move_on_after(self._timeout_s) as waiting:  # limits only the wait for the lock
            async with self._connect_lock:
                waiting.deadline = inf
                if self._nursery is None:
                    raise Unavailable("this node is starting or stopping; try again")
                connected: C | None = self._connected
                if connected is None:
                    self._connected = connected = await self._nursery.start(self._connect)
                    self.follow(self._members)
                assert connected is not None, "the task has started"
                return connected
        raise Unavailable("this node does not accept its own client; try again")

    async def _connect(self, task_status: trio.TaskStatus[C]) -> None:
        """Connect to this node, or else to the live members. Stay connected until cancelled."""
        async with AsyncExitStack() as stack:
            try:
                connected = await stack.enter_async_context(self._open([self._address()]))
            except Unavailable:
                alive = [each.address for each in self._members if each.state == STATE_ALIVE]
                if len(alive) <= 1:  # there is no peer to try
                    raise
                connected = await stack.enter_async_context(self._open(alive))
            task_status.started(connected)
            await trio.sleep_forever()

    def _open(self, seeds: Sequence[str]) -> AbstractAsyncContextManager[C]:
        """Return a context manager that connects to these seeds."""
        raise NotImplementedError

    def _driver_of(self, connected: C) -> TrioDriver:
        raise NotImplementedError


class HttpDataClient(_Connected[Cache]):
    """A client that passes values through without decoding them, to save CPU time."""

    async def cache(self) -> Cache:
        """Return the connected client, or raise `Unavailable` if it cannot connect."""
        return await self._get()

    def _open(self, seeds: Sequence[str]) -> AbstractAsyncContextManager[Cache]:
        return connect(
            *seeds,
            timeout=self._timeout_s,
            serializer=PassOn(),
            token=self._token,
            environment=self._environment(),
        )

    def _driver_of(self, connected: Cache) -> TrioDriver:
        driver = connected._driver  # noqa: SLF001 - programs have no use for it
        assert isinstance(driver, TrioDriver), "it was connected on trio"
        return driver


class OwnDriver(_Connected[TrioDriver]):
    """A client's driver, for operations on raw records."""

    async def driver(self) -> TrioDriver:
        """Return the connected driver, or raise `Unavailable` if it cannot connect."""
        return await self._get()

    def _open(self, seeds: Sequence[str]) -> AbstractAsyncContextManager[TrioDriver]:
        access = ClientAccess(token=self._token, direct=None)
        return opened(seeds, "msgpack", self._environment(), self._timeout_s, access, required=True)

    def _driver_of(self, connected: TrioDriver) -> TrioDriver:
        return connected


class ClientStore:
    """Reads records and queries nodes through a client. A key's outcome may be a `ClusterError`.

    Args:
        driver: returns the driver of a connected client.
        timeout_s: the timeout for each operation.
        members: returns all known members, so that nodes outside the ring can be queried too.
    """

    def __init__(
        self,
        driver: Callable[[], Awaitable[Driver]],
        timeout_s: float,
        members: Callable[[], Awaitable[Members]] | None = None,
    ) -> None:
        self._driver: Final = driver
        self.timeout_s: Final = timeout_s
        self._members: Final = members

    async def _by_client(
        self, make: Callable[[float], BatchOperation], key_count: int
    ) -> Sequence[Any]:
        """Run the operation that `make` creates from a deadline, and return each key's outcome."""
        try:
            driver = await self._driver()
            operation = make(driver.deadline(self.timeout_s))
            await driver.run(operation)
        except ClusterError as error:  # for example, this node is starting or stopping
            return [error] * key_count
        return operation.outcomes

    async def read(self, keys: Sequence[bytes]) -> Sequence[Any]:
        """Return the record, None or error for each key. The keys must be distinct."""
        level = Consistency.QUORUM
        return await self._by_client(lambda until: ReadOperation(level, until, [*keys]), len(keys))

    async def look_at(self, keys: Sequence[bytes]) -> AsyncGenerator[tuple[bytes, Any]]:
        """Yield each key with its record or None. Batches are small, since values may be large.

        Raises:
            ClusterError: a key cannot be read.
        """
        for at in range(0, len(keys), LOOKED_AT_ONCE):
            some = keys[at : at + LOOKED_AT_ONCE]
            for key, record in zip(some, await self.read(some), strict=True):
                if isinstance(record, ClusterError):
                    raise record
                yield key, record

    async def ask(
        self,
        topic: str,
        node: str | None = None,
        *,
        timeout_s: float | None = None,
        **arguments: str | int,
    ) -> Any:
        """Query a control topic at the node with this id, or at any node if `node` is None.

        Raises:
            ClusterError: the request failed.
        """
        driver = await self._driver()
        if node is not None and self._members is not None and not driver.core.seeks(node):
            for each in await self._members():
                if each.id == node:
                    driver.core.seek(node, each.address, driver.deadline(0.0))
        deadline = driver.deadline(self.timeout_s if timeout_s is None else timeout_s)
        operation = ControlOperation(
            Consistency.ONE, deadline, [b"control"], topic, arguments, node
        )
        await driver.run(operation)
        outcome = operation.outcomes[0]
        if isinstance(outcome, ClusterError):
            raise outcome
        return outcome
