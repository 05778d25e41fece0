"""The outcome of a helper task as data: it comes back to its actor in a message."""

from collections.abc import Awaitable, Callable
from typing import Generic, TypeVar

import attrs

T = TypeVar("T")


@attrs.frozen
class Outcome(Generic[T]):
    """The outcome of a helper task: a value, or the error that it raised."""

    value: T | None = None
    error: Exception | None = None

    @property
    def ok(self) -> bool:
        """Whether there is a value."""
        return self.error is None

    def unwrap(self) -> T:
        """The value; raises the error if there is none."""
        if self.error is not None:
            raise self.error
        return self.value  # type: ignore[return-value]  # without an error it is a T


async def outcome_of(fn: Callable[[], Awaitable[T]]) -> Outcome[T]:
    """Run a helper and return its outcome."""
    try:
        return Outcome(value=await fn())
    except Exception as error:  # noqa: BLE001  # handed on as a value
        return Outcome(error=error)
