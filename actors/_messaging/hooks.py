"""Application callbacks, such as loggers and counters, whose failure must not affect the runtime.

A callback that raises is logged with its traceback and then disabled, like a trio instrument.
Neither an actor nor a shutdown may fail because a log line could not be written.
"""

import logging
from collections.abc import Callable

import attrs

from actors._trace import TraceRecord

_LOG = logging.getLogger("actors")


class Hook[T]:
    """A list of callbacks."""

    __slots__ = ("_callbacks", "_name")

    def __init__(self, name: str, *callbacks: Callable[[T], None] | None) -> None:
        self._name = name
        self._callbacks = [callback for callback in callbacks if callback is not None]

    def add(self, callback: Callable[[T], None]) -> Callable[[], None]:
        """Register a callback, and return a function that removes it."""
        self._callbacks.append(callback)

        def remove() -> None:
            if callback in self._callbacks:
                self._callbacks.remove(callback)

        return remove

    def __call__(self, value: T) -> None:
        for callback in tuple(self._callbacks):
            try:
                callback(value)
            except Exception:  # noqa: BLE001  # logged, and must not reach the actor
                self._callbacks.remove(callback)
                _LOG.exception("the hook %s raised and is not called again", self._name)


@attrs.frozen
class CrashReport:
    """A crash, reported before the supervisor reacts."""

    path: str
    incarnation: int
    error: BaseException
    message_type: str
    """The current message's type, or empty."""
    chain: int
    records: tuple[TraceRecord, ...]
    """The actor's last trace records, oldest first."""


def log_crash(report: CrashReport) -> None:
    """Log a crash. This is the default for `on_crash`."""
    _LOG.error("%s crashed", report.path, exc_info=report.error)


@attrs.frozen
class SlowHandler:
    """A handler that took too long. Unless it awaited, it blocked the whole thread."""

    path: str
    type: str
    took_s: float
