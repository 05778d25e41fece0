"""Messages between nodes and clients: frames, compressed frames, handshakes, websockets."""

import random
import zlib
from functools import partial

import attrs
import msgpack

from cluster.core.identity.proofs import key_of
from cluster.core.messages.invalidations import Follow
from cluster.core.messages.leases import KeepLease
from cluster.core.messages.operations import (
    CallReport,
    ClientRequest,
    DirectRequest,
    Inquiry,
    ReplicaReadReply,
    ReplicaWriteReply,
    Settled,
)
from cluster.core.ring.ring_spec import RingSpec
from cluster.core.types import CoreError
from cluster.errors import HandshakeRefused, ProtocolError
from cluster.net.dialler_handshake import DiallerHandshake
from cluster.net.websocket.accepted_opening import objection
from cluster.net.websocket.dialled_opening import ClientWebSocket
from cluster.net.websocket.frames import BINARY, CLOSE, CONTINUED, PING, PONG, TEXT, frame_of
from cluster.net.websocket.protocol import ServerWebSocket
from cluster.wire.client_messages import DEADLINE_FIELD, RingRequest, RingState
from cluster.wire.codec import Codec, codec_of
from cluster.wire.control import ControlRequest
from cluster.wire.credentials import NodeCredential, TokenCredential
from cluster.wire.dissect import dissect
from cluster.wire.formats.frame_compression import FrameCompressor
from cluster.wire.handshake import (
    Challenge,
    Hello,
    LocalNode,
    Proof,
    Reject,
    Welcome,
    client_hello,
    judge,
)
from cluster.wire.messages import NODE_MESSAGES
from tests.fuzz.changes import changed, spoilt
from tests.fuzz.parser import Parser
from tests.fuzz.samples import content_of, rows
from tests.net.websocket.test_protocol import received

CODECS = {name: Codec(name) for name in ("msgpack", "json")}
HANDSHAKE = (Hello, Welcome, Reject, Challenge, Proof)
REQUESTS = (
    *ClientRequest.__args__, *DirectRequest.__args__, Settled, Inquiry, Follow, RingRequest,
    ControlRequest,
    CallReport, KeepLease,
)  # fmt: skip
"""Messages of clients."""
AMONG_NODES = (
    *NODE_MESSAGES.values(), ReplicaWriteReply, ReplicaReadReply, RingRequest, RingState,
)  # fmt: skip
"""Messages between nodes."""
LIMIT = 1 << 20


# --------------------------------------------------------------------------- frames


def frame(rng, kinds=None, intact=0.0):
    """Return a frame of a few messages, changed before or after encoding; `intact` of them
    unchanged.
    """
    pool = rows(kinds)
    content = content_of(rng.choices(pool, k=rng.choice((1, 1, 1, 2, 3))))
    if rng.random() < intact:
        return msgpack.packb(content)
    kind = rng.randrange(8)
    if kind:
        spoilt_content = changed(rng, content, pool)
        try:
            data = _encoded(rng, spoilt_content)
        except ValueError, TypeError, OverflowError, RecursionError:
            data = _encoded(rng, content)  # what no encoder makes; changes to bytes may
        else:
            if kind > 2:
                return data
    else:
        data = _encoded(rng, content)
    return spoilt(rng, data)


def _encoded(rng, content):
    if rng.randrange(4):
        return msgpack.packb(content)
    return CODECS["json"]._format.dumps(content)


def decoded(data):
    return CODECS[codec_of(data)].decode(data, 0.0, wall_ms=lambda _: 1 << 41)


def says_the_same(found, data):
    """Check that a frame reads the same after it was encoded again in either format."""
    for codec in CODECS.values():
        again = codec.decode(codec.encode(found.header, found.messages, 0.0), 0.0)
        assert again.header == found.header
        for one, other in zip(found.messages, again.messages, strict=True):
            assert one == on_time(other, one), f"{one} became {other}"
    for message in found.messages:
        if type(message) in (RingState, Welcome):
            ring_is_sound(message.view if type(message) is RingState else message.ring)
    taken_apart = dissect(data)
    if taken_apart is not None:
        assert len(taken_apart.parts) == len(found.messages)


def on_time(message, wanted):
    """Return the message with the wanted deadline, from which rounding to 1 ms may have moved
    it.
    """
    deadline = getattr(wanted, DEADLINE_FIELD, None)
    if deadline is None:
        return message
    assert abs(max(0.0, deadline) - message.deadline) < 0.002
    return attrs.evolve(message, deadline=deadline)


def ring_is_sound(wire):
    """Check that a ring is valid, or is refused."""
    try:
        ring = RingSpec.from_wire(wire)
    except CoreError:
        return
    assert RingSpec.from_wire(ring.as_wire()) == ring


FRAMES = Parser(
    name="frames",
    make=frame,
    parse=decoded,
    refusals=(ProtocolError,),
    check=says_the_same,
    bytes_at_least=5_000_000,  # nested JSON, until it is too deep
)


# --------------------------------------------------------------------------- packed frames

PACKER = FrameCompressor(LIMIT)


def packed(rng):
    """Return a compressed frame that was changed afterwards."""
    whole = b"\x95" + rng.choice((b"abc ", b"\0", rng.randbytes(300))) * rng.randrange(10, 3000)
    return spoilt(rng, PACKER.compress(whole), (whole,))


def packs_again(found, data):
    assert len(found) <= max(LIMIT, len(data))
    assert PACKER.decompress(PACKER.compress(found)) == found


PACKED = Parser(
    name="packed", make=packed, parse=PACKER.decompress, refusals=(ProtocolError,),
    check=packs_again, bytes_at_least=4 * LIMIT,
)  # fmt: skip


# --------------------------------------------------------------------------- handshakes

ADDRESS = "127.0.0.1:1"
MINE = LocalNode(
    cluster="default", node_id="n1", boot=100, virtual_nodes=256, replication_factor=3,
    value_max=1 << 20, frame_max=1 << 22, address=ADDRESS,
)  # fmt: skip
KEYS = (key_of("s" * 32),)
NONCE = partial(bytes, 32)
DIALLERS = (
    (client_hello(5), None),
    (client_hello(5), TokenCredential(NONCE, "a token")),
    (attrs.evolve(MINE, node_id="n2").hello(), NodeCredential(NONCE, lambda: KEYS, lambda: True)),
)


def greeted(data):
    """Let one of these diallers process an answer to its `Hello`."""
    hello, credential = DIALLERS[zlib.crc32(data) % len(DIALLERS)]
    dialler = DiallerHandshake(hello, CODECS[codec_of(data)], ADDRESS, credential)
    dialler.begin(0.0)
    return dialler.answered(data, 0.0)


HANDSHAKES = Parser(
    name="handshakes", make=partial(frame, kinds=HANDSHAKE), parse=greeted,
    refusals=(ProtocolError, HandshakeRefused), bytes_at_least=5_000_000,
)  # fmt: skip


def judged(data):
    """Return a node's reaction to a caller."""
    [hello] = decoded(data).messages[:1] or [None]
    if type(hello) is not Hello:
        raise ProtocolError("no Hello")
    answer = judge(hello, MINE, ring=[1])
    if type(answer) is Reject:
        raise HandshakeRefused(answer.reason)
    return hello


def fits(hello, _):
    """Check that an accepted node has the settings that all nodes share, and an address to dial."""
    if hello.role == "peer":
        assert (hello.cluster, hello.virtual_nodes, hello.replication_factor) == ("default", 256, 3)
        assert hello.address.rpartition(":")[2].isdecimal()


HELLOS = Parser(
    name="hellos", make=partial(frame, kinds=(Hello,)), parse=judged,
    refusals=(ProtocolError, HandshakeRefused), check=fits, bytes_at_least=5_000_000,
)  # fmt: skip


# --------------------------------------------------------------------------- websockets


def cuts_of(data):
    """Return where reads end; the same bytes are always cut at the same places."""
    rng = random.Random(zlib.crc32(data))
    return sorted(rng.randrange(len(data) + 1) for _ in range(rng.randrange(8)))


def pieces(data):
    cuts = cuts_of(data)
    return [data[start:end] for start, end in zip([0, *cuts], [*cuts, len(data)], strict=True)]


def stream(rng, *, is_client):
    """Return websocket frames, with a few changes or none."""
    data, before = b"", BINARY
    for _ in range(rng.randint(1, 6)):
        payload = rng.randbytes(
            rng.choice((0, 1, 2, 5, 125, 126, 300, 300 if rng.randrange(30) else 70_000))
        )
        opcode = rng.choice((BINARY, BINARY, before, CONTINUED, TEXT, PING, PONG, CLOSE))
        if opcode >= CLOSE:
            payload = payload[: rng.choice((2, 100, 126))]
        made = bytearray(frame_of(opcode, payload, rng.getrandbits(32) if is_client else None))
        if opcode < CLOSE and not rng.randrange(3):
            made[0] &= 0x7F
            before = CONTINUED
        data += made
    return spoilt(rng, data) if rng.randrange(4) else data


def server_websocket():
    """Return the server side of an accepted websocket."""
    return ServerWebSocket(LIMIT, 3)


def client_websocket():
    """Return the client side of an accepted websocket."""
    made = ClientWebSocket(ADDRESS, random.Random(1), LIMIT)
    accept = made._accept
    made.receive(b"HTTP/1.1 101 Go on\r\nSec-WebSocket-Accept: " + accept + b"\r\n\r\n")
    assert made.is_open
    return made


def heard(made, data):
    """Check that one end gets the same messages from the data in one piece and in several."""
    whole, cut = made(), made()
    messages = received(whole, data)
    assert [each for piece in pieces(data) for each in received(cut, piece)] == messages
    assert cut.ended == whole.ended
    assert bytes(cut.outgoing) == bytes(whole.outgoing)
    assert all(len(each) <= LIMIT for each in messages)
    return messages


SERVERS = Parser(
    name="websockets", make=partial(stream, is_client=True), parse=partial(heard, server_websocket)
)
CLIENTS = Parser(
    name="client-websockets",
    make=partial(stream, is_client=False),
    parse=partial(heard, client_websocket),
)


# --------------------------------------------------------------------------- what comes first

REQUEST = (
    b"GET / HTTP/1.1\r\nHost: there\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n"
)
ANSWER = b"HTTP/1.1 101 Go on\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: x\r\n\r\n"

OPENINGS = Parser(
    name="openings", make=lambda rng: spoilt(rng, REQUEST, (ANSWER,)), parse=objection
)


def let_in(data):
    """Let a client process the answer to its websocket request."""
    asking, cut = (ClientWebSocket(ADDRESS, random.Random(1), LIMIT) for _ in range(2))
    answer = data.replace(b"Accept: x", b"Accept: " + asking._accept)
    messages = asking.receive(answer)
    assert [each for piece in pieces(answer) for each in cut.receive(piece)] == messages
    assert cut.is_open == asking.is_open
    return asking


ANSWERS = Parser(name="answers", make=lambda rng: spoilt(rng, ANSWER, (REQUEST,)), parse=let_in)

PARSERS = (FRAMES, PACKED, HANDSHAKES, HELLOS, SERVERS, CLIENTS, OPENINGS, ANSWERS)
