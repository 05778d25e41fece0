"""The reply slot of an ask, which accepts at most one answer and completes exactly once.

Late and duplicate answers are counted and traced, but do not raise: an actor must not crash because
its caller timed out. The slot is an `Event` and a value, which costs a twentieth as much as a
channel.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Generic, Protocol, Self, TypeVar

import trio

from actors._errors import ActorStopped, AskError, AskFailed, AskTimeout

A = TypeVar("A")


class Request(Generic[A]):  # noqa: UP046 - `answer` needs it invariant
    """Base class of messages for `ask`. `A` gives type checkers the answer's type."""

    __slots__ = ()

    if TYPE_CHECKING:

        def _with_answer(self) -> tuple[Self, A]: ...


class Askable[M, R](Protocol):
    """The annotation for a `Request` of type `M` with an answer of type `R`.

    Type checkers use it to reject unsupported requests.
    """

    def _with_answer(self) -> tuple[M, R]: ...


class Reply[R]:
    """The reply slot that `Context.answer_later` returns.

    Attributes:
        deadline: When the asker times out, on the trio clock.
        open: Whether the asker is still waiting.
        answered: Whether an answer was given, even a late one.
    """

    __slots__ = (
        "_error", "_event", "_path", "_tell", "_value", "answered", "asked_at", "chain",
        "deadline", "message_id", "open", "taken", "type_name",
    )  # fmt: skip

    def __init__(
        self,
        path: str,
        deadline: float,
        asked_at: float,
        tell: "Callable[[Reply[Any], str, str], None]",
    ) -> None:
        """Create the slot.

        `tell` is called with the slot, a record kind and an outcome when the ask completes, and
        again for each late answer.
        """
        self._path = path
        self._event = trio.Event()
        self._tell = tell
        self._value: R | None = None
        self._error: AskError | None = None
        self.asked_at = asked_at
        self.deadline = deadline
        self.open = True
        self.answered = self.taken = False  # `taken`: the handler deferred the answer
        self.message_id = self.chain = 0
        self.type_name = ""

    def send(self, value: R) -> bool:
        """Send the answer. Return False if the asker has given up or was already answered."""
        return self._settle("ok" if self.open else "value", value, None)

    def fail(self, error: BaseException) -> bool:
        """Make the asker raise `AskFailed`, caused by `error`."""
        return self.end(AskFailed(self._path, error), "failed")

    def end(self, error: AskError, outcome: str) -> bool:
        """Make the asker raise `error` itself, without wrapping it."""
        return self._settle(outcome, None, error)

    def stop(self, error: BaseException | None = None) -> bool:
        """Fail the ask because the actor has stopped, or has crashed with `error`."""
        if error is not None:
            return self.fail(error)
        return self.end(ActorStopped(self._path), "stopped")

    async def wait(self) -> R:
        """Wait for the answer and return it.

        Raises:
            AskError: If the ask failed or timed out.
        """
        try:
            with trio.CancelScope(deadline=self.deadline):
                await self._event.wait()
        finally:
            if self.open:
                self._abandon()
        if self._error is not None:
            raise self._error
        return self._value  # type: ignore[return-value]  # without an error, it is an R

    def _settle(self, outcome: str, value: R | None, error: AskError | None) -> bool:
        self.answered = True
        if not self.open:
            self._tell(self, "late", outcome)
            return False
        self.open, self._value, self._error = False, value, error
        self._event.set()
        self._tell(self, "reply", outcome)
        return True

    def _abandon(self) -> None:
        """Close the slot after a timeout or cancellation, so that later answers are discarded."""
        now = trio.current_time()
        self.open, self._error = False, AskTimeout(self._path, now - self.asked_at)
        self._tell(self, "expire", "timeout" if now >= self.deadline else "cancelled")
