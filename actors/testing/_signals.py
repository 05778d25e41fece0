"""Postpones the exceptions of signal handlers, such as that of pytest-timeout.

A handler raises in whatever code is running. Inside trio's loop, that loses tasks and can break
later runs. So the exception is kept, the run is cancelled, and the exception is raised at the end.
If the run does not end soon, the signal is sent again, and raises wherever the run is stuck.
"""

import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from queue import Empty, SimpleQueue
from types import FrameType
from typing import Any, Final

GRACE_S: Final = 2.0
"""Real seconds after which a postponed exception is raised in place."""
_SIGNALS: Final = signal.valid_signals()  # slow, and needed several times in each run


class PostponedSignals:
    """The state of a `postponed_signals` block.

    Attributes:
        error: The first exception that a handler has raised.
    """

    def __init__(self) -> None:
        self.error: BaseException | None = None
        self._to_resend: Final = SimpleQueue[int | None]()  # safe to use in a signal handler
        self._is_stuck = False

    def wrap_handlers(self, stack: ExitStack) -> None:
        """Wrap all handlers but that of Ctrl-C, which trio takes care of."""
        handlers = {
            number: handler
            for number in _SIGNALS
            if callable(handler := signal.getsignal(number))
            and handler is not signal.default_int_handler
        }
        for number, handler in handlers.items():
            wrapper = partial(self._handle, handler)
            stack.callback(_restore, number, wrapper, handler)
            signal.signal(number, wrapper)
        if handlers:
            thread = threading.Thread(target=self._resend, daemon=True)
            thread.start()
            stack.callback(thread.join)
            stack.callback(self._to_resend.put, None)

    def _handle(self, handler: Callable[..., object], number: int, frame: FrameType | None) -> None:
        if self._is_stuck and self.error is not None:
            self._is_stuck = False
            raise self.error
        try:
            handler(number, frame)
        except BaseException as error:  # noqa: BLE001  # raised when the block ends
            if self.error is None:
                self.error = error
                self._to_resend.put(number)

    def _resend(self) -> None:
        if (number := self._to_resend.get()) is None:
            return
        while True:
            try:
                self._to_resend.get(timeout=GRACE_S)
            except Empty:
                self._is_stuck = True
                signal.pthread_kill(threading.main_thread().ident or 0, number)
            else:
                return


def _restore(number: int, wrapper: object, handler: Any) -> None:
    if signal.getsignal(number) is wrapper:
        signal.signal(number, handler)


_open: Final[list[PostponedSignals]] = []


@contextmanager
def postponed_signals() -> Iterator[PostponedSignals]:
    """Raise the exception of a signal handler when the outermost of these blocks ends."""
    is_main = threading.current_thread() is threading.main_thread()
    if not is_main or not hasattr(signal, "pthread_kill"):
        yield PostponedSignals()
    elif _open:
        yield _open[0]
    else:
        signals = PostponedSignals()
        try:
            with ExitStack() as stack:
                signals.wrap_handlers(stack)
                _open.append(signals)
                stack.callback(_open.clear)
                yield signals
        finally:
            if signals.error is not None:
                raise signals.error from None
