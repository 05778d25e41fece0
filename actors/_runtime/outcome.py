"""The result of a helper task, which its actor receives in a message."""

from collections.abc import Awaitable, Callable

import attrs


@attrs.frozen
class Outcome[T]:
    """A helper task's return value or exception."""

    value: T | None = None
    error: Exception | None = None

    @property
    def ok(self) -> bool:
        """Whether it succeeded."""
        return self.error is None

    def unwrap(self) -> T:
        """Return the value, or raise the error."""
        if self.error is not None:
            raise self.error
        return self.value  # type: ignore[return-value]  # without an error it is a T


async def outcome_of[T](fn: Callable[[], Awaitable[T]]) -> Outcome[T]:
    """Await `fn`, and return its value or exception as an `Outcome`."""
    try:
        return Outcome(value=await fn())
    except Exception as error:  # noqa: BLE001  # returned to the actor
        return Outcome(error=error)
