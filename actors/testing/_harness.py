"""Runs a behaviour step by step without trio, so that a test can inspect each step's effects.

Everything the behaviour does through its context is recorded (`_fake_context`). Time moves only in
`advance`. Coroutines run to completion immediately, so a handler that really waits fails the test.
Asks get the answer that was set up with `on_ask`.
"""

import random
from collections.abc import Awaitable, Callable, Hashable, Sequence
from typing import Any

from actors._errors import NoReply
from actors._runtime.behaviour import Behaviour
from actors._runtime.outcome import Outcome
from actors._runtime.specs import HOW_TO_ANSWER, awaitable_of
from actors.testing._fake_context import (
    FakeContext,
    FakeRef,
    FakeReply,
    FakeTask,
    HarnessError,
    Told,
    World,
)


class Harness[M]:
    """Runs one behaviour step by step.

    Attributes:
        world: The recorded `told`, `timers`, `tasks`, `watches`, `children` and `notes`.
    """

    def __init__(
        self,
        behaviour: Behaviour[M],
        *,
        path: str = "/test/actor",
        now: float = 0.0,
        rng: random.Random | None = None,
    ) -> None:
        self.behaviour = behaviour
        self.world = World(path, now, rng or random.Random(0))  # noqa: S311  # reproducible
        self._context: FakeContext[M] = FakeContext(self.world)

    # Steps.

    def start(self) -> None:
        """Run `started`."""
        drive(self.behaviour.started(self._context), "started")

    def deliver(self, message: M, *, chain: int = 0) -> None:
        """Handle one message."""
        self._handle(message, chain, None)

    def request(self, message: M, *, chain: int = 0) -> FakeReply:
        """Handle one request. Raises `NoReply` unless it is answered or deferred."""
        reply = FakeReply()
        self._handle(message, chain, reply)
        if reply.open and not reply.taken:
            raise NoReply(f"{type(message).__name__} was not answered; {HOW_TO_ANSWER}")
        return reply

    def settle(self) -> None:
        """Run `settled`."""
        drive(self.behaviour.settled(self._context), "settled")

    def stop(self) -> None:
        """Run `stopping`."""
        drive(self.behaviour.stopping(self._context), "stopping")

    def advance(self, seconds: float) -> None:
        """Advance the time, firing due timers in order."""
        end = self.world.now + seconds
        while (key := self._next_timer(end)) is not None:
            self.world.now = max(self.world.now, self.world.timers[key][0])
            self.fire(key)
        self.world.now = end

    def fire(self, key: Hashable) -> None:
        """Fire a timer now. Raises `HarnessError` if it is not set."""
        if key not in self.world.timers:
            raise HarnessError(f"no timer {key!r}; active timers: {list(self.world.timers)}")
        _, message = self.world.timers.pop(key)
        self._handle(message, 0, None)

    def finish_task(self, name: str, outcome: Outcome[Any]) -> None:
        """Finish the first helper task with this name, and handle its `then` message, if any.

        Raises `HarnessError` if there is no such task.
        """
        for task in self.world.tasks:
            if task.name == name:
                self.world.tasks.remove(task)
                if task.then is not None:
                    self._handle(task.then(outcome), 0, None)
                elif outcome.error is not None:
                    raise outcome.error
                return
        raise HarnessError(f"no helper {name!r}; running helpers: {self.tasks}")

    # The recorded calls of the behaviour.

    @property
    def now(self) -> float:
        """The time, in seconds."""
        return self.world.now

    @property
    def told(self) -> Sequence[Told]:
        """The messages sent since the last `take_told`."""
        return self.world.told

    @property
    def timers(self) -> dict[Hashable, tuple[float, Any]]:
        """Each timer's due time and message, by key."""
        return self.world.timers

    @property
    def tasks(self) -> Sequence[FakeTask]:
        """Unfinished helper tasks."""
        return self.world.tasks

    def take_told(self) -> list[Told]:
        """Return and clear `told`."""
        told, self.world.told = self.world.told, []
        return told

    def ref(self, path: str) -> FakeRef:
        """Return the reference that `lookup` gives for `path`."""
        return self.world.ref(path)

    def on_ask(self, path: str, answer: Callable[[Any], Any]) -> None:
        """Answer asks to `path` with `answer(request)`. A returned exception fails the ask."""
        self.world.answers[self.world.absolute(path)] = answer

    # Internals.

    def _handle(self, message: Any, chain: int, reply: FakeReply | None) -> None:
        with self.world.handling(message, chain, reply):
            drive(self.behaviour.receive(self._context, message))

    def _next_timer(self, until: float) -> Hashable | None:
        """Return the key of the earliest timer due by `until`. Ties go to the one set first."""
        due = [(timer[0], key) for key, timer in self.world.timers.items() if timer[0] <= until]
        return min(due, key=lambda entry: entry[0])[1] if due else None


def drive(waiting: Awaitable[None] | None, method: str = "receive") -> None:
    """Run a coroutine to completion. Raises `HarnessError` if it waits."""
    if waiting is None:
        return
    steps = awaitable_of(method, waiting).__await__()
    try:
        next(steps)
    except StopIteration:
        return
    close = getattr(waiting, "close", None)
    if close is not None:
        close()
    raise HarnessError("the handler waits for something that only a running system has")
