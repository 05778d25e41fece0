"""The steps of LINEARIZABLE operations. Each step reads a record and computes the next one.

Steps from several clients on one key are executed together. Each sees the record left by the
previous step, and a single proposal writes the final record (`proposer`). Every write still gets
its own stamp: the last step has the proposal's ballot, the step before it has the previous clock
reading, and so on. No other proposal uses these readings (`acceptor.STRIDE`).

All functions are pure. They depend only on the records and on the given wall clock time, which
decides what has expired.

A *seal* is a record without a value, by which the owners agree that the value is gone. A *claim*
marks an absent key whose value a client is about to load. A *lease* is a value with an expiry that
may be a lock.
"""

import enum
from collections.abc import Sequence
from typing import Final

import attrs

from cluster.core.commands import ExecuteCalls
from cluster.core.messages.operations import (
    CACHED,
    RESTORED,
    RESTORED_OVER,
    STAMP_FOLLOWS,
    Atomic,
    AtomicKind,
    ClientRequest,
    Delete,
    Expire,
    Purpose,
    Read,
    Touch,
    Write,
)
from cluster.core.replicator.common.request import EXPIRE, GET, TOUCH, PendingRequest, RequestStage
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.paxos.ancestry import is_of
from cluster.core.replicator.paxos.protected_room import ProtectedRoom, Share
from cluster.core.storage import claims, protection
from cluster.core.storage import record as rec
from cluster.core.storage.clock import LAST_BALLOT, READING_BYTES, STAMP_BYTES
from cluster.core.storage.integers import (
    INTEGER_MAX,
    INTEGER_MIN,
    body_of_integer,
    count_of_body,
    integer_of_body,
)
from cluster.core.storage.record import NO_EXPIRY
from cluster.core.storage.sealing import seal
from cluster.core.types import NO_STAMP, Stamp


class Act(enum.Enum):
    """The kinds of steps."""

    GET = "get"
    SET = "set"
    DELETE = "delete"
    TOUCH = "touch"
    EXPIRE = "expire"
    """Set the stored value's expiry, or remove it."""
    ADD = "add"
    REPLACE = "replace"
    UPDATE = "update"
    """Replace a value, and keep its expiry."""
    REMOVE = "remove"
    """Delete a value that meets a condition."""
    INCREMENT = "increment"
    SETTLE = "settle"
    """Rewrite the stored record unchanged, to clear open promises."""
    ADOPT = "adopt"
    """Apply a late write at ONE to the register, unless the register has a newer record."""
    EVICT = "evict"
    """Evict the stored value."""
    COMMAND = "command"
    """Execute Redis commands on the stored value."""
    CLAIM = "claim"
    """Claim an absent key for a value that a client is about to load."""

    __hash__ = object.__hash__  # `Enum.__hash__` is slow, and runs several times per step


_ACTS: Final = {
    AtomicKind.ADD: Act.ADD,
    AtomicKind.REPLACE: Act.REPLACE,
    AtomicKind.UPDATE: Act.UPDATE,
    AtomicKind.DELETE: Act.REMOVE,
    AtomicKind.INCREMENT: Act.INCREMENT,
    AtomicKind.COMMAND: Act.COMMAND,
    AtomicKind.CLAIM: Act.CLAIM,
}


ACT_OF_ENDING: Final = {TOUCH: Act.TOUCH, EXPIRE: Act.EXPIRE}
ENDINGS: Final = frozenset(ACT_OF_ENDING.values())
"""Steps that change the expiry of the stored value."""

NO_PROBLEM: Final = ""
"""The `StepResult.problem` of a step that is valid for the stored value."""

NO_ROOM: Final = "no room"
"""The `StepResult.problem` of a step that its `AtomicStep.room` refuses."""

_NO_CONDITION: Final = b""
_COUNT_OF_ABSENT: Final = 0

_PUTS: Final = frozenset((Act.SET, Act.DELETE, Act.ADOPT))
_RESTORES: Final = (RESTORED, RESTORED_OVER)


@attrs.define(eq=False)
class AtomicStep:
    """One client's operation on one key.

    Attributes:
        request: the request that the step belongs to.
        index: the key's index in the request.
        act: the kind of step.
        body: the value to write, or the amount of an increment.
        condition: the stamp or body that the key must have; see `operations.Atomic`. For `ADOPT`,
            the latest clock reading of a record that may be replaced. For `EVICT`, the stamp of the
            record to evict. For `TOUCH` and `EXPIRE`, the stamp of the value whose expiry changes,
            or empty for any value.
        expiry_ms: the wall clock time at which the written value expires, or 0 for never.
        tried: the ordinary stamps under which the step may already have run; see `ancestry`.
        open: whether the step is still waiting for its outcome.
        is_blocked: for a read, whether a ballot has blocked its write-back. The ballot may belong
            to a retired register, which a look does not reveal.
        calls: for `COMMAND`, the function that executes the Redis commands.
        room: the limit on state, if there is one.
        purpose: the purpose of the value that the step writes.
    """

    request: PendingRequest
    index: int
    act: Act
    body: bytes = b""
    condition: bytes = _NO_CONDITION
    expiry_ms: int = NO_EXPIRY
    tried: Sequence[Stamp] = ()
    open: bool = True
    is_blocked: bool = False
    calls: ExecuteCalls | None = None
    room: ProtectedRoom | None = None
    purpose: Purpose = Purpose.UNCHANGED


def steps_of(
    pending: PendingRequest, request: ClientRequest, wall_ms: int, settings: Settings
) -> list[AtomicStep]:
    """Return the steps of a LINEARIZABLE request, one per key."""
    indices = range(len(request.keys))
    if isinstance(request, Read | Delete):
        act = Act.GET if isinstance(request, Read) else Act.DELETE
        return [AtomicStep(pending, at, act) for at in indices]
    expiry_ms = rec.expiry_after(wall_ms, request.ttl_ms) if request.ttl_ms else rec.NO_EXPIRY
    if isinstance(request, Write):
        purpose = Purpose(request.purpose)
        return [
            AtomicStep(pending, at, Act.SET, body, expiry_ms=expiry_ms, purpose=purpose)
            for at, body in zip(indices, request.bodies, strict=True)
        ]
    if isinstance(request, Touch):
        return [AtomicStep(pending, at, Act.TOUCH, expiry_ms=expiry_ms) for at in indices]
    if isinstance(request, Expire):
        return [AtomicStep(pending, at, Act.EXPIRE, expiry_ms=expiry_ms) for at in indices]
    act = _ACTS[AtomicKind(request.kind)]
    nothing = [b""] * len(request.keys)
    bodies = request.bodies or nothing
    columns = zip(indices, bodies, request.conditions or nothing, strict=True)
    if act is Act.COMMAND:
        assert settings.commands is not None, "admission refuses commands otherwise"
        prepare = settings.commands.prepare
        value_max = settings.value_max
        return [
            AtomicStep(pending, at, act, body, calls=prepare(body, condition, value_max))
            for at, body, condition in columns
        ]
    return [
        AtomicStep(pending, at, act, body, cond, expiry_ms, purpose=declared_purpose(request, cond))
        for at, body, cond in columns
    ]


def declared_purpose(request: Write | Atomic, condition: bytes = _NO_CONDITION) -> Purpose:
    """Return the purpose that a request declares for a key with this condition."""
    if request.purpose or isinstance(request, Write):
        return Purpose(request.purpose)
    if request.kind == AtomicKind.ADD:
        return Purpose.CACHE if condition == CACHED else Purpose.STATE
    return Purpose.STATE if request.kind == AtomicKind.INCREMENT else Purpose.UNCHANGED


def step_of(
    request: PendingRequest, index: int, record: bytes, tried: Sequence[Stamp]
) -> AtomicStep:
    """Return the step for a key that turned out to be a register in a request at another level.

    Args:
        request: the request, which was first tried at its own level.
        index: the key's index in the request.
        record: the record that the request was going to write.
        tried: the stamps under which another owner may have stored that record.
    """
    if request.stage is RequestStage.WRITING_EXPIRIES:
        act = ACT_OF_ENDING[request.op]
        return AtomicStep(request, index, act, expiry_ms=request.expiry_ms, tried=tried)
    if (
        request.op == GET
        or request.op in ACT_OF_ENDING
        or request.stage is RequestStage.READING_GAPS
    ):
        return AtomicStep(request, index, Act.GET, is_blocked=bool(record))
    if rec.is_tombstone(record):
        return AtomicStep(request, index, Act.DELETE, tried=tried)
    body = rec.body_of(record)
    expiry_ms = rec.expiry_of(record)
    if request.stage is RequestStage.FILLING:
        return AtomicStep(request, index, Act.ADD, body, CACHED, expiry_ms, tried)
    purpose = Purpose(request.purpose)
    return AtomicStep(request, index, Act.SET, body, b"", expiry_ms, tried, purpose=purpose)


@attrs.define(unsafe_hash=True)  # a frozen class takes three times as long to instantiate
class StepResult:
    """The outcome of a step.

    Attributes:
        stamp: the stamp that the step wrote, or empty if it wrote nothing.
        record: the key's record after the step, even if expired, or None if there is none. For
            `COMMAND`, a record that holds the replies, or None if the condition was not met.
        problem: why the step is invalid for the stored value, or empty if it is valid.
        is_unknown: whether an earlier attempt of the step may or may not have taken effect.
        needs_recount: whether the owners may be able to resolve that; see `WriteKind.RECOUNT`.
    """

    stamp: Stamp
    record: bytes | None
    problem: str = NO_PROBLEM
    is_unknown: bool = False
    needs_recount: bool = False


def execute_steps(
    steps: Sequence[AtomicStep], held: bytes | None, ballot: Stamp, wall_ms: int
) -> tuple[bytes | None, list[tuple[AtomicStep, StepResult]]]:
    """Execute steps in order.

    Args:
        steps: at most `acceptor.STRIDE` steps.
        held: the record that the first step sees, or None if there is none.
        ballot: the stamp of the final record.
        wall_ms: the wall clock.

    Returns:
        The record to write, or None if the steps write nothing, and the result of each step.
    """
    current = held
    results: list[tuple[AtomicStep, StepResult]] = []
    for number, step in enumerate(steps, start=1):
        later_steps = len(steps) - number
        stamp = below(ballot, later_steps) if later_steps else ballot
        if step.calls is not None:  # Redis commands
            after, answers = step.calls(current, stamp, wall_ms)
            result = StepResult(_written(current, after), answers)
        else:
            after, problem = _after(step, current, stamp, wall_ms)
            if after is not current and after is not None:
                after = _marked(step, current, after, wall_ms)
            result = StepResult(_written(current, after), after, problem)
        if step.room is not None and not _takes_room(step, step.room, current, after, wall_ms):
            after, result = current, StepResult(NO_STAMP, current, NO_ROOM)
        results.append((step, result))
        current = after
    if current is held or current is None:
        return None, results
    # The proposed record must carry the ballot, even if the last step wrote nothing.
    return current if current.startswith(ballot) else rec.rewritten_as(current, ballot), results


def _written(held: bytes | None, after: bytes | None) -> Stamp:
    """Return the stamp that a step wrote, or `NO_STAMP` if it left the record unchanged."""
    return NO_STAMP if after is held or after is None else after[:STAMP_BYTES]


def _marked(step: AtomicStep, held: bytes | None, after: bytes, wall_ms: int) -> bytes:
    """Return a step's new record, marked with its purpose; see `protection`."""
    if step.act is Act.TOUCH or not rec.has_value(after):  # a touch keeps the value's stamp
        return after
    return protection.marked(after, step.purpose or protection.inherited_purpose(held, wall_ms))


def _takes_room(
    step: AtomicStep, room: ProtectedRoom, held: bytes | None, after: bytes | None, wall_ms: int
) -> bool:
    """Reserve the memory for the state that a step adds, if any. Return False if it is refused."""
    if after is held or not rec.has_value(after):
        return True
    key = step.request.keys[step.index]
    visible = held if held is not None and rec.is_visible(held, wall_ms) else None
    is_import = step.act is Act.ADD and step.condition in _RESTORES
    share = Share.IMPORTS if is_import else Share.WRITES
    return room.take(share, key, visible, after, lambda: step.open)


def added_by(calls: ExecuteCalls, held: bytes | None, wall_ms: int) -> bytes | None:
    """Return the record that Redis commands would make of `held`, or None if they add no data."""
    after, _ = calls(held, LAST_BALLOT, wall_ms)
    if after is held or not rec.has_value(after) or not protection.adds_data(held, after):
        return None
    return after if after.startswith(LAST_BALLOT) else rec.rewritten_as(after, LAST_BALLOT)


def below(ballot: Stamp, count: int) -> Stamp:
    """Return the stamp with the same boot that is `count` clock readings earlier."""
    reading = int.from_bytes(ballot[:READING_BYTES], "big") - count
    return reading.to_bytes(READING_BYTES, "big") + ballot[READING_BYTES:]


def _after(
    step: AtomicStep, held: bytes | None, stamp: Stamp, wall_ms: int
) -> tuple[bytes | None, str]:
    """Execute one step.

    Returns:
        The record after the step, which is `held` itself if the step writes nothing, and the step's
        `StepResult.problem`.
    """
    act = step.act
    expiry_ms = step.expiry_ms
    if act in _PUTS:
        return _put(step, held, stamp), NO_PROBLEM
    if held is None or not rec.is_visible(held, wall_ms):
        return _after_absent(step, held, stamp, wall_ms)
    if act is Act.INCREMENT:
        before = None if rec.is_lease(held) else count_of_body(rec.body_of(held))
        return _sum(step, before, held, stamp, rec.expiry_of(held))
    if act in (Act.TOUCH, Act.EXPIRE):
        return _with_end(step, held, stamp), NO_PROBLEM
    if act is Act.ADD and step.condition == RESTORED_OVER:
        return rec.make(stamp, step.body, expiry_ms), NO_PROBLEM
    if act in (Act.REPLACE, Act.UPDATE) and _meets(held, step.condition):
        expiry_ms = rec.expiry_of(held) if act is Act.UPDATE else expiry_ms
        return rec.make(stamp, step.body, expiry_ms), NO_PROBLEM
    if act is Act.REMOVE and _meets(held, step.condition):
        # Markers are purged hours before tombstones, but last long enough for an expiring lease.
        is_expiring_lease = rec.is_lease(held) and rec.expiry_of(held)
        return (seal(stamp, wall_ms) if is_expiring_lease else rec.tombstone(stamp)), NO_PROBLEM
    if act is Act.EVICT and rec.stamp_of(held) == step.condition:
        return seal(stamp, wall_ms), NO_PROBLEM
    return held, NO_PROBLEM


def _after_absent(
    step: AtomicStep, held: bytes | None, stamp: Stamp, wall_ms: int
) -> tuple[bytes | None, str]:
    """Like `_after`, but for a key without a value."""
    act = step.act
    if act is Act.INCREMENT:
        return _sum(step, _COUNT_OF_ABSENT, held, stamp, step.expiry_ms)
    if act is Act.CLAIM:
        return claims.claimed(held, stamp, wall_ms), NO_PROBLEM
    has_claim = False
    if claims.is_open(held, wall_ms):
        has_claim = step.condition == STAMP_FOLLOWS + claims.token_of(held)
    if act is Act.ADD or (act is Act.REPLACE and has_claim):
        return rec.make(stamp, step.body, step.expiry_ms), NO_PROBLEM
    if act is Act.REMOVE and has_claim:
        return seal(stamp, wall_ms), NO_PROBLEM
    return held, NO_PROBLEM


def _with_end(step: AtomicStep, held: bytes, stamp: Stamp) -> bytes:
    """Return the record after a touch or expire, or `held` if the expiry is unchanged."""
    before = rec.expiry_of(held)
    expiry_ms = step.expiry_ms
    if step.condition and not is_of(step.condition, rec.value_stamp_of(held)):
        return held  # the step was meant for a value that has since been replaced
    if step.act is Act.TOUCH:  # a touch only extends an existing expiry
        return rec.rewritten_as(held, stamp, expiry_ms) if 0 < before < expiry_ms else held
    if before == expiry_ms:
        return held
    return rec.make(stamp, rec.body_of(held), expiry_ms)  # a new version, as at other levels


def _put(step: AtomicStep, held: bytes | None, stamp: Stamp) -> bytes | None:
    """Return the record after a set or delete, which overwrites any stored record.

    The exception is `ADOPT`, a late write from another level, which leaves a newer record in place.
    """
    if step.act is Act.ADOPT and held is not None:
        latest = int.from_bytes(step.condition, "big")
        if rec.reading_since(held) > latest:
            return held
    return rec.make(stamp, step.body, step.expiry_ms) if step.body else rec.tombstone(stamp)


def _sum(
    step: AtomicStep, before: int | None, held: bytes | None, stamp: Stamp, expiry_ms: int
) -> tuple[bytes | None, str]:
    """Add an increment's amount to `before`. The result has the same form as that of `_after`.

    `before` is None if the stored value is not an integer.
    """
    amount = integer_of_body(step.body)
    assert amount is not None, "checked when the request came"
    if before is None:
        if held and rec.flags_of(held) & rec.ENCODING_MASK == rec.CUSTOM:
            return held, (
                "cannot increment a value that was stored with a serializer: delete it, and set "
                "the initial value with incr(key, value)"
            )
        return held, f"cannot increment: the value is {_kind_of(held)}"
    total = before + amount
    if not INTEGER_MIN <= total <= INTEGER_MAX:
        return held, "cannot increment: the result does not fit in 64 bits"
    return rec.make(stamp, body_of_integer(total), expiry_ms), NO_PROBLEM


def _kind_of(held: bytes | None) -> str:
    encoding = rec.flags_of(held) & rec.ENCODING_MASK if held else rec.MSGPACK
    kind = {rec.STR: "a string", rec.BYTES: "bytes"}.get(encoding)
    return f"{kind}, not an integer" if kind else "not an integer"


def _meets(held: bytes, condition: bytes) -> bool:
    """Return whether a value has the stamp or body in a condition, or the condition is empty."""
    if not condition:
        return True
    if condition.startswith(STAMP_FOLLOWS):
        return condition == STAMP_FOLLOWS + rec.value_stamp_of(held)
    return condition == rec.body_of(held)
