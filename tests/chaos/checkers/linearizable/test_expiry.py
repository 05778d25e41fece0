"""Expiry is part of the order: a value goes neither early nor late, and does not come back."""

import functools
import random

import attrs
import pytest

from chaos.checkers.guarantees import check_history
from chaos.checkers.linearizable.held import ABSENT
from chaos.checkers.linearizable.linear_search import SearchVerdict, search
from chaos.checkers.linearizable.steps import steps_of
from chaos.history.operations import History
from tests.chaos.checkers.kit.expiring_store import KINDS, ExpiringStore
from tests.chaos.checkers.kit.histories import Maker
from tests.chaos.checkers.test_lifetimes import history_of

ERROR_S = 0.1
UNKNOWN = {"outcome": "unknown"}


def holds(*calls, clock_error_s=ERROR_S):
    """Whether calls of 10 ms each pass the checkers; a call is its time, action and fields."""
    make = Maker(level="LINEARIZABLE")
    for at_s, action, fields in calls:
        make.add(action, "c1", (at_s, at_s + 0.01), **fields)
    found = check_history(history_of(make), clock_error_s=clock_error_s)
    assert not any(each.undecided for each in found)
    return not found


def get(at_s, value):
    return at_s, "get", {"value": value}


def incr(at_s, total):
    return at_s, "incr", {"value": str(total), "amount": 1, "ttl_s": 5}


LEASE = 0, "add", {"value": "a", "applied": True, "ttl_s": 5}
REPLACED = {"value": "b", "expected": "a", "applied": True}
KEPT = {"keep_ttl": True}

LIVES = {
    "added": ([LEASE], "a", 5),
    "touched": ([LEASE, (1, "touch", {"ttl_s": 500, "found": True})], "a", 501),
    "touched for less": ([LEASE, (1, "touch", {"ttl_s": 1, "found": True})], "a", 5),
    "renewed": ([LEASE, (1, "expire", {"ttl_s": 500, "found": True})], "a", 501),
    "shortened": ([LEASE, (1, "expire", {"ttl_s": 1, "found": True})], "a", 2),
    "replaced": ([LEASE, (1, "replace", REPLACED | {"ttl_s": 9})], "b", 10),
    "updated": ([LEASE, (1, "replace", REPLACED | KEPT)], "b", 5),
    "set with the same expiry": ([LEASE, (1, "set", {"value": "b"} | KEPT)], "b", 5),
    "counted": ([incr(0, 1), incr(3, 2)], "2", 5),
    "counted again": ([incr(0, 1), incr(6, 1)], "1", 11),
}
"""Calls, the value that they leave, and when it expires."""


def looks(value, *, is_there):
    """Return all kinds of calls that show whether the key holds its value."""
    new = {"value": "7000000"}
    calls = [
        ("get", {"value": value if is_there else None}),
        ("add", new | {"applied": not is_there}),
        ("replace", new | {"applied": is_there}),
        ("replace", new | {"applied": is_there, "expected": value}),
        ("delete", {"applied": is_there, "expected": value}),
        ("delete", {"existed": is_there}),
        ("touch", {"found": is_there, "ttl_s": 9}),
        ("expire", {"found": is_there}),
    ]
    if value.isdecimal():
        _, action, fields = incr(0, int(value) + 1 if is_there else 1)
        calls.append((action, fields))
    return calls


@pytest.mark.slow
@pytest.mark.parametrize("life", LIVES)
@pytest.mark.parametrize("is_there", [True, False])
def test_a_value_goes_neither_early_nor_late(life, is_there):
    """The value is there 0.2 s before its end and gone 0.2 s after, unless clocks err by more."""
    calls, value, end_s = LIVES[life]
    for look in looks(value, is_there=is_there):
        for after_s in (-0.2, 0.2):
            last = (end_s + after_s, *look)
            assert holds(*calls, last) is (is_there is (after_s < 0)), last
            assert holds(*calls, last, clock_error_s=0.25), last


def test_a_counter_stays_once_its_expiry_is_removed():
    calls = incr(0, 1), (1, "expire", {"found": True}), incr(2, 2)
    assert holds(*calls, get(3600, "2"))
    assert not holds(*calls, get(10, None), get(11, "2"))
    assert not holds(*calls, incr(10, 1))


def test_an_unknown_expire_ends_a_value_once():
    calls = (0, "set", {"value": "a"}), (1, "expire", UNKNOWN | {"ttl_s": 5})
    assert not holds(*calls, get(5, None))
    assert holds(*calls, get(50, "a"), get(60, None))
    assert holds(*calls, get(60, None), get(60.05, "a")), "clocks differ"
    assert not holds(*calls, get(60, None), get(61, "a"))


def test_an_unknown_renewal_begins_before_the_value_expires():
    renewal = "expire", UNKNOWN | {"ttl_s": 5}
    assert holds(LEASE, (1, *renewal), get(10, "a"))
    assert not holds(LEASE, (1, *renewal), get(11, "a"))
    assert holds(LEASE, (1, *renewal), (9, *renewal), get(15, "a"))
    assert not holds(LEASE, (6, *renewal), get(7, "a"))


@pytest.mark.parametrize("level", ["QUORUM", "LINEARIZABLE"])
@pytest.mark.parametrize("existed", [None, False])
def test_a_deleted_session_does_not_return_by_a_late_expire(level, existed):
    calls = LEASE, (1, "expire", UNKNOWN | {"ttl_s": 600, "level": level})
    deleted = (9, "delete", {"existed": existed}), get(10, None)
    assert holds(*calls, get(20, "a"))
    assert holds(*calls, *deleted, get(20, None))
    assert not holds(*calls, *deleted, get(20, "a"))


@pytest.mark.parametrize("action", ["touch", "expire"])
def test_only_an_ordinary_renewal_restores_a_value_and_only_once(action):
    atomic = 1, action, UNKNOWN | {"ttl_s": 10}
    ordinary = 1, action, UNKNOWN | {"ttl_s": 10, "level": "QUORUM"}
    back = get(6, None), get(7, "a")
    assert not holds(LEASE, atomic, *back)
    assert holds(LEASE, ordinary, *back, get(12, None))
    assert not holds(LEASE, ordinary, *back, get(12, None), get(13, "a"))


def test_a_history_without_the_newer_fields_opens():
    make = Maker()
    make.delete("c1", (0, 1))
    (row,) = history_of(make).as_json()
    del row["keep_ttl"], row["existed"]
    assert History.from_json([row]).operations == make.operations


@pytest.mark.slow
@pytest.mark.parametrize("kinds", [KINDS, ("incr", "incr", "get")], ids=["all", "counter"])
@pytest.mark.parametrize(
    ("count", "unknown", "histories"), [(10, 0.4, 1000), (60, 0.15, 100), (1000, 0.03, 3)]
)
def test_histories_of_a_correct_store_pass(kinds, count, unknown, histories):
    for seed in range(histories):
        store = ExpiringStore(random.Random(seed), error_s=ERROR_S, unknown=unknown, kinds=kinds)
        assert search(steps_of(store.history(count), ERROR_S)) is SearchVerdict.FOUND, seed


def has_order(steps):
    """Try all orders of the steps, without any of the rules that keep the search short."""

    @functools.cache
    def can_follow(held, left):
        ends_s = [step.end_s for step in left if step.is_certain]
        return not ends_s or any(
            can_follow(after, left - {step})
            for step in left
            if step.invoke_s <= min(ends_s)
            for after in step.after(held, min(ends_s))
        )

    return can_follow(ABSENT, frozenset(steps))


def with_other_ttls(seed):
    """Return the steps of a correct history after some times to live and levels were changed."""
    rng = random.Random(seed)
    store = ExpiringStore(rng, error_s=ERROR_S, unknown=0.4, kinds=rng.sample(KINDS, 6))
    some = store.history(10)
    for at, one in enumerate(some):
        if one.ttl_s and rng.random() < 0.6:
            some[at] = attrs.evolve(one, ttl_s=rng.choice((0.2, 1, 6)))
        if one.action in ("touch", "expire") and rng.random() < 0.5:
            some[at] = attrs.evolve(some[at], level=rng.choice(("ONE", "QUORUM", "QUORUM")))
    return steps_of(some, ERROR_S)


@pytest.mark.slow
def test_agrees_with_trying_all_orders():
    verdicts = []
    for seed in range(3000):
        steps = with_other_ttls(seed)
        verdicts.append(has_order(steps))
        assert (search(steps) is SearchVerdict.FOUND) is verdicts[-1], seed
    assert 200 < verdicts.count(False) < 2000
