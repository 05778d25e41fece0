"""Continues a stack across tasks and threads, so that reports name the application's line.

In `await asyncio.gather(cache.get("a"), cache.get("b"))`, no application code is on the stack of
either request. Each task therefore remembers the stack that created it, and so does a function
that is passed to an executor.
"""

import asyncio
import sys
import traceback
from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice
from types import CodeType, FrameType
from typing import Any, Final, NamedTuple

FRAMES_KEPT: Final = 200
_RUNS_CALLBACK: Final = asyncio.Handle._run.__code__  # noqa: SLF001 - the bottom of a task's stack

Origin = list[tuple[Any, int]]


class _PastFrame(NamedTuple):
    """What reports need of a frame. Unlike a frame, it keeps no local variables alive."""

    f_code: CodeType
    f_globals: dict[str, Any]


def logical_stack() -> Iterator[tuple[FrameType, int]]:
    """Yield the caller's frames with their line numbers, and then those of its origin."""
    for frame, line in traceback.walk_stack(sys._getframe(1)):  # noqa: SLF001 - documented
        origin = None
        if frame.f_code is _call.__code__:
            origin = frame.f_locals["_origin"]
        elif frame.f_code is _RUNS_CALLBACK and asyncio._get_running_loop():  # noqa: SLF001 - documented
            origin = getattr(asyncio.current_task(), "origin", None)
        if origin is not None:
            yield from origin
            return
        yield frame, line


def origin_here() -> Origin:
    """Return a snapshot of the caller's logical stack."""
    stack = islice(logical_stack(), FRAMES_KEPT)
    return [(_PastFrame(frame.f_code, frame.f_globals), line) for frame, line in stack]


def called_from_here(function: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a function for another thread, where it appears to be called by the current caller."""
    return partial(_call, origin_here(), function)


def _call(_origin: Origin, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    __tracebackhide__ = True
    return function(*args, **kwargs)
