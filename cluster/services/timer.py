"""The timers of a node's actors; they set none in another way."""

from collections.abc import Callable
from typing import Final, Generic, TypeVar

from actors import Context

M = TypeVar("M")

AT_ONCE_S: Final = 0.0
"""The delay of work that only lets the other tasks run first."""


class Timer(Generic[M]):
    """Sends its actor one message at a time that may move. Each type of message has one timer.

    Times are seconds on the actor's clock. The handler of the message calls `fired`, unless the
    timer is only ever set by `restart`: the other methods go by `due`.

    Attributes:
        due: when the message is due; None: the timer is not set.
    """

    def __init__(self, message: M, late_s: Callable[[], float] = lambda: 0.0) -> None:
        """Begin unset. `late_s` returns an extra delay, by which simulations make it late."""
        self._message: Final = message
        self._key: Final = type(message).__name__
        self._late_s: Final = late_s
        self.due: float | None = None

    def restart(self, ctx: Context[M], delay_s: float) -> None:
        """Have the message come after this delay, in place of any time that was set before."""
        self.due = ctx.now() + delay_s
        ctx.set_timer(self._key, delay_s + self._late_s(), self._message)

    def set(self, ctx: Context[M], due: float | None) -> None:
        """Set the timer to exactly this time; None cancels it."""
        if due == self.due:
            return
        if self.due is not None:
            # A timer that is only moved to a later time would still wake the node at the old one.
            ctx.cancel_timer(self._key)
            self.due = None
        if due is not None:
            self._start(ctx, due)

    def set_by(self, ctx: Context[M], due: float) -> None:
        """Make sure that the message comes by this time. A timer that is set earlier stays.

        Where the time changes with each request, one needless message costs less than moving it.
        """
        if self.due is None or due < self.due:
            self._start(ctx, due)

    def set_after(self, ctx: Context[M], delay_s: float) -> None:
        """Have the message come after this delay, unless the timer is set already."""
        if self.due is None:
            self._start(ctx, ctx.now() + delay_s)

    def fired(self) -> None:
        """Note that the message has come."""
        self.due = None

    def _start(self, ctx: Context[M], due: float) -> None:
        self.due = due
        delay_s = max(0.0, due - ctx.now())
        ctx.set_timer(self._key, delay_s + self._late_s(), self._message)
