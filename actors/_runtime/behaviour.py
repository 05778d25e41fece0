"""What users of the runtime write or declare: behaviours, children and groups.

A behaviour is the replaceable half of an actor: its factory builds it anew for every incarnation,
while the cell keeps name, mailbox and counters. The factory must create all state of the behaviour.
If it reused an object, such as a dict from outside, corrupted state would survive the restart.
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
    """How often the children of a group may crash before the group gives up."""

    intensity: int = attrs.field(default=INTENSITY, validator=ge(0))
    """Restarts within period_s; one more is too many."""
    period_s: float = attrs.field(default=PERIOD_S, validator=gt(0.0))
    backoff: Backoff = attrs.field(factory=Backoff)


class Behaviour(Generic[M]):
    """An actor's code and state for one incarnation.

    All methods run in the actor's own task, unless it promises `never_waits`.
    """

    child_limits: ClassVar[RestartLimits] = RestartLimits()
    """How often the children started with `Context.start_child` may crash."""

    batch_s: ClassVar[float] = BATCH_S
    """After so many seconds of handling messages, the actor settles and lets other tasks run."""

    never_waits: ClassVar[bool] = False
    """Promises that `receive` never waits while it handles a message that `Ref.hand_over` delivers.
    An idle actor can then handle it in the task of the caller. If `settled` has to wait, that is
    left to the actor's own task.
    """

    async def started(self, ctx: "Context[M]") -> None:
        """Prepare the actor; messages wait until this returns. An exception is a start failure."""

    def receive(self, ctx: "Context[M]", message: M) -> Awaitable[None] | None:
        """Handle one message: a plain def on hot paths, or an async def.

        One message at a time: nothing else of this actor runs until it is done. An exception
        crashes the incarnation.
        """
        raise NotImplementedError(f"{type(self).__name__} has no receive()")

    def settled(self, ctx: "Context[M]") -> Awaitable[None] | None:
        """Called after a batch of messages, before the actor yields or waits.

        Output gathered by several `receive` calls leaves as one batch from here. Costs nothing
        unless it is overridden.
        """

    async def stopping(self, ctx: "Context[M]") -> None:
        """Clean up during an orderly stop, within the grace period.

        Children have stopped, helpers still run.
        """


def awaitable_of(method: str, result: object) -> Awaitable[None]:
    """Return the result of a behaviour's method if it can be awaited; else name the mistake."""
    if isawaitable(result):
        return result
    if method in {"started", "stopping"}:
        raise TypeError(f"{method}() is a plain function: declare it as `async def {method}`")
    raise TypeError(f"{method}() must return None, not {type(result).__name__}; {HOW_TO_ANSWER}")


@attrs.frozen
class ChildSpec:
    """An actor as a child of a group."""

    name: str
    factory: Callable[[], Behaviour[Any]]
    restart: Restart = Restart.PERMANENT
    grace_s: float = attrs.field(default=GRACE_S, validator=ge(0.0))
    """Seconds that an ordered stop waits for the current message and for `stopping`."""
    mailbox: MailboxSpec = attrs.field(factory=MailboxSpec)
    start_timeout_s: float = attrs.field(default=START_TIMEOUT_S, validator=gt(0.0))
    """How long `started` may take; longer is a start failure."""


@attrs.frozen
class SupervisorSpec:
    """A group of children, started in order and stopped in reverse order.

    A name adds a level to the paths below it; an empty one does not.
    """

    name: str
    children: "tuple[Spec, ...]"
    strategy: Strategy = Strategy.ONE_FOR_ONE
    intensity: int = attrs.field(default=INTENSITY, validator=ge(0))
    """Restarts within period_s; one more and the group gives up, and its parent decides."""
    period_s: float = attrs.field(default=PERIOD_S, validator=gt(0.0))
    backoff: Backoff = attrs.field(factory=Backoff)


Spec: TypeAlias = ChildSpec | SupervisorSpec
