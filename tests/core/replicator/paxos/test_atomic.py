"""Atomic steps on a record, one by one and several at once.

A body is a byte for the encoding (1: bytes, 2: text) and then the value. A condition is the
expected body, or a zero byte and the expected stamp; if it is empty, any value meets it.
"""

import pytest

from cluster.core.messages.operations import CACHED, Purpose
from cluster.core.replicator.common.request import ATOMIC, PendingRequest, RequestStage
from cluster.core.replicator.paxos.atomic import Act, AtomicStep, below, execute_steps
from cluster.core.storage import record as rec
from cluster.core.storage.clock import Mark, ballot, marked_stamp, stamp
from cluster.core.storage.integers import INTEGER_MAX, INTEGER_MIN, body_of_integer, integer_of_body
from cluster.core.types import Level

WALL_MS = 1_000_000
TTL_MS = 5_000
BALLOT = ballot(1 << 40, 7)
OLD = stamp(1 << 30, 3)
OLD_BALLOT = ballot(1 << 30, 3)
VALUE = rec.make(OLD, b"\x01v")
EXPIRED = rec.make(OLD, b"\x01v", WALL_MS)
EXPIRING = rec.make(OLD, b"\x01v", WALL_MS + 1)
DELETED = rec.tombstone(OLD)
ABSENT = [None, EXPIRED, DELETED, rec.expiry_marker(EXPIRED)]


def step(act, body=b"", condition=b"", ttl_ms=0, purpose=None):
    request = PendingRequest(
        ATOMIC, 1, 1, Level.LINEARIZABLE, 1.0, 0.0, [b"k"], RequestStage.PROPOSING
    )
    if purpose is None:
        is_state = act is Act.INCREMENT or (act is Act.ADD and condition != CACHED)
        purpose = Purpose.STATE if is_state else Purpose.UNCHANGED
    expiry_ms = WALL_MS + ttl_ms if ttl_ms else 0
    return AtomicStep(request, 0, act, body, condition, expiry_ms, purpose=purpose)


def execute(act, held, *args, **kwargs):
    """Execute one step on `held`. Return the written record, or None, and the step's result."""
    record, ((_, result),) = execute_steps([step(act, *args, **kwargs)], held, BALLOT, WALL_MS)
    assert (record is None) == (not result.stamp)
    if record is not None:
        assert rec.stamp_of(record) == BALLOT
        assert result.stamp in (BALLOT, rec.value_stamp_of(record))
        rec.check(record, 1000)
    return record, result


def cached(at, body, expiry_ms=0):
    """Return the record of a short value that a step has written as cached data."""
    return rec.rewritten_as(rec.make(marked_stamp(at, Mark.CACHE), body, expiry_ms), at)


def written_by(act, held, *args, **kwargs):
    record, _ = execute(act, held, *args, **kwargs)
    return record


@pytest.mark.parametrize("held", [VALUE, *ABSENT])
def test_get_changes_nothing(held):
    record, result = execute(Act.GET, held)
    assert record is None
    assert result.record == held


@pytest.mark.parametrize("held", [VALUE, *ABSENT])
def test_set_and_delete_always_write(held):
    record, _ = execute(Act.SET, held, b"\x02w", ttl_ms=TTL_MS)
    assert record == cached(BALLOT, b"\x02w", WALL_MS + TTL_MS)
    assert written_by(Act.DELETE, held) == rec.tombstone(BALLOT)


@pytest.mark.parametrize("held", ABSENT)
def test_where_nothing_is(held):
    """On an absent key, add and increment write, and the steps that need a value do not."""
    assert written_by(Act.ADD, held, b"\x01w", CACHED) == cached(BALLOT, b"\x01w")
    record, _ = execute(Act.INCREMENT, held, body_of_integer(5), ttl_ms=TTL_MS)
    assert (rec.body_of(record), rec.expiry_of(record)) == (body_of_integer(5), WALL_MS + TTL_MS)
    for act in (Act.REPLACE, Act.REMOVE, Act.TOUCH, Act.EXPIRE):
        assert written_by(act, held, b"\x01w", ttl_ms=TTL_MS) is None


@pytest.mark.parametrize("held", [VALUE, EXPIRING])
@pytest.mark.parametrize("ttl_ms", [0, TTL_MS, 1])
def test_expire_gives_what_is_there_just_this_end(held, ttl_ms):
    end_ms = WALL_MS + ttl_ms if ttl_ms else 0
    record, result = execute(Act.EXPIRE, held, ttl_ms=ttl_ms)
    if end_ms == rec.expiry_of(held):
        assert (record, result.record) == (None, held)
    else:
        assert rec.as_seen(record, WALL_MS) == rec.make(result.stamp, b"\x01v", end_ms)
        assert result.stamp > OLD_BALLOT, "a new version, unlike that of a touch"


def test_add_leaves_what_is_there():
    assert written_by(Act.ADD, EXPIRING, b"\x01w") is None


@pytest.mark.parametrize(
    ("condition", "is_met"),
    [
        (b"", True),
        (b"\0" + OLD, True),
        (b"\0" + BALLOT, False),
        (b"\x01v", True),
        (b"\x02v", False),
        (b"\x01", False),
    ],
)
def test_conditions(condition, is_met):
    """Replace and remove write only if the held value meets their condition."""
    assert written_by(Act.REPLACE, VALUE, b"\x01w", condition) == (
        cached(BALLOT, b"\x01w") if is_met else None
    )
    assert written_by(Act.REMOVE, VALUE, condition=condition) == (
        rec.tombstone(BALLOT) if is_met else None
    )


def test_the_stamp_of_a_value_outlives_what_only_keeps_it():
    kept = rec.rewritten_as(VALUE, BALLOT)
    higher = ballot(1 << 41, 7)
    record, _ = execute_steps([step(Act.REPLACE, b"\x01w", b"\0" + OLD)], kept, higher, WALL_MS)
    assert record == cached(higher, b"\x01w")


def test_touch_gives_no_end_to_what_has_none():
    record, result = execute(Act.TOUCH, rec.make(OLD, b"\x01v"), ttl_ms=TTL_MS)
    assert record is None
    assert rec.expiry_of(result.record) == 0


def test_touch_keeps_value_and_stamp_and_never_shortens():
    record, _ = execute(Act.TOUCH, EXPIRING, ttl_ms=TTL_MS)
    assert rec.expiry_of(record) == WALL_MS + TTL_MS
    assert (rec.body_of(record), rec.value_stamp_of(record)) == (b"\x01v", OLD)
    assert (
        written_by(Act.TOUCH, rec.make(OLD, b"\x01v", WALL_MS + 2 * TTL_MS), ttl_ms=TTL_MS) is None
    )


@pytest.mark.parametrize(
    ("before", "amount"), [(1, 2), (-5, 3), (INTEGER_MAX, INTEGER_MIN), (0, 0)]
)
def test_sums_keep_the_expiry(before, amount):
    held = rec.make(OLD, body_of_integer(before), WALL_MS + 1)
    record, result = execute(Act.INCREMENT, held, body_of_integer(amount), ttl_ms=TTL_MS)
    assert integer_of_body(rec.body_of(record)) == before + amount
    assert rec.expiry_of(record) == WALL_MS + 1
    assert result.record == rec.as_seen(record, WALL_MS)


@pytest.mark.parametrize("body", [b"\x027", b"\x017", b"\x017\n"])
def test_digits_count_on_as_an_integer_and_keep_the_expiry(body):
    record, result = execute(Act.INCREMENT, rec.make(OLD, body, WALL_MS + 1), body_of_integer(5))
    assert (rec.body_of(record), rec.expiry_of(record)) == (body_of_integer(12), WALL_MS + 1)
    assert result.problem == ""


def test_a_lock_is_no_counter_though_its_number_may_look_like_one():
    lease = rec.make(OLD_BALLOT, rec.lease_body(0x1234567890123456), WALL_MS + TTL_MS)
    record, result = execute(Act.INCREMENT, lease, body_of_integer(1))
    assert record is None
    assert "not an integer" in result.problem


@pytest.mark.parametrize(
    ("body", "amount", "problem"),
    [
        (b"\x01v", 1, "not an integer"),
        (body_of_integer(INTEGER_MAX), 1, "64 bits"),
        (body_of_integer(INTEGER_MIN), -1, "64 bits"),
    ],
)
def test_an_impossible_increment_reports_a_problem_and_writes_nothing(body, amount, problem):
    record, result = execute(Act.INCREMENT, rec.make(OLD, body), body_of_integer(amount))
    assert record is None
    assert problem in result.problem


def test_steps_that_are_taken_together_see_each_other_and_have_stamps_of_their_own():
    plus = [step(Act.INCREMENT, body_of_integer(1)) for _ in range(3)]
    record, results = execute_steps([*plus, step(Act.GET)], None, BALLOT, WALL_MS)
    sums = [integer_of_body(rec.body_of(result.record)) for _, result in results]
    assert sums == [1, 2, 3, 3]
    assert [result.stamp for _, result in results] == [
        *(marked_stamp(below(BALLOT, later), Mark.STATE) for later in (3, 2, 1)),
        b"",
    ]
    assert rec.stamp_of(record) == BALLOT
    assert rec.value_stamp_of(record) == marked_stamp(below(BALLOT, 1), Mark.STATE), (
        "the last writer's stamp"
    )
    rec.check(record, 1000)
