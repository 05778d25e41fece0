"""The encoded messages that wait for one connection; they leave in as few frames as possible.

Two lanes: messages between members overtake data in the next frame. A connection that takes no
bytes for long ends by itself (`net.interface.SEND_TIMEOUT_S`), so writing needs no deadline here.
"""

import math
from collections.abc import Callable, Sequence
from typing import Any, Final

from cluster.core.messages.ordered import OrderedPart
from cluster.errors import ConnectionLost
from cluster.net.interface import Connection
from cluster.services.peers.traffic import Traffic
from cluster.wire import lone_parts
from cluster.wire.client_messages import FrameHeader
from cluster.wire.codec import Codec

GATHER_S: Final = 0.0003
"""Within this time after a frame that was written immediately, the next messages are collected for
one turn of the event loop: under load, a few full frames are worth more than an early one."""

SLICE_BYTES: Final = 256 * 1024
"""Bytes that are written before new urgent messages are considered; a larger message leaves
alone."""

BACKLOG_BYTES_MAX: Final = 64 << 20
"""An outbox is full if this much is left after a slice."""


class Outbox:
    """Encoded messages for one connection; one task writes them.

    Attributes:
        is_full: whether the last slice has left so much that only urgent messages should be added.
    """

    def __init__(
        self,
        codec: Codec,
        traffic: Traffic,
        instead: Callable[[Any, ValueError], Any],
        trailer: Callable[[], int] = int,
        peer: str = "",
    ) -> None:
        """Start empty.

        Args:
            codec: encodes messages.
            traffic: counts frames, bytes and messages.
            instead: called with each message that cannot be encoded, and the error. It returns a
                message to send in its place, or None. Such a message must not take the connection
                down with it.
            trailer: returns the trailer of the next frame; by default 0, which stands for none.
            peer: id of the receiving node; empty for a client.
        """
        self.is_full = False
        self._trailer: Final = trailer
        self._instead: Final = instead
        self._codec: Final = codec
        self._encode: Final = codec.encode_message
        self._traffic: Final = traffic
        self._peer_bytes: Final = traffic.peer_bytes.labels(peer, "out") if peer else None
        self._header = FrameHeader(clock=0, epoch=0, digest=0)
        self._urgent: list[bytes] = []
        self._parts: list[bytes] = []
        self._earlier: list[tuple[FrameHeader, list[bytes]]] = []
        """Messages that were sent under earlier rings than the header's; they must not leave under
        a later one."""
        self.put_count = 0
        """How many messages were put in so far."""
        self._put_at = 0.0
        self._wrote_at = -math.inf
        self._has_data = False
        """Whether any waiting message is not from the failure detector; only for counting."""
        self._at_once = True
        """Whether all waiting messages may leave by `Connection.send_now`."""

    def __bool__(self) -> bool:
        return bool(self._parts or self._urgent or self._earlier)

    def put(
        self,
        header: FrameHeader,
        messages: Sequence[Any],
        now: float,
        *,
        urgent: bool = False,
        heartbeat: bool = False,
        at_once: bool = True,
    ) -> None:
        """Encode messages; their frame names their ring and the last clock reading.

        Without `at_once` they leave by `Connection.send`, as do the messages that wait with them.
        """
        self._at_once = at_once and (self._at_once or not self)
        if header.clock and header.digest == self._header.digest:
            self._header = header
        else:
            self._name(header)
        self._put_at = now
        self.put_count += len(messages)
        self._has_data = self._has_data or not heartbeat
        lane, encode = self._urgent if urgent else self._parts, self._encode
        for message in messages:
            try:
                lane.append(encode(message, now))
            except ValueError as error:
                self._traffic.dropped.value += 1
                substitute = self._instead(message, error)
                if substitute is not None:
                    lane.append(encode(substitute, now))

    def _name(self, header: FrameHeader) -> None:
        """Use this header for the next frame.

        Only the replicator reads the clock (other senders have 0 there), and it may write nothing
        for long after the ring has changed. So a later ring is taken over from any sender.
        """
        before = self._header
        if not header.clock:
            if header.epoch <= before.epoch:
                return
            header = FrameHeader(before.clock, header.epoch, header.digest)
        if header.digest != before.digest and self._parts:
            self._earlier.append((before, self._parts))
            self._parts = []
        self._header = header

    def has(self, message: Any) -> bool:
        """Whether an equal message waits. It must have no deadline, and fit into a frame."""
        part = self._encode(message, self._put_at)
        return part in self._parts or any(part in parts for _, parts in self._earlier)

    def clear(self) -> None:
        """Drop and count all waiting messages: there is no connection to send them by."""
        earlier = sum(len(parts) for _, parts in self._earlier)
        self._traffic.dropped.value += len(self._urgent) + len(self._parts) + earlier
        self._urgent, self._parts, self._earlier, self._has_data = [], [], [], False
        self.is_full = False

    def write_now(self, connection: Connection, *, gathers: bool = True) -> bool:
        """Send all waiting messages in one frame, if none of them has to wait.

        Args:
            connection: the connection to write to.
            gathers: whether more messages may follow soon, so that a frame right after another one
                waits.

        Returns:
            False if something is left for `write`, which the owner of the connection then awaits.
        """
        if self._earlier or self.is_full:
            return False
        parts = self._urgent + self._parts if self._urgent else self._parts
        if not parts:
            return not connection.has_unsent
        if not self._at_once or (gathers and self._put_at - self._wrote_at < GATHER_S):
            return False
        if len(parts) > 1 and (
            sum(map(len, parts)) > SLICE_BYTES or self._codec.fitting(parts) < len(parts)
        ):
            return False
        frame = self._codec.assemble(self._header, parts, self._trailer())
        if not connection.send_now(frame):
            return False
        self._wrote_at = self._put_at
        self._count(len(parts), len(frame), heartbeat=not self._has_data)
        self._urgent, self._parts, self._has_data = [], [], False
        return not connection.has_unsent

    def write_alone(self, connection: Connection, part: OrderedPart) -> bool:
        """Send a part in a frame of its own, unless it would overtake a message or have to wait."""
        if self._parts or self._urgent or self._earlier or self._codec.name != "msgpack":
            return False
        frame = lone_parts.frame_of(part)
        size_bytes = len(frame)
        if size_bytes > self._codec.message_bytes_max or not connection.send_now(frame):
            return False
        self._count(1, size_bytes, heartbeat=False)
        return True

    async def write_slice(self, connection: Connection) -> None:
        """Send as many messages as fit a slice, urgent ones first; the rest waits.

        So messages that become urgent meanwhile wait for one slice only, not for the whole outbox.
        """
        urgent, parts = self._urgent, self._parts
        size, end = sum(map(len, urgent)), 0
        while end < len(parts) and (size + len(parts[end]) <= SLICE_BYTES or not size):
            size += len(parts[end])
            end += 1
        rest, self._parts = parts[end:], parts[:end]
        has_data = self._has_data
        try:
            await self.write(connection)
        finally:
            self._parts = rest + self._parts
            self._has_data = has_data and bool(self)
            self.is_full = sum(map(len, rest)) >= BACKLOG_BYTES_MAX

    async def write(self, connection: Connection, *, one_by_one: bool = False) -> None:
        """Send all waiting messages; those that the end of the connection cuts off are counted.

        Args:
            connection: the connection to write to.
            one_by_one: whether to send each message in a frame of its own.
        """
        runs = [*self._earlier, (self._header, self._urgent + self._parts)]
        heartbeat = not self._has_data
        self._urgent, self._parts, self._earlier, self._has_data = [], [], [], False
        self.is_full = False
        codec, left = self._codec, sum(len(parts) for _, parts in runs)
        try:
            if connection.has_unsent:
                await connection.flush()
            for header, parts in runs:
                start = 0
                while start < len(parts):
                    end = start + 1 if one_by_one else codec.fitting(parts, start)
                    some = parts if end - start == len(parts) else parts[start:end]
                    frame = codec.assemble(header, some, self._trailer())
                    if not (self._at_once and connection.send_now(frame)):
                        await connection.send(frame)
                    elif connection.has_unsent:
                        await connection.flush()
                    self._count(end - start, len(frame), heartbeat=heartbeat)
                    left -= end - start
                    start = end
        except ConnectionLost:
            self._traffic.dropped.value += left

    def _count(self, messages: int, size_bytes: int, *, heartbeat: bool) -> None:
        """Count a frame that was written."""
        traffic = self._traffic
        traffic.heartbeats.value += heartbeat
        traffic.frames_out.value += 1
        traffic.bytes_out.value += size_bytes
        if self._peer_bytes is not None:
            self._peer_bytes.value += size_bytes
        traffic.batch.observe(messages)
