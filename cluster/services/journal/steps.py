"""Runs the journal's flushes without a task of their own.

The flushes are a generator, which yields what it waits for: an answer of the replicator, an append,
or a chore such as deleting files. It continues in whichever task brings the result. A coroutine
would have to be woken instead, which costs a pass of the event loop at each step.
"""

from collections.abc import Awaitable, Callable, Generator
from typing import Any, Final, Never

from actors import Context
from cluster.core.journal.flushes import JournalQuestion
from cluster.services.journal.appender import Append, Appender

type Chore = Callable[[], Awaitable[Any]]
type Steps[T, Q = JournalQuestion] = Generator[Q | Append | Chore, Any, T]
"""A part of the flushes. Each `yield` returns the result of its step, or raises its `OSError`."""


class StepRunner[Q]:
    """Begins each step that the flushes yield, and resumes them with its result.

    Args:
        ctx: the actor whose tasks wait for appends and chores.
        steps: the flushes. They never return.
        ask: sends a question. The caller passes the answer to `resume`.
        before_chore: called before a step that may take long.
    """

    def __init__(
        self,
        ctx: Context[Never],
        steps: Steps[None, Q],
        ask: Callable[[Q], object],
        before_chore: Callable[[], None],
    ) -> None:
        self._ctx: Final = ctx
        self._steps: Final = steps
        self._ask: Final = ask
        self._before_chore: Final = before_chore

    async def run(self, new_appender: Callable[[], Appender]) -> None:
        """Begin the flushes, and resume them after each append, until this task is cancelled."""
        self._appender = appender = new_appender()
        try:
            self.resume(None)
            while True:
                await self._resume_after(appender.ended)
        finally:
            appender.close()

    def resume(self, result: object) -> None:
        """Give the flushes what they have waited for, and begin their next step."""
        steps = self._steps
        step = steps.throw(result) if isinstance(result, OSError) else steps.send(result)
        if isinstance(step, Append):
            self._appender.begin(step)
        elif callable(step):
            self._before_chore()
            self._ctx.start_task(self._resume_after, step, name="chore")
        else:
            self._ask(step)

    async def _resume_after(self, work: Chore) -> None:
        try:
            result = await work()
        except OSError as error:
            result = error
        self.resume(result)
