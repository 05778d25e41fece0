"""The checkers of usefulness, with good and bad inputs."""

import math

import pytest

from chaos._selftest.availability import (
    lock_lines,
    long_absence,
    popular_keys,
    spare_memory,
    weaker_levels,
)
from chaos._selftest.availability.lock_lines import Wait
from chaos._selftest.availability.weaker_levels import LevelCall
from chaos.history import violation
from chaos.history.memory_samples import MemorySample
from chaos.history.result import FailedCall


def properties(found):
    return [each.property for each in found]


@pytest.mark.parametrize("loss", [{"evicted": 3}, {"refused": 1}])
@pytest.mark.parametrize(
    ("fuller_at_s", "is_violated"), [(1.0, False), (2.0, False), (3.0, True)], ids=str
)
def test_only_a_node_that_was_full_by_then_excuses_a_loss(loss, fuller_at_s, is_violated):
    samples = [
        MemorySample(at_s=2.0, node="n1", held_bytes=40, **loss),
        MemorySample(at_s=fuller_at_s, node="n2", held_bytes=950),
    ]
    found = spare_memory.check(sorted(samples, key=lambda each: each.at_s), limit_bytes=1000)
    assert properties(found) == [violation.SPARE_MEMORY] * is_violated


def test_spare_memory_holds_without_a_loss():
    assert not spare_memory.check(
        [MemorySample(at_s=1.0, node="n1", held_bytes=40)], limit_bytes=1000
    )


@pytest.mark.parametrize(
    ("lost", "unread", "keys"), [((), 100, []), (("cart",), 20, ["cart"]), (("cart",), 19, [])]
)
def test_a_popular_key_may_go_only_if_few_unread_values_are_left(lost, unread, keys):
    """A loss is a violation once unread values are four times as many as the five popular keys."""
    found = popular_keys.check("QUORUM", 5, lost, unread, at_s=1.0)
    assert [each.key for each in found] == keys


@pytest.mark.parametrize(
    ("errors", "repeated_key", "is_violated"),
    [
        (("", "Unavailable", ""), "page", True),
        (("", "", ""), "page", False),
        (("Timeout", "Unavailable", ""), "page", False),
        (("", "Unavailable", "Unavailable"), "page", False),
        (("", "Unavailable", ""), "other", False),
    ],
)
def test_one_may_fail_only_beside_quorum(errors, repeated_key, is_violated):
    """A failure at ONE is a violation if QUORUM succeeds before it, and on its key after it.

    `errors` are those of the three calls; an empty one is a success.
    """
    asked = zip(("other", "page", repeated_key), ("QUORUM", "ONE", "QUORUM"), errors, strict=True)
    calls = [
        LevelCall(method="get", key=key, level=level, at_s=1.0, error=error)
        for key, level, error in asked
    ]
    assert properties(weaker_levels.check(calls)) == [violation.WEAKER_LEVELS] * is_violated


def line(turn_s):
    """Return the waits of callers who come ten a second, behind a holder that leaves at 1 s."""
    return [Wait(at / 10, max(at / 10, 1.0 + at * turn_s)) for at in range(100)]


@pytest.mark.parametrize(("turn_s", "is_violated"), [(0.07, False), (0.08, False), (0.1, True)])
def test_a_line_has_to_end(turn_s, is_violated):
    found = lock_lines.check("stock", line(turn_s), slow_s=1.0, released_s=1.0)
    assert properties(found) == [violation.LOCK_LINES] * is_violated


def test_a_line_has_not_ended_while_one_caller_starves():
    assert lock_lines.check("stock", [Wait(0.0, math.inf), *line(0.07)], slow_s=1.0, released_s=1.0)


@pytest.mark.parametrize(
    ("bytes_at", "is_violated"),
    [
        (lambda at_s: 5000 + 100 * at_s, True),
        (lambda at_s: 100 * (at_s if at_s < 300 else at_s - 200), True),
        (lambda at_s: 100 * at_s if at_s < 300 else 15 * at_s, True),
        (lambda at_s: 100 * min(at_s, 300 + at_s % 130), False),
        (lambda _: 5000, False),
    ],
    ids=["growing", "purged once", "slowly, below its first peak", "purged in batches", "flat"],
)
@pytest.mark.parametrize("field", ["held_bytes", "marker_bytes"])
def test_memory_has_to_level_off(bytes_at, is_violated, field):
    samples = [
        MemorySample(at_s=at_s, node="n1", **{field: bytes_at(at_s)}) for at_s in range(0, 1200, 5)
    ]
    assert properties(long_absence.check_memory(samples)) == [violation.LONG_ABSENCE] * is_violated


def test_no_call_may_fail_during_an_absence():
    assert not long_absence.check_calls("n3", 10.0, [])
    (found,) = long_absence.check_calls("n3", 10.0, [FailedCall(70.0, "a lock has failed", 0)])
    assert found.text == "60 s after n3 went away, a lock has failed"
