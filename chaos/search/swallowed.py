"""Finds the assertions and programming errors that workers raise and then swallow.

A trace function sees each exception that passes through a frame of the application. When the run is
over, the exception's traceback begins at the frame that caught it. `except KeyError` there shows
that the error was expected, but `except Exception` does not, and neither does a task that keeps it.
"""

import ast
import dis
import linecache
import re
import sys
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import lru_cache, partial
from inspect import CO_COROUTINE
from types import FrameType, TracebackType
from typing import Any, Final

import trio

from chaos.search.tally import Mistake
from chaos.simulated.workers.points import is_importing, is_users, point_in
from chaos.simulated.workers.process import OWNER
from chaos.simulated.workers.threads import is_unwinding

ERRORS_KEPT: Final = 100
PROGRAMMING_ERRORS: Final = frozenset({
    AttributeError, ImportError, IndexError, KeyError, ModuleNotFoundError, NameError, TypeError,
    UnboundLocalError, ZeroDivisionError,
})  # fmt: skip
"""Without their subclasses, which libraries define for errors that callers should expect."""
BROAD: Final = frozenset({"Exception", "BaseException"})
RAISING_AGAIN: Final = ("chaos.", "outcome.", "trio.")
"""The packages that catch an error only to report it."""

_is_own_file: Final = dict[str, bool]()


class ErrorTracer(trio.abc.Instrument):
    """Watches the workers of one run. Add it to trio if one of them is a trio function."""

    def __init__(self) -> None:
        self._errors: Final = dict[object, BaseException]()
        self._outer: Final = sys.gettrace()

    @contextmanager
    def tracing(self) -> Iterator[None]:
        """Watch the calling thread."""
        sys.settrace(self._tracer(outer := sys.gettrace()))
        try:
            yield
        finally:
            sys.settrace(outer)

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        """Watch a step of a worker's task."""
        if task.context.get(OWNER) is not None:
            sys.settrace(self._tracer(self._outer))

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        """Stop watching, since that would slow down the nodes."""
        if task.context.get(OWNER) is not None:
            sys.settrace(self._outer)

    def _tracer(self, outer: Any) -> Any:
        """Return a trace function that also serves `outer`, that of coverage or a debugger."""

        def on_call(frame: FrameType, event: str, argument: object) -> Any:
            inner = None
            if outer is not None:
                inner = outer(frame, event, argument)
                sys.settrace(on_call)  # coverage installs itself again
            if (is_own := _is_own_file.get(frame.f_code.co_filename)) is None:
                is_own = _is_own_file[frame.f_code.co_filename] = _is_own(frame)
            if not is_own:
                return inner
            frame.f_trace_lines = inner is not None
            return partial(self._on_event, inner)

        return on_call

    def _on_event(self, inner: Any, frame: FrameType, event: str, argument: Any) -> Any:
        if event == "exception" and len(self._errors) < ERRORS_KEPT:
            kind, error, step = argument
            is_suspect = kind in PROGRAMMING_ERRORS or issubclass(kind, AssertionError)
            is_suspect = is_suspect and not is_unwinding() and not is_importing()
            # An expected error is dropped at once, since it keeps local variables alive.
            if is_suspect and step and not _is_named(error, _handlers(step)):
                self._errors[kind, frame.f_code, frame.f_lineno] = error
        return partial(self._on_event, inner and (inner(frame, event, argument) or inner))

    def swallowed(self, reported: BaseException | None) -> Iterator[Mistake]:
        """After the run, yield the errors that no handler has expected."""
        errors = [each for each in self._errors.values() if each is not reported]
        self._errors.clear()
        for error in errors:
            if (step := error.__traceback__) and _is_swallowed(error, step):
                place = point_in("", [*traceback.walk_tb(step)][::-1])
                catcher = point_in("", [(step.tb_frame, step.tb_lineno)])
                where = "there" if catcher.place == place.place else f"at {catcher.place}"
                text = str(error).partition("\n")[0] or place.source
                how = f"{where if catcher.source else 'by a library'}: {text:.300}"
                yield Mistake(type(error).__name__, place.place, how)


def _is_own(frame: FrameType) -> bool:
    file = frame.f_code.co_filename
    return is_users(frame) and "-packages" not in file and not file.startswith("<")


def _is_swallowed(error: BaseException, catcher: TracebackType) -> bool:
    names, origin = _handlers(catcher), catcher
    while origin.tb_next:
        origin = origin.tb_next
    frame = catcher.tb_frame
    if _is_named(error, names) or frame.f_globals.get("__name__", "").startswith(RAISING_AGAIN):
        return False
    if isinstance(error, AssertionError):
        return True
    if _is_own(origin.tb_frame) and _operation(origin.tb_frame, origin.tb_lasti) == "RAISE_VARARGS":
        return False  # the application has raised it on purpose
    # If the error has left the frame, C code has caught it: a task, or a builtin like `hasattr`.
    has_left = not _operation(frame, frame.f_lasti).startswith("RETURN")
    return bool(BROAD & names or (has_left and frame.f_code.co_flags & CO_COROUTINE))


def _operation(frame: FrameType, offset: int) -> str:
    return dis.opname[frame.f_code.co_code[offset]]


def _is_named(error: BaseException, names: set[str]) -> bool:
    return any(each.__name__ in names - BROAD for each in type(error).__mro__)


def _handlers(step: TracebackType) -> set[str]:
    """Return the names in the `except`, `suppress` and `raises` clauses around a line."""
    code = step.tb_frame.f_code
    return {
        name
        for first, last, clause in _clauses(code.co_filename)
        if code.co_firstlineno <= first <= step.tb_lineno <= last
        for name in re.findall(r"\w+", clause)
    }


@lru_cache(maxsize=256)
def _clauses(file: str) -> list[tuple[int, int, str]]:
    """Return the first and last line that each such clause of a file covers, and its text."""
    found = []
    with suppress(SyntaxError):  # the file has changed, or is a template
        for node in ast.walk(ast.parse("".join(linecache.getlines(file)))):
            if isinstance(node, ast.Try | ast.TryStar):
                texts = [ast.unparse(e.type) if e.type else "BaseException" for e in node.handlers]
            elif isinstance(node, ast.With):
                items = map(ast.unparse, node.items)
                texts = [each for each in items if re.search("suppress|[rR]aises", each)]
            else:
                continue
            found += [(node.body[0].lineno, node.body[-1].end_lineno or 0, e) for e in texts]
    return found
