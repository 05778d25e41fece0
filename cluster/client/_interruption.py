"""Distinguishes exceptions raised by signal handlers from those of the interrupted code.

Python can run a signal handler in the middle of any function on the main thread, and the handler
may raise anything, such as Celery's `SoftTimeLimitExceeded`. Code that treats every exception as a
failure of the call that it made must check here first.
"""

import signal
from types import CodeType
from typing import Any


def is_of_signal_handler(error: BaseException) -> bool:
    """Whether an exception was raised by a signal handler or a function that it called."""
    codes = None
    trace = error.__traceback__
    while trace is not None:
        codes = _handlers() if codes is None else codes
        if trace.tb_frame.f_code in codes:
            return True
        trace = trace.tb_next
    return False


def _handlers() -> set[CodeType]:
    """Return the code objects of all installed Python signal handlers."""
    return {code for each in signal.valid_signals() if (code := _code_of(signal.getsignal(each)))}


def _code_of(handler: Any) -> CodeType | None:
    """Return the code of a handler: a function, method, partial or callable object."""
    handler = getattr(handler, "func", handler)
    if not callable(handler):  # no handler, or the default one
        return None
    code = getattr(handler, "__code__", None) or getattr(type(handler).__call__, "__code__", None)
    return code if isinstance(code, CodeType) else None
