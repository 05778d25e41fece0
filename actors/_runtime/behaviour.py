"""The base class with which users define actors.

Each incarnation gets a new behaviour from the factory, while the cell keeps the path, mailbox and
counters. The factory must create all of the behaviour's state: corruption in a reused object, such
as a shared dict, would survive the restart.
"""

from collections.abc import Awaitable
from typing import ClassVar, Final

from actors._runtime.context import Context
from actors._runtime.incarnation import Incarnation
from actors._runtime.specs import RestartLimits, Settled

BATCH_S: Final = 0.002


class Behaviour[M]:
    """An actor's code and state for one incarnation.

    Methods run in the actor's own task, unless `never_waits` is set.
    """

    child_limits: ClassVar[RestartLimits] = RestartLimits()
    """Restart limits for `Context.start_child`."""

    batch_s: ClassVar[float] = BATCH_S
    """Seconds of message handling before the actor calls `settled` and yields."""

    never_waits: ClassVar[bool] = False
    """Declares that `receive` returns None for timer and `Ref.hand_over` messages.

    An idle actor then handles these messages in the timer's or sender's task. If `settled` returns
    a coroutine there, `settled` is called again in the actor's own task.
    """

    async def started(self, ctx: Context[M]) -> None:
        """Initialize the actor before any message is handled. An exception fails the start."""

    def receive(self, ctx: Context[M], message: M) -> Awaitable[None] | None:
        """Handle one message. An exception crashes the incarnation.

        This method may be `async def`, but plain `def` is faster. Messages are handled one by one.
        """
        raise NotImplementedError(f"{type(self).__name__} has no receive()")

    def settled(self, ctx: Context[M]) -> Awaitable[None] | None:
        """Run after each batch of messages, before the actor yields or waits.

        Override it to send the output of several `receive` calls together.
        """

    async def stopping(self, ctx: Context[M]) -> None:
        """Clean up during a graceful stop, within the grace period.

        The actor's children have already stopped, but its helper tasks are still running.
        """

    def _bind_to_runtime(self, incarnation: Incarnation) -> tuple[Context[M], Settled | None]:
        """Return the incarnation's context, and `settled` unless it is the default no-op."""
        is_default = type(self).settled is Behaviour.settled
        return Context(incarnation), None if is_default else self.settled
