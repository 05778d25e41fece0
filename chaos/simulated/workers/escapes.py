"""The record of something that a worker did outside the simulation; see `boundary`."""

import sys
import traceback
from typing import Final

import attrs

ESCAPES_KEPT: Final = 20
NOT_SIMULATED: Final = "not simulated"
NEVER_RETRIEVED: Final = "never retrieved"
USE_SIMULATED_REDIS: Final = "Simulate it with chaos.test(redis=True) or REDIS = True in a scenario"


def advice_here(default: str) -> str:
    """Return the advice for a real connection that the caller is using."""
    stack = traceback.walk_stack(sys._getframe())  # noqa: SLF001 - documented
    is_redis = any(frame.f_globals.get("__name__", "").startswith("redis.") for frame, _ in stack)
    return USE_SIMULATED_REDIS if is_redis else default


@attrs.frozen
class Escape:
    """Something real that a worker has used, or an exception that it has left unretrieved.

    Attributes:
        what: such as "connection to 127.0.0.1:9200".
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
