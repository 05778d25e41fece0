"""Detects the running event loop, so that errors can name the right client for it.

Neither trio nor asyncio is imported here: a loop cannot be running unless its library is loaded.
"""

import enum
import sys
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from types import TracebackType
from typing import TYPE_CHECKING, Any, NoReturn

from cluster.errors import WrongContext


class LoopKind(enum.Enum):
    """The kind of event loop that runs the caller, and how to connect there."""

    TRIO = "trio is running: use `async with cluster.client.connect(...)`"
    ASYNCIO = "asyncio is running: use `async with cluster.client.asyncio.connect(...)`"
    NONE = "no event loop is running: use `with cluster.client.blocking.connect(...)`"


def loop_here() -> LoopKind:
    """Return the kind of event loop that runs the caller."""
    trio: Any = sys.modules.get("trio")
    if trio is not None and trio.lowlevel.in_trio_task():
        return LoopKind.TRIO
    asyncio: Any = sys.modules.get("asyncio.events")
    if asyncio is not None and asyncio._get_running_loop() is not None:  # noqa: SLF001 - documented
        return LoopKind.ASYNCIO
    return LoopKind.NONE


def elsewhere(what: str) -> WrongContext:
    """Return the error for a call that does not work with the current kind of event loop."""
    return WrongContext(f"{what} cannot be used here; {loop_here().value}")


def already_open() -> WrongContext:
    """Return the error for entering a `connect` block that is already open."""
    return WrongContext(
        "this `connect` block is already open: connect once when the program starts, and share "
        "the client between tasks"
    )


class NotConnected:
    """The return value of `connect` on an event loop, before it is connected."""

    def __enter__(self) -> NoReturn:
        raise elsewhere("`with` on an async client")

    def __exit__(self, *_: object) -> None:
        """Never called. Without it, `with` would fail before `__enter__` raises a helpful error."""

    if not TYPE_CHECKING:  # `__getattr__` would hide these mistakes from type checkers

        def __getattr__(self, name: str) -> NoReturn:
            raise AttributeError(
                f"cannot use {name!r} before the client is connected; {loop_here().value}"
            )


class Connecting[C](NotConnected):
    """The return value of `connect`, for use with `async with`.

    Args:
        new_block: creates the context manager that connects.
    """

    def __init__(self, new_block: Callable[[], AbstractAsyncContextManager[C]]) -> None:
        self._new_block = new_block
        self._block: AbstractAsyncContextManager[C] | None = None

    async def __aenter__(self) -> C:
        if self._block is not None:
            raise already_open()
        self._block = self._new_block()
        try:
            return await self._block.__aenter__()
        except BaseException:
            self._block = None
            raise

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool | None:
        block, self._block = self._block, None
        assert block is not None, "it was entered"
        return await block.__aexit__(kind, error, trace)

    if not TYPE_CHECKING:

        def __await__(self) -> NoReturn:
            raise elsewhere("`await connect(...)`")
