"""Writes into a trace which messages a fault has hit; see `docs/reference/traces.md`."""

from typing import Any, Final

from actors.tracing import Kind, TraceLog
from cluster.core.messages.operations import chain_of
from cluster.core.messages.ordered import OrderedPart
from cluster.errors import ProtocolError
from cluster.net.simulation.fault_rules import FrameHit
from cluster.redis.core.ordered.chunking import batch_of
from cluster.wire.codec import Codec, codec_of
from cluster.wire.formats.frame_compression import decompressed
from cluster.wire.formats.limits import FrameLimits
from cluster.wire.handshake import ROLE_CLIENT, Hello

_LIMITS: Final = FrameLimits(frame_bytes_max=256 << 20)
_CODECS: Final = {"msgpack": Codec("msgpack", _LIMITS), "json": Codec("json", _LIMITS)}


def messages_in(frame: bytes) -> list[Any]:
    """Decode a frame for an observer; empty if it is damaged, or of another protocol."""
    try:
        frame = decompressed(frame)
        return _CODECS[codec_of(frame)].decode(frame, 0.0).messages  # any time will do
    except ProtocolError:
        return []


def mark(trace: TraceLog, hit: FrameHit) -> None:
    """Add a record for each message of the frame, caused by its round or request."""
    hello = next(iter(messages_in(hit.greeting)), None)
    for message in messages_in(hit.frame) or [hit.frame]:  # an unreadable frame gets one record
        cause = getattr(message, "request_id", getattr(message, "round_id", None))
        if cause is not None and isinstance(hello, Hello) and hello.role == ROLE_CLIENT:
            cause = chain_of(hello.boot, cause)
        elif isinstance(message, OrderedPart):
            cause = batch_of(message)
        trace.add(
            Kind.FAULT.value, hit.way, type(message).__name__, cause=cause or 0,
            outcome=hit.outcome, took=hit.delay_s, ago=trace.clock() - hit.at,
        )  # fmt: skip
