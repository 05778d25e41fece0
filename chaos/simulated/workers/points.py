"""Fault points: the places where application code waits, and where a random fault can strike."""

import linecache
import os
import sys
import traceback
from collections.abc import Iterable
from pathlib import Path
from types import FrameType
from typing import Final

import attrs

BEFORE_REQUEST: Final = "before a cache request"
AFTER_REQUEST: Final = "after a cache request"
BEFORE_QUERY: Final = "before a database query"
IN_SLEEP: Final = "in a sleep"

NO_PLACE: Final = "the client's own code"
NOT_THE_USERS: Final = sys.stdlib_module_names | {"actors", "chaos", "cluster", "outcome", "trio"}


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
        at_s: the time of the visit.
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
    at_s: float = attrs.field(default=0.0, eq=False)


def is_users(frame: FrameType) -> bool:
    """Whether a frame belongs to the application or to one of its libraries."""
    return frame.f_globals.get("__name__", "").partition(".")[0] not in NOT_THE_USERS


def format_stack(frames: Iterable[tuple[FrameType, int]]) -> str:
    """Format the application's part of a stack."""
    summary = traceback.StackSummary.extract(each for each in frames if is_users(each[0]))
    return "".join(summary.format()).rstrip()


def point_here(moment: str) -> Point:
    """Describe the caller's innermost line of application code, or else of library code."""
    frames = []
    for frame, _ in traceback.walk_stack(sys._getframe()):  # noqa: SLF001 - documented
        if frame.f_code.co_name == "unrolled_run":  # trio's loop, below the current task
            break
        if is_users(frame):
            frames.append(frame)
    if not frames:
        return Point(moment, NO_PLACE, "")
    frame = next((each for each in frames if "-packages" not in each.f_code.co_filename), frames[0])
    file, line = frame.f_code.co_filename, frame.f_lineno
    name = file.rpartition("-packages" + os.sep)[2].removeprefix(f"{Path.cwd()}{os.sep}")
    return Point(moment, f"{name}:{line}", linecache.getline(file, line).strip())


def is_importing() -> bool:
    """Whether the caller is importing a module, which only the first of several runs does."""
    stack = traceback.walk_stack(sys._getframe())  # noqa: SLF001 - documented
    return any(frame.f_code.co_name == "_load_unlocked" for frame, _ in stack)
