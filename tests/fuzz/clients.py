"""Clients that read bad values, and a node that answers nonsense."""

import contextlib
import random

import msgpack

from cluster.client.drivers.access import ClientAccess
from cluster.client.drivers.client_connections import ClientConnections
from cluster.client.machine.operation import (
    AtomicOperation,
    DeleteOperation,
    ReadOperation,
    TouchOperation,
    WriteOperation,
)
from cluster.client.values import ValueCodec, amount_of, expires_at
from cluster.core.messages import operations as op
from cluster.core.messages.invalidations import Changed
from cluster.core.storage import record as records
from cluster.core.storage.record import has_value
from cluster.core.types import Level
from cluster.errors import InvalidValue, ProtocolError
from cluster.net.websocket.frames import BINARY, frame_of
from cluster.wire.client_messages import ProtocolFailure, RingState
from cluster.wire.control import ControlReply
from cluster.wire.handshake import RELEASE, REQUEST_TAG_MAX
from tests.client.kit.fakes import address_of, ring_of
from tests.fuzz.changes import changed, spoilt
from tests.fuzz.parser import Parser
from tests.fuzz.samples import KEYS, content_of, rows, stamp_of
from tests.fuzz.wire import pieces

# --------------------------------------------------------------------------- values

PACKED = tuple(
    msgpack.packb(each)
    for each in (5, -1, "text", [1, [2, {"a": b"b"}]], {"name": "Ada", "born": 1815}, 0.5, None)
)


def stored(rng):
    """Return a record with a value that some program has written, or half of it."""
    value = spoilt(rng, rng.choice(PACKED), PACKED)
    encoding = bytes((rng.choice((records.MSGPACK, records.MSGPACK, records.STR, records.CUSTOM)),))
    made = records.make(stamp_of(rng), encoding + value, rng.choice((0, 1 << 40)))
    return made if rng.randrange(10) else made[: rng.randrange(records.HEADER_BYTES, len(made) + 1)]


def read(data):
    """Read a record as `get` and `incr` do."""
    expires_at(data)
    with contextlib.suppress(ProtocolError):
        assert type(amount_of(data)) is int
    return ValueCodec().decode(data) if has_value(data) else None


VALUES = Parser(name="values", make=stored, parse=read, refusals=(InvalidValue,))

# --------------------------------------------------------------------------- a node

ADDRESS = address_of("n1")
REPLIES = (
    op.WriteReply, op.ReadReply, op.TouchReply, op.AtomicReply, op.Refused, op.ReplicaWriteReply,
    op.ReplicaReadReply, op.PollReply, ControlReply, RingState, Changed, ProtocolFailure,
)  # fmt: skip
NOW = 1000.0
TIMEOUT_S = 2.0


class Sockets:
    """The sockets of a driver, which discard everything that is sent."""

    def __init__(self):
        self.now = NOW
        self.dialled = []
        self.completed = []
        self.dial = self.dialled.append
        self.complete = self.completed.append

    def send(self, _address, _data):
        return True

    def hang_up(self, address):
        pass


def welcome():
    ring = msgpack.unpackb(msgpack.packb(ring_of("n1").as_wire()))
    row = [52, 1, "default", "n1", 5, 256, 1 << 20, 1 << 22, ring, 3, 0, REQUEST_TAG_MAX]
    return [*row, b"", "", False, [], 0, 0, [], False, [*RELEASE]]


def conversation(rng):
    """Return all frames of a node after the handshake, as the bytes of its websocket."""
    data = b""
    pool = rows(REPLIES)
    for _ in range(rng.randint(1, 5)):
        messages = []
        for row in rng.choices(pool, k=rng.choice((1, 1, 3))):
            answer = [row[0], rng.randint(0, 8), *row[2:]]
            messages.append(changed(rng, answer, pool) if rng.randrange(3) else answer)
        try:
            frame = msgpack.packb(content_of(messages))
        except ValueError, OverflowError:
            continue
        data += frame_of(BINARY, frame, None)
    return data if rng.randrange(8) else spoilt(rng, data)


def operations(until):
    """Yield an operation of each kind."""
    keys = list(KEYS[:2])
    yield ReadOperation(Level.QUORUM, until, keys)
    yield ReadOperation(Level.ONE, until, keys[:1])
    yield WriteOperation(Level.QUORUM, until, keys, [b"\x01a", b"\x01b"], 0)
    yield WriteOperation(Level.ALL, until, keys[:1], [b"\x01a"], 5000)
    yield DeleteOperation(Level.QUORUM, until, keys[1:])
    yield TouchOperation(Level.QUORUM, until, keys, 5000)
    yield AtomicOperation(
        Level.LINEARIZABLE, until, keys, op.AtomicKind.INCREMENT, [b"\x03\x05"] * 2
    )


def talked(data):
    """Send this data to a client, and check that every caller gets an outcome or an error in
    time.
    """
    sockets = Sockets()
    exchange = ClientConnections(
        (ADDRESS,), "msgpack", random.Random(1), lambda: sockets.now, sockets,
        ClientAccess(direct=bool(len(data) % 2)),
    )  # fmt: skip
    exchange.carry_out()
    exchange.opened(ADDRESS)
    accept = exchange._channels[ADDRESS].websocket._accept
    exchange.received(
        ADDRESS, b"HTTP/1.1 101 Go on\r\nSec-WebSocket-Accept: " + accept + b"\r\n\r\n"
    )
    exchange.received(ADDRESS, frame_of(BINARY, msgpack.packb(content_of([welcome()])), None))
    assert exchange.has_answered
    wanted = list(operations(NOW + TIMEOUT_S))
    for operation in wanted:
        exchange.core.submit(operation)
        exchange.carry_out()
    for piece in pieces(data):
        if ADDRESS not in exchange._channels:
            break
        if exchange.received(ADDRESS, piece):
            exchange.send_held_back(ADDRESS)
    done = len(sockets.completed)
    while sockets.now < NOW + TIMEOUT_S + 1:
        sockets.now += 0.1
        exchange.tick()
    assert set(map(id, sockets.completed)) == set(map(id, wanted)), "a caller waits for ever"
    assert len(sockets.completed) == len(wanted)
    return done


NODES = Parser(name="nodes", make=conversation, parse=talked, bytes_at_least=8 << 20)

PARSERS = (VALUES, NODES)
