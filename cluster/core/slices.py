"""Splits long-running work into slices, so that the event loop can run in between."""

from collections.abc import Generator

type Steps[T] = Generator[None, None, T]
"""A generator that yields after about every millisecond of work, and then returns its result."""


def run_all[T](steps: Steps[T]) -> T:
    """Run all slices without a pause, and return the result."""
    while True:
        try:
            next(steps)
        except StopIteration as end:
            result: T = end.value
            return result
