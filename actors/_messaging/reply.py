"""The reply slot of an ask: it takes one answer at most, and ends exactly once.

Late and second answers are counted and traced, but never raised: a server must not crash because
its client was impatient, as it would with a reply channel of size one. The slot is an `Event` and a
value, for a twentieth of the price of a channel.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Generic, Protocol, Self, TypeVar

import trio

from actors._errors import ActorStopped, AskError, AskFailed, AskTimeout

R = TypeVar("R")
M_co = TypeVar("M_co", covariant=True)
R_co = TypeVar("R_co", covariant=True)


class Request(Generic[R]):
    """Base of messages that are asked; `R` is the type of the answer.

    It has no content: type checkers take the result type of `ref.ask(message)` from it.
    """

    __slots__ = ()

    if TYPE_CHECKING:

        def _with_answer(self) -> tuple[Self, R]: ...


class Askable(Protocol[M_co, R_co]):
    """For annotations: a `Request` that is a message of type `M` and has an answer of type `R`.

    It lets type checkers reject a request that the actor does not accept.
    """

    def _with_answer(self) -> tuple[M_co, R_co]: ...


class Reply(Generic[R]):
    """The answer to one ask, to be given now or kept for later (`Context.answer_later`).

    Attributes:
        deadline: When the asker gives up, in seconds on the trio clock.
        open: Whether the asker still waits for an answer.
        answered: Whether an answer was given, even if it came too late.
        taken: Whether the handler has kept it.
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

        `tell` is called with the kind and outcome of its end, and of each late answer.
        """
        self._path = path
        self._event = trio.Event()
        self._tell = tell
        self._value: R | None = None
        self._error: AskError | None = None
        self.asked_at = asked_at
        self.deadline = deadline
        self.open = True
        self.answered = self.taken = False
        self.message_id = self.chain = 0
        self.type_name = ""

    def send(self, value: R) -> bool:
        """Answer. Returns False if the asker has stopped waiting, or an answer was given before."""
        return self._settle("ok" if self.open else "value", value, None)

    def fail(self, error: BaseException) -> bool:
        """Answer with a failure: the asker gets `AskFailed` with `error` as its cause."""
        return self.end(AskFailed(self._path, error), "failed")

    def end(self, error: AskError, outcome: str) -> bool:
        """End the ask with an error of the runtime, raised at the asker as it is."""
        return self._settle(outcome, None, error)

    def stop(self, error: BaseException | None = None) -> bool:
        """End the ask because the actor ends, or has failed with an error."""
        if error is not None:
            return self.fail(error)
        return self.end(ActorStopped(self._path), "stopped")

    async def wait(self) -> R:
        """Wait for the end of the ask.

        Raises:
            AskError: The ask ended without a value, in one of the four other ways.
        """
        try:
            with trio.CancelScope(deadline=self.deadline):
                await self._event.wait()
        finally:
            if self.open:
                self._abandon()
        if self._error is not None:
            raise self._error
        return self._value  # type: ignore[return-value]  # settled without error: it is an R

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
        """Close the slot, so that later answers do not arrive (Erlang's process alias)."""
        now = trio.current_time()
        self.open, self._error = False, AskTimeout(self._path, now - self.asked_at)
        self._tell(self, "expire", "timeout" if now >= self.deadline else "cancelled")
