"""Connection handling for the client's state machine, shared by all drivers.

`ClientConnections` opens websockets, performs the handshake, and converts between frames and
messages. A driver passes it socket events, and provides `Sockets` to dial, send and close. Nothing
here blocks, and only one thread at a time may call it.
"""

import random
from collections.abc import Callable, Sequence
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeAlias

from cluster.client.drivers import host
from cluster.client.drivers.access import ClientAccess
from cluster.client.drivers.framing import WholeFrames, frames_of
from cluster.client.drivers.limits import (
    DIAL_TIMEOUT_S,
    FRAME_BYTES_MAX,
    HANDSHAKE_TIMEOUT_S,
    SESSION_ID_BITS,
)
from cluster.client.machine.core import ClientCore
from cluster.client.machine.in_flight.explain import no_node
from cluster.client.machine.links import FIRST_DIAL, NotAccepted
from cluster.client.machine.operation import BatchOperation
from cluster.client.machine.output import Flush
from cluster.core.membership.tickets import TICKET_BYTES, OwnTickets, SentTickets
from cluster.errors import HandshakeRefused, ProtocolError, Unauthorized
from cluster.net.close_codes import CLOSE_NORMAL, CLOSE_PROTOCOL_ERROR
from cluster.net.dialler_handshake import TOKEN_UNCHECKED, DiallerHandshake
from cluster.net.signs import Sign
from cluster.net.websocket.dialled_opening import ClientWebSocket
from cluster.wire.client_messages import FrameHeader
from cluster.wire.codec import SAME_MOMENT_S, Codec, CodecName
from cluster.wire.formats.limits import FrameLimits, offered
from cluster.wire.handshake import client_hello

if TYPE_CHECKING:
    from cluster.wire.formats.frame_compression import FrameCompressor

SESSION_COPIED: Final = (
    "a copy of this process, such as one restored from a memory snapshot, has used the same "
    "session; this client is starting a new one"
)
NEW_CLUSTER: Final = (
    "the cluster of this client does not answer, and its seed %s leads to one that was "
    "bootstrapped again or has moved: the client uses that one from now on"
)

_Encoded: TypeAlias = tuple[Any, FrameHeader, float, int, list[bytes]]
"""A cached encoding: the message, its header, when it was encoded, its ticket and its frames."""


def _warn_of_new_home(seed: str) -> None:
    import logging  # noqa: PLC0415 - rarely needed, and slow to load

    logging.getLogger("cluster.client").warning(NEW_CLUSTER, seed)


class Sockets(Protocol):
    """The socket operations that a driver provides to `ClientConnections`.

    They must neither block nor call back into `ClientConnections` before they return.
    """

    def dial(self, address: str) -> WholeFrames | None:
        """Start connecting, and report the result later through `opened` or `lost`.

        Return None for a raw byte stream, on which the client must run the websocket protocol.
        """

    def send(self, address: str, data: bytes | bytearray) -> bool:
        """Send or buffer all data. False means to pause until `ClientConnections.writable`."""

    def hang_up(self, address: str) -> None:
        """Close a connection or stop dialling. Buffered data may be lost. No more events follow."""

    def complete(self, operation: BatchOperation) -> None:
        """Wake the caller of a completed operation."""


class _Channel:
    """The state of one connection, from dialling until it closes."""

    __slots__ = (
        "codec",
        "compressor",
        "give_up_at",
        "handshake",
        "has_shaken_hands",
        "is_full",
        "tickets",
        "websocket",
    )  # fmt: skip

    def __init__(
        self,
        websocket: ClientWebSocket | WholeFrames,
        codec: Codec,
        give_up_at: float,
    ) -> None:
        self.websocket = websocket
        self.codec = codec
        self.handshake: DiallerHandshake | None = None
        """None until the client has sent its `Hello`."""
        self.give_up_at = give_up_at
        """The deadline of the current step: dialling, or the handshake."""
        self.tickets = SentTickets()
        """After the handshake, these include the tickets of earlier connections to the node."""
        self.has_shaken_hands = False
        self.compressor: FrameCompressor | None = None
        """The frame compressor, or None unless both sides support compression."""
        self.is_full = False
        """Whether the socket's send buffer is full."""


class ClientConnections:
    """One client's session with a cluster.

    Args:
        seeds: addresses to dial first.
        codec: the frame format.
        rng: randomness for jitter and masks.
        now: returns the client's clock, in seconds.
        sockets: the driver's sockets.
        access: how the client encrypts connections and identifies itself.
        entropy: returns unpredictable bytes.
        transport_name: the class name of the transport plug-in, if any, for error messages.
        options: further arguments for `ClientCore`.

    Attributes:
        has_answered: whether any node has completed the handshake.
        dialled_at: the time of the latest connection attempt.
    """

    def __init__(
        self,
        seeds: Sequence[str],
        codec: CodecName,
        rng: random.Random,
        now: Callable[[], float],
        sockets: Sockets,
        access: ClientAccess,
        entropy: Callable[[int], bytes] = host.entropy,
        transport_name: str = "",
        **options: Any,
    ) -> None:
        self._way: Final = f" by {transport_name}" if transport_name else ""
        self._entropy: Final = entropy
        self._unique: Final = host.UniqueRandom(entropy)
        session_id = self._unique.getrandbits(SESSION_ID_BITS)
        options = {"direct": access.direct, "session_id": session_id} | options
        self.core: Final = ClientCore(seeds, rng, now(), on_new_home=_warn_of_new_home, **options)
        self.has_answered = False
        self.dialled_at = -inf
        self.actions: Final = self.core.actions
        """The core's pending actions, including the time at which `tick` is due."""
        self._codec_name: CodecName = codec
        self._handshake_codec: Final = Codec(codec)
        self._codec = self._handshake_codec
        """Shared by nodes with the same limits, so that a common message is encoded once."""
        self._compressor: FrameCompressor | None = None
        """Shared by nodes with the same limits, because each compressor takes a megabyte."""
        self._rng = rng
        self._now: Final = now
        self._sockets: Final = sockets
        self._access: Final = access
        self._last: _Encoded | None = None
        """The last message that was sent in a frame of its own."""
        self._credential = access.credential(entropy)
        self._channels: dict[str, _Channel] = {}
        self._tickets: Final = OwnTickets()
        self._unrefused = set(seeds)
        """The seeds that have not refused the handshake."""
        self._give_up_at = inf
        """The earliest deadline of any connection attempt."""

    # ---------------------------------------------------------------- startup and shutdown

    @property
    def is_refused(self) -> bool:
        """Whether every seed has refused this client, so that waiting is useless."""
        return not self._unrefused

    def is_decided(self, *, required: bool) -> bool:
        """Return whether to stop waiting for the first node; see `check_answered`.

        Args:
            required: whether to keep waiting even if no node is reachable.
        """
        return self.has_answered or self.is_refused or (not required and self.core.all_away)

    def check_answered(self, timeout_s: float) -> None:
        """Check that a node has answered within the timeout.

        Raises:
            Unavailable: no node has answered. The message gives the reason for each address.
            Unauthorized: instead of `Unavailable`, if a node has rejected the credentials.
        """
        if self.has_answered:
            return
        for address in self._channels:
            self.core.explain_wait(address, self._why_late(address, FIRST_DIAL))
        raise no_node(self.core.failures(), None if self.is_refused else timeout_s)

    @property
    def is_opening(self) -> bool:
        """Whether a connection attempt is in progress."""
        return any(not channel.has_shaken_hands for channel in self._channels.values())

    def close(self, reason: str) -> None:
        """Fail all operations in flight, and close all connections."""
        self.core.close(reason)
        for watched, _ in self.core.feed.watches() if self.core.feed else ():
            watched.event.set()
        *_, completed = self.actions.take()
        if completed:
            self.core.calls.completed(completed, self._now())
        for operation in completed:
            self._sockets.complete(operation)
        if self.core.calls.pending:
            self._report(self._now(), is_last=True)
        for address, channel in self._channels.items():
            self._hang_up(address, channel, CLOSE_NORMAL, reason="")
        self._channels = {}

    # ---------------------------------------------------------------- events

    def opened(self, address: str) -> None:
        """Handle a new connection: start the websocket."""
        channel = self._channels[address]
        channel.give_up_at = self._now() + HANDSHAKE_TIMEOUT_S
        self._give_up_by(channel.give_up_at)
        if channel.websocket.is_open:
            self._greet(address, channel, self._now())
        else:
            self._send_control_frames(address, channel)

    def received(self, address: str, data: bytes) -> bool:
        """Handle received bytes.

        Returns:
            Whether requests were held back until this answer. If so, call `send_held_back`, ideally
            after the callers that were just answered have had a chance to add more requests.
        """
        channel = self._channels[address]
        websocket, now, core = channel.websocket, self._now(), self.core
        was_open, has_waited, why_broken = websocket.is_open, False, ""
        for frame in websocket.receive(data):
            try:
                if channel.has_shaken_hands:
                    channel.tickets.trim()
                    compressor = channel.compressor
                    whole = frame if compressor is None else compressor.decompress(frame)
                    content = channel.codec.decode(whole, now)
                    has_waited |= core.received(
                        address, content.header, content.messages, now, content.trailer
                    )
                else:
                    self._welcomed(address, channel, frame, now)
            except (ProtocolError, HandshakeRefused) as error:
                if isinstance(error, HandshakeRefused):
                    self._unrefused.discard(address)
                why_broken = NotAccepted(error) if isinstance(error, Unauthorized) else str(error)
                break
        if websocket.outgoing:
            self._send_control_frames(address, channel)
        if websocket.is_open and not was_open:
            self._greet(address, channel, now)
        if why_broken:
            self._end(address, why_broken, CLOSE_PROTOCOL_ERROR)
        elif websocket.ended:
            self._end(address, f"connection to {address} ended: {websocket.ended}")
        if self.actions.dirty:
            self.carry_out()
        return has_waited

    def send_held_back(self, address: str) -> None:
        """Send the requests that were held back until this node answered."""
        if address in self._channels:
            self.core.send_now(address)
            self.carry_out()

    def writable(self, address: str) -> None:
        """Resume sending, because the socket accepts data again."""
        channel = self._channels[address]
        channel.is_full = False
        self._flush(address)
        self.carry_out()

    def lost(self, address: str, reason: str) -> None:
        """Handle a closed connection or a failed connection attempt."""
        if self._channels.pop(address, None) is not None:
            self.core.disconnected(address, reason, self._now())
            self.carry_out()

    def tick(self) -> None:
        """Run the timers that are due."""
        now = self._now()
        if now >= self._give_up_at:
            self._end_late_attempts(now)
        self.core.tick(now)
        self.actions.wake_by(self._give_up_at)
        self.carry_out()
        if (calls := self.core.calls).due_at < inf:
            if now >= calls.due_at:
                self._report(now)
            self.actions.wake_by(calls.due_at)

    def carry_out(self) -> None:
        """Perform the core's pending actions. Call this after every event."""
        actions, sockets = self.actions, self._sockets
        while actions.dirty:
            actions.dirty = False
            if actions.completed:
                completed, actions.completed = actions.completed, []
                self.core.calls.completed(completed, self._now())
                for operation in completed:
                    sockets.complete(operation)
            if actions.closes:
                closes, actions.closes = actions.closes, []
                for address, reason in closes:
                    self._end(address, reason)
            if actions.dials:
                dials, actions.dials = actions.dials, []
                for address in dials:
                    self._dial(address)
            if actions.flushes:
                flushes, actions.flushes = actions.flushes, []
                for address in flushes:
                    self._flush(address)

    # ---------------------------------------------------------------- internals

    def _report(self, now: float, *, is_last: bool = False) -> None:
        """Report finished calls to a node."""
        found = self.core.reports(now, is_last=is_last)
        if found is None:
            return
        address, flush = found
        if channel := self._channels.get(address):
            for data in self._framed(channel, flush, now):
                if not self._sockets.send(address, data):
                    channel.is_full = True

    def _dial(self, address: str) -> None:
        websocket = self._sockets.dial(address) or ClientWebSocket(
            address, self._rng, FRAME_BYTES_MAX
        )
        websocket.on_sign = partial(self._on_sign, address)
        self.dialled_at = now = self._now()
        give_up_at = now + DIAL_TIMEOUT_S
        self._channels[address] = _Channel(websocket, self._handshake_codec, give_up_at)
        self._give_up_by(give_up_at)

    def _on_sign(self, address: str, sign: Sign) -> None:
        if sign is Sign.PROGRESS and address in self._channels:
            self.core.progressed(address, self._now())

    def _greet(self, address: str, channel: _Channel, now: float) -> None:
        """Send the `Hello`, with a new session id unless another connection uses the current one.

        This process may be one of several restored from the same memory snapshot. If they shared a
        session id, nodes would answer one copy's write with the outcome of another's.
        """
        if all(each.handshake is None for each in self._channels.values()):
            self.core.renew_session(self._unique.getrandbits(SESSION_ID_BITS))
        hello = client_hello(self.core.session_id, compression=offered())
        channel.handshake = DiallerHandshake(hello, channel.codec, address, self._credential)
        self._send(address, channel, channel.handshake.begin(now))

    def _give_up_by(self, when: float) -> None:
        """Schedule a check for timed-out connection attempts, no later than `when`."""
        self._give_up_at = min(self._give_up_at, when)
        self.actions.wake_by(when)

    def _end_late_attempts(self, now: float) -> None:
        late = {
            address: channel.give_up_at
            for address, channel in self._channels.items()
            if not channel.has_shaken_hands and channel.give_up_at <= now
        }
        for address, at in late.items():  # backdated, so that the next attempt is not delayed
            why = self._why_late(address, "no answer in time")
            self._end(address, f"cannot connect to {why}", at=at)
        opening = (each for each in self._channels.values() if not each.has_shaken_hands)
        self._give_up_at = min((channel.give_up_at for channel in opening), default=inf)

    def _why_late(self, address: str, silence: str) -> str:
        """Describe a stuck connection attempt: its address, transport plug-in and current step."""
        handshake = self._channels[address].handshake
        has_sent_token = handshake is not None and handshake.has_sent_token
        return f"{address}{self._way}: {TOKEN_UNCHECKED if has_sent_token else silence}"

    def _welcomed(self, address: str, channel: _Channel, frame: bytes, now: float) -> None:
        """Handle the answer to the client's `Hello`, or to its proof of identity."""
        if channel.handshake is None:
            raise ProtocolError(f"{address} sent a frame before the client's Hello")
        welcome = channel.handshake.answered(frame, now)
        if isinstance(welcome, bytes):
            self._send(address, channel, welcome)
            return
        tickets = self._tickets.resume(welcome.node_id, welcome.ticket_before)
        if tickets is None:
            self.core.end_session(SESSION_COPIED)
            return
        channel.tickets = tickets
        limits = FrameLimits(frame_bytes_max=min(welcome.frame_max, FRAME_BYTES_MAX))
        if self._codec.limits != limits:
            self._codec, self._compressor = Codec(self._codec_name, limits), None
        channel.codec = self._codec
        if welcome.compression:
            from cluster.wire.formats.frame_compression import FrameCompressor  # noqa: PLC0415 - most clusters do without

            channel.compressor = self._compressor = self._compressor or FrameCompressor(
                limits.frame_bytes_max
            )
        channel.has_shaken_hands = self.has_answered = True
        self.core.connected(address, welcome, now)

    def _flush(self, address: str) -> None:
        """Send the waiting messages, until there are none or the socket is full."""
        channel, core = self._channels.get(address), self.core
        while channel is not None and not channel.is_full:
            now = self._now()
            flush = core.flush(address, now)
            if flush is None:
                return
            for data in self._framed(channel, flush, now):
                if not self._sockets.send(address, data):
                    channel.is_full = True
            if not flush.has_more:
                return

    def _framed(self, channel: _Channel, flush: Flush, now: float) -> list[bytes]:
        """Return the websocket frames for the messages of a flush.

        Several owners often get the same message at the same time, so the last encoding is reused.
        """
        messages, compressor = flush.messages, channel.compressor
        is_alone = len(messages) == 1 and compressor is None
        if is_alone and self._last is not None:
            message, header, at, ticket, same = self._last
            if message is messages[0] and header is flush.header and now - at < SAME_MOMENT_S:
                channel.tickets.add(ticket)
                return same
        ticket = int.from_bytes(self._entropy(TICKET_BYTES))
        channel.tickets.add(ticket)
        frames = frames_of(self.core, flush, channel.codec, now, ticket)
        if compressor is not None:
            frames = list(map(compressor.compress, frames))
        framed = list(map(channel.websocket.framed, frames))
        if is_alone:
            self._last = messages[0], flush.header, now, ticket, framed
        return framed

    def _send(self, address: str, channel: _Channel, frame: bytes) -> None:
        """Send a handshake frame."""
        if not self._sockets.send(address, channel.websocket.framed(frame)):
            channel.is_full = True

    def _send_control_frames(self, address: str, channel: _Channel) -> None:
        """Send websocket control frames, such as pongs."""
        data, channel.websocket.outgoing = channel.websocket.outgoing, bytearray()
        if not self._sockets.send(address, data):
            channel.is_full = True

    def _end(
        self, address: str, reason: str, code: int = CLOSE_NORMAL, at: float | None = None
    ) -> None:
        """Close a connection, and report that to the core."""
        channel = self._channels.pop(address, None)
        if channel is not None:
            self._hang_up(address, channel, code, reason)
            self.core.disconnected(address, reason, self._now() if at is None else at)

    def _hang_up(self, address: str, channel: _Channel, code: int, reason: str) -> None:
        channel.websocket.close(code, reason)
        if channel.websocket.outgoing and channel.websocket.is_open:
            self._send_control_frames(address, channel)
        self._sockets.hang_up(address)
