"""Answers `Atomic` requests as a node does, from a plain dict."""

from collections.abc import Callable
from itertools import count

from cluster.core.messages.operations import Atomic, AtomicKind, AtomicReply, Failure, FailureCode
from cluster.core.storage import record as rec
from cluster.core.storage.claims import token_of
from cluster.core.storage.integers import (
    INTEGER_MAX,
    INTEGER_MIN,
    body_of_integer,
    count_of_body,
    integer_of_body,
)

_FAR_AHEAD_MS = 1 << 47
_CLAIM_EXPIRIES = count(_FAR_AHEAD_MS)


def _is_claim(record):
    return rec.expiry_of(record) >= _FAR_AHEAD_MS


def decide(
    table: dict[bytes, bytes], message: Atomic, new_stamp: Callable[[], bytes], wall_ms: int
) -> AtomicReply:
    """Execute an atomic request, one key after the other."""
    reply = AtomicReply(message.request_id, [], [], [], 3, 2)
    for index, key in enumerate(message.keys):
        held = table.get(key)
        if message.kind == AtomicKind.CLAIM:
            is_free = held is None or not (rec.is_visible(held, wall_ms) or _is_claim(held))
            if is_free:
                table[key] = rec.absent(new_stamp(), next(_CLAIM_EXPIRIES))
            reply.stamps.append(rec.stamp_of(table[key]) if is_free else b"")
            reply.records.append(table[key])
            continue
        is_claimed = held and _is_claim(held) and message.conditions == [b"\0" + token_of(held)]
        if held is not None and not rec.is_visible(held, wall_ms) and not is_claimed:
            held = None
        made = _made(message, index, held, new_stamp, wall_ms)
        if isinstance(made, str):
            reply.failures.append(Failure(index, FailureCode.WRONG_VALUE, made))
            made = None
        if made is not None:
            table[key] = made
        reply.stamps.append(b"" if made is None else rec.stamp_of(made))
        said = held if made is None else made
        told = made is None or message.kind == AtomicKind.INCREMENT
        reply.records.append(said if told else None)
    return reply


def _made(
    message: Atomic, index: int, held: bytes | None, new_stamp: Callable[[], bytes], wall_ms: int
) -> bytes | str | None:
    """Return the new record; None if the condition is not met; an error text if the value is
    wrong.
    """
    expiry = wall_ms + message.ttl_ms if message.ttl_ms else 0
    if message.kind == AtomicKind.INCREMENT:
        before = 0 if held is None else count_of_body(rec.body_of(held))
        if before is None:
            return f"key {message.keys[index]!r} holds no integer"
        total = before + integer_of_body(message.bodies[index])
        if not INTEGER_MIN <= total <= INTEGER_MAX:
            return f"the sum of key {message.keys[index]!r} has more than 64 bits"
        kept = expiry if held is None else rec.expiry_of(held)
        return rec.make(new_stamp(), body_of_integer(total), kept)
    if message.kind == AtomicKind.ADD:
        return None if held is not None else rec.make(new_stamp(), message.bodies[index], expiry)
    if held is None or not _meets(held, message.conditions[index] if message.conditions else b""):
        return None
    if message.kind == AtomicKind.DELETE:
        return rec.tombstone(new_stamp())
    kept = rec.expiry_of(held) if message.kind == AtomicKind.UPDATE else expiry
    return rec.make(new_stamp(), message.bodies[index], kept)


def _meets(held: bytes, condition: bytes) -> bool:
    if condition.startswith(b"\0"):
        return condition[1:] == (token_of(held) if _is_claim(held) else rec.stamp_of(held))
    return condition in (b"", rec.body_of(held))
