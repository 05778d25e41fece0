"""Executes calls of commands as a step of a register: this is what the store gets of Redis."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from cluster.core.commands import ExecuteCalls, KeyCommands
from cluster.core.messages.operations import Purpose
from cluster.core.storage import record as rec
from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.storage.protection import inherited_purpose, marked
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
    limit_in,
    limited,
    modifies,
    unchanged,
)
from cluster.redis.core.commands.cell import cell_of
from cluster.redis.core.commands.table import REPLACE, kind_of

_UNWRITTEN: Final = bytes(STAMP_BYTES - 1) + b"\1"
"""The stamp of answers if the calls have written nothing."""

_DELETES: Final = frozenset((b"del", b"unlink", b"getdel"))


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
    purpose = _purpose(calls, outcome.answers, inherited_purpose(held, wall_ms), bool(version))
    after = marked(rec.make(stamp, outcome.body, outcome.expiry_ms), purpose)
    return after, rec.make(rec.stamp_of(after), answers, outcome.expiry_ms)


def _purpose(
    calls: Sequence[Call], answers: Sequence[Answer], purpose: Purpose, is_conditional: bool
) -> Purpose:
    """Return a key's purpose after some calls, given the one before them; see `protection`.

    Scripts and transactions with WATCH are conditional, even if they send only a plain write.
    """
    for call, answer in zip(calls, answers, strict=True):
        if isinstance(answer, Problem):
            continue
        if modifies(call) or (is_conditional and kind_of(call[0], call) is REPLACE):
            purpose = max(purpose, Purpose.REDIS_STATE)
        elif call[0] in _DELETES and not is_conditional:
            purpose = Purpose.CACHE
    return purpose


KEY_COMMANDS: Final = KeyCommands(
    why_invalid=_why_invalid, prepare=_prepare, overhead_bytes=OVERHEAD_BYTES_MAX
)
