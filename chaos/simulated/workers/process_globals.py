"""Gives each process its own values of a library's global state, as a fork would.

Invariant: while a task of a process runs, the registered state holds that process's values.

Only one thread runs at a time. So before c2 takes a step after c1, c1's values are copied out and
c2's are copied in. Containers keep their identity, which references such as a default argument
`add=requests.add` rely on. A process starts from the test's values, and these return after the run.
"""

from collections.abc import Callable, Iterable
from copy import copy
from typing import Any, Final, NamedTuple

import trio

from chaos.simulated.workers.process import OWNER, Process, Simulation


def _copied(values: Any) -> Any:
    if isinstance(values, list):
        return [*values]
    return {
        key: copy(each) if type(each) in (dict, list, set) else each for key, each in values.items()
    }


class ProcessGlobal(NamedTuple):
    """The contents of a list or dict, such as the `vars` of an object.

    Attributes:
        container: the list or dict.
        keys: those of a dict that belong to a process; by default, all.
        inherit: returns the values of a new process, given those of the test.
    """

    container: Any
    keys: tuple[str, ...] = ()
    inherit: Callable[[Any], Any] = _copied

    def get(self) -> Any:
        """Return the current values."""
        if isinstance(self.container, list):
            return [*self.container]
        if self.keys:
            return {key: self.container[key] for key in self.keys if key in self.container}
        return dict.copy(self.container)

    def set(self, values: Any) -> None:
        """Replace the current values, bypassing the methods of a subclass."""
        if isinstance(self.container, list):
            self.container[:] = values
            return
        for key in {*(self.keys or self.container)} - values.keys():
            dict.pop(self.container, key, None)
        dict.update(self.container, values)


class ProcessGlobals(trio.abc.Instrument):
    """Switches state for the rest of a run. `list_states` may return more of it later."""

    def __init__(
        self, simulation: Simulation, list_states: Callable[[], Iterable[ProcessGlobal]]
    ) -> None:
        self._list_states: Final = list_states
        self._test_task: Final = simulation.nursery.parent_task
        self._current: Process | None = None
        self._saved: Final = dict[tuple[Process | None, int], tuple[ProcessGlobal, Any]]()
        """By process (None for the test) and container. The state keeps the id unique."""
        trio.lowlevel.add_instrument(self)
        simulation.after_run.callback(self._switch, None)
        self._switch(OWNER.get())  # if a worker is importing the library

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        """Switch if necessary. Servers and the network use none of this state."""
        if (process := task.context.get(OWNER)) is not None or task is self._test_task:
            self._switch(process)

    def _switch(self, process: Process | None) -> None:
        if process is self._current:
            return
        for state in self._list_states():
            key = id(state.container)
            self._saved[self._current, key] = state, (values := state.get())
            if (None, key) not in self._saved:  # a worker has created or imported it
                self._saved[None, key] = state, state.inherit(values)
            own = self._saved.get((process, key))
            state.set(own[1] if own else state.inherit(self._saved[None, key][1]))
        self._current = process
