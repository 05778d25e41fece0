"""A pool of Redis connections, as libraries keep them: each call under way has one for itself."""

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from typing import Final

from cluster.errors import Unavailable


class PoolEmpty(Unavailable):
    """All connections of a pool are in use, so nothing was sent."""


class ClientPool[ClientT]:
    """Lends clients, the last returned one first, and creates them when all are in use.

    Args:
        create: makes a client, which connects when it is used.
        size: most clients.
        stack: closes them.
    """

    def __init__(
        self,
        create: Callable[[], AbstractAsyncContextManager[ClientT]],
        size: int,
        stack: AsyncExitStack,
    ) -> None:
        self._create: Final = create
        self._size: Final = size
        self._stack: Final = stack
        self._created = 0
        self._idle: Final[list[ClientT]] = []

    @asynccontextmanager
    async def lend(self) -> AsyncIterator[ClientT]:
        """Lend a client while a block runs.

        Raises:
            PoolEmpty: all are in use.
        """
        if self._idle:
            client = self._idle.pop()
        elif self._created < self._size:
            self._created += 1
            client = await self._stack.enter_async_context(self._create())
        else:
            raise PoolEmpty(f"all {self._size} connections are in use")
        try:
            yield client
        finally:
            self._idle.append(client)
