"""Tracks which actor the running code belongs to, and which actors are waiting for each other.

`ACTIVE` distinguishes handlers from helper tasks. An ask from a handler blocks the actor and counts
in the wait-for graph; one from a helper task does not. The cause of a helper task's messages is the
message that started the task, not the one that the actor is handling now. Every runtime task sets
`ACTIVE` first, because trio copies the context of the spawning task.
"""

from contextvars import ContextVar

import attrs

from actors._messaging.envelope import Envelope


class Waiter:
    """An actor as a node of the wait-for graph.

    Attributes:
        waiting_on: The actors that its handler is asking.
        answered_at: When the last such wait ended.
    """

    __slots__ = ("answered_at", "path", "waiting_on")

    def __init__(self, path: str) -> None:
        self.path = path
        self.waiting_on: list[Waiter] = []
        self.answered_at = float("-inf")


@attrs.define(eq=False)
class Active:
    """The actor and message, if any, on whose behalf the current code runs."""

    blocks: Waiter | None = None
    """The actor that cannot handle messages while this code waits; None if it blocks none."""
    in_hand: Envelope | None = None
    """The message being handled."""
    cause: int = 0
    """The cause id for messages sent now, or 0.

    This is the current message's id. In `settled`, it is the id of the batch's last message.
    """


NOBODY = Active()
ACTIVE: ContextVar[Active] = ContextVar("actors_active", default=NOBODY)


def origin() -> tuple[int, int]:
    """Return the cause id and trace id for messages sent now; each is 0 if there is none."""
    active = ACTIVE.get()
    return active.cause, 0 if active.in_hand is None else active.in_hand[3]


def waits_for(asked: Waiter, target: Waiter) -> bool:
    """Whether `asked` is `target`, or is waiting for it, directly or indirectly.

    The result is exact, because all actors run in one thread. The search is short, because handlers
    rarely wait.
    """
    reached = [asked]
    for hop in reached:  # the list grows during iteration
        if hop is target:
            return True
        reached.extend(other for other in hop.waiting_on if other not in reached)
    return False
