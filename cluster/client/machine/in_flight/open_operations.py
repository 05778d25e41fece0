"""Counts open operations, tracks their deadlines and completes them.

An operation, on either path, is open from `admit` until every key has its outcome or its caller
stops waiting. The driver receives each completed operation exactly once.
"""

from collections.abc import Sequence
from typing import Final

from cluster.client.machine.in_flight.explain import too_many
from cluster.client.machine.in_flight.requests import Deadlines, Requests
from cluster.client.machine.operation import BatchOperation, NodePart
from cluster.client.machine.output import Actions
from cluster.client.machine.seen_stamps import SeenStamps
from cluster.core.types import Level
from cluster.errors import ClusterError


class OpenOperations:
    """The open operations of one client.

    Args:
        session: the stamps that this session has seen.
        requests: the operations' requests to coordinators.
        actions: receives completed operations and the earliest deadline.
        count_max: maximum number of open operations.
    """

    def __init__(
        self, session: SeenStamps, requests: Requests, actions: Actions, count_max: int
    ) -> None:
        self.count = 0
        self._count_max: Final = count_max
        self._session: Final = session
        self._requests: Final = requests
        self._actions: Final = actions
        self._deadlines: Final = Deadlines(actions.wake_by)

    @property
    def check_at(self) -> float:
        """When to call `take_overdue`: at the earliest deadline, or before it."""
        return self._deadlines.at

    def admit(self, operation: BatchOperation) -> bool:
        """Open an operation. If too many are open, fail it with `Overloaded` and return False."""
        self.count += 1
        if self.count > self._count_max:
            self.fail_keys(operation, range(len(operation.keys)), too_many(self.count - 1))
            return False
        if operation.level is Level.ONE:
            operation.marks = list(map(self._session.mark_of, operation.keys))
        self._deadlines.add(operation, self.count)
        return True

    def complete_if_ready(self, operation: BatchOperation) -> None:
        """Pass an operation to its caller if every key has its outcome."""
        if operation.open or operation.done:
            return
        operation.done = True
        self.count -= 1
        if operation.silent_node and len(operation.request_ids) > 1:
            self._drop_requests(operation)  # A late node may still have a hedged read.
        self._actions.completed.append(operation)
        self._actions.dirty = True

    def fail_keys(
        self, operation: BatchOperation, indices: Sequence[int], error: ClusterError
    ) -> None:
        """Fail keys with an error, and complete the operation if no other keys are open."""
        operation.set_same_outcome(indices, error)
        self.complete_if_ready(operation)

    def fail_part(self, part: NodePart, error: ClusterError) -> None:
        """Stop waiting for the answer to a request, and fail its keys."""
        self._requests.answered(part.request_id)
        self.fail_keys(part.operation, part.all_indices(), error)

    def forget(self, operation: BatchOperation) -> None:
        """Drop an operation whose caller has stopped waiting. Later answers are ignored."""
        if not operation.done:
            operation.done = True
            self.count -= 1
            self._drop_requests(operation)

    def in_order(self) -> list[BatchOperation]:
        """Return the open operations in the order of their arrival."""
        return self._deadlines.in_order()

    def take_overdue(self, now: float) -> list[BatchOperation]:
        """Return the newly overdue operations. They stay open until their keys are failed."""
        return self._deadlines.due(now, self.count)

    def _drop_requests(self, operation: BatchOperation) -> None:
        """Stop waiting for the answers to all requests of an operation."""
        assert operation.done, "an open operation needs its answers"
        for request_id in operation.request_ids:
            self._requests.answered(request_id)
