"""Lets a plain function pause at any depth, also within a Lua script.

It gets a thread, only for the sake of its stack. That thread and the caller take strict turns, so
nothing runs at the same time, and a simulation stays deterministic.
"""

from collections.abc import Callable, Generator
from queue import SimpleQueue
from threading import Thread
from typing import Any

import outcome


def as_coroutine[T](function: Callable[[Callable[[Any], None]], T]) -> Generator[Any, None, T]:
    """Run a function as a generator. Its argument pauses it, and takes the value to yield."""
    yielded, may_go_on = SimpleQueue[Any](), SimpleQueue[bool]()

    def pause(value: Any) -> None:
        yielded.put(value)
        if not may_go_on.get():
            may_go_on.put(False)  # so that later pauses raise, too
            raise GeneratorExit

    thread = Thread(target=lambda: yielded.put(outcome.capture(function, pause)), daemon=True)
    try:
        thread.start()
    except RuntimeError:  # no more threads can be started, so it runs without pauses
        return function(lambda _value: None)
    try:
        while not isinstance(value := yielded.get(), outcome.Outcome):
            yield value
            may_go_on.put(True)
    finally:
        may_go_on.put(False)
        thread.join()
    result: T = value.unwrap()
    return result
