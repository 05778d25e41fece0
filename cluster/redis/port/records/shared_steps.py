"""Commands of several clients on one key, which its coordinator executes in one step.

A coordinator executes one step of a key after the other, and each costs a request and a round of
messages. So commands on a key for which this node has a step under way wait until it is done, and
leave together as the next one. Each client gets its own answers, as if its commands had been a step
of their own: they are executed one after the other, without any others in between.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final, TypeAlias

import attrs
import trio

from cluster.core.telemetry.calls import Step
from cluster.errors import ClusterError, Timeout
from cluster.redis.core.commands.answers import Answer
from cluster.redis.core.commands.calls import Call
from cluster.redis.port.command_log import RUNNING, add_steps

WAIT_S: Final = 0.05
"""How long commands wait for a step that is under way."""
CALLS_MAX: Final = 1_000
BYTES_MAX: Final = 16 * 1024
"""Most commands that share a step, and most bytes of these commands, so that no client makes the
step too long for the others."""

StepOutcome: TypeAlias = list[Answer] | ClusterError
Execute: TypeAlias = Callable[[bytes, Sequence[Call]], Awaitable[StepOutcome]]
"""Has the coordinator of a key execute calls as one step."""

_UNKNOWN: Final = "another client's command was interrupted: this one may or may not be executed"


@attrs.define(eq=False)
class _Step:
    """Commands that wait until the step before them is done."""

    calls: list[Call] = attrs.field(factory=list)
    size_bytes: int = 0
    may_begin: trio.Event = attrs.field(factory=trio.Event)
    is_done: trio.Event = attrs.field(factory=trio.Event)
    outcome: StepOutcome | None = None
    """None once it is done: it was not executed."""
    began: float = 0.0
    requests: list[list[Step]] = attrs.field(factory=list)
    """When it was executed, and by which requests."""

    def wait_since(self, since: float) -> list[Step]:
        return [(self.began, "wait", "contention", "", 0, self.began - since)]


class SharedSteps:
    """The steps of all clients of one node.

    Args:
        execute: executes one step.
    """

    def __init__(self, execute: Execute) -> None:
        self._execute: Final = execute
        self._next: Final[dict[bytes, _Step | None]] = {}
        """For each key with a step under way, the next one, if any commands wait."""

    def try_begin(self, key: bytes) -> bool:
        """Note the start of a step, unless one is under way. Call `let_next_begin` at its end."""
        if key in self._next:
            return False
        self._next[key] = None
        return True

    async def execute(self, key: bytes, calls: Sequence[Call]) -> StepOutcome:
        """Execute calls on a key without interruption."""
        size_bytes = sum(1 + len(word) for call in calls for word in call)
        if self.try_begin(key):
            return await self._lead(key, calls)
        step = self._next[key]
        if step is None:
            step = self._next[key] = _Step(list(calls), size_bytes)
            return _part(await self._wait_and_lead(key, step), 0, len(calls))
        is_full = len(step.calls) + len(calls) > CALLS_MAX
        if is_full or step.size_bytes + size_bytes > BYTES_MAX:
            return await self._execute(key, calls)
        start = len(step.calls)
        since = trio.current_time()
        step.calls += calls
        step.size_bytes += size_bytes
        await step.is_done.wait()
        if step.outcome is None:
            return await self._execute(key, calls)
        add_steps(step.wait_since(since), *step.requests)
        return _part(step.outcome, start, len(calls))

    async def _lead(self, key: bytes, calls: Sequence[Call]) -> StepOutcome:
        """Execute a step, and then let the next one begin."""
        try:
            return await self._execute(key, calls)
        finally:
            self.let_next_begin(key)

    def let_next_begin(self, key: bytes) -> None:
        """Note the end of a step."""
        following = self._next.pop(key)
        if following is not None:
            self._next[key] = None
            following.may_begin.set()

    async def _wait_and_lead(self, key: bytes, step: _Step) -> StepOutcome:
        """Execute a step once the one before it is done, or has taken too long."""
        since = trio.current_time()
        try:
            with trio.move_on_after(WAIT_S):
                await step.may_begin.wait()
            is_leader = step.may_begin.is_set()
            if not is_leader:
                self._next[key] = None  # others do not join any more
            step.outcome = Timeout(_UNKNOWN)  # unless there is an answer
            execute = self._lead if is_leader else self._execute
            step.began = trio.current_time()
            add_steps(step.wait_since(since))
            own = call.steps if (call := RUNNING.get()) else []
            known = len(own)
            step.outcome = await execute(key, step.calls)
            step.requests = own[known:]
            return step.outcome
        finally:
            if step.outcome is None:  # its client was interrupted before it began
                if step.may_begin.is_set():
                    self.let_next_begin(key)
                else:
                    self._next[key] = None
            step.is_done.set()


def _part(outcome: StepOutcome, start: int, count: int) -> StepOutcome:
    return outcome if isinstance(outcome, ClusterError) else outcome[start : start + count]
