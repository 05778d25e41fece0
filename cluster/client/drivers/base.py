"""The interface between a driver and the cache methods.

The methods are coroutines that await only what a driver returns, so the same code works with trio,
asyncio and threads. The thread driver blocks instead of suspending, so there a method runs from
start to finish in one step.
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
        """Return whether the event is set."""

    def set(self) -> None:
        """Set the event and wake its waiters."""

    async def wait(self, timeout_s: float) -> bool:
        """Wait up to `timeout_s` seconds for the event, and return False on timeout.

        The thread driver also returns True when the client is closed.
        """


class Block(Protocol):
    """A block of the caller's code that another task can cancel at an `await`."""

    def cancel(self) -> None:
        """Cancel the block. This has no effect on threads, which cannot be interrupted."""


class Driver(Protocol):
    """Runs a `ClientCore` for the callers of one cache.

    Attributes:
        core: the state machine. Callers may read its plain attributes, use `calls` and `time`, and
            set up `feed`. They must not change it otherwise, except that a node's own client may
            call `seek` before it runs an operation.
        rng: a random generator that no copy of this process shares, as lock tokens require.
        signature: returns the process, its host and the time, as the value of a lock has them.
        now: returns the client's clock, in seconds.
    """

    @property
    def core(self) -> ClientCore: ...  # noqa: D102 - see above

    @property
    def rng(self) -> random.Random: ...  # noqa: D102

    @property
    def now(self) -> Callable[[], float]: ...  # noqa: D102

    @property
    def signature(self) -> Callable[[], bytes]: ...  # noqa: D102

    @property
    def is_closed(self) -> bool:
        """Whether the client is closed."""

    def deadline(self, timeout_s: float) -> float:
        """Return the time `timeout_s` seconds from now, on the client's clock.

        Raises:
            WrongContext: the client does not work in this thread, process or event loop.
        """

    def run(self, operation: BatchOperation, name: str = "") -> Awaitable[Any]:
        """Start an operation, and return an awaitable that completes when all keys have outcomes.

        If a method `name` is given, the operation appears as a call in traces.

        Raises:
            Unavailable: the client is closed.
            WrongContext: the client belongs to another process, thread or event loop.
        """

    def statistics(self) -> Statistics:
        """Return the current counters and connection states."""

    def sleep(self, seconds: float) -> Awaitable[Any]:
        """Sleep for the given number of seconds."""

    def new_event(self) -> OneShotEvent:
        """Return a new, unset event."""

    def new_block(self) -> AbstractContextManager[Block]:
        """Return a context manager that makes a block of the caller's code cancellable."""

    def start_soon(self, function: Callable[..., Awaitable[None]], *arguments: Any) -> None:
        """Start a background task or thread, which stops when the client closes.

        It runs in a copy of the current context. The function must not raise an `Exception`.
        """

    def finish(self, function: Callable[[], Awaitable[None]], limit_s: float) -> Awaitable[Any]:
        """Call a function and wait for it, even if the caller is cancelled.

        With an event loop, the wait takes at most `limit_s` seconds. The thread driver relies on
        the deadlines of the function's operations instead.
        """
