"""Gives each worker its own state of asyncio's locks, semaphores, events and queues.

Workers share module-level objects. A shared `asyncio.Lock` would exclude other workers, which hides
the bugs of real processes, and it would stay bound to the event loop of an earlier seed.
"""

from asyncio import mixins
from collections import deque
from typing import Any, Final
from weakref import WeakKeyDictionary

from chaos.simulated.workers.patches import Patches, current_process

_STATE: Final = (
    *("_loop", "_waiters", "_locked", "_value", "_state", "_count"),
    *("_queue", "_getters", "_putters", "_unfinished_tasks", "_is_shutdown"),
)


def separate_asyncio_locks(patches: Patches) -> None:
    """Store the attributes of asyncio's synchronization primitives by process."""
    for name in _STATE:
        patches.set(mixins._LoopBoundMixin, name, _PerProcess(name))  # noqa: SLF001 - their base class


class _PerProcess:
    """An attribute that starts with the object's own value in each worker, as after a fork."""

    def __init__(self, name: str) -> None:
        self._name: Final = name

    def __get__(self, owner: object, _class: type) -> Any:
        if owner is None:
            return self
        state, name = _state_of(owner), self._name
        if name not in state and name != "_loop":
            if name not in vars(owner):
                raise AttributeError(name)
            state[name] = _copy(vars(owner)[name])
        return state.get(name)

    def __set__(self, owner: object, value: object) -> None:
        if self._name not in {"_loop", *vars(owner)}:  # other workers start with this value too
            vars(owner)[self._name] = _copy(value)
        _state_of(owner)[self._name] = value


def _state_of(owner: object) -> dict[str, Any]:
    process = current_process()
    if process is None or process.environment is None:
        return vars(owner)
    states = process.local(_PerProcess, WeakKeyDictionary[object, dict[str, Any]])
    return states.setdefault(owner, {})


def _copy(value: object) -> object:
    return value.copy() if isinstance(value, deque | list) else value
