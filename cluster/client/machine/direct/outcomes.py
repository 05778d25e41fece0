"""Finishes keys on the direct path: each gets its outcome or is handed over to a coordinator."""

from collections.abc import Iterable
from typing import Any, Final

from cluster.client.machine.direct.choice import PathChoice
from cluster.client.machine.in_flight.operations import OperationsInFlight
from cluster.client.machine.in_flight.requests import Piece
from cluster.client.machine.operation import (
    DeleteOperation,
    ReadOperation,
    WriteOperation,
    rows,
)
from cluster.client.machine.routing import Router
from cluster.client.machine.seen_stamps import SeenStamps
from cluster.core.messages.operations import (
    NO_TTL,
    Refused,
)
from cluster.core.storage.record import with_known


class DirectOutcomes:
    """Completes keys or hands them over, skipping operations that are already done.

    Args:
        session: records the stamps that callers see.
        router: provides the ring's epoch.
        operations: completes operations, and sends keys to coordinators.
        choice: is notified of each hand-over.
    """

    def __init__(
        self,
        session: SeenStamps,
        router: Router,
        operations: OperationsInFlight,
        choice: PathChoice,
    ) -> None:
        self.handed_over = 0
        """How often an operation, or some of its keys, had to be handed over to a coordinator."""
        self._session: Final = session
        self._router: Final = router
        self._operations: Final = operations
        self._choice: Final = choice

    def settle(self, piece: Piece, outcome: Any, asked: int) -> None:
        """Set the outcome of keys. A read at ONE that is stale for the session is handed over.

        Args:
            piece: the keys.
            outcome: the records that were read, or the stamp of the write.
            asked: how many owners of each key were asked.
        """
        operation, indices = piece
        if operation.done:
            return
        session = self._session
        keys = operation.keys
        if len(keys) > 1:
            keys = rows(keys, indices)
        if isinstance(operation, ReadOperation):
            if operation.marks and self._is_any_stale(piece, outcome):
                self.hand_over([piece])
                return
            if operation.known:
                (record,) = outcome
                outcome = [with_known(record, operation.known)]
            session.read(keys, outcome)
            operation.set_outcomes(indices, outcome)
        else:
            ttl_ms = operation.ttl_ms if isinstance(operation, WriteOperation) else NO_TTL
            deleted = isinstance(operation, DeleteOperation)
            session.wrote(keys, outcome, ttl_ms, deleted=deleted)
            operation.set_same_outcome(indices, outcome)
        operation.asked = asked
        operation.answered = asked
        ring = self._router.ring
        operation.epoch = 0 if ring is None else ring.epoch
        self._operations.budget.successes += 1
        self._operations.open.complete_if_ready(operation)

    def hand_over(self, pieces: Iterable[Piece]) -> None:
        """Hand keys over to a coordinator immediately."""
        for operation, indices in pieces:
            if not operation.done:
                self._count_hand_over()
                self._operations.take_over(operation, indices)

    def hand_over_later(self, pieces: Iterable[Piece], overload: Refused, now: float) -> None:
        """Hand over keys that a busy owner refused, after a pause and within the retry budget."""
        for operation, indices in pieces:
            if not operation.done:
                self._count_hand_over(is_overload=True)
                self._operations.take_over_later(operation, indices, overload, now)

    def _is_any_stale(self, piece: Piece, records: Iterable[bytes | None]) -> bool:
        """Whether a read at ONE returned a record older than the session has seen."""
        operation, indices = piece
        marks = map(operation.marks.__getitem__, indices)
        return any(map(self._session.is_stale, marks, records))

    def _count_hand_over(self, *, is_overload: bool = False) -> None:
        self.handed_over += 1
        self._choice.note_hand_over(is_overload=is_overload)
