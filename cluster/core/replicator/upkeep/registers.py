"""Queues background steps on registers, which no client waits for.

A write at ONE may find that its key is a register only after the client has been answered. The
write is then applied to the register, unless that has a newer record (`propose_late_write`). Other
steps clear abandoned promises and evict registers.
"""

from collections.abc import Callable, Sequence
from typing import Final

from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.counters import Counters
from cluster.core.replicator.common.request import (
    NO_SESSION,
    SET,
    UPKEEP,
    PendingRequest,
    RequestStage,
)
from cluster.core.replicator.paxos.atomic import ACT_OF_ENDING, Act, AtomicStep
from cluster.core.replicator.paxos.key_queues import KeyQueues
from cluster.core.replicator.paxos.open_steps import OnWritten, OpenSteps
from cluster.core.storage import record as rec
from cluster.core.storage.clock import READING_BYTES, HybridClock, hlc_of
from cluster.core.storage.record import NO_EXPIRY
from cluster.core.types import COUNTER_BITS, SUCCESSOR_MAX_MS, Level, Stamp

UPKEEP_S: Final = 5.0
"""Timeout of background steps."""


class RegisterUpkeep:
    """Queues one node's background register steps."""

    def __init__(
        self,
        time: BatchTime,
        clock: HybridClock,
        counters: Counters,
        queues: KeyQueues,
        open_steps: OpenSteps,
        new_id: Callable[[], int],
    ) -> None:
        self._time: Final = time
        self._clock: Final = clock
        self._counters: Final = counters
        self._queues: Final = queues
        self._open_steps: Final = open_steps
        self._new_id: Final = new_id

    # ------------------------------------------------------------------ late writes

    def propose_late_write(self, key: bytes, record: bytes, op: str = SET) -> None:
        """Apply an already acknowledged write at ONE to the register that it ran into.

        The write has no effect if the register's record is newer, or only slightly older, because a
        successor ballot can lag behind the clock. A new expiry applies only to the value that it
        was meant for.
        """
        stamp = rec.stamp_of(record)
        expiry_ms = rec.expiry_of(record)
        if op in ACT_OF_ENDING:
            is_queued = self._queue(key, ACT_OF_ENDING[op], condition=stamp, expiry_ms=expiry_ms)
        else:
            replaces_up_to = max(0, hlc_of(record) - self._behind_max())
            is_queued = self._queue(
                key,
                Act.ADOPT,
                body=b"" if rec.is_tombstone(record) else rec.body_of(record),
                condition=replaces_up_to.to_bytes(READING_BYTES, "big"),
                expiry_ms=expiry_ms,
                tried=(stamp,),
            )
        if is_queued:
            self._counters.register_adoptions += 1

    def keep_replaced(self, key: bytes, held: bytes, record: bytes) -> None:
        """Adopt an ordinary record that a register is about to replace, if it could be lost.

        That can happen if its coordinator did not reach the other owners in time. Unacknowledged
        writes are adopted too, because their outcome is unknown.
        """
        is_late = hlc_of(held) - rec.reading_since(record) > self._behind_max()
        if is_late and (rec.is_tombstone(held) or rec.is_visible(held, self._time.wall_ms)):
            self.propose_late_write(key, held)

    def _behind_max(self) -> int:
        """Return how far a register's stamp may lag behind its write, in hybrid clock units."""
        return (SUCCESSOR_MAX_MS + self._clock.offset_max_ms) << COUNTER_BITS

    # ------------------------------------------------------------------ promises and eviction

    def clear_promise(self, key: bytes) -> bool:
        """Rewrite a register to clear an abandoned promise. Return False if too busy."""
        return self._queue(key, Act.SETTLE)

    def evict(self, key: bytes, looked_at: Stamp, on_written: OnWritten) -> bool:
        """Evict a register if it still has this stamp; see `eviction.registers.EvictRegister`."""
        return self._queue(key, Act.EVICT, condition=looked_at, on_written=on_written)

    def _queue(
        self,
        key: bytes,
        act: Act,
        *,
        body: bytes = b"",
        condition: bytes = b"",
        expiry_ms: int = NO_EXPIRY,
        tried: Sequence[Stamp] = (),
        on_written: OnWritten | None = None,
    ) -> bool:
        """Queue a background step. `AtomicStep` explains the arguments.

        Returns:
            False if the step was dropped because too many background steps are open.
        """
        if not self._open_steps.has_room_for_upkeep:
            self._counters.register_upkeep_dropped += 1
            return False
        deadline = self._time.now + UPKEEP_S
        request = PendingRequest(
            UPKEEP,
            NO_SESSION,
            self._new_id(),
            Level.LINEARIZABLE,
            deadline,
            self._time.now,
            [key],
            RequestStage.MAINTAINING,
        )
        request.records = [None]
        step = AtomicStep(
            request,
            index=0,
            act=act,
            body=body,
            condition=condition,
            expiry_ms=expiry_ms,
            tried=tried,
        )
        self._open_steps.open_upkeep(step, on_written)
        self._queues.add(step)
        return True
