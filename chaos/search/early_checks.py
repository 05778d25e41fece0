"""Notices a test whose last assertion runs before the workers that it has started."""

import dis
import inspect
import sys
import traceback
from functools import lru_cache
from types import CodeType, FrameType

import attrs

from chaos.simulated.workers.points import is_users


@attrs.frozen
class WorkerStart:
    """The test's coroutine, and the line in it that has started a worker."""

    frame: FrameType
    line: int

    @classmethod
    def of_caller(cls) -> "WorkerStart | None":
        """Return the outermost coroutine of the application on the stack, which is the test."""
        found = None
        for frame, line in traceback.walk_stack(sys._getframe()):  # noqa: SLF001 - documented
            if frame.f_code.co_flags & inspect.CO_COROUTINE and is_users(frame):
                found = cls(frame, line)
        return found

    def early_check(self) -> str:
        """When the worker first runs, return the place of a last assertion that has run already."""
        code = self.frame.f_code
        last = _last_assertion(code)
        is_passed = self.line < last < (self.frame.f_lineno or 0)
        return f"line {last} of {code.co_name}" if is_passed else ""


@lru_cache(maxsize=16)
def _last_assertion(code: CodeType) -> int:
    """Return its line, or 0. The instruction differs between pytest and releases of Python."""
    lines = (
        each.positions.lineno or 0
        for each in dis.get_instructions(code)
        if each.positions
        and (each.opname == "LOAD_ASSERTION_ERROR" or "AssertionError" in each.argrepr)
    )
    return max(lines, default=0)
