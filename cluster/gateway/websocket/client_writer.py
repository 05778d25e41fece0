"""A client's session actor, which is the only writer of its connection.

Pending replies are sent together, immediately if the connection is idle. A large reply is encoded
only once earlier ones are written and memory is available (`buffer_limit`), which is usually at
once. While it waits, no further requests are read from the client. The session also answers a
limited number of concurrent control requests, without blocking data replies. The front door's
reader reads the connection, and notifies the session when it ends.
"""

from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from typing import Any, Final, TypeAlias, assert_never

import attrs
import trio

from actors import Behaviour, Context, Request
from cluster.core.messages.operations import (
    AtomicReply,
    ClientReply,
    FailureCode,
    FailureDetail,
    InquiryReply,
    PollReply,
    ReadReply,
    Refused,
    ReplicaReadReply,
    ReplicaReply,
    ReplicaWriteReply,
    WriteReply,
)
from cluster.core.replicator.requests.reply_cache import without_values
from cluster.core.scheduling.usage import InFlight
from cluster.core.storage.clock import STAMP_BYTES
from cluster.environment import Environment
from cluster.errors import (
    ClusterError,
    ConnectionLost,
    Draining,
    Forbidden,
    InvalidKey,
    InvalidValue,
    Overloaded,
    StoreFull,
    Timeout,
    Unauthorized,
    Unavailable,
)
from cluster.gateway.scheduling.buffer_limit import Held, KeptBytes
from cluster.net.close_codes import CLOSE_REFUSED
from cluster.net.interface import Connection, Keep
from cluster.services.messages.front_door import (
    OVER,
    CloseSlowClient,
    Replies,
    SendInvalidations,
    ToSession,
)
from cluster.services.peers.outbox import Outbox
from cluster.services.peers.traffic import Traffic
from cluster.wire.client_messages import FrameHeader, RingState
from cluster.wire.codec import Codec
from cluster.wire.control import ControlReply, ControlRequest

_NO_HEADER: Final = FrameHeader(0, 0, 0)

FAILURE_BYTES: Final = 200
"""Estimated size of one key's failure, which is mostly text."""

NO_REQUEST: Final = 0
"""Request id of a refusal that applies to all unanswered requests. Client ids start at 1."""

CUT_OFF: Final = "too many replies are queued for this client, which reads too slowly"

LARGE_BYTES: Final = 16 * 1024
SLICE_BYTES: Final = 256 * 1024
"""Replies that total more than `LARGE_BYTES` are encoded in slices of `SLICE_BYTES`."""

AT_ONCE_BYTES: Final = 2 << 20
"""Maximum size of a single reply encoded on arrival. Multiple replies must fit in a slice."""

REPLIES_BYTES: Final = 64 << 20
"""Maximum bytes of queued replies per client, regardless of free memory."""

ANNOUNCED_BYTES: Final = 1 << 20
"""Replies this large are preceded by a receipt, so that clients do not hedge during encoding."""

CONTROL_MAX: Final = 16
"""Maximum number of concurrent control requests per client."""

Answer: TypeAlias = Callable[[str, Mapping[str, Any], float], Awaitable[Any]]
"""Answers a control request, given its topic, arguments and timeout in seconds."""


@attrs.frozen
class HangUp:
    """Tells the session that its connection has ended."""


@attrs.frozen
class WriteAndClose(Request[None]):
    """Asks the session to flush its replies, then send `reason`, if any, as the last message.

    The session answers once everything is sent, and stops.
    """

    reason: str


@attrs.frozen
class SendRing:
    """Asks the session to send this node's ring to the client, which has a different one."""

    header: FrameHeader
    state: RingState


@attrs.frozen
class _Answered:
    message: ControlReply | Refused


_WITH_RECORDS: Final = (ReplicaReadReply, ReadReply, AtomicReply)
_WITHOUT_FAILURES: Final = (ReplicaReadReply, ReplicaWriteReply, InquiryReply, Refused)


def weigh(message: object) -> int:
    """Estimate the bytes that a waiting message holds; small messages count as 0.

    For `Replies`, this also sets `size_bytes`, so that the session need not count again.
    """
    if not isinstance(message, Replies):
        return len(message.message.changes) if isinstance(message, SendInvalidations) else 0
    total = 0
    for reply in message.replies:
        if isinstance(reply, _WITH_RECORDS):
            total += sum(map(len, filter(None, reply.records)))
        if isinstance(reply, _WITHOUT_FAILURES):
            continue
        if isinstance(reply, PollReply):
            total += len(reply.reports)
            continue
        total += FAILURE_BYTES * len(reply.failures)
        if not isinstance(reply, ReadReply):
            stamps = reply.restamped if isinstance(reply, WriteReply) else reply.stamps
            total += STAMP_BYTES * len(stamps)
    message.size_bytes = total
    return total


class UnreadReplies:
    """Accounts for a client's large replies from when they enter the mailbox until written.

    Attributes:
        reservation: the memory reserved for them.
        is_dropped: whether the reservation was revoked, so that the client must be disconnected.
        is_closed: whether accounting has stopped.
    """

    def __init__(self, kept: KeptBytes, tenant: str) -> None:
        self._kept: Final = kept
        self.reservation: Final = kept.reservation(Held.ANSWERS, lambda: tenant, self._drop)
        self.is_dropped = False
        self.is_closed = False

    def weigh(self, message: object) -> int:
        """Return a message's mailbox weight, or 0 if it is charged to `reservation` instead.

        If memory is short, large values are replaced by refusals, which the client retries. Replies
        that cannot be retried are kept, but the client is disconnected if too many are queued.
        """
        size_bytes = weigh(message)
        if size_bytes <= LARGE_BYTES or self.is_closed or not isinstance(message, Replies):
            return size_bytes
        reservation = self.reservation
        if not self._kept.size:  # with nothing else buffered, accept it regardless of the budget
            reservation.add(size_bytes)
            return 0
        if not self._is_too_much(size_bytes) and reservation.grow(size_bytes):
            return 0
        if reservation.size_bytes or self._kept.free_bytes < 0:
            message.replies = [without_values(each) for each in message.replies]
            size_bytes = weigh(message)
        if size_bytes <= LARGE_BYTES:
            return size_bytes
        if self._is_too_much(size_bytes):
            self._drop()
            return size_bytes
        reservation.add(size_bytes)
        return 0

    def has_room_to_encode(self, size_bytes: int) -> bool:
        """Whether already charged replies may be encoded without reserving more memory.

        They may if the node buffers nothing else, or has room for a copy of everything it buffers.
        """
        kept_bytes = self._kept.size
        if self.is_closed:
            return False
        return kept_bytes == size_bytes or self._kept.has_room(
            self.reservation.tenant(), kept_bytes
        )

    def _is_too_much(self, size_bytes: int) -> bool:
        waiting_bytes = self.reservation.size_bytes
        return waiting_bytes > 0 and waiting_bytes + size_bytes > REPLIES_BYTES

    def close(self) -> None:
        """Release the reservation and stop accounting."""
        self.is_closed = True
        self.reservation.clear()

    def _drop(self) -> None:
        self.is_dropped = True
        self.close()


ToClientWriter: TypeAlias = (
    ToSession | ControlRequest | SendInvalidations | SendRing | WriteAndClose | HangUp
)
ClientWriterMessage: TypeAlias = ToClientWriter | _Answered
_Context: TypeAlias = Context[ClientWriterMessage]


class ClientWriter(Behaviour[ClientWriterMessage]):
    """The actor that writes to one client's connection."""

    never_waits = True

    def __init__(
        self,
        connection: Connection,
        codec: Codec,
        environment: Environment,
        traffic: Traffic,
        answer: Answer,
        *,
        on_cut_off: Callable[[str, str], None],
        may_follow: Callable[[], bool] = lambda: True,
        health_flags: Callable[[], int] = lambda: 0,
        flight: InFlight | None = None,
        keep: Keep | None = None,
        unread: UnreadReplies | None = None,
    ) -> None:
        """Create the session.

        Args:
            connection: written only by this actor.
            codec: the connection's codec.
            environment: provides the clock for deadlines.
            traffic: frame and message metrics.
            answer: answers control requests.
            on_cut_off: called with the address and the reason when the client is cut off.
            may_follow: whether the client may still get invalidations: its permissions may have
                changed.
            health_flags: returns the node's health flags for each frame.
            flight: counts the requests in flight.
            keep: reserves memory for large replies from the shared budget. None means no limit.
            unread: accounts for the large replies sent to this actor. None disables accounting.
        """
        self._unread: Final = unread
        self._counted_bytes = 0
        """Bytes charged to `unread` for the replies in `_large`."""
        self._encoded_bytes = 0
        """Bytes charged for large replies that were encoded on arrival but not yet written."""
        self._keep: Final = keep
        self._large: Final[deque[tuple[FrameHeader, Any]]] = deque()
        """Large replies that are not encoded yet, and all replies queued behind them."""
        self._flight: Final = flight
        self._may_follow: Final = may_follow
        self._on_cut_off: Final = on_cut_off
        self._connection: Final = connection
        self._outbox: Final = Outbox(codec, traffic, _too_large, health_flags)
        self._environment: Final = environment
        self._answer: Final = answer
        self._asked: dict[int, None] = {}
        """Ids of the control requests that are being handled."""
        self._is_cut_off = False

    def receive(self, ctx: _Context, message: ClientWriterMessage) -> Awaitable[None] | None:
        """Encode messages for the client."""
        match message:
            case Replies():
                if self._flight is not None:
                    self._flight.answered(len(message.replies))
                if message.size_bytes > LARGE_BYTES or self._large:
                    self._take_large(message, ctx.now())
                else:
                    self._outbox.put(message.header, message.replies, ctx.now())
            case ControlRequest():
                self._begin_control(ctx, message)
            case SendInvalidations():
                notice = message if self._may_follow() else OVER
                if self._large:  # it must not overtake a reply with an older value
                    self._large.append((_NO_HEADER, notice.message))
                else:
                    self._outbox.put(_NO_HEADER, [notice.message], ctx.now())
            case SendRing():
                self._outbox.put(message.header, [message.state], ctx.now())
            case _Answered():
                self._asked.pop(message.message.request_id, None)
                self._outbox.put(_NO_HEADER, [message.message], ctx.now())
            case CloseSlowClient():
                return None if self._is_cut_off else self._cut_off(ctx)
            case WriteAndClose():
                return self._write_and_close(ctx, message)
            case HangUp():
                ctx.stop()
            case _:
                assert_never(message)
        return None

    def settled(self, ctx: _Context) -> Awaitable[None] | None:
        """Write waiting replies: at once if possible, unless more may follow soon."""
        environment, connection = self._environment, self._connection
        if self._encoded_bytes and self._outbox.write_now(connection, gathers=False):
            self._note_encoded_written()
            if not self._large:
                if self._flight is not None and self._flight.is_behind:  # set by an earlier try
                    self._flight.caught_up()
                return None
        if self._large or self._encoded_bytes:
            if self._flight is not None:
                self._flight.is_behind = True
            return self._write_large(ctx)
        if environment.is_buggified and environment.buggify("session_one_message_per_frame"):
            return self._outbox.write(connection, one_by_one=True)
        gathers = self._flight is None or self._flight.requests > 0
        if self._outbox.write_now(connection, gathers=gathers):
            return None
        return self._outbox.write(connection)

    def _take_large(self, message: Replies, now: float) -> None:
        """Encode large replies now if they are next and memory allows. Otherwise queue them."""
        size_bytes = message.size_bytes
        if size_bytes >= ANNOUNCED_BYTES:
            self._connection.send_receipt()
        is_next = not (self._large or self._encoded_bytes)
        fits = size_bytes <= (AT_ONCE_BYTES if len(message.replies) == 1 else SLICE_BYTES)
        if is_next and fits and self._unread and self._unread.has_room_to_encode(size_bytes):
            self._encoded_bytes = size_bytes
            self._outbox.put(message.header, message.replies, now)
        else:
            self._queue_replies(message)

    def _queue_replies(self, message: Replies) -> None:
        """Queue replies until the earlier ones have been written."""
        if self._flight is not None:
            self._flight.is_behind = True
        if message.size_bytes > LARGE_BYTES:
            self._counted_bytes += message.size_bytes
        self._large.extend((message.header, reply) for reply in message.replies)

    async def _write_large(self, ctx: _Context) -> None:
        """Encode and write large replies as fast as the client reads them."""
        outbox, connection = self._outbox, self._connection
        async with self._room(self._encoded_bytes) as kept:
            await outbox.write(connection)
        if kept.cancelled_caught:
            self._on_cut_off(connection.remote, CUT_OFF)
        self._note_encoded_written()
        try:
            while self._large:
                if self._unread is not None and self._unread.is_dropped:
                    await self._cut_off(ctx)
                    return
                replies, size_bytes = self._next_replies()
                async with self._room(size_bytes) as kept:
                    await connection.flush()  # raises if the connection has ended
                    for header, reply in replies:
                        outbox.put(header, [reply], ctx.now())
                    await outbox.write(connection)
                if kept.cancelled_caught:
                    self._on_cut_off(connection.remote, CUT_OFF)
                self._note_written(size_bytes)
        except ConnectionLost:
            self._large.clear()
        self._note_written(self._counted_bytes)
        if self._flight is not None:
            self._flight.caught_up()

    def _note_encoded_written(self) -> None:
        if self._unread is not None:
            self._unread.reservation.shrink(self._encoded_bytes)
        self._encoded_bytes = 0

    def _note_written(self, size_bytes: int) -> None:
        size_bytes = min(size_bytes, self._counted_bytes)
        self._counted_bytes -= size_bytes
        if self._unread is not None:
            self._unread.reservation.shrink(size_bytes)

    def _next_replies(self) -> tuple[list[tuple[FrameHeader, Any]], int]:
        """Pop the next slice of replies, and return it with its size in bytes."""
        replies = list[tuple[FrameHeader, Any]]()
        size_bytes = 0
        while self._large:
            _, reply = self._large[0]
            reply_bytes = _record_bytes(reply)
            if replies and size_bytes + reply_bytes > SLICE_BYTES:
                break
            replies.append(self._large.popleft())
            size_bytes += reply_bytes
        return replies, size_bytes

    @asynccontextmanager
    async def _room(self, size_bytes: int) -> AsyncIterator[trio.CancelScope]:
        """Wait for memory for a large reply and hold it. Reclaiming it cancels the scope."""
        if self._keep is None or size_bytes <= LARGE_BYTES:
            yield trio.CancelScope()
            return
        async with self._keep(size_bytes) as kept:
            yield kept

    async def _cut_off(self, ctx: _Context) -> None:
        """Disconnect a client whose reply was dropped, so that it does not wait for the reply."""
        self._is_cut_off = True
        if self._flight is not None:
            self._flight.end()
        self._on_cut_off(self._connection.remote, CUT_OFF)
        self._large.clear()
        self._outbox.clear()
        ctx.stop()
        await self._connection.aclose(CUT_OFF, CLOSE_REFUSED)

    async def _write_and_close(self, ctx: _Context, message: WriteAndClose) -> None:
        """Flush all replies. Given a reason, end with a refusal of all unanswered requests."""
        if self._large or self._encoded_bytes:
            await self._write_large(ctx)
        refused = [
            Refused(each, FailureCode.INTERNAL, "the connection ended before there was an answer")
            for each in self._asked
        ]
        if reason := message.reason:
            count = self._outbox.put_count + len(refused) + 1
            refused.append(Refused(NO_REQUEST, FailureCode.DRAINING, reason, message_count=count))
        self._outbox.put(_NO_HEADER, refused, ctx.now())
        await self._outbox.write(self._connection)
        ctx.stop()
        ctx.answer(message, None)

    # ------------------------------------------------------------------ control

    def _begin_control(self, ctx: _Context, request: ControlRequest) -> None:
        if len(self._asked) >= CONTROL_MAX:
            text = f"{CONTROL_MAX} control requests are in progress: wait for their answers"
            refused = Refused(request.request_id, FailureCode.OVERLOADED, text, retry_after_ms=100)
            self._outbox.put(_NO_HEADER, [refused], ctx.now())
            return
        self._asked[request.request_id] = None
        ctx.start_task(self._answer_control, ctx, request, name=f"control-{request.request_id}")

    async def _answer_control(self, ctx: _Context, request: ControlRequest) -> None:
        timeout_s = max(0.0, request.deadline - self._environment.now())
        message: ControlReply | Refused
        try:
            body = await self._answer(request.topic, request.arguments, timeout_s)
            message = ControlReply(request.request_id, body)
        except ClusterError as error:
            message = _refused(request.request_id, error)
        ctx.ref.tell_control(_Answered(message))


def _record_bytes(message: Any) -> int:
    """Return the total size of a message's records."""
    return sum(map(len, filter(None, getattr(message, "records", ()))))


def _too_large(message: ClientReply | ReplicaReply | ControlReply, error: ValueError) -> Refused:
    """Return the refusal that replaces a reply too large for any frame."""
    if isinstance(message, ReplicaReply):
        return Refused(message.round_id, FailureCode.OVERLOADED, str(error))
    code = FailureCode.OVERLOADED if isinstance(message, ReadReply) else FailureCode.INTERNAL
    return Refused(message.request_id, code, f"{error}: ask for fewer keys at once")


def _refused(request_id: int, error: ClusterError) -> Refused:
    """Convert the error of a control request to an answer."""
    if isinstance(error, Overloaded):
        retry_after_ms = round(error.retry_after_s * 1000)
        return Refused(request_id, FailureCode.OVERLOADED, str(error), retry_after_ms)
    code = FailureCode.INTERNAL
    if isinstance(error, (InvalidValue, InvalidKey)):
        code = FailureCode.INVALID
    elif isinstance(error, StoreFull):
        code = FailureCode.FULL
    elif isinstance(error, Timeout):
        code = FailureCode.TIMEOUT
    elif isinstance(error, (Unavailable, Draining)):
        code = FailureCode.UNAVAILABLE
    elif isinstance(error, Unauthorized):
        code = FailureCode.UNAUTHORIZED
    elif isinstance(error, Forbidden):
        code = FailureCode.FORBIDDEN
    return Refused(request_id, code, str(error), 0, int(error.detail or FailureDetail.OTHER))
