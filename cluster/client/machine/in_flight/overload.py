"""Lets a client that makes one call at a time pause while the whole cluster is overloaded.

Such clients are the workers of a server, and there may be hundreds. A request that comes alone
costs a node half as much to refuse as to serve. If each worker called again after its refusal,
nodes would only refuse. The retry budget does not prevent that, since these calls are no retries.

So a refusal begins a *pause* of random length, if more than one node lags. Calls wait for its end.
Then they are sent if they have enough time left, and else fail with `Overloaded`. They do not fail
at once: a worker would then take, and fail, the jobs that other workers could have done.
"""

import random
from collections.abc import Sequence
from math import inf
from typing import Final

from cluster.client.machine.in_flight.explain import error_of, paused
from cluster.client.machine.in_flight.open_operations import OpenOperations
from cluster.client.machine.in_flight.refusals import RefusedKey
from cluster.client.machine.in_flight.requests import Delayed, DelayedRetries
from cluster.client.machine.links import Links
from cluster.client.machine.operation import OPEN, BatchOperation, ControlOperation, NodePart
from cluster.core.messages.operations import FailureCode

PAUSE_RATIOS: Final = (2.0, 4.0)
LAG_MAX_S: Final = 1.0
"""A pause lasts between these multiples of the nodes' lag, of which at most this much counts."""

NEEDED_RATIO: Final = 2.0
"""The time that a request needs, as a multiple of the lag: it is refused after half of that."""


class OverloadPause:
    """The pauses of one client; see the module. Times are seconds on the client's clock.

    Attributes:
        is_alert: whether a pause may still last, so that new operations have to be checked.
        is_allowed: False in a node's own client, where a pause would hold up all its callers.
    """

    def __init__(
        self,
        links: Links,
        operations: OpenOperations,
        delayed: DelayedRetries[Delayed],
        rng: random.Random,
    ) -> None:
        self.is_alert = False
        self.is_allowed = True
        self._links: Final = links
        self._operations: Final = operations
        self._delayed: Final = delayed
        self._rng: Final = rng
        self._until = -inf
        self._needed_s = 0.0
        """The time that a call must have left at the end of the pause, to be sent."""

    def begin_after(self, part: NodePart, refusals: Sequence[RefusedKey], now: float) -> bool:
        """Begin a pause if refusals call for one; returns whether their keys now wait for it."""
        operation = part.operation
        if not (self.is_allowed and self._is_all_refused(part, refusals)):
            return False
        lag_s = self._links.shared_lag_s(now)
        if not lag_s:
            return False
        self.is_alert = True
        self._until = now + self._rng.uniform(*PAUSE_RATIOS) * min(lag_s, LAG_MAX_S)
        self._needed_s = NEEDED_RATIO * lag_s
        if self._has_time(operation):
            self._delayed.put(self._until, (operation, [each.index for each in refusals]))
            return True
        for each in refusals:
            operation.set_outcome(each.index, error_of(operation, each))
        self._delayed.put(self._until, (operation, ()))
        return True

    def holds(self, operation: BatchOperation, now: float) -> bool:
        """Let a new operation wait if there is a pause; returns whether it does."""
        self.is_alert = now < self._until
        if not self.is_alert or type(operation) is ControlOperation:
            return False
        indices = range(len(operation.keys))
        if self._has_time(operation):
            self._delayed.put(self._until, (operation, indices))
            return True
        left_s = max(0.0, self._until - operation.deadline)
        operation.set_same_outcome(indices, paused(operation, left_s))
        self._delayed.put(self._until, (operation, ()))
        return True

    def _is_all_refused(self, part: NodePart, refusals: Sequence[RefusedKey]) -> bool:
        """Whether a node has refused as overloaded all keys that this client is waiting for."""
        operation = part.operation
        if self._operations.count > 1 or type(operation) is ControlOperation or part.elsewhere:
            return False
        are_overloaded = all(x.code is FailureCode.OVERLOADED and not x.left_out for x in refusals)
        return are_overloaded and {each.index for each in refusals} == _open_indices(operation)

    def _has_time(self, operation: BatchOperation) -> bool:
        return self._until + self._needed_s <= operation.deadline


def _open_indices(operation: BatchOperation) -> set[int]:
    return {at for at, outcome in enumerate(operation.outcomes) if outcome is OPEN}
