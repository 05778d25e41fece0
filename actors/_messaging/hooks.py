"""Callbacks of the host: loggers and counters that the runtime calls but does not depend on.

A hook that raises has a bug. It is reported once through the standard logging, with its traceback,
and not called again, as trio does with its instruments: neither the running actor nor an ordered
stop may fail because a log line could not be written.
"""

import logging
from collections.abc import Callable
from typing import Generic, TypeVar

import attrs

from actors._trace import TraceRecord

T = TypeVar("T")

_LOG = logging.getLogger("actors")


class Hook(Generic[T]):
    """A list of callbacks."""

    __slots__ = ("_callbacks", "_name")

    def __init__(self, name: str, *callbacks: Callable[[T], None] | None) -> None:
        self._name = name
        self._callbacks = [callback for callback in callbacks if callback is not None]

    def add(self, callback: Callable[[T], None]) -> Callable[[], None]:
        """Call this function from now on; return a function that ends this."""
        self._callbacks.append(callback)

        def remove() -> None:
            if callback in self._callbacks:
                self._callbacks.remove(callback)

        return remove

    def __call__(self, value: T) -> None:
        for callback in tuple(self._callbacks):
            try:
                callback(value)
            except Exception:  # noqa: BLE001  # see above: it is reported, with its traceback
                self._callbacks.remove(callback)
                _LOG.exception("the hook %s raised and is not called again", self._name)


@attrs.frozen
class CrashReport:
    """The details of a crash, reported before the supervisor acts on it."""

    path: str
    incarnation: int
    error: BaseException
    message_type: str
    """The type of the message that was being handled; empty if there was none."""
    chain: int
    records: tuple[TraceRecord, ...]
    """The last trace records of this actor, oldest first."""


def log_crash(report: CrashReport) -> None:
    """Log a crash; used if the host has no callback for crashes."""
    _LOG.error("%s crashed", report.path, exc_info=report.error)


@attrs.frozen
class SlowHandler:
    """A handler that blocked its actor for too long.

    If it never waited, it blocked the whole thread.
    """

    path: str
    type: str
    took_s: float
