"""The backlog: client writes that wait at their coordinator until eviction has freed memory.

This applies backpressure to clients that write faster than the node can evict. A write that would
bring the local replicas close to `--memory-max` is neither started nor sent to other nodes until
enough has been evicted. `MemoryLimit.wanted` tells the evictor how much the waiting writes need.

Clients are served round-robin, so a heavy writer cannot starve the others. Each client's writes
start in order, except that LINEARIZABLE writes have separate queues and need a little more free
memory. Evicting a register frees no memory for minutes (`eviction.registers`), and other writes
must not wait for that. Registers admitted by other coordinators can still use up the memory that is
reserved for other writes. While the evictor finds no victim for that reason, other writes may use
memory up to `MemoryLimit.high_max`, and state up to the limit itself.

When a large write is next in line, the others wait behind it, so that small writes cannot starve
it. Requests that need no additional memory never wait: reads, deletes, increments of stored
numbers, and overwrites with a value of the same size. Writes of reserved keys never wait either.

A write that nears its deadline is refused as `FULL`, and has no effect. Writes that arrive when the
backlog is full, or that would take much of the node's memory on their own, do not wait. They start
immediately, and fail if the node has no memory for them (`MemoryLimit`).
"""

import enum
import heapq
from collections import deque
from collections.abc import Iterator
from itertools import count
from typing import Final

import attrs

from cluster.core.messages.operations import (
    Atomic,
    AtomicKind,
    ClientRequest,
    FailureCode,
    Purpose,
    Refused,
    Write,
)
from cluster.core.owners.routes import Routes
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.request import PendingRequest, RequestStage
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.own_replicas import OwnReplicas
from cluster.core.replicator.paxos.atomic import added_by, declared_purpose
from cluster.core.replicator.paxos.protected_room import ProtectedRoom
from cluster.core.replicator.requests.reply_cache import SessionReplies
from cluster.core.reserved_keys import PREFIX
from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.storage.record import (
    ENCODING_BYTES,
    EXPIRY_BYTES,
    HEADER_BYTES,
    has_value,
)
from cluster.core.storage.table import RECORD_OVERHEAD_BYTES
from cluster.core.types import Level

COUNT_MAX: Final = 2_000
BYTES_MAX: Final = 16 << 20
VALUES_MAX: Final = 3
"""Limits on the number and total size of waiting writes. The size limit is raised if necessary to
fit `VALUES_MAX` values of the maximum size.
"""

FILLS_SHARE: Final = 2
"""A write that needs more than 1/`FILLS_SHARE` of the memory limit does not wait."""

SPARED_SHARE: Final = 40
"""1/`SPARED_SHARE` of the memory limit is reserved for writes that are not LINEARIZABLE."""

LEAD_S: Final = 0.1
"""How long before its deadline a request stops waiting, so that the reply arrives in time."""

LEAD_SHARE: Final = 10
"""The lead time is at most 1/`LEAD_SHARE` of the request's remaining time."""


_HEAD_BYTES: Final = HEADER_BYTES + EXPIRY_BYTES - ENCODING_BYTES
"""Header size of a record with a TTL, excluding the encoding, which is in the request's body."""


def answer_by(deadline: float, now: float) -> float:
    """Return when to answer a request so that the reply arrives before the deadline."""
    return deadline - min(LEAD_S, (deadline - now) / LEAD_SHARE)


class Lane(enum.Enum):
    """The kinds of writes that wait in separate queues."""

    ORDINARY = enum.auto()
    REGISTERS = enum.auto()
    PROTECTED = enum.auto()
    """State, which must not wait behind a flood of cached registers."""


@attrs.frozen(eq=False)
class WaitingWrite:
    """A client write that arrived at `since` and has not started."""

    session: SessionReplies
    request: Write | Atomic
    since: float
    grows: int
    """The number of bytes that the write adds to the local replicas."""
    size: int
    lane: Lane


class Backlog:
    """The waiting writes of one node. Times are seconds on its clock."""

    def __init__(
        self,
        settings: Settings,
        time: BatchTime,
        routes: Routes,
        replicas: OwnReplicas,
        state: ProtectedRoom,
    ) -> None:
        self._state: Final = state
        self._settings: Final = settings
        self._time: Final = time
        self._routes: Final = routes
        self._replicas: Final = replicas
        self._numbers: Final = count()
        self.waiting: dict[int, WaitingWrite] = {}
        self._queues: dict[tuple[int, Lane], deque[int]] = {}
        """Queues of write numbers, by session id and lane, in serving order."""
        self._ends: list[tuple[float, int]] = []
        """A heap of (deadline, write number). Both here and in the queues, the number of a removed
        write is skipped when it reaches the front.
        """
        self._bytes = 0
        self._claimed_bytes = 0
        """Memory reserved for started writes, until their records are in the table."""
        self._asking: dict[PendingRequest, int] = {}
        """Bytes reserved for each write that must query its owners before it stores anything."""
        self._asking_bytes = 0
        self.delayed = 0
        """The total number of writes that have had to wait."""

    def queue_if_full(self, session: SessionReplies, request: ClientRequest) -> bool:
        """Queue a write if there is no memory for it yet. Return False if it may start now."""
        memory_limit = self._replicas.memory_limit
        if (
            memory_limit is None
            or not memory_limit.evicts
            or not isinstance(request, (Write, Atomic))
            or request.keys[0].startswith(PREFIX)
        ):
            return False
        size = sum(map(len, request.bodies)) + sum(map(len, request.keys))
        grows_max = size + (RECORD_OVERHEAD_BYTES + _HEAD_BYTES) * len(request.keys)
        lane = Lane.REGISTERS if request.level == Level.LINEARIZABLE else Lane.ORDINARY
        # Try an upper bound first. It usually fits, and needs no table lookup.
        if not self.waiting and self._claim(grows_max, memory_limit, lane):
            return False
        grows = self._growth(request)
        if grows <= 0 or grows > memory_limit.begins_max // FILLS_SHARE:
            return False  # it needs no memory, or too much to wait for
        if lane is Lane.REGISTERS and self._writes_state(request):
            lane = Lane.PROTECTED
        if not self.waiting and self._claim(grows, memory_limit, lane):
            return False
        bytes_max = max(BYTES_MAX, VALUES_MAX * self._settings.value_max)
        if len(self.waiting) >= COUNT_MAX or self._bytes + size > bytes_max:
            return False  # the backlog is full
        self._add(WaitingWrite(session, request, self._time.now, grows, size, lane), memory_limit)
        return True

    def _claim(self, grows: int, memory_limit: MemoryLimit, lane: Lane) -> bool:
        """Reserve `grows` bytes for a write that starts now. Return False if they are not free."""
        begins_max = memory_limit.begins_max
        if memory_limit.is_blocked and lane is not Lane.REGISTERS:
            begins_max = memory_limit.high_max if lane is Lane.ORDINARY else memory_limit.bytes_max
        elif lane is not Lane.ORDINARY:
            begins_max -= memory_limit.bytes_max // SPARED_SHARE
        is_short = memory_limit.taken_bytes + self._claimed_bytes + grows > begins_max
        if is_short and memory_limit.evicts:  # an undersized node frees nothing
            return False
        self._claimed_bytes += grows
        return True

    def _add(self, write: WaitingWrite, memory_limit: MemoryLimit) -> None:
        """Queue a write, and tell the evictor how much memory it needs."""
        request = write.request
        number = next(self._numbers)
        self.waiting[number] = write
        self._queues.setdefault((write.session.session_id, write.lane), deque()).append(number)
        heapq.heappush(self._ends, (answer_by(request.deadline, self._time.now), number))
        self._bytes += write.size
        memory_limit.wanted += write.grows
        if write.lane is not Lane.ORDINARY:
            memory_limit.wanted_by_registers += write.grows
        self.delayed += 1

    def take_fitting(self) -> Iterator[WaitingWrite]:
        """Yield the writes that now fit in memory. The caller must start each one."""
        memory_limit = self._replicas.memory_limit
        skipped: dict[tuple[int, Lane], deque[int]] = {}
        while self._queues and memory_limit is not None:
            queue_key, queue = next(iter(self._queues.items()))
            first = self.waiting.get(queue[0])
            if first is not None:  # otherwise it has timed out
                if not self._claim(first.grows, memory_limit, first.lane):
                    if first.lane is Lane.ORDINARY:
                        break  # the other queues wait too, so that none overtakes this write
                    skipped[queue_key] = self._queues.pop(queue_key)  # the queue keeps its turn
                    continue
                yield self._take(queue[0], memory_limit)
            queue.popleft()
            del self._queues[queue_key]
            if queue:  # move the queue to the back
                self._queues[queue_key] = queue
        if skipped:
            # The skipped queues come first next time.
            self._queues = skipped | self._queues

    def reserve(self, pending: PendingRequest, request: Write | Atomic) -> None:
        """Reserve memory for a write that reaches the table only after a round trip."""
        if self._replicas.memory_limit is not None and self._replicas.memory_limit.evicts:
            grows = max(0, self._growth(request))
            self._asking[pending] = grows
            self._asking_bytes += grows

    def release(self, pending: PendingRequest) -> None:
        """Release the memory reserved for a write, if any."""
        grows = self._asking.pop(pending, 0)
        self._asking_bytes -= grows
        self._claimed_bytes = max(0, self._claimed_bytes - grows)

    def started(self) -> None:
        """Release the memory of started writes, except for those still querying their owners."""
        self._claimed_bytes = self._asking_bytes

    @property
    def wake_at(self) -> float | None:
        """When the next write times out, or None if none is waiting."""
        while self._ends:
            overdue_at, number = self._ends[0]
            if number in self.waiting:
                return overdue_at
            heapq.heappop(self._ends)
        return None

    def take_overdue(self) -> Iterator[tuple[SessionReplies, ClientRequest, Refused]]:
        """Remove the writes that have timed out, and yield them with their refusals."""
        memory_limit = self._replicas.memory_limit
        while (
            memory_limit is not None
            and (wake_at := self.wake_at) is not None
            and wake_at <= self._time.now
        ):
            _, number = self._ends[0]
            each = self._take(number, memory_limit)
            memory_limit.refusals.value += 1
            why = memory_limit.why_full(each.grows)
            text = f"node {self._settings.node_id} {why}; nothing was done"
            if self._replicas.table.protected_bytes > self._state.state_bytes_max:
                text += f". {self._state.explain(each.request.keys[0])}"
            refused = Refused(each.request.request_id, FailureCode.FULL, text)
            yield each.session, each.request, refused

    def check_invariants(self) -> None:
        """Assert that the byte counts are correct, and that every reservation is still needed."""
        waiting = self.waiting.values()
        assert self._bytes == sum(each.size for each in waiting), "waiting bytes are counted"
        assert self._asking_bytes == sum(self._asking.values()), "reserved bytes are counted"
        for request in self._asking:
            assert request.unsent, "only a write that asks reserves memory"
            assert request.stage is not RequestStage.DONE, "an ended write reserves none"

    def _take(self, number: int, memory_limit: MemoryLimit) -> WaitingWrite:
        each = self.waiting.pop(number)
        self._bytes -= each.size
        memory_limit.wanted -= each.grows
        if each.lane is not Lane.ORDINARY:
            memory_limit.wanted_by_registers -= each.grows
        return each

    def _writes_state(self, request: Write | Atomic) -> bool:
        """Return whether a request writes only values that are never evicted."""
        if isinstance(request, Write):
            return request.purpose > Purpose.CACHE
        if request.kind == AtomicKind.COMMAND:
            added = zip(request.keys, self._added_by_commands(request), strict=True)
            return all(self._replicas.table.must_keep(key, each) for key, each in added if each)
        conditions = request.conditions or [b""]
        return all(declared_purpose(request, each) > Purpose.CACHE for each in conditions)

    def _added_by_commands(self, request: Atomic) -> Iterator[bytes | None]:
        """Yield for each key the record with which Redis commands would add data, or None."""
        commands, value_max = self._settings.commands, self._settings.value_max
        assert commands is not None, "admission refuses commands otherwise"
        held_records = self._replicas.table.peek_many(request.keys)
        conditions = request.conditions or [b""] * len(request.keys)
        for body, condition, held in zip(request.bodies, conditions, held_records, strict=True):
            yield added_by(commands.prepare(body, condition, value_max), held, self._time.wall_ms)

    def _growth(self, request: Write | Atomic) -> int:
        """Return the number of bytes that a write adds to the local replicas."""
        table = self._replicas.table
        head_bytes = _HEAD_BYTES if request.ttl_ms else _HEAD_BYTES - EXPIRY_BYTES
        sizes = [head_bytes + len(body) for body in request.bodies]
        is_increment = isinstance(request, Atomic) and request.kind == AtomicKind.INCREMENT
        if isinstance(request, Atomic) and request.kind == AtomicKind.COMMAND:
            sizes = [len(record or b"") for record in self._added_by_commands(request)]
        do_markers_count = table.counted_marker_bytes > 0
        held_records = table.peek_many(request.keys)
        growth = 0
        for key, record_bytes, held in zip(request.keys, sizes, held_records, strict=False):
            if not record_bytes or (is_increment and has_value(held)):
                continue
            if held is not None and (has_value(held) or do_markers_count):  # already counted
                growth += record_bytes - len(held)
            elif self._routes.of_key(key).local:
                growth += RECORD_OVERHEAD_BYTES + len(key) + record_bytes
        return growth
