"""A fake node that answers from a dict, by plain calls or over a real connection."""

from collections.abc import Callable, Iterator, Sequence
from itertools import count
from typing import Any

import attrs
import trio

from cluster.core.messages.invalidations import Follow
from cluster.core.messages.leases import KeepLease
from cluster.core.messages.operations import (
    Atomic,
    CallReport,
    Delete,
    DirectMissed,
    DirectRead,
    DirectRequest,
    Expire,
    Inquiry,
    InquiryReply,
    Read,
    ReadReply,
    ReplicaReadReply,
    ReplicaWriteReply,
    Settled,
    Touch,
    TouchReply,
    Write,
    WriteReply,
)
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember
from cluster.core.storage import record as rec
from cluster.core.storage.clock import ballot
from cluster.core.types import Level
from cluster.errors import ConnectionLost, ProtocolError
from cluster.net.handshake import accept_handshake
from cluster.net.interface import Connection
from cluster.wire.client_messages import FrameHeader, RingRequest, RingState
from cluster.wire.control import ControlReply, ControlRequest
from cluster.wire.formats.limits import FrameLimits
from cluster.wire.handshake import (
    PROTOCOL_VERSION,
    REQUEST_TAG_MAX,
    Hello,
    LocalNode,
    Reject,
    Welcome,
    judge,
)
from tests.client.kit.fake_atomic import decide

WALL_MS = 1_700_000_000_000
VALUE_MAX = 1024 * 1024
FRAME_MAX = 4 * 1024 * 1024
LINEARIZABLE = Level.LINEARIZABLE


def ring_of(
    *node_ids: str, epoch: int = 1, replication_factor: int = 3, founded: int = 0
) -> RingView:
    members = tuple(RingMember(node_id, address_of(node_id)) for node_id in node_ids)
    return RingView(epoch, members, 256, replication_factor, founded=founded)


def address_of(node_id: str) -> str:
    return f"{node_id}:7946"


def stamp_at(hlc: int, boot: int = 1) -> bytes:
    return hlc.to_bytes(8, "big") + boot.to_bytes(8, "big")


def readings(wall_ms: Callable[[], int]) -> Iterator[int]:
    """Yield the readings of a hybrid clock."""
    last = 0
    while True:
        last = max(last + 1, wall_ms() << 16)
        yield last


@attrs.define(eq=False)
class FakeNode:
    """A store of one node, or of several that share `table`. `script` may answer requests
    instead.
    """

    node_id: str
    boot: int
    ring: RingView | None = None
    table: dict[bytes, bytes] = attrs.field(factory=dict)
    script: Callable[[Any], Any] | None = None
    clock: Any = attrs.field(factory=lambda: count(WALL_MS << 16))
    wall_ms: Callable[[], int] = lambda: WALL_MS
    requests: list[Any] = attrs.field(factory=list)
    headers: list[FrameHeader] = attrs.field(factory=list)
    settled: int = 0
    value_max: int = VALUE_MAX
    frame_max: int = FRAME_MAX
    remember: bool = True
    reject: str = ""
    reports: list[CallReport] = attrs.field(factory=list)
    inquiries: list[Inquiry] = attrs.field(factory=list)
    health_flags: int = 0
    has_lost: bool = False
    """Whether it answers inquiries; if not, it seems to work on every unanswered request."""
    seen: int = 0
    """The highest clock reading that a client, or this node, has sent."""
    roots: tuple[int, ...] = ()

    def accept_handshake(self) -> Welcome:
        ring = None if self.ring is None else list(self.ring.as_wire())
        return Welcome(
            PROTOCOL_VERSION, "default", self.node_id, self.boot, 256, self.value_max,
            self.frame_max, ring, request_tag_max=REQUEST_TAG_MAX, roots=list(self.roots),
            health_flags=self.health_flags,
        )  # fmt: skip

    def header(self) -> FrameHeader:
        """Return a frame header. Its clock reading is above every stamp that this node has
        assigned.
        """
        self.seen = max(next(self.clock), self.seen)
        if self.ring is None:
            return FrameHeader(self.seen, 0, 0)
        return FrameHeader(self.seen, self.ring.epoch, self.ring.digest)

    def handle(self, header: FrameHeader, messages: Sequence[Any]) -> list[Any]:
        """Answer the messages of a frame."""
        self.seen = max(self.seen, header.clock)
        if self.remember:
            self.headers.append(header)
        replies: list[Any] = []
        if self.ring is not None and header.digest != self.ring.digest:
            replies.append(RingState(list(self.ring.as_wire()), roots=list(self.roots)))
        for message in messages:
            if isinstance(message, RingRequest):
                continue
            if isinstance(message, CallReport):
                self.reports += [message] if self.remember else []
                continue
            if isinstance(message, Inquiry):
                self.inquiries += [message] if self.remember else []
                replies += [InquiryReply(message.request_id, message.asked)] * self.has_lost
                continue
            if self.remember:
                self.requests.append(message)
            reply = self.script(message) if self.script is not None else NotImplemented
            if reply is NotImplemented:
                is_direct = isinstance(message, DirectRequest)
                reply = self._as_owner(message) if is_direct else self.answer(message)
            if reply is not None:
                replies.append(reply)
        return replies

    def answer(self, message: Any) -> Any:
        """Answer a request from the dict."""
        if isinstance(message, Read):
            records = [self._seen(self.table.get(key)) for key in message.keys]
            return ReadReply(message.request_id, records, [], 2, 2)
        if isinstance(message, Follow | KeepLease):
            return None
        if isinstance(message, Settled):
            self.settled = message.below
            return None
        if isinstance(message, ControlRequest):
            return ControlReply(message.request_id, [message.topic, message.arguments])
        if isinstance(message, Atomic):
            return decide(self.table, message, self._ballot, self.wall_ms())
        stamp = self._ballot() if message.level == LINEARIZABLE else self._stamp()
        if isinstance(message, Write):
            expiry = (self.wall_ms() + message.ttl_ms) if message.ttl_ms else 0
            for key, body in zip(message.keys, message.bodies, strict=True):
                self.table[key] = rec.make(stamp, body, expiry)
            return WriteReply(message.request_id, stamp, [], [], 3, 2)
        if isinstance(message, Delete):
            for key in message.keys:
                self.table[key] = rec.tombstone(stamp)
            return WriteReply(message.request_id, stamp, [], [], 3, 2)
        assert isinstance(message, Touch | Expire)
        return self._touch(message)

    def _as_owner(self, message: Any) -> Any:
        """Answer a request that a client sends to the owners on the direct path."""
        if isinstance(message, DirectMissed):
            return None
        if isinstance(message, DirectRead):
            records = [self.table.get(key) for key in message.keys]
            indices = list(range(len(records)))
            return ReplicaReadReply(message.request_id, self.boot, len(records), indices, records)
        higher = []
        for at, (key, record) in enumerate(zip(message.keys, message.records, strict=True)):
            held = self.table.get(key, b"")
            if held[:16] > record[:16]:
                higher.append((at, held[:16]))
            self.table[key] = max(held, record)
        return ReplicaWriteReply(message.request_id, self.boot, higher)

    def _stamp(self) -> bytes:
        self.seen = max(next(self.clock), self.seen + 1)
        return stamp_at(self.seen, self.boot)

    def _ballot(self) -> bytes:
        return ballot(next(self.clock), self.boot)

    def _seen(self, record: bytes | None) -> bytes | None:
        if record is not None and rec.is_expired(record, self.wall_ms()):
            return rec.expiry_marker(record)
        return record

    def _touch(self, message: Touch | Expire) -> TouchReply:
        stamps = []
        for key in message.keys:
            record = self.table.get(key)
            if record is None or not rec.is_visible(record, self.wall_ms()):
                stamps.append(b"")
                continue
            expiry_ms = self.wall_ms() + message.ttl_ms if message.ttl_ms else 0
            ending = rec.prolonged if isinstance(message, Touch) else rec.expiring_at
            self.table[key] = ending(record, expiry_ms)
            stamps.append(rec.stamp_of(self.table[key]))
        return TouchReply(message.request_id, stamps, [], 3, 2)

    async def serve(self, connection: Connection) -> None:
        """Serve a client over a connection until it ends."""
        mine = LocalNode(
            cluster="default", node_id=self.node_id, boot=self.boot, virtual_nodes=256,
            replication_factor=3, value_max=self.value_max, frame_max=self.frame_max,
            address=address_of(self.node_id),
        )  # fmt: skip
        ring = None if self.ring is None else list(self.ring.as_wire())
        limits = FrameLimits(frame_bytes_max=self.frame_max)

        def decide(hello: Hello) -> Welcome | Reject:
            return Reject(self.reject) if self.reject else judge(hello, mine, ring)

        _, _, codec = await accept_handshake(connection, decide, limits)
        while True:
            now = trio.current_time()
            try:
                frame = codec.decode(await connection.receive(), now)
            except ConnectionLost:
                return
            except ProtocolError as error:
                await connection.aclose(str(error))
                raise
            replies = self.handle(frame.header, frame.messages)
            parts = [codec.encode_message(reply, now) for reply in replies]
            start = 0
            while start < len(parts):
                end = codec.fitting(parts, start)
                await connection.send(codec.assemble(self.header(), parts[start:end]))
                start = end
