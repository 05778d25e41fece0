"""Executes calls of commands as a step of a register: this is what the store gets of Redis."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from cluster.core.commands import ExecuteCalls, KeyCommands
from cluster.core.storage import protection
from cluster.core.storage import record as rec
from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.types import Stamp
from cluster.redis.core.commands.answers import Answer, Problem
from cluster.redis.core.commands.calls import (
    OVERHEAD_BYTES_MAX,
    Call,
    CallError,
    answer_body,
    calls_of_body,
    discarded,
    execute,
    has_version,
    is_absent,
    limit_in,
    limited,
    unchanged,
)
from cluster.redis.core.commands.cell import cell_of

_UNWRITTEN: Final = bytes(STAMP_BYTES - 1) + b"\1"
"""The stamp of answers if the calls have written nothing."""

_INCREMENTS: Final = frozenset(
    b"incr incrby incrbyfloat decr decrby hincrby hincrbyfloat zincrby".split()
)
_INCREMENT_OPTIONS: Final = {b"zadd": b"incr", b"bitfield": b"incrby"}
"""Commands that increment only with an option."""


def _why_invalid(body: bytes) -> str:
    try:
        calls_of_body(body)
    except CallError as error:
        return str(error)
    return ""


def _prepare(body: bytes, condition: bytes, value_max: int) -> ExecuteCalls:
    return partial(_execute, limited(body, value_max), condition)


def _execute(
    body: bytes, condition: bytes, held: bytes | None, stamp: Stamp, wall_ms: int
) -> tuple[bytes | None, bytes | None]:
    """Execute the calls of a step; returns the record after it, and one with the answers.

    If the calls have written, the second has stamp and expiry of the first, so that a client knows
    when the key may be absent. The second is None if the key fails its condition or version.
    """
    visible = held if held is not None and rec.is_visible(held, wall_ms) else None
    if condition and condition != unchanged(visible, wall_ms):
        return held, None
    calls, value_max, version = calls_of_body(body)
    if version and not has_version(held, version, wall_ms):
        return held, None
    outcome = execute(calls, cell_of(held, wall_ms, value_max, stamp), is_sent=True)
    # Only a transaction has a version. It changes nothing if one of its calls meets a limit.
    if version is not None and (limit := limit_in(outcome.answers)):
        return held, rec.make(_UNWRITTEN, answer_body([discarded(limit)]))
    answers = answer_body(outcome.answers)
    if not outcome.is_changed:
        return held, rec.make(_UNWRITTEN, answers)
    if outcome.body is None:
        return rec.tombstone(stamp), rec.make(stamp, answers, expiry_ms=1)
    after = rec.make(stamp, outcome.body, outcome.expiry_ms)
    is_collection = outcome.body[0] != rec.BYTES  # its other fields may be counters
    protect = (
        increments(calls, outcome.answers)
        or (protection.is_short(after) and takes_lock(calls, version))
        or (visible is not None and protection.stays_protected(visible, after))
        or (visible is not None and is_collection and protection.is_protected(visible))
    )
    after = protection.marked(after, protect=protect)
    return after, rec.make(rec.stamp_of(after), answers, outcome.expiry_ms)


def increments(calls: Sequence[Call], answers: Sequence[Answer]) -> bool:
    """Whether one of the calls has incremented a number, also in a hash or sorted set."""
    return any(
        _is_increment(call) and not isinstance(answer, Problem)
        for call, answer in zip(calls, answers, strict=True)
    )


def _is_increment(call: Call) -> bool:
    option = _INCREMENT_OPTIONS.get(call[0])
    return call[0] in _INCREMENTS if option is None else option in map(bytes.lower, call[1:])


def takes_lock(calls: Sequence[Call], version: bytes | None) -> bool:
    """Whether calls write a key only if it is absent; `version` is as in `calls.body_of_calls`."""
    if version is not None and is_absent(version):  # a script or WATCH has found it absent
        return True
    return any(
        name in (b"setnx", b"hsetnx") or (name == b"set" and b"NX" in map(bytes.upper, words[1:]))
        for name, *words in calls
    )


KEY_COMMANDS: Final = KeyCommands(
    why_invalid=_why_invalid, prepare=_prepare, overhead_bytes=OVERHEAD_BYTES_MAX
)
