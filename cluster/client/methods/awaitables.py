"""Makes a forgotten `await` raise an error where it would otherwise choose the wrong branch.

A coroutine is always true, so `if cache.add(key, 1):` would succeed for every caller.
"""

import functools
import inspect
import sys
from collections.abc import Callable, Coroutine
from types import CoroutineType
from typing import Any, cast


class _Unawaited:
    """A proxy for a coroutine, which differs from it only in having no truth value."""

    # `await` finds the coroutine's own method in this slot, so the proxy adds no Python call to it.
    __slots__ = ("__await__", "__weakref__")
    __await__: Any
    __class__: Any = property(lambda _: CoroutineType)  # for `inspect.iscoroutine`

    def __getattr__(self, name: str) -> Any:
        return getattr(self.__await__.__self__, name)

    def __bool__(self) -> bool:
        if sys._getframe(1).f_globals.get("__name__") == "asyncio.base_tasks":  # noqa: SLF001 - documented
            return True  # the `repr` of a task tests its coroutine
        self.close()
        raise TypeError("this call was not awaited, so it has no result to test: add `await`")

    def __repr__(self) -> str:
        return repr(self.__await__.__self__)


def must_be_awaited[F: Callable[..., Coroutine[Any, Any, Any]]](function: F) -> F:
    """Decorate an async function, so that testing the truth of a call raises `TypeError`."""

    def call(*args: Any, **kwargs: Any) -> _Unawaited:
        unawaited = _Unawaited()
        unawaited.__await__ = function(*args, **kwargs).__await__
        return unawaited

    # Frameworks await only coroutine functions, as FastAPI does for background tasks.
    inspect.markcoroutinefunction(call)
    return cast("F", functools.update_wrapper(call, function))
