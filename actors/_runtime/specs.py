"""The classes that describe supervision trees, and what the runtime needs of a behaviour."""

from collections.abc import Awaitable, Callable
from inspect import isawaitable
from typing import Any, ClassVar, Final, Protocol, TypeAlias

import attrs
from attrs.validators import ge, gt

from actors._messaging.mailbox import MailboxSpec
from actors._runtime.restart import INTENSITY, PERIOD_S, Backoff, Restart, Strategy

GRACE_S: Final = 5.0
START_TIMEOUT_S: Final = 30.0
HOW_TO_ANSWER: Final = "to answer a message, call ctx.answer(message, value)"

Settled: TypeAlias = Callable[[Any], Awaitable[None] | None]


@attrs.frozen(kw_only=True)
class RestartLimits:
    """A group's restart limits."""

    intensity: int = attrs.field(default=INTENSITY, validator=ge(0))
    """Maximum restarts within `period_s`."""
    period_s: float = attrs.field(default=PERIOD_S, validator=gt(0.0))
    backoff: Backoff = attrs.field(factory=Backoff)


class Handler(Protocol):
    """A `Behaviour`, as the runtime sees it. The runtime passes the context on without using it."""

    child_limits: ClassVar[RestartLimits]
    batch_s: ClassVar[float]
    never_waits: ClassVar[bool]

    def _bind_to_runtime(self, incarnation: Any) -> tuple[object, Settled | None]: ...

    async def started(self, ctx: Any, /) -> None: ...

    def receive(self, ctx: Any, message: Any, /) -> Awaitable[None] | None: ...

    async def stopping(self, ctx: Any, /) -> None: ...


def awaitable_of(method: str, result: object) -> Awaitable[None]:
    """Return a behaviour method's result if it is awaitable, or raise a helpful `TypeError`."""
    if isawaitable(result):
        return result
    if method in {"started", "stopping"}:
        raise TypeError(f"{method}() is a plain function: declare it as `async def {method}`")
    raise TypeError(f"{method}() must return None, not {type(result).__name__}; {HOW_TO_ANSWER}")


@attrs.frozen
class ChildSpec:
    """Describes a supervised actor. `factory` returns a new `Behaviour`."""

    name: str
    factory: Callable[[], Handler]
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
