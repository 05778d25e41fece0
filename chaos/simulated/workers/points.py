"""Fault points: the places where application code waits, and where a random fault can strike."""

import asyncio
import linecache
import os
import sys
import threading
import traceback
import zlib
from collections.abc import Iterable
from functools import lru_cache
from importlib import _bootstrap
from types import FrameType
from typing import Any, Final
from weakref import WeakValueDictionary

import attrs
import trio

from chaos.simulated.workers.escapes import REDIS_CLIENTS
from chaos.simulated.workers.origins import logical_stack
from cluster.core.storage.record import LOCK_SUFFIX

BEFORE_REQUEST: Final = "before a cache request"
AFTER_REQUEST: Final = "after a cache request"
BEFORE_QUERY: Final = "before a database query"
AFTER_QUERY: Final = "after a database query"
BEFORE_CALL: Final = "before a call"
AFTER_CALL: Final = "after a call"
IN_SLEEP: Final = "in a sleep"

SUBJECTS_MAX: Final = 100
"""How many keys of a request are searched for conflicts in a failure report."""
NO_PLACE: Final = "the client's own code"
NOT_THE_USERS: Final = sys.stdlib_module_names | {"actors", "chaos", "cluster", "outcome", "trio"}
ROOTS: Final = ("unrolled_run", "WorkerThread.run")
"""The functions below a task and a thread. Frames beyond them belong to pytest or its plugins."""
PLUMBING: Final = (
    "anyio.",
    "asgiref.",
    "django.core.cache.",
    "django.db.",
    "django.utils.",
    "sqlalchemy.",
)
"""Modules that only pass on the calls of a library, and so are not shown as its line."""
CLIENTS: Final = tuple(f"{each}." for each in REDIS_CLIENTS)
ASYNCIO_CALLERS: Final = WeakValueDictionary[int, "asyncio.Task[Any]"]()
"""The tasks behind the values of `Point.caller`."""
IS_OWN_FILE: Final = dict[str, bool]()
"""What `is_own` has found. A trace function saves a call by looking here first."""


@attrs.define
class RequestExecution:
    """When a server has executed a request. The points before and after the request share it.

    Attributes:
        at_s: when the server has replied, or else received the request; None until then.
        number: orders the requests of one instant.
    """

    at_s: float | None = None
    number: int = 0


@attrs.frozen
class Point:
    """One visit of a fault point.

    Attributes:
        moment: one of the constants above.
        place: the file and line number in the application, or `NO_PLACE`.
        source: the text of that line, which identifies it even after other lines were added.
        request: the name of the cache request, if there is one.
        key: the first key that it writes; empty for a read.
        replies: the message types that can answer it.
        content: a checksum of its keys and values, for comparing runs.
        timeout_s: the time until its deadline.
        ttl_s: after a successful write, the TTL that it has set, or 0; otherwise None.
        is_lock: whether the request is known to belong to a lock.
        at_s: the time of the visit.
        library: the line of an installed package that the application has called, if any.
        library_source: the text of that line.
        call: the request or query, with its keys and values.
        subjects: its keys or tables.
        result: its outcome, once it has ended.
        caller: identifies the thread or task that makes the call.
        path: a checksum of all library lines that lead from the application to the call.
        execution: only for a Redis command.
    """

    moment: str
    place: str
    source: str
    request: str = ""
    key: bytes = b""
    replies: tuple[str, ...] = ()
    content: int = 0
    timeout_s: float = 0.0
    ttl_s: float | None = None
    is_lock: bool = False
    at_s: float = attrs.field(default=0.0, eq=False)
    library: str = attrs.field(default="", eq=False)
    library_source: str = attrs.field(default="", eq=False)
    call: str = attrs.field(default="", eq=False)
    subjects: tuple[str, ...] = attrs.field(default=(), eq=False)
    result: str = attrs.field(default="", eq=False)
    caller: int = attrs.field(default=0, eq=False)
    path: int = attrs.field(default=0, eq=False)
    execution: RequestExecution | None = attrs.field(default=None, eq=False)

    @property
    def is_about_lock(self) -> bool:
        """Whether it belongs to a lock of a Redis library or of the Python client."""
        return self.is_lock or self.key.endswith(LOCK_SUFFIX)


def is_users(frame: FrameType) -> bool:
    """Whether a frame belongs to the application or to one of its libraries."""
    return _module(frame).partition(".")[0] not in NOT_THE_USERS


def is_own(frame: FrameType) -> bool:
    """Whether a frame belongs to the application itself, and not to an installed package."""
    if (file := frame.f_code.co_filename) not in IS_OWN_FILE:
        IS_OWN_FILE[file] = is_users(frame) and not ("-packages" in file or file.startswith("<"))
    return IS_OWN_FILE[file]


def _module(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__", ""))


def format_stack(frames: Iterable[tuple[FrameType, int]]) -> str:
    """Format the application's part of a stack."""
    summary = traceback.StackSummary.extract(each for each in frames if is_users(each[0]))
    return "".join(summary.format()).rstrip()


def point_here(moment: str) -> Point:
    """Describe the caller's place in the application."""
    return point_in(moment, logical_stack())


def point_in(moment: str, stack: Iterable[tuple[FrameType, int]]) -> Point:
    """Describe the innermost lines of application and library code; the stack starts there."""
    own, libraries = None, []
    for frame, line in stack:
        if frame.f_code.co_qualname in ROOTS:
            break
        if _is_caller(module := _module(frame)):
            is_installed = "-packages" in frame.f_code.co_filename
            if not (is_installed or module.startswith(PLUMBING)):  # it may generate code
                own = frame, line
                break
            libraries.append((frame, line))
    if own is None and not libraries:
        return Point(moment, NO_PLACE, "", caller=_caller())
    inner = next((each for each in libraries if not _module(each[0]).startswith(PLUMBING)), None)
    library, source = _located(*inner) if inner else ("", "")
    path = zlib.crc32(str([line for _, line in libraries]).encode())
    return Point(
        moment, *_located(*own or libraries[0]), library=library, library_source=source,
        caller=_caller(), path=path,
    )  # fmt: skip


@lru_cache(maxsize=4096)
def _is_caller(module: str) -> bool:
    return module.partition(".")[0] not in NOT_THE_USERS and not module.startswith(CLIENTS)


def _caller() -> int:
    task: object = None
    if loop := asyncio._get_running_loop():  # noqa: SLF001 - documented
        task = asyncio.current_task(loop)
    elif trio.lowlevel.in_trio_task():
        task = trio.lowlevel.current_task()
    caller = hash((threading.current_thread(), task))
    if isinstance(task, asyncio.Task):
        ASYNCIO_CALLERS[caller] = task
    return caller


def _located(frame: FrameType, line: int) -> tuple[str, str]:
    file = frame.f_code.co_filename
    name = file.rpartition("-packages" + os.sep)[2].removeprefix(os.getcwd() + os.sep)  # noqa: PTH109 - faster
    return f"{name}:{line}", linecache.getline(file, line).strip()


def is_importing() -> bool:
    """Whether the caller is importing a module, which only the first of several runs does."""
    if not vars(_bootstrap)["_module_locks"]:  # no thread is, so skip the search of the stack
        return False
    frame: FrameType | None = sys._getframe()  # noqa: SLF001 - documented
    while frame is not None and frame.f_code.co_name != "_load_unlocked":
        frame = frame.f_back
    return frame is not None
