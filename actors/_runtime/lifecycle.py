"""The life of a cell as a table.

    new -> starting -> running -> stopping -> waiting -> ended
               ^                                 |
               +------------ restart ------------+

`waiting` is the time between two incarnations: the cell keeps its mail and has no behaviour. A
suspended actor is still `running`; it merely takes no mail.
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
    """The events in the life cycle of a cell."""

    LAUNCH = "launch"
    """An incarnation begins."""
    READY = "ready"
    """Its `started` has returned."""
    STOP = "stop"
    """It was told to stop, or stops itself."""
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
    """The state after a step.

    Raises:
        InvalidTransition: If the table has no such line.
    """
    after = TRANSITIONS.get((state, step))
    if after is None:
        raise InvalidTransition(f"a cell that is {state.value} cannot take the step {step.value}")
    return after
