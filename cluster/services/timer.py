"""A reschedulable timer. A node's actors set all their timers through it."""

from collections.abc import Callable
from typing import Final

from actors import Context

AT_ONCE_S: Final = 0.0
"""A delay that just lets other tasks run first."""


class Timer[M]:
    """Sends a message to its actor when it is due. Use one timer per message type.

    Times are in seconds on the actor's clock. The message handler must call `fired`, because `set`,
    `set_by` and `set_after` rely on `due`. A timer that only uses `restart` needs no such call.

    Attributes:
        due: when the message is due, or None if the timer is not set.
    """

    def __init__(self, message: M, late_s: Callable[[], float] = lambda: 0.0) -> None:
        """Create an unset timer. `late_s` returns an extra delay that simulations can inject."""
        self._message: Final = message
        self._key: Final = type(message).__name__
        self._late_s: Final = late_s
        self.due: float | None = None

    def restart(self, ctx: Context[M], delay_s: float) -> None:
        """Fire after this delay, replacing any previous setting."""
        self.due = ctx.now() + delay_s
        ctx.set_timer(self._key, delay_s + self._late_s(), self._message)

    def set(self, ctx: Context[M], due: float | None) -> None:
        """Fire at exactly this time, or cancel the timer if `due` is None."""
        if due == self.due:
            return
        if self.due is not None:
            # Cancel first, because a postponed timer would still wake the node at the old time.
            ctx.cancel_timer(self._key)
            self.due = None
        if due is not None:
            self._start(ctx, due)

    def set_by(self, ctx: Context[M], due: float) -> None:
        """Fire no later than this time. An earlier setting is kept.

        Use this for deadlines that change often, since firing early is cheaper than rescheduling.
        """
        if self.due is None or due < self.due:
            self._start(ctx, due)

    def set_after(self, ctx: Context[M], delay_s: float) -> None:
        """Fire after this delay, unless the timer is already set."""
        if self.due is None:
            self._start(ctx, ctx.now() + delay_s)

    def fired(self) -> None:
        """Mark the timer as unset once its message has arrived."""
        self.due = None

    def _start(self, ctx: Context[M], due: float) -> None:
        self.due = due
        delay_s = max(0.0, due - ctx.now())
        ctx.set_timer(self._key, delay_s + self._late_s(), self._message)
