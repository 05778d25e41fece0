"""Reads client and peer connections, and dispatches their messages.

Each reader runs in its connection's task. It decodes frames, groups their messages by target actor,
and forwards them without waiting. An unexpected message is a protocol error, which ends the
connection.
"""

import math
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, assert_never, get_args

import attrs
import trio

from actors import ChildSpec, Context, Ref
from cluster.core.identity.identity import ALL_SCOPES
from cluster.core.membership.tickets import LastTickets
from cluster.core.messages.channels import Published, PublishedReply
from cluster.core.messages.digests import (
    Compared,
    DigestReply,
    RecordsReply,
)
from cluster.core.messages.invalidations import Follow
from cluster.core.messages.leases import KeepLease
from cluster.core.messages.operations import (
    UNANSWERED,
    AboutRequests,
    Atomic,
    CallReport,
    ClientReply,
    ClientRequest,
    DirectRequest,
    DirectWrite,
    FailureCode,
    Poll,
    Refused,
    ReplicaRead,
    ReplicaReadReply,
    ReplicaReply,
    ReplicaWrite,
    ReplicaWriteReply,
)
from cluster.core.messages.ordered import OrderedPart
from cluster.core.messages.paxos import (
    RegisterAccept,
    RegisterAccepted,
    RegisterPrepare,
    RegisterPromise,
)
from cluster.core.messages.swim import (
    SwimMessage,
)
from cluster.core.messages.transfer import TransferReply
from cluster.core.replicator.replication.admission import RETRY_AFTER_MS
from cluster.core.ring.cluster_ids import ClusterIds
from cluster.core.ring.messages import RingAccept, RingAccepted, RingPrepare, RingPromise
from cluster.core.scheduling.fair_queue import (
    BYTES_PER_WORK,
    DECODING_WORK,
    READ_WORK,
    REFUSAL_WORK,
    REQUEST_WORK,
    TURN_WORK,
    LinePlace,
)
from cluster.core.scheduling.usage import InFlight
from cluster.core.telemetry.large_writes import LARGE_WRITE_BYTES
from cluster.core.telemetry.metrics import Counter
from cluster.core.types import KEY_BYTES_MAX
from cluster.errors import ConnectionLost, Forbidden, ProtocolError, Unauthorized
from cluster.gateway.access.access_control import AccessControl, Principal
from cluster.gateway.access.permissions import REQUESTS
from cluster.gateway.request_gate import RequestGate
from cluster.gateway.websocket.arrived_frames import ArrivedFrames
from cluster.gateway.websocket.batches import ArrivedBatch
from cluster.gateway.websocket.call_reports import CallReports
from cluster.gateway.websocket.client_writer import SendRing, ToClientWriter
from cluster.gateway.websocket.cut_off_clients import CutOffClients
from cluster.gateway.websocket.lease_keeper import LeaseKeeper, LeaseNews
from cluster.gateway.websocket.request_samples import RequestSamples
from cluster.net.interface import Connection
from cluster.services.decisions import SumsDue
from cluster.services.hops import carry_to_client, read_from_client, read_from_peer
from cluster.services.inboxes import ToReplicator
from cluster.services.key_events import trace_arrival
from cluster.services.messages.anti_entropy import DigestHeard
from cluster.services.messages.failure_detector import SwimHeard
from cluster.services.messages.front_door import OVER, CloseSlowClient, Replies
from cluster.services.messages.link import Outgoing
from cluster.services.messages.peers import ChannelsHeard, MembersHeard, OrderedHeard
from cluster.services.messages.rebalancer import TransferHeard
from cluster.services.messages.replicator import ClientBatch, Followed, PeerBatch, PeerMessage
from cluster.services.messages.ring_keeper import RingAsked, RingHeard, VoteHeard
from cluster.services.node_context import NodeContext
from cluster.services.peers.traffic import Traffic
from cluster.services.subscriptions import FollowedPeers, FollowedRing
from cluster.wire import lone_parts
from cluster.wire.client_messages import Frame, FrameHeader, RingRequest, RingState
from cluster.wire.codec import Codec
from cluster.wire.control import ControlRequest
from cluster.wire.messages import MembersUpdate, ToPeer

PORT: Final = "websocket"
"""This port's label in scheduling metrics."""

SLICE_KEYS: Final = 500
"""Target number of keys per peer batch: a few milliseconds of work for the replicator."""

PEER_TURN_FRAMES: Final = 500
PEER_TURN_BYTES: Final = 256 * 1024
"""A peer's turn ends with the frame that reaches one of these limits."""

ANSWERED_S: Final = 65.0
"""Every client request is answered within this time, since no timeout is longer."""

RETRY_AFTER_MAX_MS: Final = 1000
"""The maximum retry delay for requests that are refused because they waited too long."""

SLICED_FRAME_BYTES_MIN: Final = 16 * 1024
"""Smaller batches are not sliced, even if they hold more than `SLICE_KEYS` keys."""

BUGGIFY_REFUSE_RATE: Final = 0.03
"""Fraction of batches that buggify refuses as overloaded, in simulation."""

_REQUESTS: Final = frozenset(
    (*get_args(ClientRequest), *get_args(AboutRequests), *get_args(DirectRequest))
)
_FOR_REPLICATOR: Final = frozenset(get_args(PeerMessage))


@attrs.define
class ReaderContext:
    """State that all readers of a node share; the front door keeps it up to date."""

    node: NodeContext
    replicator: Ref[ToReplicator]
    gate: RequestGate
    access_control: AccessControl
    clients_full: Counter
    samples: RequestSamples
    reports: CallReports
    cut_off: CutOffClients
    ring: FollowedRing
    peers: FollowedPeers
    draining: bool = False
    cluster_ids: ClusterIds = ()
    tickets: LastTickets = attrs.field(factory=LastTickets)
    lease_keeper: Ref[LeaseNews] | None = None
    """Started when the first client needs it."""

    @property
    def cluster_ids_told(self) -> list[int]:
        """The ids that this node advertises: its cluster ids and its own boot."""
        return [*self.cluster_ids, self.node.boot]


def _has_tiny_turns(context: ReaderContext) -> bool:
    """Whether a new connection passes on one message at a time, in simulation."""
    return context.node.environment.buggify("reader_slices_of_one")


def _work_of(request: Any) -> int:
    """Return the cost of starting a request, excluding the per-byte cost."""
    return REQUEST_WORK + len(getattr(request, "keys", ()))


def may_follow(principal: Principal) -> bool:
    """Whether a principal may subscribe to changes, which requires access to all keys."""
    return principal.may(REQUESTS[Follow], (b"",))


@attrs.define
class _OpenFrame:
    """A decoded client frame.

    Attributes:
        requests: the requests not yet processed.
        request_bytes: the average request size.
    """

    arrived_at: float
    header: FrameHeader
    requests: deque[Any]
    request_bytes: int

    @property
    def size_bytes(self) -> int:
        """The size of the requests that are left."""
        return len(self.requests) * self.request_bytes


@attrs.define
class _Turn:
    """One scheduling turn of a client.

    Attributes:
        work_max: the turn's work budget.
        waited_until: the turn's start time, or None if the connection did not have to queue.
        work: the work done so far.
        arrived_at: when its oldest request arrived.
        batch: accepted requests that are not yet submitted to the replicator.
        overdue: requests to refuse because they waited too long.
    """

    work_max: int
    waited_until: float | None = None
    work: int = 0
    arrived_at: float = math.inf
    batch: ArrivedBatch | None = None
    overdue: list[Any] | None = None


class ClientReader:
    """Reads one client's connection, and starts its requests in turns (`scheduling.turns`)."""

    def __init__(
        self,
        ctx: Context[SumsDue],
        context: ReaderContext,
        connection: Connection,
        codec: Codec,
        session_id: int,
        number: int,
        session: Ref[ToClientWriter],
        traffic: Traffic,
        principal: Principal,
        flight: InFlight,
        ticket: int,
        read_ahead: Callable[[], bool],
    ) -> None:
        self._context: Final = context
        self._connection: Final = connection
        self._codec: Final = codec
        self._traffic: Final = traffic
        self._turns: Final = context.access_control.turns
        self._has_tiny_turns: Final = _has_tiny_turns(context)
        self._place: Final = LinePlace()
        self._arrived: Final = ArrivedFrames(
            connection, read_ahead, context.access_control.kept, principal.tenant
        )
        self._open: _OpenFrame | None = None
        """The decoded frame whose requests are only partly processed, if any."""
        self._room: trio.Event | None = None
        """Set when reading may resume. None unless reading is paused."""
        self.heard_at = -math.inf
        """When this connection last had a batch for the replicator, even if it was refused."""
        self.invalid_reason = ""
        """Why the client's credentials became invalid, which stops reading. Empty while valid."""
        self._principal: Final = principal
        self._flight: Final = flight
        self._session_id: Final = session_id
        self._ticket = ticket
        """The last ticket on this connection, initially the one from the `Welcome`."""
        self._ctx: Final = ctx
        self._number: Final = number
        self._session: Final = session
        self._sent_ring_digest = 0
        self._queued_work = 0
        """The total work of this client's batches in the replicator's mailbox."""
        self.refused_at = -math.inf
        """When a request was last refused because this node is draining."""

    async def run(self) -> None:
        """Read until the connection ends, or the credentials of the client are no longer valid.

        Raises:
            ConnectionLost: the connection has ended.
            ProtocolError: the client sent a message that only nodes may send.
        """
        now = self._context.node.environment.now
        arrived = self._arrived
        line = self._turns.line
        try:
            while True:
                arrived.add(await self._connection.receive(), now())
                if line.room > 0:
                    self._take_turn(_Turn(1 if self._has_tiny_turns else TURN_WORK))
                if arrived.frames or self._open is not None:
                    await self._catch_up()
                if self._room is not None:
                    await self._wait_room()
        except ProtocolError:
            self._traffic.protocol_errors.value += 1
            raise
        except Unauthorized as error:  # for instance because a token has expired
            self.invalid_reason = str(error)
        finally:
            arrived.release()
            if keeper := self._context.lease_keeper:
                keeper.tell_control(LeaseNews(self._number))

    async def _catch_up(self) -> None:
        """Queue for turns until all received requests are processed."""
        now = self._context.node.environment.now
        is_again = False
        while self._arrived.frames or self._open is not None:
            self._arrived.count_as_kept(0 if self._open is None else self._open.size_bytes)
            await self._wait_room()
            entered_at = now()
            await self._turns.wait(self._flight.usage.account, self._place, is_again=is_again)
            is_again = True
            self._arrived.read_ahead(entered_at)
            began_at = now()
            work_max = self._turns.line.turn_work(began_at - entered_at)
            self._take_turn(_Turn(1 if self._has_tiny_turns else work_max, waited_until=began_at))
        self._arrived.release()

    def _take_turn(self, turn: _Turn) -> None:
        """Submit the oldest requests as one batch, and refuse those that are overdue."""
        try:
            while turn.work < turn.work_max:
                if self._open is not None:
                    self._take_requests(turn, self._open)
                elif self._arrived.frames:
                    self._open_frame(turn)
                else:
                    break
        finally:  # frames before a malformed one are still processed
            self._turns.use(self._place, READ_WORK + turn.work)
            self._submit(turn)
            if turn.overdue:
                self._shed(turn.overdue, turn.arrived_at)

    def _shed(self, overdue: list[Any], arrived_at: float) -> None:
        """Refuse requests that have waited too long, and tell the client when to retry."""
        self._turns.note_refused(PORT, self._principal, len(overdue), arrived_at)
        # An earlier retry would find the same backlog, with less time left.
        waited_ms = round(1000 * (self._context.node.environment.now() - arrived_at))
        pause_ms = min(max(RETRY_AFTER_MS, waited_ms), RETRY_AFTER_MAX_MS)
        self._refuse(overdue, FailureCode.OVERLOADED, str(self._turns.refusal()), pause_ms)

    def _open_frame(self, turn: _Turn) -> None:
        """Decode the oldest frame. Its requests join the batch, or wait in `_open` for a turn."""
        arrived_at, data = self._arrived.take()
        self._traffic.frames_in.value += 1
        self._traffic.bytes_in.value += len(data)
        frame = self._codec.decode(data, arrived_at)
        self._take_ticket(frame.trailer)
        requests = self._sort(frame, arrived_at)
        turn.work += DECODING_WORK * (1 + len(frame.messages))
        if len(requests) == 1 and turn.waited_until is None:  # fast path: it cannot be overdue
            turn.work += len(data) // BYTES_PER_WORK + _work_of(requests[0])
            turn.arrived_at = arrived_at  # the same for all frames in this turn
            self._add_to_batch(turn, frame.header, requests, len(data))
        elif requests:
            each_bytes = len(data) // len(requests)
            self._open = _OpenFrame(arrived_at, frame.header, deque(requests), each_bytes)
        else:
            turn.work += len(data) // BYTES_PER_WORK

    def _take_requests(self, turn: _Turn, frame: _OpenFrame) -> None:
        """Move requests from a frame to the turn until the frame is empty or the budget is used."""
        requests = frame.requests
        now = turn.waited_until
        begun = []
        while requests and turn.work < turn.work_max:
            request = requests.popleft()
            turn.work += frame.request_bytes // BYTES_PER_WORK
            if now is not None and self._is_overdue(request, frame.arrived_at, now):
                turn.overdue = turn.overdue or []
                turn.overdue.append(request)
                turn.work += REFUSAL_WORK
            else:
                begun.append(request)
                turn.work += _work_of(request)
        if not requests:
            self._open = None
        if frame.arrived_at < turn.arrived_at:  # noqa: PLR1730 - min() costs three times as much
            turn.arrived_at = frame.arrived_at
        if begun:
            self._add_to_batch(turn, frame.header, begun, frame.request_bytes * len(begun))

    def _add_to_batch(
        self, turn: _Turn, header: FrameHeader, requests: list[Any], size_bytes: int
    ) -> None:
        if turn.batch is not None and not turn.batch.accepts(header):  # another ring
            self._submit(turn)
        if turn.batch is None:
            turn.batch = ArrivedBatch(header, requests, size_bytes)
        else:
            turn.batch.add(header, requests, size_bytes)

    def _is_overdue(self, request: Any, arrived_at: float, now: float) -> bool:
        has_deadline = not isinstance(request, UNANSWERED)
        return has_deadline and self._turns.line.is_overdue(arrived_at, request.deadline, now)

    async def wait_answered(self, timeout_s: float) -> bool:
        """Wait until all requests are answered; call it only once reading has stopped.

        Returns:
            Whether all were answered in time.
        """
        flight, none_left = self._flight, trio.Event()

        def look() -> None:
            if not flight.requests:
                none_left.set()

        self._room = None  # otherwise `_go_on` would remove the callback
        flight.on_room = look
        look()
        with trio.move_on_after(timeout_s):
            await none_left.wait()
        return none_left.is_set()

    def _take_ticket(self, ticket: int) -> None:
        """Store a frame's ticket. Raise `ConnectionLost` if another connection has the session."""
        if not self._context.tickets.replace(self._session_id, self._ticket, ticket):
            raise ConnectionLost("another connection has continued this session")
        self._ticket = ticket

    def _sort(self, frame: Frame, arrived_at: float) -> list[Any]:
        """Dispatch messages for other actors, and return permitted requests for the replicator.

        Also refuse forbidden requests, and send this node's ring if the client's differs.
        """
        requests = frame.messages
        if not _REQUESTS.issuperset(map(type, requests)):
            for message in requests:
                if type(message) not in _REQUESTS:
                    self._dispatch(message, arrived_at)
            requests = [each for each in requests if type(each) in _REQUESTS]
        view, digest = self._context.ring.view, frame.header.digest
        if view is not None and view.digest not in (digest, self._sent_ring_digest):
            # The client's ring is different or missing. Send each ring version only once.
            self._sent_ring_digest = view.digest
            state = RingState(list(view.as_wire()), roots=self._context.cluster_ids_told)
            self._tell_session(SendRing(self._context.ring.header, state))
        return requests if self._principal.identity.is_free else self._permitted(requests)

    def _dispatch(self, message: Any, arrived_at: float) -> None:
        """Dispatch a message that is not for the replicator."""
        if isinstance(message, ControlRequest):
            self._tell_session(message)
        elif isinstance(message, RingRequest):
            self._sent_ring_digest = 0  # so that `_sort` may send the same ring again
            self._context.cut_off.heard(
                self._ctx, self._number, self._principal.remote, message.unreached,
                self._context.peers.up,
            )  # fmt: skip
        elif isinstance(message, Follow):
            self._follow(message)
        elif isinstance(message, KeepLease):
            self._keep_lease(message)
        elif isinstance(message, CallReport):
            self._take_report(message, arrived_at)
        else:
            raise ProtocolError(f"a client must not send {type(message).__name__}")

    def _take_report(self, report: CallReport, arrived_at: float) -> None:
        """Record a call. Omit a forbidden key, or users of that key would see the call."""
        if not self._principal.may(REQUESTS[CallReport]):
            return
        if not self._principal.may(REQUESTS[CallReport], (report.key,)):
            report = attrs.evolve(report, key=b"")
        client = self._principal.traced_as
        self._context.reports.take(self._ctx, self._session_id, report, arrived_at, client)

    def _keep_lease(self, lease: KeepLease) -> None:
        """Pass a lease to the keeper, if the client could renew it itself."""
        if max(len(lease.key), len(lease.owner)) > KEY_BYTES_MAX:
            raise ProtocolError(f"KeepLease: a key or owner exceeds {KEY_BYTES_MAX:,} bytes")
        context = self._context
        if self._principal.may(REQUESTS[Atomic], (lease.key,)):
            context.lease_keeper = context.lease_keeper or self._ctx.start_child(
                ChildSpec("lease_keeper", partial(LeaseKeeper, context.node))
            )
            context.lease_keeper.tell_control(LeaseNews(self._number, lease))

    def _follow(self, message: Follow) -> None:
        """Subscribe a client to changes. Without access to all keys, the subscription is empty."""
        partitions = message.partitions if may_follow(self._principal) else b""
        if not self._context.replicator.tell(Followed(self._session, partitions)):
            self._session.tell_control(OVER)

    def _permitted(self, requests: list[Any]) -> list[Any]:
        """Refuse forbidden requests, and return the rest."""
        principal, permitted = self._principal, []
        for request in requests:
            if type(request) is Poll and (prefixes := principal.identity.key_prefixes):
                request.prefixes = list(prefixes)
                request.keys = [key for key in request.keys if key.startswith(prefixes)]
            try:
                scopes = REQUESTS.get(type(request), ALL_SCOPES)
                principal.check(scopes, getattr(request, "keys", ()))
            except Forbidden as error:
                self._context.access_control.forbidden(principal, type(request).__name__.lower())
                self._refuse([request], FailureCode.FORBIDDEN, str(error), 0)
            else:
                permitted.append(request)
        return permitted

    def _submit(self, turn: _Turn) -> None:
        """Send the turn's batch, if any, to the replicator.

        The batch is refused if the node is draining, the replicator's mailbox is full, or the
        replicator is stuck while a peer is reachable. Reading pauses afterwards if this client has
        too much pending work.
        """
        arrived = turn.batch
        if arrived is None:
            return
        turn.batch = None
        messages = arrived.messages
        self._turns.note_begun(PORT, self._principal, len(messages), turn.arrived_at)
        context = self._context
        self.heard_at = now = context.node.environment.now()
        if context.draining:
            self.refused_at = now
            text = f"{context.node.node_id} is about to stop: ask another node"
            self._refuse(messages, FailureCode.DRAINING, text, 0)
            return
        if arrived.size_bytes >= LARGE_WRITE_BYTES:
            self._note_large(messages, now)
        replies_due = len(messages)
        for each in messages:
            if isinstance(each, UNANSWERED):
                replies_due -= 1
        flight = self._flight
        samples = context.samples
        environment = context.node.environment
        flight.begin(replies_due, arrived.size_bytes)
        batch = ClientBatch(
            self._session_id,
            self._session,
            arrived.header,
            messages,
            arrived.size_bytes,
            self._number,
            flight.answered,
            partial(self._on_taken, turn.work),
        )
        samples.wait -= 1
        feigns_overload = environment.is_buggified and environment.buggify(
            "door_refuses_clients", BUGGIFY_REFUSE_RATE
        )
        trace = context.node.trace
        if trace.keys:
            trace_arrival(trace.keys, self._session_id, messages, self._principal.traced_as)
        if (hops := trace.hops) and not feigns_overload:
            began_at = turn.waited_until or turn.arrived_at
            waited_s = began_at - turn.arrived_at
            read_from_client(hops, self._session_id, messages, waited_s, now - began_at)
        if feigns_overload or not context.gate.submit(batch):
            flight.answered(replies_due)
            if context.gate.stuck:  # `OVERLOADED` would make clients wait, not fail over
                text = f"actor {context.gate.stuck} of {context.node.node_id} is stuck"
                self._refuse(messages, FailureCode.UNAVAILABLE, text, 0)
            else:
                text = f"{context.node.node_id} is overloaded: try again later"
                self._refuse(messages, FailureCode.OVERLOADED, text, RETRY_AFTER_MS)
        else:
            self._queued_work += turn.work
        if not samples.wait:
            samples.note(batch, now, context.ring.view)
        is_full = flight.is_full
        if is_full:
            context.clients_full.value += 1
        if is_full or self._queued_work >= TURN_WORK:
            self._room = trio.Event()
            flight.on_room = self._go_on

    def _note_large(self, requests: list[Any], now: float) -> None:
        large_writes = self._context.access_control.large_writes
        for each in requests:
            values = each.records if isinstance(each, DirectWrite) else getattr(each, "bodies", ())
            if max(map(len, values), default=0) >= LARGE_WRITE_BYTES:
                for key, value in zip(each.keys, values, strict=False):
                    large_writes.add(self._principal.shown_as, key, len(value), now)

    async def _wait_room(self) -> None:
        """If reading is paused for backpressure, wait until it may resume."""
        if self._room is None:
            return
        with trio.move_on_after(ANSWERED_S) as waiting:
            await self._room.wait()
        if waiting.cancelled_caught:  # one of its requests will never be answered
            self._room = None
            self._flight.end()

    def _on_taken(self, work: int) -> None:
        self._queued_work -= work
        if self._room is not None:
            self._go_on()

    def _go_on(self) -> None:
        """Continue reading if few enough requests of this client are pending."""
        if self._room is not None and self._queued_work < TURN_WORK and not self._flight.is_full:
            self._room.set()
            self._room = self._flight.on_room = None

    def _refuse(
        self, requests: list[Any], code: FailureCode, text: str, retry_after_ms: int
    ) -> None:
        replies: list[ClientReply | ReplicaReply] = [
            Refused(request.request_id, code, text, retry_after_ms)
            for request in requests
            if not isinstance(request, UNANSWERED)
        ]
        self._flight.begin(len(replies), 0)
        if hops := self._context.node.trace.hops:
            carry_to_client(hops, self._session_id, replies)
        self._tell_session(Replies(self._context.ring.header, replies))

    def _tell_session(self, message: ControlRequest | Replies | SendRing) -> None:
        if not self._session.hand_over(message):
            self._session.tell_control(CloseSlowClient())


class PeerReader:
    """Reads one peer's connection, without backpressure: peers throttle their own clients.

    Each turn forwards all received frames, up to a limit. They carry probes and work in progress
    for many clients. At one frame per turn, the node would start requests faster than it ends them.
    """

    def __init__(
        self,
        context: ReaderContext,
        connection: Connection,
        codec: Codec,
        sender: str,
        boot: int,
        traffic: Traffic,
    ) -> None:
        self._context: Final = context
        self._connection: Final = connection
        self._codec: Final = codec
        self._traffic: Final = traffic
        self._slice_keys: Final = 1 if _has_tiny_turns(context) else SLICE_KEYS
        self._sender: Final = sender
        self._peer_bytes: Final = traffic.peer_bytes.labels(sender, "in")
        self._boot: Final = boot
        self._clock = 0
        self._trace: Final = context.node.trace
        self._began_at = 0.0
        """The start time of the current turn."""
        self._batch: ArrivedBatch | None = None
        """This turn's messages that are not yet submitted to the replicator."""

    async def run(self) -> None:
        """Read until the connection ends.

        Raises:
            ConnectionLost: the connection has ended.
            ProtocolError: the peer sent a message that only clients may send.
        """
        connection = self._connection
        try:
            while True:
                first = await connection.receive()
                data = connection.take_arrived() if self._pass_lone_part(first) else first
                if data is not None:
                    await self._take_turn(data)
        except ProtocolError:
            self._traffic.protocol_errors.value += 1
            await self._submit_batch()  # frames before the malformed one are still processed
            raise

    def _pass_lone_part(self, data: bytes) -> bool:
        """Forward a small frame of one `OrderedPart`, which needs no batch; False for others."""
        size_bytes = len(data)
        if size_bytes >= SLICED_FRAME_BYTES_MIN or (part := lone_parts.part_in(data)) is None:
            return False
        self._traffic.frames_in.value += 1
        self._traffic.bytes_in.value += size_bytes
        self._peer_bytes.value += size_bytes
        if hops := self._trace.hops:
            read_from_peer(hops, self._sender, [part], 0.0)
        self._context.node.refs.ordered.hand_over(OrderedHeard(self._sender, part))
        return True

    async def _take_turn(self, first: bytes) -> None:
        """Forward a frame and those already received after it."""
        environment = self._context.node.environment
        data: bytes | None = first
        turn_frames = 0
        turn_bytes = 0
        while data is not None:
            size_bytes = len(data)
            turn_frames += 1
            turn_bytes += size_bytes
            self._traffic.frames_in.value += 1
            self._traffic.bytes_in.value += size_bytes
            self._peer_bytes.value += size_bytes
            now = environment.now()
            if turn_frames == 1:
                self._began_at = now
            frame = self._codec.decode(data, now, environment.wall_ms)
            if size_bytes >= PEER_TURN_BYTES:  # decoding was slow, so let other tasks run
                await trio.lowlevel.checkpoint()
            await self._gather(frame, size_bytes)
            if turn_frames >= PEER_TURN_FRAMES or turn_bytes >= PEER_TURN_BYTES:
                break
            data = self._connection.take_arrived()
        await self._submit_batch()
        if turn_bytes >= SLICED_FRAME_BYTES_MIN:  # after a full read, `receive` does not wait
            await trio.lowlevel.checkpoint()

    async def _gather(self, frame: Frame, size_bytes: int) -> None:
        """Add a frame to the batch. Flush first on a ring change or messages for other actors."""
        header = frame.header
        is_mixed = not _FOR_REPLICATOR.issuperset(map(type, frame.messages))
        if self._batch is not None and (is_mixed or not self._batch.accepts(header)):
            await self._submit_batch()
        if header.clock:
            self._clock = header.clock
        messages = self._sort(header, frame.messages) if is_mixed else frame.messages
        if self._batch is not None:
            self._batch.add(header, messages, size_bytes)
        elif messages:
            self._batch = ArrivedBatch(header, messages, size_bytes)

    def _sort(self, header: FrameHeader, messages: list[object]) -> list[PeerMessage]:
        """Route messages to other actors, and return those for the replicator.

        Each member of `ToPeer` needs a case here, or mypy rejects the `assert_never`. A message
        is dropped if its actor is disabled.
        """
        refs, sender, boot = self._context.node.refs, self._sender, self._boot
        data: list[PeerMessage] = []
        swim: list[SwimMessage] = []
        for message in messages:
            if not isinstance(message, ToPeer):
                raise ProtocolError(f"a peer sends no {type(message).__name__}")
            if isinstance(message, PeerMessage):
                data.append(message)
            elif isinstance(message, SwimMessage):
                swim.append(message)
            elif isinstance(message, MembersUpdate):
                members = MembersHeard(sender, header, message.members)
                refs.peers.tell(members)
            elif isinstance(message, OrderedPart):
                self._trace_reading([message])
                refs.ordered.hand_over(OrderedHeard(sender, message))
            elif isinstance(message, (Published, PublishedReply)):
                port = refs.control if refs.resp is None else refs.resp
                peer = self._context.peers.up.get(sender)
                link = None if peer is None else peer.link
                port.hand_over(ChannelsHeard(sender, boot, message, link))
            elif isinstance(message, (DigestReply, RecordsReply, Compared)):
                if refs.anti_entropy is not None:
                    self._trace_reading([message])
                    refs.anti_entropy.tell(DigestHeard(sender, boot, message, self._clock))
            elif isinstance(message, TransferReply):
                refs.rebalancer.tell(TransferHeard(sender, message))
            elif isinstance(message, RingState):
                heard = RingHeard(
                    sender, message.view, message.founding, message.driver, message.skipped_epoch
                )
                refs.ring_keeper.tell(heard)
            elif isinstance(message, RingRequest):
                refs.ring_keeper.tell(RingAsked(sender))
            elif isinstance(message, (RingPrepare, RingPromise, RingAccept, RingAccepted)):
                refs.ring_keeper.tell(VoteHeard(sender, boot, message))
            else:
                assert_never(message)
        if swim and refs.failure_detector is not None:
            refs.failure_detector.tell(SwimHeard(sender, boot, swim))
        return data

    async def _submit_batch(self) -> None:
        """Submit the batch, if any. Split a large one into slices, yielding between them."""
        batch = self._batch
        if batch is None:
            return
        self._batch = None
        if batch.size_bytes < SLICED_FRAME_BYTES_MIN and self._slice_keys == SLICE_KEYS:
            self._submit(batch.header, batch.messages, batch.size_bytes)
            return
        for number, some in enumerate(slices(batch.messages, self._slice_keys)):
            if number:
                await trio.lowlevel.checkpoint()
            self._submit(batch.header, some, batch.size_bytes * len(some) // len(batch.messages))

    def _submit(self, header: FrameHeader, messages: list[PeerMessage], size_bytes: int) -> None:
        """Send messages to the replicator, or refuse them if it is full."""
        batch = PeerBatch(self._sender, self._boot, header, messages, size_bytes)
        environment = self._context.node.environment
        feigns_overload = environment.is_buggified and environment.buggify(
            "door_refuses_peers", BUGGIFY_REFUSE_RATE
        )
        if self._trace.hops and not feigns_overload:
            self._trace_reading(messages)
        if feigns_overload or not self._context.replicator.tell(batch):
            self._refuse(messages)

    def _trace_reading(self, messages: Sequence[ToPeer]) -> None:
        """If full tracing is on, record the peer messages about to be passed to an actor."""
        if hops := self._trace.hops:
            took_s = self._context.node.environment.now() - self._began_at
            read_from_peer(hops, self._sender, messages, took_s)

    def _refuse(self, messages: list[PeerMessage]) -> None:
        """Refuse messages because the replicator's mailbox is full.

        Replies from the peer in the same batch are dropped, and this node will request them again.
        """
        boot, code = self._context.node.boot, FailureCode.OVERLOADED
        answers: list[ToPeer] = []
        for message in messages:
            if isinstance(message, ReplicaWrite):
                answers.append(ReplicaWriteReply(message.round_id, boot, [], code))
            elif isinstance(message, ReplicaRead):
                answers.append(ReplicaReadReply(message.round_id, boot, 0, [], [], code))
            elif isinstance(message, RegisterPrepare):
                answers.append(RegisterPromise(message.round_id, boot, [], [], [], code))
            elif isinstance(message, RegisterAccept):
                answers.append(RegisterAccepted(message.round_id, boot, [], code))
        if answers:
            self._context.peers.send(self._sender, Outgoing(self._context.ring.header, answers))


def slices(
    messages: list[PeerMessage], slice_keys: int = SLICE_KEYS
) -> Sequence[list[PeerMessage]]:
    """Split the messages of a large frame into slices of about `slice_keys` keys.

    The replicator handles one slice without a pause; between two slices, other requests get their
    turn.
    """
    runs: list[list[PeerMessage]] = [[]]
    keys = 0
    for message in messages:
        if keys >= slice_keys:
            runs.append([])
            keys = 0
        runs[-1].append(message)
        keys += len(getattr(message, "keys", ())) or 1
    return runs
