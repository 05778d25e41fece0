"""Which actor, if any, the running code belongs to, and which actor waits for which.

A handler runs in the task of its actor, a helper in a task of its own. `ACTIVE` tells them apart.
An ask from a handler blocks the actor and counts in the wait-for graph; one from a helper does not.
A message sent by a helper is caused by the message during which the helper was started, not by the
one that the actor handles now. Every task of the runtime sets the variable first, because trio
copies the context of the spawning task.
"""

from contextvars import ContextVar

import attrs

from actors._messaging.envelope import Envelope


class Waiter:
    """An actor as a node of the wait-for graph.

    Attributes:
        waiting_on: The actors whose answers its handler waits for.
        answered_at: When the last such wait ended.
    """

    __slots__ = ("answered_at", "path", "waiting_on")

    def __init__(self, path: str) -> None:
        self.path = path
        self.waiting_on: list[Waiter] = []
        self.answered_at = float("-inf")


@attrs.define(eq=False)
class Active:
    """The actor and message that running code works for, if any."""

    blocks: Waiter | None = None
    """The actor that cannot handle messages while this code waits; None if it blocks none."""
    in_hand: Envelope | None = None
    """The message being handled."""
    cause: int = 0
    """The id that is recorded as the cause of all messages sent now: that of the message being
    handled or, while the actor settles, of the last one of its batch. 0: there is none."""


NOBODY = Active()
ACTIVE: ContextVar[Active] = ContextVar("actors_active", default=NOBODY)


def origin() -> tuple[int, int]:
    """The cause and the chain of what the running code sends; 0 for one that it lacks."""
    active = ACTIVE.get()
    return active.cause, 0 if active.in_hand is None else active.in_hand[3]


def waits_for(asked: Waiter, target: Waiter) -> bool:
    """Whether `asked` is `target`, or waits for it through any number of handlers.

    All actors live in one thread, so the answer is exact; the walk is a few steps, as handlers
    rarely wait.
    """
    reached = [asked]
    for hop in reached:  # grows while it is walked
        if hop is target:
            return True
        reached.extend(other for other in hop.waiting_on if other not in reached)
    return False
