"""Simulates locks, semaphores and `SimpleQueue`, on which conditions, events and futures are built.

Invariant: a lock or semaphore excludes the threads of one worker, and never another worker.

Workers share module-level objects, but processes do not share locks. So c1 and c2 can both hold
one lock, and a kill releases what the worker holds. Events and queues are data, and are shared like
other globals. The methods are replaced in the classes, which covers objects from before the run.

Real threads are still excluded. A `Lock` is really held while any worker holds it. Only its owner
can release an `RLock`, so that is really held only while the owner runs.

Tests may poll a lock or semaphore with `acquire(blocking=False)` to coordinate their workers. That
does fail while another worker holds it, but with a warning, since it could hide a race.
"""

import _thread
import math
import queue
import threading
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from logging.handlers import QueueHandler
from types import BuiltinFunctionType
from typing import Any, Final

from chaos.simulated.workers.boundary import record, record_real_thread
from chaos.simulated.workers.escapes import calling_modules
from chaos.simulated.workers.in_place import replace_in_class
from chaos.simulated.workers.patches import Patches, current_process, current_worker
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.threads import WorkerThread, current_worker_thread, unsimulated
from chaos.simulated.workers.waits import REAL_WAIT_S, wait_until, wake

REAL_HOLD_S: Final = 0.05
"""Real seconds to wait for a lock that a real thread holds, before waiting in virtual time."""
_SHARED: Final = (
    "polling of {} that workers share",
    "Processes do not share them, so this can hide a race. Use a lock in the cache",
)
_SHARED_QUEUE: Final = (
    "use of {} that workers share",
    "Processes do not share them, so items can go astray. Create the queue in the worker",
)

_LOCK: Final = dict(vars(_thread.LockType))
_RLOCK: Final = dict(vars(_thread.RLock))
_QUEUE: Final = dict(vars(queue.SimpleQueue))

# An application can store the replacements, so they keep their state here rather than in a run.
_holders: Final[dict[object, dict[Process, WorkerThread | None]]] = {}
_owners: Final[dict[object, dict[Process, WorkerThread]]] = {}
_permits: Final[dict[object, Counter[Process]]] = {}
_added: Final = Counter[object]()
"""The permits that workers have released without having taken them. Like items, they are shared."""
_producers: Final[dict[object, set[Process]]] = {}


def simulate_locks(patches: Patches) -> None:
    """Replace the methods that block, and those that end a wait."""
    for owner, methods in _METHODS.items():
        for name in methods:
            replace_in_class(patches, owner, name, methods[name])
    for name in ("acquire", "release", "_release_save", "_acquire_restore"):
        patches.set(threading.Condition, name, _StoredMethod(name))
    patches.redirect(threading.Condition, "notify", _notify)
    patches.set(threading.Semaphore, "_value", property(_get_value, _set_value))
    patches.redirect(threading.Semaphore, "acquire", _acquire_semaphore)
    patches.redirect(queue.Queue, "put", _produce)
    patches.redirect(queue.Queue, "get", _consume)
    patches.redirect(QueueHandler, "enqueue", _enqueue)


def _seconds(blocking: bool, timeout: float) -> float:
    _LOCK["acquire"](_thread.allocate_lock(), blocking, timeout)  # checks the arguments
    return 0.0 if not blocking else math.inf if timeout == -1 else timeout


def _take(acquire: Callable[..., bool], lock: object, timeout_s: float) -> bool:
    """Take a real lock. A real thread that logs will release it, however slow the machine is."""
    if (is_taken := acquire(lock, False)) or not timeout_s:
        return is_taken
    limit_s = REAL_WAIT_S if "logging" in calling_modules() else REAL_HOLD_S
    return acquire(lock, True, min(timeout_s, limit_s))


def _is_held_elsewhere(process: Process, holders: Any) -> bool:
    """Whether another living worker is among the holders, which deserves a warning."""
    if is_held := any(each is not process and each.is_alive for each in holders):
        record(process, _SHARED, "locks")
    return is_held


def release_all(process: Process | None = None) -> None:
    """Release the plain locks of one process, or at the end of the run, everything."""
    for lock, holders in _holders.copy().items():
        for each in [each for each in holders if process in (each, None)]:
            _release_for(each, lock)
    if process is None:
        _owners.clear()
        _permits.clear()
        _added.clear()
        _producers.clear()


# ---------------------------------------------------------------------- Lock


def _acquire(lock: Any, blocking: bool = True, timeout: float = -1) -> bool:
    __tracebackhide__ = True
    process = current_process()
    # The scenario joins the workers that hold a lock, since it cannot wait for them.
    is_joining = blocking and process not in _holders.get(lock, [process])
    if process is None or not (process.environment or is_joining):
        return bool(_LOCK["acquire"](lock, blocking, timeout))
    timeout_s = _seconds(blocking, timeout)

    def attempt() -> bool:
        if _take(_LOCK["acquire"], lock, 0 if _holders.get(lock) else timeout_s):
            _holders[lock] = {}
        else:
            holders = _holders.get(lock)
            if not holders or process in holders:
                return False
            if not blocking and _is_held_elsewhere(process, holders):
                return False
        _holders[lock][process] = current_worker_thread()
        return True

    process.local(_acquire, partial(process.at_exit.callback, release_all, process))
    return wait_until(
        process, lock, attempt, timeout_s, lambda: _holders.get(lock, {}).get(process)
    )


def _release(lock: Any, *_: object) -> None:
    process, holders = current_process(), _holders.get(lock, {})
    if process in holders:
        _release_for(process, lock)
    elif process is not None and not process.is_alive:
        pass  # it is being unwound, and the kill has released its locks
    elif holders:  # such as the waiter of a condition
        _release_for(next(iter(holders)), lock)
    else:
        _LOCK["release"](lock)
        wake(lock)


def _release_for(process: Process, lock: Any) -> None:
    del _holders[lock][process]
    if not _holders[lock]:
        del _holders[lock]
        with suppress(RuntimeError):  # released through a method that was stored before the run
            _LOCK["release"](lock)
    wake(lock)


def _locked(lock: Any) -> bool:
    process, holders = current_worker(), _holders.get(lock)
    if process is None or not holders or process in holders:
        return bool(_LOCK["locked"](lock))
    return _is_held_elsewhere(process, holders)


# ---------------------------------------------------------------------- RLock


def _acquire_rlock(lock: Any, blocking: bool = True, timeout: float = -1) -> bool:
    __tracebackhide__ = True
    if (process := current_worker()) is None or _RLOCK["_is_owned"](lock):
        return bool(_RLOCK["acquire"](lock, blocking, timeout))
    timeout_s = _seconds(blocking, timeout)

    def owner() -> WorkerThread | None:
        found = _owners.get(lock, {}).get(process)
        return None if found is current_worker_thread() else found

    def attempt() -> bool:
        if owner() or (not blocking and _is_held_elsewhere(process, _owners.get(lock, ()))):
            return False
        if not _take(_RLOCK["acquire"], lock, timeout_s):
            return False
        if (thread := current_worker_thread()) is not None:
            _owners.setdefault(lock, {})[process] = thread
            thread.rlocks.append(lock)
        return True

    return wait_until(process, lock, attempt, timeout_s, owner)


def _release_rlock(lock: Any, *_: object) -> None:
    thread = current_worker_thread()
    if thread is None or thread.process.is_alive or _RLOCK["_is_owned"](lock):
        _RLOCK["release"](lock)
    if not _RLOCK["_is_owned"](lock):
        _disown(lock)


def _release_save(lock: Any) -> Any:
    state = _RLOCK["_release_save"](lock)
    _disown(lock)
    return state


def _acquire_restore(lock: Any, state: Any) -> None:
    __tracebackhide__ = True
    if current_worker() is not None:
        _acquire_rlock(lock)
        _RLOCK["release"](lock)
    _RLOCK["_acquire_restore"](lock, state)


def _disown(lock: Any) -> None:
    if (thread := current_worker_thread()) is not None and lock in thread.rlocks:
        thread.rlocks.remove(lock)
        _owners.get(lock, {}).pop(thread.process, None)
        if not _owners.get(lock):
            _owners.pop(lock, None)
    wake(lock)


# ---------------------------------------------------------------------- the others


class _StoredMethod:
    """Looks up a lock's method again, which a condition stored when it was created."""

    def __init__(self, name: str) -> None:
        self._name, self._default = name, vars(threading.Condition).get(name)

    def __get__(self, condition: object, owner: type) -> Any:
        if condition is None or self._name not in vars(condition):
            return self._default and self._default.__get__(condition, owner)
        stored = vars(condition)[self._name]
        is_builtin = isinstance(stored, BuiltinFunctionType)
        return getattr(stored.__self__, self._name) if is_builtin else stored

    def __set__(self, condition: object, method: object) -> None:
        vars(condition)[self._name] = method


def _notify(process: Process, notify: Callable[..., None], condition: Any, n: int = 1) -> None:
    if not process.is_alive:  # `_release` would ignore it, and a real waiter would never wake
        return unsimulated(notify, condition, n)
    waiters = [*condition._waiters]  # noqa: SLF001 - no public way to tell
    if any(each not in _holders and each.locked() for each in waiters):
        record_real_thread(process)
    condition._waiters.clear()  # noqa: SLF001 - as above
    condition._waiters.extend(sorted(waiters, key=partial(_rank, process)))  # noqa: SLF001
    return notify(condition, n)


def _rank(process: Process, waiter: Any) -> int:
    """Wake the caller's own threads first, and last those whose kill has released their waiter."""
    return 0 if process in _holders.get(waiter, ()) else 1 if _LOCK["locked"](waiter) else 2


def _get_value(semaphore: object) -> int:
    """Return the permits that the calling worker has not taken."""
    process = current_worker()
    taken = _permits.get(semaphore, Counter())[process] if process else 0
    return max(0, int(vars(semaphore)["_value"]) - taken)


def _set_value(semaphore: object, value: int) -> None:
    if "_value" not in vars(semaphore):
        vars(semaphore)["_value"] = value
        return
    change = value - _get_value(semaphore)
    if (process := current_worker()) is not None:
        taken = _permits.setdefault(semaphore, Counter())
        shared = max(change - taken[process], 0) if change > 0 else max(change, -_added[semaphore])
        taken[process] -= change - shared
        _added[semaphore] += shared
        change = shared
    vars(semaphore)["_value"] += change


def _acquire_semaphore(
    process: Process, acquire: Any, semaphore: Any, blocking: bool = True, timeout: Any = None
) -> Any:
    __tracebackhide__ = True
    taken = {each: n for each, n in _permits.get(semaphore, {}).items() if n and each.is_alive}
    is_last = _get_value(semaphore) and sum(taken.values()) >= vars(semaphore)["_value"]
    if not blocking and is_last and _is_held_elsewhere(process, taken):
        return False
    return acquire(semaphore, blocking, timeout)


def _get(items: Any, block: bool = True, timeout: float | None = None) -> Any:
    __tracebackhide__ = True
    if (process := current_worker()) is None or not block or (timeout is not None and timeout < 0):
        return _QUEUE["get"](items, block, timeout)
    wait_until(process, items, lambda: not items.empty(), math.inf if timeout is None else timeout)
    return _consume(process, _QUEUE["get_nowait"], items)


def _put(items: Any, item: object, block: bool = True, timeout: float | None = None) -> None:
    _produce(current_worker(), _QUEUE["put"], items, item, block, timeout)
    wake(items)


def _produce(process: Process | None, put: Any, items: Any, *args: Any, **kwargs: Any) -> Any:
    __tracebackhide__ = True
    if process is not None and process.environment is not None:
        _producers.setdefault(items, set()).add(process)
    return put(items, *args, **kwargs)


def _enqueue(_: Process, enqueue: Any, handler: QueueHandler, record: object) -> None:
    """A queue of `multiprocessing` starts a thread, which must outlive the worker."""
    if isinstance(handler.queue, queue.Queue | queue.SimpleQueue):
        enqueue(handler, record)
    else:
        unsimulated(enqueue, handler, record)


def _consume(process: Process, get: Any, items: Any, *args: Any, **kwargs: Any) -> Any:
    """Warn if a background thread serves several workers, or one that has been killed."""
    __tracebackhide__ = True
    item, thread = get(items, *args, **kwargs), current_worker_thread()
    if thread and thread.real is not thread and _producers.get(items, set()) - {process}:
        record(process, _SHARED_QUEUE, "queues")
    return item


_METHODS: Final[dict[type, dict[str, Callable[..., Any]]]] = {
    _thread.LockType: {
        **dict.fromkeys(("acquire", "acquire_lock", "__enter__"), _acquire),
        **dict.fromkeys(("release", "release_lock", "__exit__"), _release),
        **dict.fromkeys(("locked", "locked_lock"), _locked),
    },
    _thread.RLock: {
        **dict.fromkeys(("acquire", "__enter__"), _acquire_rlock),
        **dict.fromkeys(("release", "__exit__"), _release_rlock),
        "_release_save": _release_save,
        "_acquire_restore": _acquire_restore,
    },
    queue.SimpleQueue: {"get": _get, "put": _put, "put_nowait": _put},
}
