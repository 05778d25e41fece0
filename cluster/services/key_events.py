"""Records in the trace file what happens to each key, for `python -m actors --key`.

A request is recorded twice under one trace id and name. Its reader knows the client, and the
replicator knows the outcome and the stamp. Nothing here runs unless the node writes a trace file.
"""

from collections.abc import Iterable, Sequence
from itertools import chain as concatenated
from itertools import repeat
from typing import Any, Final

from actors.calls import KeyLog
from cluster.core.messages import operations as op
from cluster.core.replicator.common.output import Effects, NodeReply
from cluster.core.replicator.common.request import DELETE, GET, OK, SET, PendingRequest
from cluster.core.reserved_keys import PREFIX as RESERVED_PREFIX
from cluster.core.storage import record as rec
from cluster.core.storage.clock import STAMP_BYTES
from cluster.services.hops import HINT_REPLAY, REPAIR

_VERBS: Final = {
    op.Write: SET, op.Read: GET, op.DirectRead: GET, op.Delete: DELETE,
    op.Touch: "touch", op.Expire: "expire",
}  # fmt: skip
_ATOMIC_VERBS: Final = {kind.value: kind.verb for kind in op.AtomicKind}
_DELIVERIES: Final[dict[int, str]] = {
    op.Origin.HINT: HINT_REPLAY,
    op.Origin.REPAIR: REPAIR,
    op.Origin.WRITE_BACK: "write-back",
}
_TOMBSTONE: Final = bytes((rec.TOMBSTONE,))
_REQUESTED: Final = "requested"


def verb_of(request: Any) -> str:
    """Return the operation of a client's message, which may be malformed; empty if it has none."""
    if type(request) is op.DirectWrite:
        is_delete = request.records and request.records[0].startswith(_TOMBSTONE, rec.FLAGS_AT)
        return DELETE if is_delete else SET
    if type(request) is op.Atomic:
        return _ATOMIC_VERBS.get(request.kind, "")
    return _VERBS.get(type(request), "")


def trace_arrival(log: KeyLog, session_id: int, requests: Iterable[Any], client: str) -> None:
    """Record which client has sent requests. They have passed the permission check."""
    for request in requests:
        if verb := verb_of(request):
            chain = op.chain_of(session_id, request.request_id)
            log.add(verb, request.keys, chain=chain, by=client)


def trace_direct(
    log: KeyLog, chain: int, request: op.DirectRead | op.DirectWrite, reply: op.ReplicaReply | None
) -> None:
    """Record how this replica has answered a request on the direct path."""
    if log.skips(chain):
        return
    records: Iterable[bytes | None] = ()
    if isinstance(request, op.DirectWrite):
        records = request.records
    elif isinstance(reply, op.ReplicaReadReply):
        records = reply.records
    outcomes = _outcomes(reply, len(request.keys))
    trace_records(log, verb_of(request), request.keys, records, outcomes, chain=chain)


def trace_delivery(
    log: KeyLog, sender: str, write: op.ReplicaWrite, reply: NodeReply | None
) -> None:
    """Record a hint or repair that a peer has sent. Coordinators record the writes of clients."""
    if event := _DELIVERIES.get(write.origin):
        outcomes = _outcomes(reply, len(write.keys))
        chain = write.chains[0] if len(write.chains) == 1 else 0
        trace_records(log, event, write.keys, write.records, outcomes, chain=chain, by=sender)


def trace_effects(log: KeyLog, effects: Effects, *, has_hints: bool) -> None:
    """Record the requests that a coordinator has answered, and the replicas that lack a write."""
    for node, key, record in effects.stale:
        trace_records(log, f"read repair for {node}", [key], [record], [_REQUESTED])
    for done in effects.finished:
        if not log.skips(done.chain):
            results = [_result(done, index) for index in range(len(done.keys))]
            records, outcomes = zip(*results, strict=True)
            trace_records(log, done.verb, done.keys, records, outcomes, chain=done.chain)
    for node, missed in effects.missed.items():
        outcomes = (_REQUESTED if has_hints else "disabled",) * len(missed.keys)
        trace_records(log, f"hint for {node}", missed.keys, missed.records, outcomes)


def trace_records(
    log: KeyLog, event: str, keys: Sequence[bytes], records: Iterable[bytes | None],
    outcomes: Iterable[str] = repeat(OK), *, chain: int = 0, by: str = "",
) -> None:  # fmt: skip
    """Record an event with the outcome and stamp of each key. A stamp may replace a record."""
    groups: dict[tuple[str, bytes], list[bytes]] = {}
    padded = concatenated(records, repeat(None))
    for key, record, outcome in zip(keys, padded, outcomes, strict=False):
        if not key.startswith(RESERVED_PREFIX):
            groups.setdefault((outcome, _stamp(record or b"")), []).append(key)
    for (outcome, stamp), same in groups.items():
        log.add(event, same, chain=chain, by=by, outcome=outcome, version=stamp)


def _stamp(record: bytes) -> bytes:
    """Return the stamp that clients see."""
    return rec.value_stamp_of(record) if len(record) > STAMP_BYTES else record


def _outcomes(reply: NodeReply | None, key_count: int) -> list[str]:
    """Return for each key how a replica has answered."""
    if reply is None or reply.refused:
        return ["expired" if reply is None else op.answer_name(reply)] * key_count
    newer = dict(reply.higher) if isinstance(reply, op.ReplicaWriteReply) else {}
    return ["newer" if index in newer else OK for index in range(key_count)]


def _result(done: PendingRequest, index: int) -> tuple[bytes | None, str]:
    """Return the record that a request has read or the stamp that it wrote, and the outcome."""
    stamp = (done.restamped or {}).get(index, done.stamp if done.op in (SET, DELETE) else None)
    if done.failures and index in done.failures:
        return stamp, done.failures[index].code.name.lower()
    if done.op == GET:
        return done.records[index], OK
    return stamp, OK if stamp else "unchanged"
