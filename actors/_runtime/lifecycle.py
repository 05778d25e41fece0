"""The lifecycle of a cell, as a state transition table.

    new -> starting -> running -> stopping -> waiting -> ended
               ^                                 |
               +------------ restart ------------+

Between incarnations, a cell is `waiting`: it keeps its messages but has no behaviour. A suspended
actor is still `running`, but does not dequeue messages.
"""

import enum
from collections.abc import Mapping
from types import MappingProxyType
from typing import Final

from actors._errors import InvalidTransition


class State(enum.Enum):
    """The states of a cell."""

    NEW = "new"
    STARTING = "starting"
    RUNNING = "running"
    STOPPING = "stopping"
    WAITING = "waiting"
    ENDED = "ended"


class LifecycleEvent(enum.Enum):
    """The events that change a cell's state."""

    LAUNCH = "launch"
    """An incarnation begins."""
    READY = "ready"
    """The behaviour's `started` has returned."""
    STOP = "stop"
    """The actor was told to stop, or is stopping itself."""
    EXIT = "exit"
    """The incarnation has ended."""
    END = "end"
    """No further incarnation will follow."""


_S, _E = State, LifecycleEvent
TRANSITIONS: Final[Mapping[tuple[State, LifecycleEvent], State]] = MappingProxyType({
    (_S.NEW, _E.LAUNCH): _S.STARTING,
    (_S.NEW, _E.END): _S.ENDED,
    (_S.STARTING, _E.READY): _S.RUNNING,
    (_S.STARTING, _E.STOP): _S.STOPPING,
    (_S.STARTING, _E.EXIT): _S.WAITING,
    (_S.RUNNING, _E.STOP): _S.STOPPING,
    (_S.RUNNING, _E.EXIT): _S.WAITING,
    (_S.STOPPING, _E.READY): _S.STOPPING,
    (_S.STOPPING, _E.STOP): _S.STOPPING,
    (_S.STOPPING, _E.EXIT): _S.WAITING,
    (_S.WAITING, _E.LAUNCH): _S.STARTING,
    (_S.WAITING, _E.END): _S.ENDED,
})  # fmt: skip


def advance(state: State, step: LifecycleEvent) -> State:
    """Return the state that follows an event.

    Raises:
        InvalidTransition: If the event is not allowed in this state.
    """
    after = TRANSITIONS.get((state, step))
    if after is None:
        raise InvalidTransition(f"a cell that is {state.value} cannot take the step {step.value}")
    return after
