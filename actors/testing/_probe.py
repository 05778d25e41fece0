"""An actor that records its messages, and a context manager that runs a system."""

import contextlib
from collections.abc import AsyncIterator, Callable
from typing import Any, Final

import trio

from actors._errors import single
from actors._messaging.mailbox import MailboxSpec
from actors._messaging.reply import Request
from actors._runtime.behaviour import Behaviour
from actors._runtime.context import Context
from actors._runtime.specs import ChildSpec
from actors._runtime.system import ActorSystem

PATIENCE_S: Final = 5.0


class Probe[M]:
    """An actor that records its messages across restarts."""

    def __init__(self, answer: Callable[[M], object] | None = None) -> None:
        """`answer` computes the reply to each request. Without it, requests stay pending."""
        self.messages: list[M] = []
        self._answer = answer
        self._news = trio.Event()

    def spec(self, name: str, mailbox: MailboxSpec | None = None) -> ChildSpec:
        """Return the spec to add to a supervisor."""
        return ChildSpec(name, lambda: _ProbeBehaviour(self), mailbox=mailbox or MailboxSpec())

    def take(self, ctx: Context[M], message: M) -> None:
        """Record a message, as the probe's actor does."""
        self.messages.append(message)
        if isinstance(message, Request):
            if self._answer is None:
                ctx.take_reply()
            else:
                ctx.reply(self._answer(message))
        self._news.set()
        self._news = trio.Event()

    async def wait_for(self, matches: Callable[[M], bool], *, timeout_s: float = PATIENCE_S) -> M:
        """Return the first matching message, waiting if necessary.

        Raises:
            AssertionError: On timeout, listing the received messages.
        """
        with trio.move_on_after(timeout_s):
            while True:
                for message in self.messages:
                    if matches(message):
                        return message
                await self._news.wait()
        raise AssertionError(f"no message matched within {timeout_s} s; got {self.messages}")

    async def wait_count(self, count: int, *, timeout_s: float = PATIENCE_S) -> list[M]:
        """Return all messages once there are at least `count`. Raises like `wait_for`."""
        with trio.move_on_after(timeout_s):
            while len(self.messages) < count:
                await self._news.wait()
            return list(self.messages)
        raise AssertionError(
            f"{len(self.messages)} instead of {count} messages in {timeout_s} s: {self.messages}"
        )


class _ProbeBehaviour(Behaviour[Any]):
    def __init__(self, probe: Probe[Any]) -> None:
        self._probe = probe

    def receive(self, ctx: Context[object], message: Any) -> None:
        self._probe.take(ctx, message)


@contextlib.asynccontextmanager
async def running(system: ActorSystem) -> AsyncIterator[ActorSystem]:
    """Run a system inside the block, then stop it gracefully.

    A single error is raised without an exception group.
    """
    try:
        async with trio.open_nursery() as nursery:
            await nursery.start(system.run)
            try:
                yield system
            finally:
                system.stop()
    except BaseExceptionGroup as group:
        error = single(group)
        raise error from error.__cause__
