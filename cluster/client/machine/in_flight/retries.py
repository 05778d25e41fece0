"""Retries or fails the keys that a coordinator has refused.

Invariant: each refused key takes exactly one step: the first that is possible among those listed by
`refusals.next_steps`. A write moves to another node only if it was certainly not executed.

Example: n1 refuses key a as NOT_OWNER and key b as UNAVAILABLE, and no other node is connected or
being dialled. `KeyRetries.refused` goes through `NextStep` in order, so that keys which take the
same step share a request. MOVE is impossible for both. Only a allows PUT_OFF, and it is scheduled
for later if the deadline and the retry budget permit. No late node is still working on b, which
therefore reaches FAIL. A key that was already hedged to another node is left to that node.

To a busy node, a worker's next call after a refusal is also a retry. `OverloadPause` delays it.
"""

import random
from collections.abc import Collection, Sequence
from math import inf
from typing import Final

from cluster.client.machine.coordinators import Coordinators
from cluster.client.machine.in_flight.budget import RetryBudget
from cluster.client.machine.in_flight.explain import error_of
from cluster.client.machine.in_flight.open_operations import OpenOperations
from cluster.client.machine.in_flight.placement import KeyPlacement
from cluster.client.machine.in_flight.refusals import NextStep, RefusedKey, next_steps, refusal_of
from cluster.client.machine.in_flight.requests import Delayed, DelayedRetries, Piece, Requests
from cluster.client.machine.links import Links
from cluster.client.machine.operation import OPEN, BatchOperation, ControlOperation, NodePart
from cluster.core.messages.operations import FailureCode, Refused
from cluster.core.types import MS_PER_S

PAUSE_RATIOS: Final = (2.0, 4.0)
ASKED_MAX_S: Final = 1.0
"""A pause lasts between these multiples of the node's backoff, which `ASKED_MAX_S` limits."""

NEEDED_RATIO: Final = 2.0
"""After a pause, a call needs this multiple of the backoff as remaining time. The backoff equals
the node's queueing delay, and a node refuses requests that have queued for half of their time.
"""

PAUSED: Final = (
    "the cluster is overloaded, and has just refused a request of this client: nothing was done; "
    "make fewer calls, or try again later"
)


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
        """Number of refused or unread keys that were moved to another node."""
        self.put_off = 0
        """Number of refused keys that were scheduled for a later retry."""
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
        """Schedule a retry for keys that a busy owner refused on the direct path, or fail them."""
        assert reply.code is FailureCode.OVERLOADED, "other refusals go to a coordinator at once"
        refusals = [refusal_of(index, reply) for index in indices]
        if refusals and not self._try_later(operation, refusals, now):
            _fail(operation, refusals)
        self._operations.complete_if_ready(operation)

    def move_unread(self, part: NodePart) -> None:
        """Move a request that its node has certainly not read to another node."""
        assert part.repeat_until is None, "the node may have read an earlier copy"
        self.moved += len(part.own_indices())
        self._placement.replace(part, (*part.tried, part.link.boot))

    def _take_step(
        self, step: NextStep, part: NodePart, refusals: list[RefusedKey], now: float
    ) -> Collection[int]:
        """Take one step for refused keys, and return the indices for which it was possible."""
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
        """Send refused keys to another node. Return False if none is left."""
        tried = (*part.tried, part.link.boot)
        if not self._placement.can_move(part.operation, indices, tried):
            return False
        if not self._placement.try_send(part.operation, indices, tried):
            return False
        self.moved += len(indices)
        return True

    def _try_later(self, operation: BatchOperation, refusals: list[RefusedKey], now: float) -> bool:
        """Schedule a retry. Return False if the deadline or the retry budget does not allow it."""
        requested_pause_s = max(refusal.retry_after_s for refusal in refusals)
        retry_at = now + requested_pause_s + self._delayed.pause_of(operation)
        if retry_at >= operation.deadline or not self._budget.take(now):
            return False
        self._delayed.put(retry_at, (operation, [refusal.index for refusal in refusals]))
        self.put_off += len(refusals)
        return True

    def _return_to_late_nodes(self, operation: BatchOperation, indices: set[int]) -> set[int]:
        """Go back to waiting for a late node that still has these keys, and return such keys."""
        returned: set[int] = set()
        for request_id in operation.request_ids:
            for part in self._requests.waiting_for(request_id):
                hedged = part.elsewhere & (indices - returned)
                part.elsewhere -= hedged
                returned |= hedged
        return returned


class OverloadPause:
    """Pauses a client that makes one call at a time after a refusal, while most nodes are busy.

    Such clients are typically a server's workers, and there may be hundreds. An unbundled request
    costs a node nearly as much to refuse as to serve. If every worker continued right after a
    refusal, slow nodes would do nothing but refuse, and even the refusals would be too late.

    A call waits for the end of the pause even if it then has to fail. Otherwise its worker would
    take, and fail, jobs that others could have done. A second concurrent call ends the pause, so
    that threads which share a client are not held up.

    Attributes:
        count: how many pauses have begun.
        is_on: whether a pause may be in effect, so that new operations have to be checked.
        is_allowed: False in a node's internal client, whose callers were already scheduled fairly.
    """

    def __init__(self, links: Links, operations: OpenOperations, rng: random.Random) -> None:
        self.count = 0
        self.is_on = False
        self.is_allowed = True
        self._links: Final = links
        self._operations: Final = operations
        self._rng: Final = rng
        self._until = -inf
        self._needed_s = 0.0
        self._held: list[Piece] = []

    @property
    def due_at(self) -> float:
        """When to call `release`, apart from new calls and deadlines."""
        return self._until if self._held else inf

    def note_refusal(self, refusal: Refused, now: float) -> None:
        """Begin a pause if the refusal warrants one, even if the caller has stopped waiting."""
        if refusal.code is not FailureCode.OVERLOADED or (self.is_on and now < self._until):
            return
        if self.is_allowed and self._operations.count <= 1 and self._links.are_most_busy(now):
            asked_s = min(refusal.retry_after_ms / MS_PER_S, ASKED_MAX_S)
            self.count += 1
            self.is_on = True
            self._until = now + self._rng.uniform(*PAUSE_RATIOS) * asked_s
            self._needed_s = NEEDED_RATIO * asked_s

    def hold(self, operation: BatchOperation, indices: Sequence[int]) -> bool:
        """Hold keys back if a pause is in effect, and return whether they were held."""
        if not self.is_on or type(operation) is ControlOperation:
            return False
        self._held.append((operation, indices))
        return True

    def release(self, now: float) -> list[Piece]:
        """End the pause if it is over, fail keys that lack time, and return the keys to send."""
        is_shared = self._operations.count > 1
        self.is_on = now < self._until and not is_shared
        needed_s = 0.0 if self.is_on or is_shared else self._needed_s
        kept: list[Piece] = []
        for operation, indices in self._held:
            if operation.done:
                continue
            if now + needed_s < operation.deadline:
                kept.append((operation, indices))
            else:
                self._refuse(operation, indices, now)
        self._held = kept if self.is_on else []
        return [] if self.is_on else kept

    def _refuse(self, operation: BatchOperation, indices: Sequence[int], now: float) -> None:
        left_s = max(0.0, self._until - now)
        _fail(operation, [RefusedKey(at, FailureCode.OVERLOADED, PAUSED, left_s) for at in indices])
        self._operations.complete_if_ready(operation)


def _fail(operation: BatchOperation, refusals: list[RefusedKey]) -> None:
    for refusal in refusals:
        operation.set_outcome(refusal.index, error_of(operation, refusal))
