"""Finds the assertions and programming errors that workers raise and then swallow.

Each exception that passes through a frame of the application is noted. When the run is over, its
traceback begins at the frame that caught it. `except TypeError` there shows that the error was
expected, but `except Exception` does not, and neither does a task that keeps it. An error that the
application logs is not swallowed. An assertion still is, since only the test's result shows it.
"""

import ast
import builtins
import linecache
import logging
import re
import sys
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from inspect import CO_COROUTINE
from itertools import islice, takewhile
from operator import attrgetter
from types import CodeType, FrameType, TracebackType
from typing import Any, Final

from loguru import logger

from chaos.errors import NotPossible
from chaos.search.tally import Mistake
from chaos.simulated.workers.patches import Patches, is_application
from chaos.simulated.workers.points import is_importing, is_own, point_in
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.threads import is_unwinding

ERRORS_KEPT: Final = 100
PROGRAMMING_ERRORS: Final = frozenset({
    AttributeError, ImportError, ModuleNotFoundError, NameError, TypeError, UnboundLocalError,
})  # fmt: skip
"""Without their subclasses, which libraries define for errors that callers should expect."""
BROAD: Final = frozenset({"Exception", "BaseException"})
LOGGING: Final = (
    *attrgetter("info", "warning", "error", "critical", "log")(logging.Logger),
    *attrgetter("info", "warning", "error", "critical", "exception")(logger),
)
"""Without `debug`, with which libraries log anything that a handler does."""
LOGGERS: Final = ("chaos.", "logging", "loguru", "traceback")
RAISING_AGAIN: Final = ("chaos.", "outcome.", "trio.")
"""The packages that catch an error only to report it."""
TOOL_IDS: Final = (4, 3, sys.monitoring.OPTIMIZER_ID)
"""Those that Python has not assigned to debuggers, coverage or profilers."""


class ErrorTracer:
    """Watches the workers of one run, until `patches` close.

    Raises:
        NotPossible: other tools hold all the ids of `sys.monitoring` that it could use.
    """

    def __init__(self, patches: Patches) -> None:
        self._errors = dict[object, BaseException]()
        self._unwound: Final = set[tuple[int, FrameType]]()
        """The coroutines that those errors have ended, each with the id of its error."""
        monitoring = sys.monitoring
        tool = next((each for each in TOOL_IDS if monitoring.get_tool(each) is None), None)
        if tool is None:
            others = ", ".join(str(monitoring.get_tool(each)) for each in TOOL_IDS)
            raise NotPossible(f"sys.monitoring has no free tool id: disable one of {others}")
        monitoring.use_tool_id(tool, "chaos")
        patches.callback(monitoring.free_tool_id, tool)  # which also removes its callback
        monitoring.register_callback(tool, monitoring.events.RAISE, self._on_raise)
        monitoring.register_callback(tool, monitoring.events.PY_UNWIND, self._on_unwind)
        monitoring.set_events(tool, monitoring.events.RAISE | monitoring.events.PY_UNWIND)
        monitoring.register_callback(tool, monitoring.events.PY_START, self._on_log)
        for function in LOGGING:  # a wrapper would change the caller that a record names
            monitoring.set_local_events(tool, function.__code__, monitoring.events.PY_START)
        patches.redirect(builtins, "print", self._print)

    def _on_raise(self, _code: object, _offset: int, error: BaseException) -> None:
        frame = sys._getframe(1)  # noqa: SLF001 - documented
        if is_own(frame) and is_application():
            if self._errors:  # a fault may also cut a handler short before it logs
                for each in islice(_origins(error), ERRORS_KEPT):
                    self._forget(each)
            self._note(frame, error)

    def _note(self, frame: FrameType, error: BaseException) -> None:
        is_suspect = type(error) in PROGRAMMING_ERRORS or isinstance(error, AssertionError)
        if not is_suspect or len(self._errors) == ERRORS_KEPT or is_unwinding() or is_importing():
            return
        # An expected error is dropped at once, since it keeps local variables alive.
        if not _is_named(error, _handlers(frame, frame.f_lineno)):
            self._errors[type(error), frame.f_code, frame.f_lineno] = error

    def _on_unwind(self, code: CodeType, _offset: int, error: BaseException) -> None:
        if self._errors and code.co_flags & CO_COROUTINE and error in self._errors.values():
            self._unwound.add((id(error), sys._getframe(1)))  # noqa: SLF001 - documented

    def _print(self, _: Process, show: Callable[..., None], /, *args: Any, **kwargs: Any) -> None:
        self._forget_logged(args)
        show(*args, **kwargs)

    def _on_log(self, *_: object) -> None:
        self._forget_logged([*sys._getframe(1).f_locals.values()])  # noqa: SLF001 - documented

    def _forget_logged(self, arguments: Sequence[object]) -> None:
        """Forget the errors that are being handled or shown, unless only a framework logs them."""
        if not self._errors:
            return
        stack = [frame for frame, _ in traceback.walk_stack(sys._getframe(1))]  # noqa: SLF001 - documented
        if (error := sys.exception()) is not None and error.__traceback__:
            catcher = error.__traceback__.tb_frame
            if any(map(is_own, (catcher, *takewhile(lambda each: each is not catcher, stack)))):
                self._forget(error)
        callers = (
            each for each in stack if not each.f_globals.get("__name__", "").startswith(LOGGERS)
        )
        if any(map(is_own, islice(callers, 1))):
            for error in filter(partial(_is_shown, arguments), [*self._errors.values()]):
                self._forget(error)

    def _forget(self, error: BaseException) -> None:
        if not isinstance(error, AssertionError):
            self._errors = {key: each for key, each in self._errors.items() if each is not error}

    def swallowed(self, reported: BaseException | None) -> Iterator[Mistake]:
        """After the run, yield the errors that no handler has expected."""
        errors, self._errors = [each for each in self._errors.values() if each is not reported], {}
        for error in errors:
            if (step := error.__traceback__) and self._is_swallowed(error, step):
                place = point_in("", [*traceback.walk_tb(step)][::-1])
                catcher = point_in("", [(step.tb_frame, step.tb_lineno)])
                where = "there" if catcher.place == place.place else f"at {catcher.place}"
                text = str(error).partition("\n")[0] or place.source
                how = f"{where if catcher.source else 'by a library'}: {text:.300}"
                yield Mistake(type(error).__name__, place.place, how)
        self._unwound.clear()

    def _is_swallowed(self, error: BaseException, catcher: TracebackType) -> bool:
        names = _handlers(frame := catcher.tb_frame, catcher.tb_lineno)
        if _is_named(error, names) or frame.f_globals.get("__name__", "").startswith(RAISING_AGAIN):
            return False
        is_kept_by_task = (id(error), frame) in self._unwound
        return isinstance(error, AssertionError) or bool(BROAD & names) or is_kept_by_task


def _origins(error: BaseException) -> Iterator[BaseException]:
    while (origin := error.__cause__ or error.__context__) is not None:
        yield (error := origin)


def _is_shown(value: object, error: BaseException, depth: int = 3) -> bool:
    """Whether a value contains an error or its message. No code of the application may run."""
    if type(value) is str:
        return bool(str(error)) and str(error) in value
    items: Any = value.values() if type(value) is dict else value
    if depth and type(value) in (dict, list, tuple):
        return any(_is_shown(each, error, depth - 1) for each in items)
    return value is error


def _is_named(error: BaseException, names: set[str]) -> bool:
    return any(each.__name__ in names - BROAD for each in type(error).__mro__)


def _handlers(frame: FrameType, line: int | None) -> set[str]:
    """Return the names in the `except`, `suppress` and `raises` clauses around a line."""
    code = frame.f_code
    return {
        name
        for first, last, clause in _clauses(code.co_filename)
        if code.co_firstlineno <= first <= (line or 0) <= last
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
