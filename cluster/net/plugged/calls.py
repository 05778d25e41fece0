"""Calls the methods of a transport plug-in and its streams, and describes their failures."""

import inspect
import math
from typing import Any, Final

import trio

from cluster.parsing.plugin_errors import described

_INTERRUPTIONS: Final = (trio.Cancelled, KeyboardInterrupt, GeneratorExit)


class TransportFailed(Exception):
    """A plug-in method raised, hung or returned the wrong type. Any original error is the cause."""


async def call(
    plugin: object,
    method: str,
    *arguments: object,
    returns: tuple[type, ...] = (object,),
    within_s: float = math.inf,
) -> Any:
    """Await a plug-in method and check its result. This is a checkpoint even if the method is not.

    Raises:
        TransportFailed: the call failed. The one-line message names the class and method.
    """
    name = f"{type(plugin).__name__}.{method}"
    await trio.lowlevel.checkpoint()
    with trio.move_on_after(within_s) as waiting:
        try:
            called = getattr(plugin, method)(*arguments)
            is_async = inspect.isawaitable(called)
            result = await called if is_async else None
        except BaseException as error:
            if _is_interruption(error):
                raise
            raise TransportFailed(f"{name} raised {described(error)}") from error
    if waiting.cancelled_caught:
        raise TransportFailed(f"{name} did not return within {within_s:g} s")
    if not is_async:
        raise TransportFailed(f"{name} is not async; write it with async def")
    if not isinstance(result, returns):
        wanted = f"{returns[0].__module__}.{returns[0].__name__}".removeprefix("builtins.")
        raise TransportFailed(f"{name} returned {type(result).__name__}, not {wanted}")
    return result


def _is_interruption(error: BaseException) -> bool:
    if isinstance(error, BaseExceptionGroup):
        return all(map(_is_interruption, error.exceptions))
    return isinstance(error, _INTERRUPTIONS)
