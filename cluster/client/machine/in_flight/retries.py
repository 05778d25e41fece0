"""Carries out the steps that `refusals.next_steps` chooses for refused keys.

A step can be impossible at the moment, for want of a node, of time or of retry budget. Then the key
takes its next step; the last one is always to fail. Keys that take the same step share requests.
"""

from collections.abc import Collection, Sequence
from typing import Final

from cluster.client.machine.coordinators import Coordinators
from cluster.client.machine.in_flight.budget import RetryBudget
from cluster.client.machine.in_flight.explain import error_of
from cluster.client.machine.in_flight.open_operations import OpenOperations
from cluster.client.machine.in_flight.placement import KeyPlacement
from cluster.client.machine.in_flight.refusals import NextStep, RefusedKey, next_steps, refusal_of
from cluster.client.machine.in_flight.requests import Delayed, DelayedRetries, Requests
from cluster.client.machine.operation import OPEN, BatchOperation, NodePart
from cluster.core.messages.operations import FailureCode, Refused
from cluster.core.values import Level


class KeyRetries:
    """Retries refused keys in new requests, or fails them."""

    def __init__(
        self,
        placement: KeyPlacement,
        operations: OpenOperations,
        requests: Requests,
        delayed: DelayedRetries[Delayed],
        budget: RetryBudget,
        coordinators: Coordinators,
    ) -> None:
        self.moved = 0
        """Keys for which another node was asked after the first."""
        self.put_off = 0
        """Keys that were refused and put off for a later retry."""
        self._placement: Final = placement
        self._operations: Final = operations
        self._requests: Final = requests
        self._delayed: Final = delayed
        self._budget: Final = budget
        self._coordinators: Final = coordinators

    def refused(self, part: NodePart, refusals: Sequence[RefusedKey], now: float) -> None:
        """Take the first possible step for each key of a request that a coordinator has refused."""
        operation = part.operation
        is_batch = len(part.all_indices()) > 1
        is_dialling = bool(self._coordinators.expected)
        pending = [
            (refusal, next_steps(refusal, operation, is_batch=is_batch, is_dialling=is_dialling))
            for refusal in refusals
            # A hedged key is up to the other node, which may have answered already.
            if refusal.index not in part.elsewhere and operation.outcomes[refusal.index] is OPEN
        ]
        for step in NextStep:
            if chosen := [refusal for refusal, steps in pending if step in steps]:
                taken = set(self._take_step(step, part, chosen, now))
                pending = [(each, steps) for each, steps in pending if each.index not in taken]
        assert not pending, "the last step of each key is always possible"
        self._operations.complete_if_ready(operation)

    def overloaded(
        self, operation: BatchOperation, indices: Sequence[int], reply: Refused, now: float
    ) -> None:
        """Put off keys that a busy owner has refused on the direct path, or else fail them."""
        assert reply.code is FailureCode.OVERLOADED, "other refusals go to a coordinator at once"
        refusals = [refusal_of(index, reply) for index in indices]
        if refusals and not self._try_later(operation, refusals, now):
            _fail(operation, refusals)
        self._operations.complete_if_ready(operation)

    def move_unread(self, part: NodePart) -> None:
        """Ask another node for a request that its node has certainly not read."""
        assert part.repeat_until is None, "the node may have read an earlier copy"
        self.moved += len(part.own_indices())
        self._placement.replace(part, (*part.tried, part.link.boot))

    def _take_step(
        self, step: NextStep, part: NodePart, refusals: list[RefusedKey], now: float
    ) -> Collection[int]:
        """Take one step for refused keys; returns the indices of those for which it worked."""
        operation = part.operation
        indices = [refusal.index for refusal in refusals]
        match step:
            case NextStep.ASK_AGAIN:
                operation.alone = True
                self._placement.place(operation, indices, part.tried)
            case NextStep.ASK_SINGLY:
                operation.alone = True
                for index in indices:
                    self._placement.place(operation, [index])
            case NextStep.RAISE_LEVEL:
                operation.level = Level.LINEARIZABLE
                self._placement.place(operation, indices)
            case NextStep.MOVE:
                return indices if self._try_other_node(part, indices) else ()
            case NextStep.PUT_OFF:
                return indices if self._try_later(operation, refusals, now) else ()
            case NextStep.AWAIT_LATE_NODE:
                return self._return_to_late_nodes(operation, set(indices))
            case NextStep.FAIL:
                _fail(operation, refusals)
        return indices

    def _try_other_node(self, part: NodePart, indices: list[int]) -> bool:
        """Send keys of a refused request to another node; returns False if none is left."""
        tried = (*part.tried, part.link.boot)
        if not self._placement.can_move(part.operation, indices, tried):
            return False
        if not self._placement.try_send(part.operation, indices, tried):
            return False
        self.moved += len(indices)
        return True

    def _try_later(self, operation: BatchOperation, refusals: list[RefusedKey], now: float) -> bool:
        """Schedule a retry; returns False if the deadline or the retry budget forbids it."""
        requested_pause_s = max(refusal.retry_after_s for refusal in refusals)
        retry_at = now + requested_pause_s + self._delayed.pause_of(operation)
        if retry_at >= operation.deadline or not self._budget.take(now):
            return False
        self._delayed.put(retry_at, (operation, [refusal.index for refusal in refusals]))
        self.put_off += len(refusals)
        return True

    def _return_to_late_nodes(self, operation: BatchOperation, indices: set[int]) -> set[int]:
        """Let hedged keys depend again on a late node that still has them; returns those keys."""
        returned: set[int] = set()
        for request_id in operation.request_ids:
            for part in self._requests.waiting_for(request_id):
                hedged = part.elsewhere & (indices - returned)
                part.elsewhere -= hedged
                returned |= hedged
        return returned


def _fail(operation: BatchOperation, refusals: list[RefusedKey]) -> None:
    """Give each refused key its error as the outcome."""
    for refusal in refusals:
        operation.set_outcome(refusal.index, error_of(operation, refusal))
