"""Executes calls of commands as a step of a register: this is what the store gets of Redis."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from cluster.core.commands import ExecuteCalls, KeyCommands
from cluster.core.storage import record as rec
from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.storage.members import member_count
from cluster.core.storage.protection import (
    Purpose,
    inherited_purpose,
    is_protected,
    marked,
    purpose_of_conditional,
)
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
    if increments(calls, outcome.answers):
        purpose = Purpose.PROTECTED
    elif member_count(outcome.body):  # any member of a collection may be counters
        is_counter = visible is not None and is_protected(visible)
        purpose = Purpose.PROTECTED if is_counter else Purpose.UNDECLARED
    else:
        purpose = Purpose.CACHED if visible is None else inherited_purpose(visible, after)
    if purpose is not Purpose.PROTECTED and takes_lock(calls, version):
        purpose = purpose_of_conditional(after, wall_ms)
    after = marked(after, purpose)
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
