"""Traces which request or other job each message serves, for `python -m actors --handlers`.

These records, called hops, are written only to a full trace, without sampling. Requests, rounds,
deliveries and comparisons already have ids. A write is identified by its stamp. Hints and repairs
preserve the stamp, so they can be linked to the write on any node without an extra id in frames.
"""

from collections.abc import Iterable
from typing import Any, Final

import xxhash

from actors import TraceLog
from actors.calls import HopLog
from cluster.core.messages.operations import (
    NOT_REFUSED,
    UNANSWERED,
    ClientReply,
    DirectWrite,
    FailureCode,
    Origin,
    Refused,
    ReplicaReply,
    ReplicaWrite,
    chain_of,
)
from cluster.core.replicator.common.request import PendingRequest
from cluster.core.storage.clock import STAMP_BYTES, step_stamp
from cluster.services.messages.replicator import Deliver
from cluster.wire.messages import ToPeer

HINT_REPLAY: Final = "hint replay"
REPAIR: Final = "repair"

NO_SUBJECT: Final = 0
"""Stands in for the cause of background work, which no request has triggered."""

_BACKGROUND: Final = (Origin.HINT, Origin.REPAIR)


def write_ids(records: Iterable[bytes]) -> Iterable[int]:
    """Return one id per distinct stamp. Each item may be a whole record or just a stamp."""
    stamps = {step_stamp(record[:STAMP_BYTES]): None for record in records if record}
    return map(xxhash.xxh3_64_intdigest, stamps)


def flush_id(trace: TraceLog, flush: int) -> int:
    """Return the trace id of a journal flush."""
    return xxhash.xxh3_64_intdigest(f"{trace.node} {trace.boot_id} {flush}".encode())


def _id_between_nodes(message: ToPeer) -> int:
    """Return a message's round id or exchange id, or 0 if it has neither."""
    return getattr(message, "round_id", 0) or getattr(message, "exchange_id", 0)


def _refusal(kind: type, code: int) -> str:
    """Return the trace label for a refusal: the reply type and its failure code."""
    return f"{kind.__name__} (refused: {FailureCode(code).name})"


def read_from_client(
    hops: HopLog, session_id: int, requests: Iterable[Any], waited_s: float, took_s: float
) -> None:
    """Record the requests that a client connection's reader forwards in its next message."""
    for request in requests:
        chain = 0 if type(request) in UNANSWERED else chain_of(session_id, request.request_id)
        hops.read(chain, type(request).__name__, "", waited_s, took_s)
        if type(request) is DirectWrite:
            for write in write_ids(request.records):
                hops.lead(chain, write)


def read_from_peer(hops: HopLog, peer: str, messages: Iterable[ToPeer], took_s: float) -> None:
    """Record the messages that a peer connection's reader forwards next.

    The recorded wait is always 0, because only clients have to wait for their turn.
    """
    for message in messages:
        hops.read(_id_between_nodes(message), type(message).__name__, peer, 0.0, took_s)


def carry_to_client(
    hops: HopLog, session_id: int, replies: Iterable[ClientReply | ReplicaReply]
) -> None:
    """Record the replies that the next message carries to a client session."""
    for reply in replies:
        kind = type(reply)
        if isinstance(reply, ReplicaReply):
            number = reply.round_id
            code = reply.refused
        else:
            number = reply.request_id
            code = reply.code if isinstance(reply, Refused) else NOT_REFUSED
        hops.carry(chain_of(session_id, number), _refusal(kind, code) if code else kind.__name__)


def carry_to_peer(hops: HopLog, peer: str, messages: Iterable[ToPeer]) -> None:
    """Record the messages about to go to a peer, and link hints and repairs to their writes."""
    for message in messages:
        kind = type(message)
        if subject := _id_between_nodes(message):
            code = getattr(message, "refused", NOT_REFUSED)
            hops.carry(subject, _refusal(kind, code) if code else kind.__name__, peer)
        if isinstance(message, ReplicaWrite) and message.origin in _BACKGROUND:
            delivery = next(filter(None, message.chains), subject)  # read repairs have no chain
            for write in write_ids(message.records):
                hops.lead(write, delivery)


def work_on_missed(hops: HopLog | None, actor: str, records: Iterable[bytes]) -> None:
    """Record that an actor is handling a report of writes that an owner missed."""
    if hops is None:
        return
    for write in write_ids(records):
        hops.work(write, "DirectMissed", actor)


def name_of(delivery: Deliver) -> str:
    """Return a delivery's trace label: hint replay or repair."""
    return HINT_REPLAY if delivery.origin is Origin.HINT else REPAIR


def begin_delivery(hops: HopLog, actor: str, delivery_id: int, delivery: Deliver) -> None:
    """Record the start of a delivery, which is either standalone or part of a repair session."""
    hops.work(delivery_id, f"{name_of(delivery)} for {delivery.node_id}", actor)
    if delivery.session_id:
        hops.lead(delivery_id, delivery.session_id)
        hops.lead(delivery.session_id, delivery_id)
    else:
        hops.lead(NO_SUBJECT, delivery_id, name_of(delivery), delivery.node_id)


def lead_to_writes(hops: HopLog, done: PendingRequest) -> None:
    """Link a coordinated request to the stamps of the records that it wrote."""
    if done.stamp or done.restamped:
        for write in write_ids([done.stamp, *(done.restamped or {}).values()]):
            hops.lead(done.chain, write)
