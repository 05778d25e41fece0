"""Exceptions of signal handlers, and those of the code that they interrupt."""

import signal
from functools import partial

import pytest

from cluster.client._interruption import is_of_signal_handler


class TimeIsUpError(Exception):
    """The exception that a framework's signal handler raises."""


def stop(*_):
    raise TimeIsUpError


class Stop:
    def __call__(self, *_):
        stop()

    def now(self, *_):
        stop()


def get_interrupted():
    signal.raise_signal(signal.SIGUSR1)


@pytest.mark.parametrize("handler", [stop, partial(stop), Stop(), Stop().now, lambda *_: stop()])
def test_an_exception_of_a_signal_handler_is_told_from_others(handler):
    before = signal.signal(signal.SIGUSR1, handler)
    try:
        with pytest.raises(TimeIsUpError) as interrupted:
            get_interrupted()
        with pytest.raises(ValueError, match="invalid literal") as failed:
            int("x")
        assert is_of_signal_handler(interrupted.value)
        assert not is_of_signal_handler(failed.value)
    finally:
        signal.signal(signal.SIGUSR1, before)
