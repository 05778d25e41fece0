"""Gives workers, the scenario and a test's fixtures one clock, however they read it.

Invariant: the clock depends only on what the simulated code does, and never goes back.

It follows virtual time. The scenario and fixtures can also block, which virtual time cannot follow:
`time.sleep(2)` there puts the clock two seconds ahead of the nodes. Other threads, such as those of
local nodes, keep the real time.

Each read by a worker's own code takes `TICK_S`, so timestamps are distinct. The clock then leads
virtual time a little, and the worker's next sleep is that much longer. So it does not drift, and
one more read, such as that of a library's first use, does not shift all later timestamps.
"""

import datetime as dt
import gc
import sys
import threading
import time
import uuid  # noqa: TID251 - only to reset its state
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from types import BuiltinFunctionType, FrameType
from typing import Any, Final

import attrs

from chaos.simulated.cluster import WALL_START_MS
from chaos.simulated.workers.host_patches import installed
from chaos.simulated.workers.in_place import is_replaced, replace_builtin, replace_in_class
from chaos.simulated.workers.patches import Patches, current_process, current_worker, is_application
from chaos.simulated.workers.points import IN_SLEEP, is_importing, is_users, point_here
from chaos.simulated.workers.private_names import check_support, expected_names
from chaos.simulated.workers.threads import wait_at
from chaos.simulated.workers.waits import can_wait
from cluster.unix import IS_UNIX

NS_PER_S: Final = 10**9
UPTIME_S: Final = 100_000.0
"""The start of the monotonic clock. Programs commonly take 0 for a time long ago."""
TICK_S: Final = 2e-6
"""Enough for distinct microseconds, despite the rounding of floats."""
FREE_READS: Final = 10_000
READ_S: Final = 1e-5
"""What each further read at one instant takes outside workers, so that a busy wait ends."""
REAL_TIME_USERS: Final = {"_pytest", "loguru", "multiprocessing", "psycopg", "subprocess"}
"""Packages that always get the real time, because they time real waits or the nodes' log."""
WAITERS: Final = {"queue", "threading"}
"""Packages that get the real time unless their waits are simulated."""
UUID_NODE: Final = 0x0200_0000_0001
"""The hardware address in a `uuid1`."""
_CLASSES: Final = (dt.datetime, dt.date)


class _Clock:
    """The seconds since the start of a run, as the application sees them."""

    def __init__(self) -> None:
        self.thread: Final = threading.get_ident()
        self.ahead_s = 0.0
        self._source: Callable[[], float] = lambda: 0.0
        self._read_at_s, self._reads = 0.0, 0

    def follow(self, source: Callable[[], float]) -> None:
        self.ahead_s = max(0.0, self._source() + self.ahead_s - source())
        self._source = source

    def stop(self) -> None:
        self.follow(partial(float, self._source()))

    def elapsed_s(self) -> float:
        now_s = self._source()
        if not is_application():
            self._reads = self._reads + 1 if now_s == self._read_at_s else 0
            self._read_at_s = now_s
            if self._reads > FREE_READS:
                self.ahead_s += READ_S
        return now_s + self.ahead_s

    def wall_s(self) -> float:
        return WALL_START_MS / 1000 + self.elapsed_s()

    def uptime_s(self) -> float:
        return UPTIME_S + self.elapsed_s()


_active: Final[list[_Clock]] = []


@attrs.define
class _FrozenHeap:
    """The stored functions that a search of the heap no longer finds; see `frozen_heap`."""

    functions: list[BuiltinFunctionType] = attrs.field(factory=list)
    modules: int = 0


_frozen: Final[list[_FrozenHeap]] = []


@contextmanager
def frozen_heap() -> Iterator[None]:
    """Speed up a series of runs: hide old objects from the collector and the search for clocks."""
    _frozen.append(_FrozenHeap())
    try:
        yield
    finally:
        gc.unfreeze()
        _frozen.pop()


def _stored_functions() -> list[BuiltinFunctionType]:
    """Return the function objects that each `datetime.now` creates, as stored by a `default=`."""
    referrers = (each for each in gc.get_referrers(*_CLASSES) if type(each) is BuiltinFunctionType)
    found = [each for each in referrers if each.__name__ in _DATETIME]
    for heap in _frozen[-1:]:
        found = [*{id(each): each for each in heap.functions + found}.values()]
        if heap.modules != len(sys.modules):  # the first run imports a lot
            heap.functions, heap.modules = found, len(sys.modules)
            gc.freeze()
    return found


def simulate_fixture_clock(patches: Patches) -> None:
    """Start the clock of the next run in this thread, unless it has been started."""
    if not _active:
        check_support()
        _start(patches)


def simulate_clock(patches: Patches, now_s: Callable[[], float]) -> None:
    """Make the clock follow virtual time. It also overrides a clock that a fixture has mocked."""
    clock = _start(patches)
    clock.follow(now_s)
    patches.callback(clock.stop)


def _start(patches: Patches) -> _Clock:
    _active.append(_active[-1] if _active else _Clock())
    patches.callback(_active.pop)
    for name in expected_names("uuid"):
        # Otherwise uuid1 reads the clock in C, and uuid7 continues from an earlier test's time.
        patches.set(uuid, name, UUID_NODE if name == "_node" else None)
    replaced = patches.enter_context(Patches())

    def with_originals(function: Callable[[], None]) -> None:
        replaced.close()
        function()
        _replace_all(replaced)

    # time-machine rewrites the same C functions, and would crash the process if it found ours.
    if (machine := installed("_time_machine")) is not None:
        for name in expected_names("_time_machine"):
            patches.set(machine, name, partial(with_originals, getattr(machine, name)))
    _replace_all(replaced)
    return _active[-1]


def _replace_all(patches: Patches) -> None:
    if isinstance(vars(_CLASSES[0])["now"], _ClassReader):  # since the fixtures; they may add mocks
        _replace_readers(patches, dt.datetime, dt.date)
        return
    patches.reuse(_replace_readers, dt.datetime, dt.date)
    for each in _stored_functions():
        simulated = partial(_DATETIME[each.__name__], each.__self__)
        replace_builtin(patches, each, partial(_Reader, simulated))


def _replace_readers(patches: Patches, *classes: type) -> None:
    for name, simulated in _TIME.items():
        if not IS_UNIX and name.startswith("clock_gettime"):
            continue
        if type(function := getattr(time, name)) is not BuiltinFunctionType:  # a mock
            patches.set(time, name, _Reader(simulated, function))
        elif not is_replaced(function):
            patches.depend_on(time, name)
            replace_builtin(patches, function, partial(_Reader, simulated))
    for owner in {*_CLASSES, *classes}:  # freezegun puts subclasses there
        for name in _DATETIME.keys() & vars(owner).keys():
            if not isinstance(vars(owner)[name], _ClassReader):
                replace_in_class(patches, owner, name, _ClassReader(owner, name))


class _Reader:
    """Calls `simulated(clock, original, ...)` in simulated code, and elsewhere the original."""

    def __init__(self, simulated: Callable[..., Any], original: Callable[..., Any]) -> None:
        self._simulated, self._original = simulated, original

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        __tracebackhide__ = True
        caller = sys._getframe().f_back  # noqa: SLF001 - documented
        if caller is None or (clock := _clock_of(caller)) is None:
            return self._original(*args, **kwargs)
        if self._simulated is not _sleep and is_users(caller):  # a log level must not affect it
            _tick()
        return self._simulated(clock, self._original, *args, **kwargs)


class _ClassReader:
    """Replaces a class method of `date` or `datetime`.

    The real classes get real function objects, so that a module which is imported during a run
    stores nothing of the simulation. `_replace_all` finds these like any other stored reference.
    """

    def __init__(self, owner: type, name: str) -> None:
        self._simulated, self._original = _DATETIME[name], vars(owner)[name]
        self._real = {each: getattr(each, name) for each in _CLASSES if owner in each.__mro__}

    def __get__(self, _instance: object, owner: type) -> Any:
        if owner in self._real:
            return self._real[owner]
        return _Reader(partial(self._simulated, owner), self._original.__get__(None, owner))


def _tick() -> None:
    if (process := current_worker()) is not None and not is_importing():
        simulation = process.simulation
        simulation.read_s = max(simulation.world.now_s(), simulation.read_s + TICK_S)


def _clock_of(caller: FrameType) -> _Clock | None:
    if (clock := next(iter(_active), None)) is None:
        return None
    package = caller.f_globals.get("__name__", "").partition(".")[0]
    if package in REAL_TIME_USERS or (package in WAITERS and not can_wait()):
        return None
    if current_process() is not None:
        return clock
    # A fixture may run an event loop or start local nodes, which need the real time.
    return clock if threading.get_ident() == clock.thread and is_users(caller) else None


def _sleep(clock: _Clock, sleep: Callable[[float], None], seconds: float) -> None:
    __tracebackhide__ = True
    process = current_process()
    if process is not None and is_application() and seconds >= 0:
        wait_at(process, point_here(IN_SLEEP), seconds)
    else:
        sleep(seconds)
        clock.ahead_s += seconds


def _clock_gettime(clock: _Clock, read: Callable[[int], Any], which: int, *, ns: bool) -> Any:
    known = {time.CLOCK_REALTIME: clock.wall_s, time.CLOCK_MONOTONIC: clock.uptime_s}
    if which not in known:
        return read(which)
    return round(known[which]() * NS_PER_S) if ns else known[which]()


def _convert(clock: _Clock, convert: Callable[[float], Any], seconds: float | None = None) -> Any:
    return convert(clock.wall_s() if seconds is None else seconds)


def _now(cls: type[dt.datetime], clock: _Clock, _: object, tz: dt.tzinfo | None = None) -> Any:
    return cls.fromtimestamp(clock.wall_s(), tz)


_TIME: Final[dict[str, Callable[..., Any]]] = {
    "time": lambda clock, _: clock.wall_s(),
    "time_ns": lambda clock, _: round(clock.wall_s() * NS_PER_S),
    "monotonic": lambda clock, _: clock.uptime_s(),
    "monotonic_ns": lambda clock, _: round(clock.uptime_s() * NS_PER_S),
    "perf_counter": lambda clock, real: clock.uptime_s() if is_application() else real(),
    "perf_counter_ns": lambda clock, real: (
        round(clock.uptime_s() * NS_PER_S) if is_application() else real()
    ),
    "clock_gettime": partial(_clock_gettime, ns=False),
    "clock_gettime_ns": partial(_clock_gettime, ns=True),
    "sleep": _sleep,
    "gmtime": _convert,
    "localtime": _convert,
    "ctime": _convert,
    "asctime": lambda clock, real, *when: real(*when or [time.localtime(clock.wall_s())]),
    "strftime": lambda clock, real, text, *when: real(
        text, *when or [time.localtime(clock.wall_s())]
    ),
}
_DATETIME: Final[dict[str, Callable[..., Any]]] = {
    "now": _now,
    "utcnow": lambda cls, clock, _: cls.fromtimestamp(clock.wall_s(), dt.UTC).replace(tzinfo=None),
    "today": lambda cls, clock, _: cls.fromtimestamp(clock.wall_s()),
}
