"""The record of something that a worker did outside the simulation; see `boundary`."""

import sys
import traceback
from collections.abc import Iterator
from typing import Final

import attrs

ESCAPES_KEPT: Final = 20
NOT_SIMULATED: Final = "not simulated"
NEVER_RETRIEVED: Final = "never retrieved"
REDIS_PORT: Final = 6379
REDIS_CLIENTS: Final = ("redis", "valkey")
"""redis-py and its fork, which have the same modules and classes."""


def calling_modules() -> Iterator[str]:
    """Yield the module of each frame on the stack, starting with the caller's."""
    stack = traceback.walk_stack(sys._getframe(1))  # noqa: SLF001 - documented
    return (frame.f_globals.get("__name__", "") for frame, _ in stack)


def is_in_redis_client() -> bool:
    """Whether redis-py or valkey-py is among the callers."""
    return any(each.partition(".")[0] in REDIS_CLIENTS for each in calling_modules())


@attrs.frozen
class Escape:
    """Something real that a worker has used, or an exception that it has left unretrieved.

    Attributes:
        what: such as "use of real threads".
        place: the file and line number in the application.
        source: the text of that line.
        remedy: one sentence that says what to do about it.
        kind: `NOT_SIMULATED` or `NEVER_RETRIEVED`, with which its warning begins.
    """

    what: str
    place: str
    source: str
    remedy: str
    kind: str = NOT_SIMULATED
