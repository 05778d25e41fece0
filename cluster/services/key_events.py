"""Traces what happens to each key, for `python -m actors --key`.

Each request is recorded twice under the same trace id and name: by the connection's reader, which
knows the client, and by the replicator, which knows the outcome and stamp. Nothing is recorded
unless the node writes a trace file.
"""

from collections.abc import Iterable, Mapping, Sequence
from itertools import chain as concatenated
from itertools import repeat
from typing import Any, Final, NamedTuple

from actors.calls import KeyEffect, KeyLog
from actors.tracing import TraceLog
from cluster.core.messages import operations as op
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.output import Effects, NodeReply
from cluster.core.replicator.common.request import DELETE, GET, OK, SET, PendingRequest
from cluster.core.reserved_keys import PREFIX as RESERVED_PREFIX
from cluster.core.storage import record as rec
from cluster.core.storage.clock import STAMP_BYTES, is_ballot, wall_ms_of
from cluster.core.storage.memory.watermarks import is_watermark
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
_MAY_KEEP_EXPIRY: Final = frozenset({"touch", "update", "incr", "command"})
CHANGE: Final = "change"
EXECUTED: Final = "executed"


class _Result(NamedTuple):
    outcome: str
    stamp: bytes = b""
    effect: KeyEffect = KeyEffect.NONE
    ttl_ms: int = 0


def verb_of(request: Any) -> str:
    """Return the operation name of a possibly malformed request, or "" if it is not traced."""
    if type(request) is op.DirectWrite:
        is_delete = request.records and request.records[0].startswith(_TOMBSTONE, rec.FLAGS_AT)
        return DELETE if is_delete else SET
    if type(request) is op.Atomic:
        return _ATOMIC_VERBS.get(request.kind, "")
    return _VERBS.get(type(request), "")


def trace_arrival(log: KeyLog, session_id: int, requests: Iterable[Any], client: str) -> None:
    """Record which client sent these requests, which have already passed the permission check."""
    for request in requests:
        if verb := verb_of(request):
            chain = op.chain_of(session_id, request.request_id)
            log.add(verb, request.keys, chain=chain, by=client)


def trace_direct(
    log: KeyLog, chain: int, request: op.DirectRead | op.DirectWrite,
    reply: op.ReplicaReply | None, wall_ms: int,
) -> None:  # fmt: skip
    """Record this replica's reply to a request on the direct path."""
    if log.skips(chain):
        return
    outcomes = _outcomes(reply, len(request.keys))
    results: Iterable[_Result] = map(_Result, outcomes)
    if isinstance(request, op.DirectWrite):
        results = map(_merged, request.records, outcomes)
    elif isinstance(reply, op.ReplicaReadReply) and not reply.refused:
        results = (_found(record, wall_ms) for record in reply.records)
    _add(log, verb_of(request), request.keys, results, chain=chain)


def trace_eviction(trace: TraceLog, key: bytes, marker: bytes) -> None:
    """Record that this node has evicted a key from all replicas."""
    if trace.keys:
        _add(trace.keys, "evict", [key], [_Result(OK, _stamp(marker), KeyEffect.EVICTED)])


def trace_changes(log: KeyLog, expiries: Mapping[bytes, int | None], wall_ms: int) -> None:
    """Record the keys that an ordered database's leader has changed, but not yet committed."""
    results = (_written(b"", each, wall_ms, EXECUTED) for each in expiries.values())
    _add(log, CHANGE, expiries, results)


def trace_delivery(
    log: KeyLog, sender: str, write: op.ReplicaWrite, reply: NodeReply | None
) -> None:
    """Record a peer's hint, repair or write-back, but not client writes; see `trace_effects`."""
    if event := _DELIVERIES.get(write.origin):
        outcomes = _outcomes(reply, len(write.keys))
        chain = write.chains[0] if len(write.chains) == 1 else 0
        trace_records(log, event, write.keys, write.records, outcomes, chain=chain, by=sender)


def trace_effects(log: KeyLog, effects: Effects, time: BatchTime, *, has_hints: bool) -> None:
    """Record the requests that a coordinator has answered, and the replicas that lack a write."""
    for node, key, record in effects.stale:
        trace_records(log, f"read repair for {node}", [key], [record], [_REQUESTED])
    for done in effects.finished:
        if not log.skips(done.chain):
            started_ms = time.wall_ms_at(done.started)
            results = [_result(done, index, started_ms) for index in range(len(done.keys))]
            _add(log, done.verb, done.keys, results, chain=done.chain)
    for session_id, request, refused in effects.refused:
        chain = op.chain_of(session_id, request.request_id)
        if (verb := verb_of(request)) and not log.skips(chain):
            _add(log, verb, request.keys, repeat(_Result(op.answer_name(refused))), chain=chain)
    for node, missed in effects.missed.items():
        outcomes = (_REQUESTED if has_hints else "disabled",) * len(missed.keys)
        trace_records(log, f"hint for {node}", missed.keys, missed.records, outcomes)


def trace_records(
    log: KeyLog, event: str, keys: Sequence[bytes], records: Iterable[bytes | None],
    outcomes: Iterable[str] = repeat(OK), *, chain: int = 0, by: str = "",
) -> None:  # fmt: skip
    """Record an event with each key's outcome and stamp. `records` may contain bare stamps."""
    stamps = (_stamp(record or b"") for record in concatenated(records, repeat(None)))
    _add(log, event, keys, map(_Result, outcomes, stamps), chain=chain, by=by)


def _add(
    log: KeyLog, event: str, keys: Iterable[bytes], results: Iterable[_Result], *,
    chain: int = 0, by: str = "",
) -> None:  # fmt: skip
    """Record an event, skipping reserved keys. Keys with equal results share a trace record."""
    groups: dict[_Result, list[bytes]] = {}
    for key, result in zip(keys, results, strict=False):
        if not key.startswith(RESERVED_PREFIX):
            groups.setdefault(result, []).append(key)
    for (outcome, stamp, effect, ttl_ms), same in groups.items():
        log.add(
            event, same, chain=chain, by=by, outcome=outcome, version=stamp,
            effect=effect, ttl_ms=ttl_ms,
        )  # fmt: skip


def _stamp(record: bytes) -> bytes:
    """Return a record's stamp as clients see it. A bare stamp is returned unchanged."""
    return rec.value_stamp_of(record) if len(record) > STAMP_BYTES else record


def _outcomes(reply: NodeReply | None, key_count: int) -> list[str]:
    if reply is None or reply.refused:
        return ["expired" if reply is None else op.answer_name(reply)] * key_count
    newer = dict(reply.higher) if isinstance(reply, op.ReplicaWriteReply) else {}
    return ["newer" if index in newer else OK for index in range(key_count)]


def _found(record: bytes | None, wall_ms: int) -> _Result:
    """Describe the record that a read found."""
    if record is None:
        return _Result(OK, effect=KeyEffect.MISS)
    if rec.is_visible(record, wall_ms):
        ttl_ms = max(0, rec.expiry_of(record) - wall_ms)
        return _Result(OK, _stamp(record), KeyEffect.HIT, ttl_ms)
    if rec.is_tombstone(record):
        effect = KeyEffect.MISS_DELETED
    elif rec.has_value(record):
        effect = KeyEffect.MISS_EXPIRED
    elif is_ballot(record) or is_watermark(record):  # the key may never have had a value
        effect = KeyEffect.MISS
    else:
        effect = KeyEffect.MISS_EXPIRED_OR_EVICTED
    return _Result(OK, _stamp(record), effect)


def _written(stamp: bytes, expiry_ms: int | None, wall_ms: int, outcome: str = OK) -> _Result:
    """Describe a write, or a delete if `expiry_ms` is None."""
    if expiry_ms is None:
        return _Result(outcome, stamp, KeyEffect.DELETED)
    if 0 < expiry_ms <= wall_ms:
        return _Result(outcome, stamp, KeyEffect.EXPIRED)
    return _Result(outcome, stamp, KeyEffect.STORED, max(0, expiry_ms - wall_ms))


def _merged(record: bytes, outcome: str) -> _Result:
    """Describe a direct write. A rejected record may be malformed, so only its stamp is read."""
    if outcome != OK:
        return _Result(outcome, _stamp(record))
    expiry_ms = None if rec.is_tombstone(record) else rec.expiry_of(record)
    return _written(_stamp(record), expiry_ms, wall_ms_of(record))


def _result(done: PendingRequest, index: int, started_ms: int) -> _Result:
    """Describe what a coordinated request did with one key."""
    stamp = (done.restamped or {}).get(index, done.stamp if done.op in (SET, DELETE) else b"")
    if done.failures and index in done.failures:
        effect = KeyEffect.NONE if done.op == GET else KeyEffect.UNCERTAIN
        return _Result(done.failures[index].code.name.lower(), stamp, effect)
    if done.op == GET:
        return _found(done.records[index], started_ms)
    if not stamp or done.kind is op.AtomicKind.CLAIM:
        return _Result(OK if stamp else "unchanged", stamp)
    expiry_ms = rec.expiry_after(started_ms, done.ttl_ms) if done.ttl_ms else rec.NO_EXPIRY
    if done.verb in _MAY_KEEP_EXPIRY and (record := done.records[index]):
        expiry_ms = rec.expiry_of(record)
    # The result of a Redis command that deleted its key has the expiry `LONG_AGO_MS`.
    is_delete = done.verb == DELETE or expiry_ms == rec.LONG_AGO_MS
    return _written(stamp, None if is_delete else expiry_ms, started_ms)
