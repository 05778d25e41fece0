"""The interface that a driver provides to the methods of a cache.

The methods are coroutines, and everything that they await comes from a driver. So the same methods
work with trio, asyncio and threads. The driver for threads returns awaitables that are already
complete, so that a method runs from start to end without suspending.
"""

import random
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager
from typing import Any, Protocol

from cluster.client.machine.core import ClientCore
from cluster.client.machine.operation import BatchOperation
from cluster.client.machine.statistics import Statistics


class OneShotEvent(Protocol):
    """An event that happens once; any number of callers may wait for it."""

    def is_set(self) -> bool:
        """Whether it has happened."""

    def set(self) -> None:
        """Mark it as happened, and wake the waiting callers."""

    async def wait(self, timeout_s: float) -> bool:
        """Wait for the event for up to `timeout_s` seconds; returns False after a timeout.

        Threads are also woken, with True, when the client is closed.
        """


class Block(Protocol):
    """A block of the caller that another task can cancel where it waits."""

    def cancel(self) -> None:
        """Cancel the block; a thread cannot be interrupted, and continues."""


class Driver(Protocol):
    """Runs a `ClientCore` for the callers of one cache.

    Attributes:
        core: the machine; callers may read its plain attributes, but change nothing, except that a
            node's own client may `seek` before it runs an operation.
        rng: randomness that no copy of this process shares, as the tokens of locks need it.
        now: seconds on the client's clock.
    """

    @property
    def core(self) -> ClientCore: ...  # noqa: D102 - see above

    @property
    def rng(self) -> random.Random: ...  # noqa: D102

    @property
    def now(self) -> Callable[[], float]: ...  # noqa: D102

    @property
    def is_closed(self) -> bool:
        """Whether the client is closed."""

    def deadline(self, timeout_s: float) -> float:
        """Return the time `timeout_s` seconds from now, on the client's clock.

        Raises:
            WrongContext: the client does not work in this thread, process or event loop.
        """

    def run(self, operation: BatchOperation, name: str = "") -> Awaitable[Any]:
        """Start an operation; await the returned object until every key has its outcome.

        With the `name` of a method it is a call in traces.

        Raises:
            Unavailable: the client is closed.
            WrongContext: the client belongs to another process, thread or event loop.
        """

    def statistics(self) -> Statistics:
        """Return the current counters and connection states."""

    def sleep(self, seconds: float) -> Awaitable[Any]:
        """Wait for some seconds."""

    def new_event(self) -> OneShotEvent:
        """Return an event that has not happened yet."""

    def new_block(self) -> AbstractContextManager[Block]:
        """Return a context manager for a block of the caller that may have to be cancelled."""

    def start_soon(self, function: Callable[..., Awaitable[None]], *arguments: Any) -> None:
        """Start a task or thread, which ends with the client at the latest.

        It runs in a copy of the current context. The function must not raise an `Exception`.
        """

    def finish(self, function: Callable[[], Awaitable[None]], limit_s: float) -> Awaitable[Any]:
        """Call a function and wait for it, even if the caller is cancelled.

        The wait takes at most `limit_s` seconds.
        """
