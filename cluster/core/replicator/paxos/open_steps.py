"""The steps that wait for their outcome, and their deadlines.

Each open step is an open part of its request, which completes when its last part is closed.
"""

import heapq
from collections.abc import Callable, Iterator, Sequence
from itertools import count
from typing import Final, TypeAlias

from cluster.core.messages.operations import FailureCode
from cluster.core.replicator.common.request import PendingRequest
from cluster.core.replicator.paxos.atomic import AtomicStep
from cluster.core.replicator.paxos.follow_ups import FollowUp, StepDone
from cluster.core.replicator.replication.follow_ups import Agenda
from cluster.core.types import Stamp

UPKEEP_MAX: Final = 1_000
"""Steps that no client waits for, and that a node has open at a time."""

DEADLINES_KEPT: Final = 1_000
KEPT_BYTES_MAX: Final = 4 << 20
"""Deadlines of completed steps are dropped once there are this many more deadlines than twice the
open steps, or once these steps hold more bytes of values than this."""

OnWritten: TypeAlias = Callable[[Stamp | None], None]
"""Takes the stamp that a step wrote: empty if it wrote nothing, None if its outcome is unknown."""


class OpenSteps:
    """The open steps of one node. Times are seconds on the node's clock."""

    def __init__(self, agenda: Agenda[FollowUp]) -> None:
        """Start without steps. The end of each is put on the agenda."""
        self._agenda: Final = agenda
        self._count = 0
        self._deadlines: list[tuple[float, int, Sequence[AtomicStep]]] = []
        """A heap of deadline, number and steps. Steps that were opened together share an entry."""
        self._numbers: Final = count()
        """Keeps entries with the same deadline in order."""
        self._kept_bytes = 0
        """The size of the values of completed steps that may still be in `_deadlines`."""
        self._upkeep: Final[dict[PendingRequest, OnWritten | None]] = {}
        """The open requests that no client waits for, each with the callback for its outcome."""

    def __len__(self) -> int:
        return self._count

    def open(self, steps: Sequence[AtomicStep]) -> None:
        """Let a request wait for these steps of it, until its deadline."""
        request = steps[0].request
        request.open_parts += len(steps)
        self._count += len(steps)
        has_too_many = len(self._deadlines) > DEADLINES_KEPT + 2 * self._count
        if has_too_many or self._kept_bytes > KEPT_BYTES_MAX:
            self._drop_completed()
        heapq.heappush(self._deadlines, (request.deadline, next(self._numbers), steps))

    def _drop_completed(self) -> None:
        """Free the entries of completed requests, which pile up behind a step that waits long."""
        self._deadlines = [
            (deadline, number, steps)
            for deadline, number, steps in self._deadlines
            if _is_open(steps)
        ]
        heapq.heapify(self._deadlines)
        self._kept_bytes = 0

    @property
    def has_room_for_upkeep(self) -> bool:
        """Whether another step may be opened that no client waits for."""
        return len(self._upkeep) < UPKEEP_MAX

    def open_upkeep(self, step: AtomicStep, on_written: OnWritten | None) -> None:
        """Open a step that no client waits for. `on_written` is called when it is closed."""
        assert self.has_room_for_upkeep, "the caller has looked for room"
        self._upkeep[step.request] = on_written
        self.open((step,))

    def close(self, step: AtomicStep) -> None:
        """End a step whose outcome is noted in its request."""
        request = step.request
        self.release(step)
        # Its deadline stays in the heap for a while, and keeps the record of its reply in memory.
        if request.records:  # writes of other levels have none
            self._kept_bytes += len(request.records[step.index] or b"")
        on_written = self._upkeep.pop(request, None)
        if on_written is not None:
            on_written(_written_by(request))
        self._agenda.append(StepDone(request))

    def release(self, step: AtomicStep) -> None:
        """End a step, but leave its part of the request open: the caller has that closed."""
        assert step.open, "a step ends once"
        step.open = False
        self._count -= 1
        self._kept_bytes += len(step.body)

    def take_overdue(self, now: float) -> Iterator[AtomicStep]:
        """Yield the open steps whose deadline has passed. The caller has to close each."""
        while self._deadlines:
            deadline, _, steps = self._deadlines[0]
            if deadline > now:
                return
            heapq.heappop(self._deadlines)
            yield from (step for step in steps if step.open)

    def next_deadline(self) -> float | None:
        """Return the first deadline of an open request, if any, and drop the entries before it."""
        while self._deadlines:
            deadline, _, steps = self._deadlines[0]
            if _is_open(steps):
                return deadline
            heapq.heappop(self._deadlines)
        return None


def _is_open(steps: Sequence[AtomicStep]) -> bool:
    """Whether any of these steps, which belong to one request, may still be open."""
    return steps[0].request.open_parts > 0


def _written_by(upkeep: PendingRequest) -> Stamp | None:
    """Return the stamp that an upkeep step wrote, as `OnWritten` takes it."""
    if upkeep.outcome == FailureCode.TIMEOUT.name.lower():
        return None
    return (upkeep.restamped or {}).get(0, b"")  # its only key has the index 0
