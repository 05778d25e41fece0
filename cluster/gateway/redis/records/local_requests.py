"""Reads and writes of Redis clients that this node coordinates.

They reach the replicator as the requests of a client's frame do, but without a connection in
between. The replies come back to the actor of this port. While no request is pending, the next one
leaves at once. Those that come before its reply wait for that, or for `GATHER_S`, and leave
together as one request of many keys. So the busier the port is, the fewer messages each key costs,
at this node and at the owners.

If the node refuses a request because it cannot execute it now, nothing was done. The request then
goes through an ordinary client of the cluster, which waits or asks another node (`store`).
"""

import enum
from collections import deque
from collections.abc import Callable, Sequence
from itertools import count
from typing import Any, Final, TypeAlias

import attrs
import trio

from actors import Ref
from cluster.core.key_limits import REDIS_REQUEST_KEYS_MAX
from cluster.core.messages.operations import (
    ClientReply,
    ClientRequest,
    Delete,
    DirectRequest,
    FailureCode,
    Read,
    ReadReply,
    Refused,
    ReplicaReply,
    Settled,
    Write,
    WriteReply,
)
from cluster.core.telemetry.hot_keys import HotKeys
from cluster.core.values import Level
from cluster.errors import Timeout, error_for
from cluster.services.messages.front_door import KeysUsed
from cluster.services.messages.replicator import ClientBatch, ClientGone
from cluster.wire.client_messages import FrameHeader

GATHER_S: Final = 0.005
"""How long calls wait for the reply to an earlier request, at most, so that they leave together.
Replies of a busy cluster take some milliseconds, and ending the wait costs more than a command."""
BYTES_MAX: Final = 256 * 1024
"""Most bytes of values in one request, unless a single call has more."""
LATE_S: Final = 1.0
"""How long after its deadline a reply may still come. The replicator may hold replies back for
longer, while a disk hangs."""
CONTENDED_S: Final = 60.0
CONTENDED_MAX: Final = 5_000
"""How long, and how many, keys are remembered that other coordinators write, too."""
SETTLED_EVERY: Final = 64
"""Requests after which the replicator is told which replies have arrived."""
LEVELS: Final = frozenset((Level.QUORUM, Level.ALL))
"""Levels at which any node coordinates equally well. ONE depends on what a session has seen, and
LINEARIZABLE on which node has written a key before."""


class _NoOutcome(enum.Enum):
    ELSEWHERE = enum.auto()
    LEFT_OUT = enum.auto()


ELSEWHERE: Final = _NoOutcome.ELSEWHERE
"""Stands for the outcome of a key for which nothing was done, so that another node can be asked."""
LEFT_OUT: Final = _NoOutcome.LEFT_OUT
"""Stands for a record for which the reply had no room, so that it has to be read alone."""

Outcome: TypeAlias = Any
"""A record or None, the stamp of a write, a `ClusterError`, `ELSEWHERE` or `LEFT_OUT`."""

_NOTHING_DONE: Final = frozenset(
    (
        FailureCode.UNAVAILABLE,
        FailureCode.OVERLOADED,
        FailureCode.CLOCK_SKEW,
        FailureCode.DRAINING,
        FailureCode.NOT_OWNER,
        FailureCode.WARMING,
        # One key or value can cause these for the whole request.
        FailureCode.INVALID,
        FailureCode.VALUE_TOO_LARGE,
    )
)
_HEADER: Final = FrameHeader(0, 0, 0)
_CONNECTION: Final = 1
"""Each incarnation of the port has a session of its own, which has one connection."""
_LOST: Final = "this node had no answer in time: it may or may not have taken effect"


@attrs.define(eq=False)
class LocalCall:
    """Some keys that are read or written for one caller.

    Attributes:
        outcomes: one for each key; None until they are known.
        has_all: whether each outcome is a record, None or a stamp; then no look at them is needed.
        deadline: of the request, if some of its keys have failed.
    """

    keys: Sequence[bytes]
    bodies: Sequence[bytes] = ()
    deadline: float = 0.0
    has_all: bool = False
    outcomes: Sequence[Outcome] | None = None
    _task: trio.lowlevel.Task | None = None
    """The caller while it waits."""

    async def wait(self) -> Sequence[Outcome]:
        """Wait for the outcomes, and return them."""
        if self.outcomes is None:
            self._task = trio.lowlevel.current_task()
            await trio.lowlevel.wait_task_rescheduled(self._leave)
        assert self.outcomes is not None, "the caller is woken when they are known"
        return self.outcomes

    def complete(self, outcomes: Sequence[Outcome]) -> None:
        """Pass the outcomes to the caller."""
        self.outcomes = outcomes
        if self._task is not None:
            trio.lowlevel.reschedule(self._task)
            self._task = None

    def _leave(self, _: Any) -> trio.lowlevel.Abort:
        self._task = None
        return trio.lowlevel.Abort.SUCCEEDED


@attrs.define(eq=False)
class _Request:
    """A request for the keys of several calls.

    Each key is there once, since a request has one stamp for all of them. Of several values for a
    key only the last one is stored, as if it had replaced the others at once.
    """

    kind: type[Read | Write | Delete]
    level: Level
    ttl_ms: int
    calls: list[LocalCall] = attrs.field(factory=list)
    places: dict[bytes, int] = attrs.field(factory=dict)
    """All keys, and where they are in the message."""
    bodies: list[bytes] = attrs.field(factory=list)
    size_bytes: int = 0
    deadline: float = 0.0

    def is_like(self, other: "_Request") -> bool:
        """Whether both do the same with their keys."""
        return self.kind is other.kind and self.ttl_ms == other.ttl_ms and self.level == other.level

    def takes(self, call: LocalCall) -> bool:
        """Whether a call can join."""
        return (
            len(self.places) + len(call.keys) <= REDIS_REQUEST_KEYS_MAX
            and self.size_bytes <= BYTES_MAX
        )

    def add(self, call: LocalCall) -> None:
        """Add the keys of a call."""
        self.calls.append(call)
        places = self.places
        for key in call.keys:
            places.setdefault(key, len(places))
        if call.bodies:
            self.bodies += [b""] * (len(places) - len(self.bodies))
            for key, body in zip(call.keys, call.bodies, strict=True):
                self.bodies[places[key]] = body
                self.size_bytes += len(body)

    def message(self, request_id: int, deadline: float) -> Read | Write | Delete:
        """The request as the replicator gets it."""
        keys = list(self.places)
        if self.kind is Write:
            return Write(request_id, self.level, deadline, keys, self.bodies, self.ttl_ms)
        kind: type[Read | Delete] = Read if self.kind is Read else Delete
        return kind(request_id, self.level, deadline, keys)

    def complete(self, outcomes: Sequence[Outcome]) -> None:
        """Pass each call the outcomes of its keys."""
        places = self.places
        if len(self.calls) == 1 and len(places) == len(self.calls[0].keys):
            self.calls[0].complete(outcomes)
            return
        for call in self.calls:
            call.complete([outcomes[places[key]] for key in call.keys])


class LocalRequests:
    """The requests of one incarnation of the port; see the module.

    Args:
        replicator: of this node.
        now: the clock of the node.
        session_id: random bits that no client has.
        timeout_s: for each request.
        front_door: learns which keys are used most; None does without that.

    Attributes:
        is_closed: whether all requests go elsewhere from now on, since this node stops.
    """

    def __init__(
        self,
        replicator: Ref[Any],
        now: Callable[[], float],
        session_id: int,
        timeout_s: float,
        front_door: Ref[Any] | None = None,
    ) -> None:
        self._front_door: Final = front_door
        self._distances: Final = HotKeys()
        self._until_noted = 1
        """Requests until the next one whose keys are reported to the front door."""
        self._replicator: Final = replicator
        self._now: Final = now
        self._session_id: Final = session_id
        self._timeout_s: Final = timeout_s
        self._reply_to: Ref[Any] | None = None
        self._new_id: Final = count(1).__next__
        self._gathered: Final[deque[_Request]] = deque()
        """Requests that leave later."""
        self._open: Final[dict[int, _Request]] = {}
        """Requests without a reply, by id."""
        self._worker: trio.lowlevel.Task | None = None
        """The task of `run` while it waits."""
        self._contended: Final[dict[bytes, float]] = {}
        """Keys that other coordinators write, too, and until when they are remembered."""
        self.is_closed = False

    async def run(self, reply_to: Ref[Any]) -> None:
        """Hand gathered requests over to the replicator, until cancelled.

        Args:
            reply_to: the actor that passes replies on to `take`.
        """
        self._reply_to = reply_to
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._end_late)
                await self._hand_over_gathered()
        finally:
            self._reply_to = None
            self._replicator.tell_control(ClientGone(self._session_id, _CONNECTION))

    async def _hand_over_gathered(self) -> None:
        while True:
            if not self._gathered:
                await self._wait()
                continue
            if self._open:
                with trio.move_on_after(GATHER_S):
                    await self._wait()
            else:
                await trio.lowlevel.checkpoint()
            self._hand_over(self._next())

    async def _end_late(self) -> None:
        """End requests whose replies do not come."""
        while True:
            await trio.sleep(LATE_S)
            while self._open:
                request_id, request = next(iter(self._open.items()))  # the oldest one
                if request.deadline + LATE_S > self._now():
                    break
                del self._open[request_id]
                request.complete([Timeout(_LOST)] * len(request.places))

    async def _wait(self) -> None:
        self._worker = trio.lowlevel.current_task()
        await trio.lowlevel.wait_task_rescheduled(self._stop_waiting)

    def _stop_waiting(self, _: Any) -> trio.lowlevel.Abort:
        self._worker = None
        return trio.lowlevel.Abort.SUCCEEDED

    def _wake(self) -> None:
        if self._worker is not None:
            trio.lowlevel.reschedule(self._worker)
            self._worker = None

    def _next(self) -> list[_Request]:
        """Take gathered requests that leave together."""
        requests, keys = list[_Request](), 0
        while self._gathered and (
            not keys or keys + len(self._gathered[0].places) <= REDIS_REQUEST_KEYS_MAX
        ):
            requests.append(self._gathered.popleft())
            keys += len(requests[-1].places)
        return requests

    # ------------------------------------------------------------------ callers

    def read(self, keys: Sequence[bytes], level: Level) -> LocalCall:
        """Begin to read the keys of one request."""
        return self._begin(Read, LocalCall(keys), level)

    def read_alone(self, keys: Sequence[bytes], level: Level, deadline: float = 0.0) -> LocalCall:
        """Begin to read keys with large records, in a request of their own that leaves at once.

        Args:
            keys: those of one request. The record of the first one has room in the reply.
            level: consistency.
            deadline: of the request; 0: as for all requests.
        """
        return self._begin(Read, LocalCall(keys, deadline=deadline), level, is_alone=True)

    def write(
        self, keys: Sequence[bytes], bodies: Sequence[bytes], ttl_ms: int, level: Level
    ) -> LocalCall:
        """Begin to store a value for each of the keys of one request."""
        return self._begin(Write, LocalCall(keys, bodies), level, ttl_ms)

    def delete(self, keys: Sequence[bytes], level: Level) -> LocalCall:
        """Begin to delete keys, in a request of their own that leaves at once."""
        return self._begin(Delete, LocalCall(keys), level, is_alone=True)

    def _begin(
        self,
        kind: type[Read | Write | Delete],
        call: LocalCall,
        level: Level,
        ttl_ms: int = 0,
        *,
        is_alone: bool = False,
    ) -> LocalCall:
        if self._reply_to is None or self.is_closed or level not in LEVELS:
            call.outcomes = [ELSEWHERE] * len(call.keys)
        elif (self._open or self._gathered) and not is_alone:
            self._gather(_Request(kind, level, ttl_ms), call)
        else:
            request = _Request(kind, level, ttl_ms, deadline=call.deadline)
            request.add(call)
            self._hand_over([request])
        return call

    def _gather(self, new: _Request, call: LocalCall) -> None:
        """Add a call to a waiting request of the same kind, or else to a new one."""
        if not self._gathered:
            self._wake()
        for request in self._gathered:
            if request.is_like(new) and request.takes(call):
                request.add(call)
                return
        new.add(call)
        self._gathered.append(new)

    # ------------------------------------------------------------------ the replicator

    def _hand_over(self, requests: Sequence[_Request]) -> None:
        assert self._reply_to is not None, "requests are only taken while this runs"
        deadline, size_bytes = self._now() + self._timeout_s, 0
        messages: list[ClientRequest | DirectRequest | Settled] = []
        ids = []
        for request in requests:
            self._until_noted -= 1
            if not self._until_noted:
                self._note_keys(request)
            request_id = self._new_id()
            ids.append(request_id)
            request.deadline = request.deadline or deadline
            self._open[request_id] = request
            messages.append(request.message(request_id, request.deadline))
            size_bytes += request.size_bytes
            if not request_id % SETTLED_EVERY:
                messages.append(Settled(next(iter(self._open))))
        batch = ClientBatch(
            self._session_id, self._reply_to, _HEADER, messages, size_bytes, _CONNECTION
        )
        if not self._replicator.hand_over(batch):  # its mailbox is full
            for request_id in ids:
                request = self._open.pop(request_id)
                request.complete([ELSEWHERE] * len(request.places))

    def take(self, replies: Sequence[ClientReply | ReplicaReply]) -> None:
        """Pass replies on to the callers that wait for them."""
        for reply in replies:
            assert isinstance(reply, ReadReply | WriteReply | Refused), "nothing else was asked"
            request = self._open.pop(reply.request_id, None)
            if request is None:
                continue
            if not isinstance(reply, Refused) and reply.contended:
                self._note_contended([*request.places], reply.contended)
            request.complete(_outcomes(request, reply))
        if self._gathered:
            self._wake()

    def _note_keys(self, request: _Request) -> None:
        self._until_noted = self._distances.next_wait()
        if self._front_door is not None:
            keys = [key for call in request.calls for key in call.keys]
            self._front_door.tell(KeysUsed(keys, is_write=request.kind is not Read))

    @property
    def has_contended(self) -> bool:
        """Whether `is_contended` may hold for any key."""
        return bool(self._contended)

    def is_contended(self, key: bytes) -> bool:
        """Whether another coordinator writes a key, too; then they take turns at a cost."""
        return self._contended.get(key, 0.0) > self._now()

    def _note_contended(self, keys: Sequence[bytes], places: Sequence[int]) -> None:
        for place in places:
            self._contended[keys[place]] = self._now() + CONTENDED_S
        while len(self._contended) > CONTENDED_MAX:
            del self._contended[next(iter(self._contended))]

    def lose(self) -> None:
        """Fail all open requests, since replies to them were dropped for lack of room."""
        lost = list(self._open.values())
        self._open.clear()
        for request in lost:
            request.complete([Timeout(_LOST)] * len(request.places))


def _outcomes(request: _Request, reply: ReadReply | WriteReply | Refused) -> Sequence[Outcome]:
    """The outcome of each key of a request."""
    if isinstance(reply, Refused):
        return [_failed(request, reply.code, reply.message)] * len(request.places)
    if isinstance(reply, ReadReply):
        outcomes: list[Outcome] = reply.records
    else:
        outcomes = [reply.stamp] * len(request.places)
        for index, stamp in reply.restamped:
            outcomes[index] = stamp
    for failure in reply.failures:
        outcomes[failure.index] = _failed(request, failure.code, failure.message)
        if request.kind is Read and failure.code is FailureCode.OVERLOADED:
            outcomes[failure.index] = LEFT_OUT
    for call in request.calls:
        call.has_all, call.deadline = not reply.failures, request.deadline
    return outcomes


def _failed(request: _Request, code: FailureCode, message: str) -> Outcome:
    if code in _NOTHING_DONE or (request.kind is Read and code is FailureCode.INTERNAL):
        return ELSEWHERE
    return error_for(code, message)
