"""An actor that slows its node down: on request, it blocks the event loop again and again.

Only nodes started with `--chaos` have it. It also keeps the known node ids by address up to date,
so that network faults apply to the right connections, and ends faults when their time is up.
"""

import time
from collections.abc import Awaitable, Callable
from typing import Final, TypeAlias, assert_never

import attrs

from actors import Behaviour, Context
from cluster.management.active_faults import ActiveFaults
from cluster.services.timer import Timer

LAG_INJECTOR: Final = "stutter"
"""Name of the actor."""
LAG_MS_MAX: Final = 10_000
GAP_S: Final = 0.001
"""Time for other tasks between two blocks."""
LEARN_S: Final = 0.25
"""How often the node ids by address are updated, for the rules of network faults."""


@attrs.frozen
class Lag:
    """Asks to block the event loop for this long, again and again; 0 ends that."""

    lag_s: float


@attrs.frozen
class ExpireFaults:
    """Asks to end the faults whose time is up, and to set the timer for the others."""


@attrs.frozen
class _Again:
    """Timer: block the event loop."""


@attrs.frozen
class _Learn:
    """Timer: update the names."""


@attrs.frozen
class _Learned:
    """The names were updated, as far as possible."""


LagMessage: TypeAlias = Lag | ExpireFaults | _Again | _Learn | _Learned
_Context: TypeAlias = Context[LagMessage]


class LagInjector(Behaviour[LagMessage]):
    """The actor that blocks the event loop on request; see the module."""

    def __init__(self, learn: Callable[[], Awaitable[object]], faults: ActiveFaults) -> None:
        """Creates the actor; `learn` updates the known names, and may fail without harm."""
        self._learn: Final = learn
        self._faults: Final = faults
        self._expiry_timer: Final = Timer(ExpireFaults())
        self._learn_timer: Final = Timer(_Learn())
        self._block_timer: Final = Timer(_Again())
        self._lag_s = 0.0

    async def started(self, ctx: _Context) -> None:
        """Start the timers."""
        self._expiry_timer.set(ctx, self._faults.expire(ctx.now()))
        self._learn_timer.restart(ctx, LEARN_S)

    def receive(self, ctx: _Context, message: LagMessage) -> None:
        """Block the event loop, or change for how long."""
        match message:
            case Lag():
                self._lag_s = message.lag_s
                self._block_timer.set(ctx, None)
            case ExpireFaults():
                self._expiry_timer.fired()
                self._expiry_timer.set(ctx, self._faults.expire(ctx.now()))
            case _Again():
                self._block_timer.fired()
                time.sleep(self._lag_s)
            case _Learn():
                ctx.start_task(self._learn, then=lambda _: _Learned(), name="learn")
            case _Learned():
                self._learn_timer.restart(ctx, LEARN_S)
            case _:
                assert_never(message)
        if self._lag_s and isinstance(message, Lag | _Again):
            self._block_timer.restart(ctx, GAP_S)
