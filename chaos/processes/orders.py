"""Orders to real node processes: given by plain calls, carried out in the background, confirmed.

Each node has its own queue. So orders to one node keep their sequence, and a slow node delays no
other. A paused node reads nothing: orders for it wait until it is resumed, and nothing waits for
their confirmation. When a process ends, its orders are dropped.

The queue does not interpret orders.
"""

from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from typing import Final, Protocol, TypeAlias, cast

import attrs
import trio

from chaos.errors import NotPossible
from cluster.errors import ClusterError, InvalidValue
from cluster.launch import NodeProcess

Arguments: TypeAlias = Mapping[str, str | int | float]
"""Arguments of the control topic `faults`."""

PAUSE: Final[Arguments] = {"action": "pause"}
RESUME: Final[Arguments] = {"action": "resume"}
"""`PAUSE` and `RESUME` are sent as signals to the process, not as messages."""


class RemoteNode(Protocol):
    """What a world needs of a real node; see `NodeProcess`. `pid` tells its boots apart."""

    @property
    def id(self) -> str: ...  # noqa: D102

    @property
    def ws(self) -> str: ...  # noqa: D102

    @property
    def pid(self) -> int: ...  # noqa: D102

    @property
    def running(self) -> bool: ...  # noqa: D102


class OrderFailed(ClusterError):
    """A node did not carry out an order in time; the message names both, and the reason."""


@attrs.define(eq=False)
class OrderQueue:
    """The orders to one node.

    Attributes:
        process: the node's process.
        paused: whether the process is paused.
    """

    process: RemoteNode
    _send: Callable[[RemoteNode, Arguments], Awaitable[None]]
    """Carries out an order that is a message; raises `ClusterError`."""
    paused: bool = False
    _working: bool = False
    _queue: deque[Arguments] = attrs.field(factory=deque)
    _held: list[Arguments] = attrs.field(factory=list)
    _failure: OrderFailed | NotPossible | None = None
    _given: trio.Event = attrs.field(factory=trio.Event)
    _done: trio.Event = attrs.field(factory=trio.Event)

    def give(self, order: Arguments) -> None:
        """Queue an order; it is dropped if the process is not running."""
        if self.process.running:
            self._queue.append(order)
            self._given.set()

    def forget(self) -> None:
        """Drop all orders, since the process has ended."""
        self._queue.clear()
        self._held.clear()
        self.paused = False
        self._done.set()

    async def carried_out(self) -> None:
        """Wait until the queue is done or an order has failed; `confirmed` raises the failure."""
        while (self._queue or self._working) and self._failure is None:
            if self._done.is_set():
                self._done = trio.Event()
            await self._done.wait()

    async def confirmed(self) -> None:
        """Wait until all orders are carried out, except those that wait for a paused process.

        Raises:
            NotPossible: the node refused an order.
            OrderFailed: it did not answer.
        """
        await self.carried_out()
        if self._failure is not None:
            failure = self._failure
            self._failure = None
            raise failure

    async def work(self) -> None:
        """Carry out orders, one after the other, until cancelled."""
        while True:
            while self._queue:
                self._working = True
                await self._carry_out(self._queue.popleft())
                self._working = False
                self._done.set()
            self._given = trio.Event()
            await self._given.wait()

    async def _carry_out(self, order: Arguments) -> None:
        if order is PAUSE:
            cast("NodeProcess", self.process).pause()
            self.paused = True
        elif order is RESUME:
            cast("NodeProcess", self.process).resume()
            self.paused = False
            self._queue.extendleft(reversed(self._held))
            self._held.clear()
        elif self.paused:
            self._held.append(order)
        else:
            await self._ask(order)

    async def _ask(self, order: Arguments) -> None:
        """Send an order, and keep its failure for `confirmed`."""
        wanted = " ".join(f"{name}={value}" for name, value in order.items())
        try:
            await self._send(self.process, order)
        except InvalidValue as error:
            self._failure = NotPossible(f"{self.process.id} refuses {wanted}: {error}")
        except ClusterError as error:
            if self.process.running:
                self._failure = OrderFailed(f"{self.process.id} did not do {wanted}: {error}")
