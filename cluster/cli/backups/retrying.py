"""Repeats a step of long work while the cluster does not answer, for instance during a restart."""

from collections.abc import Awaitable, Callable
from typing import Any, Final, Protocol

import trio

from cluster.errors import ClusterError, Draining, Overloaded, Timeout, Unavailable

PATIENCE_S: Final = 60.0
"""How long a step is repeated before the work ends with its error."""
PAUSE_S: Final = 1.0


class Retry(Protocol):
    """Executes a step, which must have the same result if it is repeated."""

    async def __call__[T](self, step: Callable[[], Awaitable[T]]) -> T:
        """Return what the step returns."""


def retrying(warn: Callable[[str], Any]) -> Retry:
    """Return a function that repeats a failed step for up to `PATIENCE_S`.

    Args:
        warn: called with a line about the first error of each step.
    """

    async def retry[T](step: Callable[[], Awaitable[T]]) -> T:
        give_up_at = trio.current_time() + PATIENCE_S
        has_warned = False
        while True:
            try:
                return await step()
            except (Draining, Overloaded, Timeout, Unavailable) as error:
                if trio.current_time() >= give_up_at:
                    raise
                if not has_warned:
                    warn(f"trying again: {_text(error)}")
                    has_warned = True
            await trio.sleep(PAUSE_S)

    return retry


def _text(error: ClusterError) -> str:
    return str(error) or type(error).__name__
