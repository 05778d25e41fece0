"""Tracks the steps that are waiting for their outcome, and their deadlines.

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
"""Maximum number of open background steps per node. No client waits for these steps."""

DEADLINES_KEPT: Final = 1_000
KEPT_BYTES_MAX: Final = 4 << 20
"""The deadline heap is compacted when it has more than `DEADLINES_KEPT` entries plus two per open
step, or when the completed steps in it hold more than `KEPT_BYTES_MAX` of values.
"""

OnWritten: TypeAlias = Callable[[Stamp | None], None]
"""Called with the stamp that a step wrote, b"" if it wrote nothing, or None if that is unknown."""


class OpenSteps:
    """The open steps of one node. Times are seconds on the node's clock."""

    def __init__(self, agenda: Agenda[FollowUp]) -> None:
        """Closing a step appends a `StepDone` to `agenda`."""
        self._agenda: Final = agenda
        self._count = 0
        self._deadlines: list[tuple[float, int, Sequence[AtomicStep]]] = []
        """A heap of (deadline, sequence number, steps). Steps opened together share an entry."""
        self._numbers: Final = count()
        """Sequence numbers that break ties between equal deadlines."""
        self._kept_bytes = 0
        """Total size of the values of completed steps that may still be in `_deadlines`."""
        self._upkeep: Final[dict[PendingRequest, OnWritten | None]] = {}
        """The open background requests, each with the callback for its outcome."""

    def __len__(self) -> int:
        return self._count

    def open(self, steps: Sequence[AtomicStep]) -> None:
        """Open steps of one request, which then waits for them until its deadline."""
        request = steps[0].request
        request.open_parts += len(steps)
        self._count += len(steps)
        has_too_many = len(self._deadlines) > DEADLINES_KEPT + 2 * self._count
        if has_too_many or self._kept_bytes > KEPT_BYTES_MAX:
            self._drop_completed()
        heapq.heappush(self._deadlines, (request.deadline, next(self._numbers), steps))

    def _drop_completed(self) -> None:
        """Remove the entries of completed requests, which pile up behind a slow step."""
        self._deadlines = [
            (deadline, number, steps)
            for deadline, number, steps in self._deadlines
            if _is_open(steps)
        ]
        heapq.heapify(self._deadlines)
        self._kept_bytes = 0

    @property
    def has_room_for_upkeep(self) -> bool:
        """Whether another background step may be opened."""
        return len(self._upkeep) < UPKEEP_MAX

    def open_upkeep(self, step: AtomicStep, on_written: OnWritten | None) -> None:
        """Open a background step. `on_written` is called when it is closed."""
        assert self.has_room_for_upkeep, "the caller has looked for room"
        self._upkeep[step.request] = on_written
        self.open((step,))

    def close(self, step: AtomicStep) -> None:
        """Close a step whose outcome has been recorded in its request."""
        request = step.request
        self.release(step)
        # The step stays in the heap for a while, which keeps its reply's record in memory.
        if request.records:  # writes at other levels have no `records`
            self._kept_bytes += len(request.records[step.index] or b"")
        on_written = self._upkeep.pop(request, None)
        if on_written is not None:
            on_written(_written_by(request))
        self._agenda.append(StepDone(request))

    def release(self, step: AtomicStep) -> None:
        """End a step without closing its request part. The caller must close the part."""
        assert step.open, "a step ends once"
        step.open = False
        self._count -= 1
        self._kept_bytes += len(step.body)

    def take_overdue(self, now: float) -> Iterator[AtomicStep]:
        """Yield the open steps whose deadline has passed. The caller must close each one."""
        while self._deadlines:
            deadline, _, steps = self._deadlines[0]
            if deadline > now:
                return
            heapq.heappop(self._deadlines)
            yield from (step for step in steps if step.open)

    def next_deadline(self) -> float | None:
        """Return the earliest deadline of an open request, if any, and drop earlier entries."""
        while self._deadlines:
            deadline, _, steps = self._deadlines[0]
            if _is_open(steps):
                return deadline
            heapq.heappop(self._deadlines)
        return None


def _is_open(steps: Sequence[AtomicStep]) -> bool:
    """Return whether any of one request's steps may still be open."""
    return steps[0].request.open_parts > 0


def _written_by(upkeep: PendingRequest) -> Stamp | None:
    """Return the result of a background step in the form that `OnWritten` expects."""
    if upkeep.outcome == FailureCode.TIMEOUT.name.lower():
        return None
    return (upkeep.restamped or {}).get(0, b"")  # a background request has only one key
