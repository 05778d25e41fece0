"""Fails a run in which the scenario or its application has forgotten an `await`.

A fault can keep correct code from reaching its `await`. So a coroutine that never starts counts if

* the statement that has created it discards it at once, as in `cache.delete(key)`,
* the scenario's own task has dropped it, and it comes from the scenario's file, or
* the run has had no fault so far, and does not fail for another reason.

Coroutines that were closed do not count, and neither do those that libraries create for themselves.
"""

import dis
import inspect
import os
import re
import sys
import sysconfig
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from types import FrameType
from typing import Any, Final

from chaos.errors import ScenarioError
from chaos.simulated.workers.patches import Patches

ORIGIN_DEPTH: Final = 4
_OURS: Final = tuple(
    str(Path(__file__).parents[2] / name) + os.sep for name in ("actors", "chaos", "cluster")
)
_CLIENT: Final = re.compile(rf"-packages.(redis|valkey)\W|^{re.escape(_OURS[-1])}client\W")
"""Matches the files of clients whose plain methods return coroutines."""


class NeverAwaited(ScenarioError):
    """An async function was called without `await`; the message has file and line."""


@contextmanager
def awaited(
    path: str,
    *,
    tracks_origins: bool = True,
    had_fault: Callable[[], bool] = lambda: True,
    is_in_scenario: Callable[[], bool] = lambda: True,
) -> Iterator[Callable[[Any], object]]:
    """Raise if an `await` is forgotten within the block, whatever the warning filters are.

    It yields a function to call with each coroutine that outlives the run without having started.

    Without `tracks_origins` every coroutine counts. The caller must then repeat the run with it.

    Raises:
        NeverAwaited: an `await` is missing. This takes precedence over any other error, since the
            missing `await` probably caused that error.
    """
    file = Path(path).resolve() if path else None
    certain, likely = set[tuple[str, int, str]](), set[tuple[str, int, str]]()
    warn = vars(warnings)["_warn_unawaited_coroutine"]

    def note(coroutine: Any, dropper: FrameType | None = None) -> bool:
        """Record a coroutine if it counts. Return whether it is the project's."""
        origin = [each[:2] for each in coroutine.cr_origin or ()]
        discarded = [each for each in origin if dropper and _discards(dropper, *each)]
        callers = [each for each in discarded or origin if not _CLIENT.search(each[0])]
        name, line = callers[0] if callers else ("", 0)
        is_of_file = Path(name).resolve() == file
        if tracks_origins and not (is_of_file or _is_of_project(name)):
            return False
        if not tracks_origins or discarded or (is_of_file and is_in_scenario()):
            certain.add((name, line, coroutine.__name__))
        elif not had_fault():
            likely.add((name, line, coroutine.__name__))
        return True

    def on_drop(coroutine: Any) -> None:
        frame, source = inspect.currentframe(), coroutine.cr_code.co_filename
        is_of_node = source.startswith(_OURS) and not _CLIENT.search(source)
        if not note(coroutine, frame and frame.f_back) and (is_of_node or not had_fault()):
            warn(coroutine)

    failure: Exception | None = None
    with warnings.catch_warnings(), Patches() as patches:
        patches.set(warnings, "_warn_unawaited_coroutine", on_drop)
        if file is not None and tracks_origins:  # origin tracking slows every coroutine
            depth = sys.get_coroutine_origin_tracking_depth()
            patches.callback(sys.set_coroutine_origin_tracking_depth, depth)
            sys.set_coroutine_origin_tracking_depth(ORIGIN_DEPTH)
        try:
            yield note
        except Exception as error:  # noqa: BLE001 - raised below, or chained to NeverAwaited
            failure = error
    if forgotten := sorted(certain if failure else certain | likely):
        text = "{}:{}: {}(...) was never awaited: `await` is missing"
        raise NeverAwaited("\n".join(text.format(*each) for each in forgotten)) from failure
    if failure is not None:
        raise failure


def _discards(frame: FrameType, file: str, line: int) -> bool:
    """Whether a frame is discarding the result of a call, in the statement at this place."""
    if frame.f_code.co_filename != file:
        return False
    for call, pop in pairwise(dis.get_instructions(frame.f_code)):
        if pop.offset == frame.f_lasti and pop.opname == "POP_TOP" and "CALL" in call.opname:
            lines: Any = pop.positions
            return bool(lines.lineno <= line <= lines.end_lineno)
    return False


def _is_of_project(file: str) -> bool:
    others = (sysconfig.get_path("stdlib"), *_OURS)
    return bool(file) and "-packages" not in file and not file.startswith(others)
