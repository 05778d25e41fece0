"""Writes into a trace which messages a fault has hit; see `docs/reference/traces.md`."""

from actors.tracing import Kind, TraceLog
from cluster.core.messages.operations import chain_of
from cluster.core.messages.ordered import OrderedPart
from cluster.net.simulation.fault_rules import FrameHit
from cluster.redis.core.ordered.chunking import batch_of
from cluster.wire.dissect import messages_in
from cluster.wire.handshake import ROLE_CLIENT, Hello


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
