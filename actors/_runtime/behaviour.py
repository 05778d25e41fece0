"""The classes with which users define actors and supervision trees.

Each incarnation gets a new behaviour from the factory, while the cell keeps the path, mailbox and
counters. The factory must create all of the behaviour's state: corruption in a reused object, such
as a shared dict, would survive the restart.
"""

from collections.abc import Awaitable, Callable
from inspect import isawaitable
from typing import TYPE_CHECKING, Any, ClassVar, Final, Generic, TypeAlias, TypeVar

import attrs
from attrs.validators import ge, gt

from actors._messaging.mailbox import MailboxSpec
from actors._runtime.restart import INTENSITY, PERIOD_S, Backoff, Restart, Strategy

if TYPE_CHECKING:
    from actors._runtime.context import Context

M = TypeVar("M")

BATCH_S: Final = 0.002
GRACE_S: Final = 5.0
START_TIMEOUT_S: Final = 30.0
HOW_TO_ANSWER: Final = "to answer a message, call ctx.answer(message, value)"


@attrs.frozen(kw_only=True)
class RestartLimits:
    """A group's restart limits."""

    intensity: int = attrs.field(default=INTENSITY, validator=ge(0))
    """Maximum restarts within `period_s`."""
    period_s: float = attrs.field(default=PERIOD_S, validator=gt(0.0))
    backoff: Backoff = attrs.field(factory=Backoff)


class Behaviour(Generic[M]):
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

    async def started(self, ctx: "Context[M]") -> None:
        """Initialize the actor before any message is handled. An exception fails the start."""

    def receive(self, ctx: "Context[M]", message: M) -> Awaitable[None] | None:
        """Handle one message. An exception crashes the incarnation.

        This method may be `async def`, but plain `def` is faster. Messages are handled one by one.
        """
        raise NotImplementedError(f"{type(self).__name__} has no receive()")

    def settled(self, ctx: "Context[M]") -> Awaitable[None] | None:
        """Run after each batch of messages, before the actor yields or waits.

        Override it to send the output of several `receive` calls together.
        """

    async def stopping(self, ctx: "Context[M]") -> None:
        """Clean up during a graceful stop, within the grace period.

        The actor's children have already stopped, but its helper tasks are still running.
        """


def awaitable_of(method: str, result: object) -> Awaitable[None]:
    """Return a behaviour method's result if it is awaitable, or raise a helpful `TypeError`."""
    if isawaitable(result):
        return result
    if method in {"started", "stopping"}:
        raise TypeError(f"{method}() is a plain function: declare it as `async def {method}`")
    raise TypeError(f"{method}() must return None, not {type(result).__name__}; {HOW_TO_ANSWER}")


@attrs.frozen
class ChildSpec:
    """Describes a supervised actor."""

    name: str
    factory: Callable[[], Behaviour[Any]]
    restart: Restart = Restart.PERMANENT
    grace_s: float = attrs.field(default=GRACE_S, validator=ge(0.0))
    """How long a graceful stop waits for the current message and `stopping`."""
    mailbox: MailboxSpec = attrs.field(factory=MailboxSpec)
    start_timeout_s: float = attrs.field(default=START_TIMEOUT_S, validator=gt(0.0))
    """Time limit for `started`."""


@attrs.frozen
class SupervisorSpec:
    """A supervised group, started in order and stopped in reverse.

    A non-empty name adds a level to its children's paths.
    """

    name: str
    children: "tuple[Spec, ...]"
    strategy: Strategy = Strategy.ONE_FOR_ONE
    intensity: int = attrs.field(default=INTENSITY, validator=ge(0))
    """Maximum restarts within `period_s`. Further failures escalate to the parent."""
    period_s: float = attrs.field(default=PERIOD_S, validator=gt(0.0))
    backoff: Backoff = attrs.field(factory=Backoff)


Spec: TypeAlias = ChildSpec | SupervisorSpec
