"""Gives each worker its own state of the locks and semaphores of asyncio, trio and anyio.

Workers share module-level objects. A shared `asyncio.Lock` would exclude other workers, which hides
the bugs of real processes, and it would stay bound to the event loop of an earlier seed. asyncio's
events and queues are separate too.
"""

import pkgutil
from asyncio import mixins
from collections import deque
from typing import Any, Final
from weakref import WeakKeyDictionary

from trio.lowlevel import ParkingLot

from chaos.simulated.workers.patches import Patches, caller_frame, current_worker
from chaos.simulated.workers.private_names import expected_names
from chaos.simulated.workers.process import Process

_ASYNCIO: Final = ("Lock", "Semaphore", "Event", "Barrier", "Queue")
_TRIO: Final = ("Lock", "StrictFIFOLock", "Semaphore", "CapacityLimiter", "Condition")
_ANYIO: Final = (
    *("anyio:Lock", "anyio:Semaphore", "anyio:Condition"),
    *(
        f"anyio._core._synchronization:{kind}Adapter"
        for kind in ("Lock", "Semaphore", "CapacityLimiter")
    ),
    *(f"anyio._backends._asyncio:{kind}" for kind in ("Lock", "Semaphore", "CapacityLimiter")),
)
_IS_SHARED: Final = "_chaos_is_shared"


def separate_asyncio_locks(patches: Patches) -> None:
    """Store the attributes of the synchronization primitives by process."""
    for name in {name for kind in _ASYNCIO for name in expected_names(f"asyncio:{kind}")}:
        patches.set(mixins._LoopBoundMixin, name, _PerProcess(name))  # noqa: SLF001 - their base class
    for kind in _TRIO:
        _separate(patches, f"trio:{kind}")
        patches.redirect(pkgutil.resolve_name(f"trio:{kind}"), "__init__", _create)


def separate_anyio_locks(patches: Patches) -> None:
    """Do the same for anyio."""
    for owner in _ANYIO:
        _separate(patches, owner)


def _separate(patches: Patches, owner: str) -> None:
    for name in expected_names(owner):
        kind = pkgutil.resolve_name(owner)
        patches.set(kind, name, _PerProcess(name, vars(kind).get(name)))


def _create(_: Process, create: Any, new: object, /, *args: Any, **kwargs: Any) -> None:
    """Exempt our own primitives: those of the simulated network connect processes."""
    if caller_frame().f_globals.get("__name__", "").startswith(("actors.", "chaos.", "cluster.")):
        vars(new)[_IS_SHARED] = True
    create(new, *args, **kwargs)


class _PerProcess:
    """An attribute that starts with the object's own value in each worker, as after a fork."""

    def __init__(self, name: str, slot: Any = None) -> None:
        self._name: Final = name
        self._slot: Final = slot

    def __get__(self, owner: object, _class: type) -> Any:
        if owner is None:
            return self
        if (state := self._state_of(owner)) is None:
            return self._load(owner)
        if self._name not in state:
            state[self._name] = None if self._name == "_loop" else _copy(self._load(owner))
        return state[self._name]

    def __set__(self, owner: object, value: object) -> None:
        if (state := self._state_of(owner)) is None:
            self._store(owner, value)
            return
        state[self._name] = value
        try:
            self._load(owner)
        except AttributeError:  # the constructor's value, with which other workers start too
            self._store(owner, _copy(value))

    def _load(self, owner: object) -> object:
        if self._slot is not None:
            return self._slot.__get__(owner)
        if self._name not in vars(owner) and self._name != "_loop":
            raise AttributeError(self._name)
        return vars(owner).get(self._name)

    def _store(self, owner: object, value: object) -> None:
        if self._slot is not None:
            self._slot.__set__(owner, value)
        else:
            vars(owner)[self._name] = value

    def _state_of(self, owner: object) -> dict[str, Any] | None:
        if (process := current_worker()) is None or hasattr(owner, _IS_SHARED):
            return None
        states = process.local(_PerProcess, WeakKeyDictionary[object, dict[str, Any]])
        return states.setdefault(owner, {})


def _copy(value: object) -> object:
    if isinstance(value, ParkingLot):
        return ParkingLot()
    return value.copy() if isinstance(value, deque | list | set | dict) else value
