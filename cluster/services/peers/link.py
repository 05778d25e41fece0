"""The link to one peer: dials, makes the handshake, and is the only writer of the connection.

Its mailbox is the outbox: every drained batch leaves in as few frames as its bytes allow. The
link's task sends them by `Connection.send`, which is trio-websocket on the real network. Only a
frame of requests or answers is written at once, if the connection is idle. Messages between members
overtake data in the next frame. A lone `OrderedPart` is not gathered with later messages, since its
log has batched the commands already.

The connection carries only frames of this node; a reader waits on it only to notice its end. While
there is no connection, messages are dropped and counted: their senders resend them, or give up at
their deadlines. The same holds for data while the outbox is full, as the peer reads too slowly.

If a reply is overdue, the link checks its connection and replaces a dead one; see `liveness`.

The link dials for ever, with backoff; `peers` decides when it is no longer wanted. A node that
refuses this one does so for a lasting reason, so it is dialled more and more rarely. `peers` gets
the reason of each failure immediately. The log gets one line once the link has failed for a while.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, TypeAlias, assert_never

import attrs

from actors import Behaviour, Context, Outcome, Ref, TraceLog
from cluster.core.backoff import RetryDelays
from cluster.core.messages.channels import Published, PublishedReply
from cluster.core.messages.operations import (
    ReplicaRead,
    ReplicaReadReply,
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
from cluster.core.ring.cluster_ids import Introduction
from cluster.core.storage.promises import AWAITED
from cluster.errors import ClusterError, ConnectionLost, HandshakeRefused, Unauthorized
from cluster.net.compressed_connection import compressed
from cluster.net.dial_causes import DialCause, cause_of
from cluster.net.dialler_handshake import DialledSelfError, DuplicateNodeIdError, OutdatedBootError
from cluster.net.handshake import dial_handshake
from cluster.net.interface import Connection
from cluster.net.tcp.counters import counters_of
from cluster.services.asking import ask
from cluster.services.decisions import StoryEntry
from cluster.services.inboxes import ToPeers
from cluster.services.messages.link import (
    NO_HEADER,
    CheckConnection,
    DialNow,
    GetIntroduction,
    LinkDown,
    LinkFails,
    LinkIsSelf,
    LinkUp,
    NodeIdTaken,
    Outgoing,
    ToLink,
)
from cluster.services.node_context import NodeContext
from cluster.services.peers.liveness import ConnectionCheck, ProgressReporter
from cluster.services.peers.outbox import Outbox
from cluster.services.peers.traffic import Traffic
from cluster.services.timer import AT_ONCE_S, Timer
from cluster.services.vocabulary import Decision
from cluster.wire.codec import Codec
from cluster.wire.credentials import Credential
from cluster.wire.handshake import Hello, Welcome
from cluster.wire.messages import ToPeer

DIAL_TIMEOUT_S: Final = 3.0
REDIAL_FIRST_S: Final = 0.05
REDIAL_MAX_S: Final = 1.0
"""Longest pause before dialling a node that did not answer; `ring_keeper` relies on it."""
REDIAL_REFUSED_MAX_S: Final = 5.0
"""Longest pause before dialling a node that refuses this one. A corrected node without seeds stays
alone for as long, and the doctor goes on naming its old refusal."""
REDIAL_SECRET_MAX_S: Final = 30.0
"""The same for a wrong secret, since each such dial uses up a failed attempt of this address."""
_REDIAL_MAX_S_BY_CAUSE: Final = {
    DialCause.HANDSHAKE: REDIAL_REFUSED_MAX_S,
    DialCause.SECRET: REDIAL_SECRET_MAX_S,
}

TELL_AFTER_S: Final = 5.0
"""How long an address must fail to answer before that is logged: nodes that start together do not
answer each other at first."""

COUNT_EVERY_S: Final = 0.5
"""The shortest time between two readings of the retransmission counter."""

BUGGIFIED_CLOSE_RATE: Final = 0.01
"""Part of the frames after which a link closes, when buggify closes links for no reason."""

BUGGIFIED_REDIAL_S: Final = 1.0
"""Extra pause before dialling, when buggify lets links redial late."""


@attrs.frozen
class LinkOptions:
    """Options that all links of a node share."""

    node: NodeContext
    hello: Hello
    credential: Credential | None
    codec: Codec
    traffic: Traffic
    on_outdated: Callable[[int, str], None]
    """Called when this node has to exit: with its later boot that a peer knows, and a text that
    names the peer. Or with `NO_BOOT` and the reason, if another node keeps the same id."""


@attrs.frozen
class _Dial:
    """It is time to dial."""


@attrs.frozen
class _Connected:
    connection: Connection
    welcome: Welcome


@attrs.frozen
class _Ended:
    outcome: Outcome[None]


@attrs.frozen
class _GoOn:
    """There is more to write."""


_GO_ON: Final = _GoOn()
_WITH_RECORDS: Final = (ReplicaWrite, RegisterAccept, ReplicaReadReply, RegisterPromise)
_REQUESTS_AND_ANSWERS: Final = frozenset(_WITH_RECORDS) | {
    ReplicaWriteReply, ReplicaRead, RegisterPrepare, RegisterAccepted, OrderedPart, Published,
    PublishedReply,
}  # fmt: skip


def _are_requests_or_answers(messages: Sequence[ToPeer]) -> bool:
    """Whether all messages are of the kinds that clients wait for; hints and repairs are not."""
    for each in messages:
        if type(each) not in _REQUESTS_AND_ANSWERS:
            return False
        if type(each) is ReplicaWrite and each.origin not in AWAITED:
            return False
    return True


def weigh(message: object) -> int:
    """Return how many bytes a message holds while it waits for its link; small ones count as 0."""
    if type(message) is OrderedPart:
        return len(message.data)
    if not isinstance(message, Outgoing):
        return 0
    total = 0
    for each in message.messages:
        if isinstance(each, _WITH_RECORDS):
            total += sum(map(len, filter(None, each.records)))
        elif type(each) is OrderedPart:
            total += len(each.data)
        elif type(each) is Published:
            total += sum(map(len, each.contents))
    return total


class _Retransmissions:
    """Traces the segments that TCP has retransmitted on a connection since the last call."""

    def __init__(self, connection: Connection, trace: TraceLog, peer: str) -> None:
        self._connection: Final = connection
        self._trace: Final = trace
        self._peer: Final = peer
        self._count = 0
        self._counted_at = trace.clock()

    def __call__(self) -> None:
        trace = self._trace
        now = trace.clock()
        if now < self._counted_at + COUNT_EVERY_S:
            return
        count = counters_of(self._connection).retransmissions
        if count > self._count:
            trace.add(
                "note", f"/{trace.node}", "Retransmits", outcome=self._peer,
                took=now - self._counted_at, bytes=count - self._count,
            )  # fmt: skip
        self._count, self._counted_at = count, now


LinkMessage: TypeAlias = ToLink | _Dial | _Connected | _Ended | _GoOn
_Context: TypeAlias = Context[LinkMessage]


class Link(Behaviour[LinkMessage]):
    """The actor that dials one peer, and writes to that connection; see the module."""

    never_waits = True

    def __init__(self, address: str, peers: Ref[ToPeers], options: LinkOptions) -> None:
        self._address: Final = address
        self._peers: Final = peers
        self._options: Final = options
        self._is_buggified: Final = options.node.environment.is_buggified
        self._connection: Connection | None = None
        self._backoffs: Final[dict[float, RetryDelays]] = {}
        """The delays since the last connection, by the longest pause for their kind of failure."""
        self._reason = ""
        """Why the link fails; empty while it is up."""
        self._failing_since = 0.0
        self._is_failure_logged = False
        """Whether it is logged that the link fails."""
        self._is_refusal_told = False
        """Whether a refusal was announced since the link was last up."""
        self._dial_timer: Final = Timer(_Dial())
        self._dialled_at = 0.0
        self._check: ConnectionCheck | None = None
        self._trace_retransmissions: Callable[[], None] = lambda: None
        self._is_dialling_or_up = False
        self._outbox = Outbox(options.codec, options.traffic, self._tell_dropped)

    async def started(self, ctx: _Context) -> None:
        """Dial at once; a connection of an earlier incarnation ended with it."""
        if ctx.incarnation > 1:
            self._tell_peers(LinkDown(self._address, "the link crashed"))
        self._dial_timer.restart(ctx, AT_ONCE_S)

    def receive(self, ctx: _Context, message: LinkMessage) -> None:
        """Encode messages that are to be sent, or follow the connection."""
        match message:
            case OrderedPart():
                connection = self._connection
                if connection is None or not self._outbox.write_alone(connection, message):
                    self.receive(ctx, Outgoing(NO_HEADER, [message]))
            case Outgoing():
                if self._connection is None:
                    self._options.traffic.dropped.value += len(message.messages)
                    return
                if self._outbox.is_full and not message.urgent:
                    self._options.traffic.overflowed.value += len(message.messages)
                    return
                self._outbox.put(
                    message.header,
                    self._without_repeats(message.messages)
                    if message.has_parts
                    else message.messages,
                    ctx.now(),
                    urgent=message.urgent,
                    heartbeat=message.heartbeat,
                    at_once=_are_requests_or_answers(message.messages),
                )
            case _Dial():
                self._is_dialling_or_up = True
                self._dialled_at = ctx.now()
                ctx.start_task(self._converse, ctx, then=_Ended, name="converse")
            case DialNow():
                if not self._is_dialling_or_up:
                    self._dial_timer.restart(ctx, AT_ONCE_S)
            case CheckConnection():
                if self._check is not None:
                    self._check.start(ctx.start_task)
            case _Connected():
                self._on_connected(ctx, message)
            case _Ended():
                self._on_ended(ctx, message)
            case _GoOn():
                pass  # `settled` writes the next slice
            case _:
                assert_never(message)

    def write_part(self, own: Ref[LinkMessage], part: OrderedPart) -> bool:
        """See `PartWriter`. It runs in the caller's task, and has the effect of a message."""
        connection = self._connection
        if connection is None or not (own.is_idle() and self._outbox.write_alone(connection, part)):
            return False
        if connection.has_unsent or self._is_buggified:  # `settled` has something to do
            own.hand_over(_GO_ON, is_control=True)
        return True

    def _without_repeats(self, messages: Sequence[ToPeer]) -> list[OrderedPart]:
        """Leave out large messages whose last copy still waits: copies would pile up for ever."""
        parts = [each for each in messages if isinstance(each, OrderedPart)]
        assert len(parts) == len(messages), "parts are sent without other messages"
        last_parts = (each for each in parts if 0 < each.index == each.count - 1)
        repeats = {(each.database, each.checksum) for each in last_parts if self._outbox.has(each)}
        return [each for each in parts if (each.database, each.checksum) not in repeats]

    def _tell_dropped(self, message: ToPeer, error: ValueError) -> None:
        name = type(message).__name__
        self._options.node.log(
            "error", f"a {name} for {self._address} is dropped: {error}", peer=self._address
        )

    def settled(self, ctx: _Context) -> Awaitable[None] | None:
        """Write waiting messages, those between members first; immediately, if possible."""
        connection = self._connection
        if connection is None:
            self._outbox.clear()
            return None
        environment = self._options.node.environment
        if environment.is_buggified:
            if environment.buggify("link_closes_after_frame", BUGGIFIED_CLOSE_RATE):
                return self._write_and_close(connection)
            if environment.buggify("link_one_message_per_frame"):
                return self._outbox.write(connection, one_by_one=True)
        return None if self._outbox.write_now(connection) else self._write_slice(ctx, connection)

    async def _write_slice(self, ctx: _Context, connection: Connection) -> None:
        """Write one slice, then process new mail before the next slice."""
        self._trace_retransmissions()  # probes come this way, so it happens every few seconds
        await self._outbox.write_slice(connection)
        if self._outbox:
            ctx.ref.tell_control(_GO_ON)

    async def _write_and_close(self, connection: Connection) -> None:
        await self._outbox.write(connection)
        await connection.aclose("closed by fault injection")

    # ------------------------------------------------------------------ the connection

    async def _converse(self, ctx: _Context) -> None:
        """Hold a connection. If the peer names another node with this id, ask that node, too."""
        try:
            await self._hold(ctx)
        except DuplicateNodeIdError as refusal:
            if refusal.namesake:
                await self._ask_duplicate(refusal)
            raise

    async def _ask_duplicate(self, refusal: DuplicateNodeIdError) -> None:
        """Ask the other node with this id which of the two has to exit.

        This also tells it that this node exists.

        Raises:
            HandshakeRefused: the other node is running; `DuplicateNodeIdError` with `taken` if it
                keeps the id.
        """
        options = self._options
        dial = options.node.environment.transport.dial
        try:
            async with dial(refusal.namesake, timeout_s=DIAL_TIMEOUT_S) as connection:
                await self._greet(connection, Introduction(is_to_seed=True))  # as a peer names it
        except DialledSelfError:
            return  # the peer gave this node's own address: its refusal stands
        except HandshakeRefused as answer:
            raise answer from refusal
        except ClusterError:
            return  # the other node has exited

    async def _greet(self, connection: Connection, introduction: Introduction) -> Welcome:
        options = self._options
        hello = options.hello.introduced(introduction)
        return await dial_handshake(
            connection, hello, options.codec, DIAL_TIMEOUT_S, options.credential
        )

    async def _hold(self, ctx: _Context) -> None:
        """Dial, make the handshake, and wait for the end of the connection, which raises."""
        options = self._options
        transport = options.node.environment.transport
        async with transport.dial(self._address, timeout_s=DIAL_TIMEOUT_S) as connection:
            question = GetIntroduction(self._address)
            introduction = await ask(options.node.refs.peers, question, DIAL_TIMEOUT_S)
            sent_at = options.node.environment.now()
            welcome = await self._greet(connection, introduction)
            options.node.environment.on_reading(welcome.node_id, welcome.wall_ms, sent_at)
            self._trace_retransmissions = _Retransmissions(
                connection, options.node.trace, welcome.node_id
            )
            limit = options.codec.limits.frame_bytes_max
            carrier = compressed(connection, welcome.compression, limit)
            ctx.ref.tell_control(_Connected(carrier, welcome))
            await self._watch(connection, welcome.node_id, introduction)

    async def _watch(self, connection: Connection, peer: str, introduction: Introduction) -> None:
        """Wait until a connection ends or turns out to be dead; raises `ConnectionLost`."""
        node = self._options.node
        trial = partial(self._try_new_connection, introduction)
        check = self._check = ConnectionCheck(connection, ProgressReporter(node, peer), trial)
        try:
            with check.while_alive:
                while True:
                    await connection.receive()
                    text = f"{self._address} sent a frame on our link: ignored"
                    node.log("warning", text, peer=self._address)
        finally:
            check.stop()
            self._check = None
        self._options.traffic.replaced.value += 1
        reason = f"the connection to {self._address} is silent, although a new one works"
        connection.abort(reason)
        raise ConnectionLost(reason)

    async def _try_new_connection(self, introduction: Introduction) -> float | None:
        """Open and close a trial connection; see `liveness.Trial`."""
        environment = self._options.node.environment
        try:
            async with environment.transport.dial(self._address, timeout_s=DIAL_TIMEOUT_S) as trial:
                began = environment.now()
                with suppress(HandshakeRefused):  # a refusal has crossed the network, too
                    await self._greet(trial, introduction)
                return environment.now() - began
        except ClusterError:
            return None
        except Exception as error:  # noqa: BLE001 - see `_on_unforeseen_error`
            text = f"cannot connect to {self._address}: {type(error).__name__}: {error}"
            self._options.node.log("error", text, peer=self._address)
            return None

    def _on_connected(self, ctx: _Context, message: _Connected) -> None:
        self._backoffs.clear()
        text = f"{self._address} answers, and accepts this node"
        if self._is_refusal_told:
            self._announce(ctx, "info", text, Decision.HANDSHAKE_DONE)
        elif self._is_failure_logged:
            self._options.node.log("info", text, peer=self._address)
        self._reason = ""
        self._is_failure_logged = self._is_refusal_told = False
        self._connection = message.connection
        welcome = message.welcome
        self._outbox = Outbox(
            self._codec_for(welcome),
            self._options.traffic,
            self._tell_dropped,
            peer=welcome.node_id,
        )
        details = tuple(welcome.roots), welcome.runs_detector, partial(self.write_part, ctx.ref)
        self._tell_peers(LinkUp(self._address, ctx.ref, welcome.node_id, welcome.boot, *details))

    def _codec_for(self, peer: Welcome) -> Codec:
        """Return a codec within the peer's limit: for a larger frame, it would close the link."""
        codec = self._options.codec
        if peer.frame_max >= codec.limits.frame_bytes_max:
            return codec
        text = (
            f"{peer.node_id} accepts frames of at most {peer.frame_max} bytes, so larger messages "
            "are not sent to it: give all nodes the same --value-max and --frame-max"
        )
        self._options.node.log("warning", text, peer=self._address)
        return Codec(codec.name, attrs.evolve(codec.limits, frame_bytes_max=peer.frame_max))

    def _tell_peers(
        self, message: LinkUp | LinkDown | LinkFails | LinkIsSelf | NodeIdTaken
    ) -> None:
        """Send a notice on the control lane: there are few, and none may be lost."""
        self._peers.tell_control(message)

    def _announce(self, ctx: _Context, level: str, text: str, what: Decision) -> None:
        node, peer = self._options.node, self._address
        decision = StoryEntry(what, [peer])
        node.announce(ctx, level, text, decision, kind="link", peer=peer, subject=node.node_id)

    def _on_ended(self, ctx: _Context, message: _Ended) -> None:
        """Report why a dial or connection has ended; dial again unless it led to this node."""
        error = message.outcome.error
        was_up, self._connection = self._connection is not None, None
        self._is_dialling_or_up = False
        self._outbox.clear()
        if isinstance(error, DialledSelfError):
            self._tell_peers(LinkIsSelf(self._address))
            return
        reason = str(error)
        if error is not None and not isinstance(error, ClusterError):
            reason = self._on_unforeseen_error(ctx, error)
        if was_up:
            self._tell_peers(LinkDown(self._address, reason))
        cause = self._cause_of(error)
        if isinstance(error, DuplicateNodeIdError):
            self._on_duplicate_id(error)
        self._note(ctx, reason, cause)
        self._dial_later(ctx, cause)

    def _cause_of(self, error: BaseException | None) -> DialCause:
        if isinstance(error, Unauthorized) and self._options.credential is not None:
            return DialCause.SECRET
        return cause_of(error)

    def _on_unforeseen_error(self, ctx: _Context, error: Exception) -> str:
        """Log an unforeseen error once, and return its text.

        An error of the resolver or a lack of threads must not end the node.
        """
        reason = f"cannot connect to {self._address}: {type(error).__name__}: {error}"
        if not self._is_failure_logged:
            self._is_failure_logged = True
            self._announce(ctx, "error", reason, Decision.DIAL_ERROR)
        return reason

    def _on_duplicate_id(self, error: DuplicateNodeIdError) -> None:
        if error.taken:
            is_outdated = isinstance(error.__cause__, OutdatedBootError)
            self._tell_peers(NodeIdTaken(str(error), is_outdated))
        elif isinstance(error, OutdatedBootError):
            self._options.on_outdated(error.known_boot, str(error))

    def _dial_later(self, ctx: _Context, cause: DialCause) -> None:
        max_s = _REDIAL_MAX_S_BY_CAUSE.get(cause, REDIAL_MAX_S)
        if max_s not in self._backoffs:
            self._backoffs[max_s] = RetryDelays(REDIAL_FIRST_S, max_s, ctx.rng)
        delay_s = self._backoffs[max_s].next_delay()
        if cause is DialCause.NO_ANSWER:  # the timeout has been a pause already
            delay_s = max(AT_ONCE_S, self._dialled_at + delay_s - ctx.now())
        if self._options.node.environment.buggify("link_redials_late"):
            delay_s += BUGGIFIED_REDIAL_S
        self._dial_timer.restart(ctx, delay_s)

    def _note(self, ctx: _Context, reason: str, cause: DialCause) -> None:
        """Send `peers` the reason of a failure, and log it once.

        A refusal is announced immediately, also after a silence, since it will not end by itself.
        """
        if not self._reason:
            self._failing_since = ctx.now()
        if reason != self._reason:
            self._reason = reason
            self._tell_peers(LinkFails(self._address, reason, cause))
        if cause.is_refusal and not self._is_refusal_told:
            self._is_failure_logged = self._is_refusal_told = True
            self._announce(ctx, "warning", reason, Decision.HANDSHAKE_FAILED)
        elif not self._is_failure_logged and ctx.now() - self._failing_since >= TELL_AFTER_S:
            self._is_failure_logged = True
            text = f"no node answers at {self._address}: {reason}; this node keeps trying"
            self._options.node.log("warning", text, peer=self._address)
