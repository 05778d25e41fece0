"""Cleans up when an object is collected, or at exit after all of the program's exit handlers.

`weakref.finalize` alone runs at exit in the position of the process's first finalizer, which
depends on the order of imports. An exit handler could then find its client closed.
"""

import atexit
import os
import weakref
from collections.abc import Callable
from functools import cache
from typing import Any, Final

_pending: Final = weakref.WeakKeyDictionary[object, Callable[[], None]]()


def clean_up_after(owner: object, clean_up: Callable[[], None]) -> "weakref.finalize[Any, Any]":
    """Call `clean_up` once `owner` is gone or the process exits. It may be called twice."""
    _register(os.getpid())
    _pending[owner] = clean_up
    finalizer = weakref.finalize(owner, clean_up)
    finalizer.atexit = False
    return finalizer


class _Last:
    """An exit handler that acts when `atexit` releases it, which is after all handlers have run."""

    def __init__(self, process: int) -> None:
        self._process: Final = process

    def __call__(self) -> None:
        """Do nothing yet."""

    def __del__(self) -> None:
        if os.getpid() == self._process:  # a child of `multiprocessing` releases it at its start
            for clean_up in list(_pending.values()):
                clean_up()


@cache
def _register(process: int) -> None:
    atexit.register(_Last(process))
