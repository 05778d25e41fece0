"""Turns all work on registers into steps, and queues them for the `proposer`.

Steps come from requests of level LINEARIZABLE, from those of other levels, and from the node's own
upkeep, for which no client waits.

**Other levels.** If a write or read of another level meets a register at an owner, or the promise
of one, it continues here (`continue_as_register`), unnoticed by the client. At level ONE the
register may be met only after the client has its answer. Then the write is added to the register,
unless the register holds a newer record (`propose_late_write`).
"""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

from cluster.core.messages.operations import ClientRequest, FailureCode, Origin
from cluster.core.owners.routes import Route
from cluster.core.replicator.paxos.atomic import ACT_OF_ENDING, Act, AtomicStep, step_of, steps_of
from cluster.core.replicator.paxos.key_queues import KeyQueues
from cluster.core.replicator.paxos.open_steps import OnWritten, OpenSteps
from cluster.core.replicator.replication.admission import SeekRoom, why_unavailable
from cluster.core.replicator.replication.context import CoordinatorContext
from cluster.core.replicator.replication.request import SET, UPKEEP, PendingRequest
from cluster.core.storage import record as rec
from cluster.core.storage.clock import (
    READING_BYTES,
    STAMP_BYTES,
    hlc_of,
    is_ballot,
)
from cluster.core.storage.table import RecordTable
from cluster.core.values import COUNTER_BITS, SUCCESSOR_MAX_MS, WALL_MS_MAX, Level, Stamp

UPKEEP_S: Final = 5.0
"""The deadline of steps that no client waits for."""

_ANY_STAMP: Final = b"\xff" * STAMP_BYTES
"""Stands for the stamp of a record that is not made yet: above every held one."""

_ANY_CLAIM: Final = rec.absent(_ANY_STAMP, WALL_MS_MAX + 1)
"""Stands for a claim that is not made yet: its expiry is after its ballot."""


class StepIntake:
    """The entrance to the queues of one node; the other levels know it as `Registers`."""

    def __init__(
        self,
        context: CoordinatorContext,
        queues: KeyQueues,
        open_steps: OpenSteps,
        seek_room: SeekRoom,
    ) -> None:
        """Fill these queues. `seek_room` takes over steps for which the local copy has no room."""
        self._context: Final = context
        self._queues: Final = queues
        self._open_steps: Final = open_steps
        self._seek_room: Final = seek_room

    # ------------------------------------------------------------------ requests of clients

    def submit(
        self, request: PendingRequest, groups: Mapping[int, Sequence[int]], asked: ClientRequest
    ) -> None:
        """Add the steps of a request to the queues of its keys; the next `flush` proposes them.

        Args:
            request: gets open parts, unless all of its keys fail at once.
            groups: indices of its keys by group of partitions.
            asked: the client's request.
        """
        steps = steps_of(request, asked, self._context.wall_ms, self._context.settings)
        request.records = [None] * len(request.keys)
        admitted: list[AtomicStep] = []
        for group, indices in groups.items():
            route = self._context.routes.route(group)
            of_group = [steps[index] for index in indices]
            if not route.serves[Level.LINEARIZABLE]:
                _refuse(request, indices, route)
            elif self._context.memory_limit is None or not route.local:
                admitted += of_group
            else:
                admitted += self._find_room(request, route, of_group)
        if admitted:
            self._admit(admitted)

    def _find_room(
        self, request: PendingRequest, route: Route, steps: Sequence[AtomicStep]
    ) -> list[AtomicStep]:
        """Return the steps that fit into the local copy, and leave the others to `seek_room`."""
        fitting: list[AtomicStep] = []
        left: list[AtomicStep] = []
        for step in steps:
            if self._fits(step):
                fitting.append(step)
            else:
                left.append(step)
        if left:
            size = sum(rec.HEADER_BYTES + rec.EXPIRY_BYTES + len(step.body) for step in left)
            indices = [step.index for step in left]
            self._seek_room(request, route, indices, size, partial(self._admit, left))
        return fitting

    def _fits(self, step: AtomicStep) -> bool:
        """Whether the local copy has room for the value or claim of a step."""
        memory_limit = self._context.memory_limit
        if memory_limit is None or not (step.body or step.act is Act.CLAIM):
            return True
        key = step.request.keys[step.index]
        record = _ANY_STAMP + step.body if step.body else _ANY_CLAIM
        return memory_limit.has_room_for([key], [record], Origin.CLIENT)

    def _admit(self, steps: Sequence[AtomicStep]) -> None:
        """Queue steps of one request, which then waits for them."""
        self._open_steps.open(steps)
        for step in steps:
            self._queues.add(step)

    def continue_as_register(
        self, request: PendingRequest, index: int, record: bytes = b"", tried: Sequence[Stamp] = ()
    ) -> None:
        """Continue with one key of a request of another level, since the key is a register.

        Args:
            request: completes only after this step.
            index: of the key.
            record: the record to write, or that a read has written back; else empty.
            tried: the stamps under which some owner may have stored that record.
        """
        route = self._context.routes.of_key(request.keys[index])
        if not route.serves[Level.LINEARIZABLE] and not tried:
            _refuse(request, (index,), route)
            return
        self._context.counters.register_upgrades += 1
        self._admit([step_of(request, index, record, tried)])

    # ------------------------------------------------------------------ late writes

    def propose_late_write(self, key: bytes, record: bytes, op: str = SET) -> None:
        """Add a write of level ONE to the register that it met after it was answered.

        The write changes nothing if the register holds a newer record, or one that is not much
        older: a successor's stamp may be that far behind the clock. A new expiry applies only to
        the value that it was meant for.
        """
        stamp = rec.stamp_of(record)
        expiry_ms = rec.expiry_of(record)
        if op in ACT_OF_ENDING:
            is_queued = self._queue_upkeep(
                key, ACT_OF_ENDING[op], condition=stamp, expiry_ms=expiry_ms
            )
        else:
            replaces_up_to = max(0, hlc_of(record) - self._behind_max())
            is_queued = self._queue_upkeep(
                key,
                Act.ADOPT,
                body=b"" if rec.is_tombstone(record) else rec.body_of(record),
                condition=replaces_up_to.to_bytes(READING_BYTES, "big"),
                expiry_ms=expiry_ms,
                tried=(stamp,),
            )
        if is_queued:
            self._context.counters.register_adoptions += 1

    def check_replaced(self, keys: Sequence[bytes], records: Sequence[bytes]) -> None:
        """Check the ordinary records that registers among these are about to replace here."""
        if not records or not is_ballot(max(records)):
            return
        copies = RecordTable.get_many(self._context.table, keys)
        for key, record, held in zip(keys, records, copies, strict=True):
            if held is not None and is_ballot(record) and not is_ballot(held):
                self.keep_replaced(key, held, record)

    def keep_replaced(self, key: bytes, held: bytes, record: bytes) -> None:
        """Adopt the ordinary record that a register is about to replace here, if it may get lost.

        It may get lost if its coordinator has not reached the other owners in time. That includes
        writes that were not acknowledged: their outcome is unknown.
        """
        is_late = hlc_of(held) - rec.reading_since(record) > self._behind_max()
        if is_late and (rec.is_tombstone(held) or rec.is_visible(held, self._context.wall_ms)):
            self.propose_late_write(key, held)

    def _behind_max(self) -> int:
        """By how many clock readings a register's stamp may be behind the time of its write."""
        return (SUCCESSOR_MAX_MS + self._context.clock.offset_max_ms) << COUNTER_BITS

    # ------------------------------------------------------------------ upkeep

    def clear_promise(self, key: bytes) -> bool:
        """Have a register written again, to clear an abandoned promise; False: not now."""
        return self._queue_upkeep(key, Act.SETTLE)

    def evict(self, key: bytes, looked_at: Stamp, on_written: OnWritten) -> bool:
        """Evict a register if it still has this stamp; see `eviction.registers.EvictRegister`."""
        return self._queue_upkeep(key, Act.EVICT, condition=looked_at, on_written=on_written)

    def _queue_upkeep(
        self,
        key: bytes,
        act: Act,
        *,
        body: bytes = b"",
        condition: bytes = b"",
        expiry_ms: int = 0,
        tried: Sequence[Stamp] = (),
        on_written: OnWritten | None = None,
    ) -> bool:
        """Queue a step that no client waits for; `AtomicStep` explains the arguments.

        Returns:
            False if too many such steps are open; then nothing is done.
        """
        context = self._context
        if not self._open_steps.has_room_for_upkeep:
            context.counters.register_upkeep_dropped += 1
            return False
        deadline = context.now + UPKEEP_S
        request = PendingRequest(
            UPKEEP, 0, context.new_id(), Level.LINEARIZABLE, deadline, context.now, [key]
        )
        request.records = [None]
        step = AtomicStep(request, 0, act, body, condition, expiry_ms, tried)
        self._open_steps.open_upkeep(step, on_written)
        self._queues.add(step)
        return True


def _refuse(request: PendingRequest, indices: Sequence[int], route: Route) -> None:
    """Fail these keys of a request, since their route has no quorum now."""
    request.asked = len(route.owners)
    text = why_unavailable(request, route.quorum, route)
    request.fail(indices, FailureCode.UNAVAILABLE, text)
