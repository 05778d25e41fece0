"""The explorer's judge: whether some order of the operations on a key explains their results.

A result is the value read (None: absent), a total, or whether the key was there or was changed. The
levels Q and L are QUORUM and LINEARIZABLE.
"""

import itertools
import random

import pytest

from chaos._selftest.explore.history import ATOMICS, READS, ClockError, KeyOperation, has_order


def done(kind, began, ended, value=0, result=None, outcome="ok"):
    return KeyOperation("n1", kind, "x", "Q", began, value, None, ended, outcome, result)


def test_a_long_write_takes_effect_once():
    history = [done("set", 0, 99, value=7), done("get", 1, 2, result=7), done("delete", 3, 4)]
    assert has_order([*history, done("get", 5, 6)])
    assert not has_order([*history, done("get", 5, 6, result=7)])


def test_a_write_may_take_effect_after_its_timeout_but_not_after_its_refusal():
    reads = [done("get", 2, 3), done("get", 4, 5, result=7)]
    assert has_order([done("set", 0, 1, value=7, outcome="unknown"), *reads])
    assert not has_order([done("set", 0, 1, value=7, outcome="failed"), *reads])


def explains(order):
    """Whether this order gives each operation its result, and agrees with their times."""
    held = None
    for each in order:
        held, result = each.apply(held)
        if result != each.result:
            return False
    return all(a.began < b.ended for a, b in itertools.combinations(order, 2))


def test_the_judge_agrees_with_trying_every_permutation():
    rng, verdicts = random.Random(1), set()
    for _ in range(500):
        times, history, held = rng.sample(range(8), 8), [], None
        for at in range(4):
            kind = rng.choice(("set", "set", *READS, *ATOMICS))
            history.append(done(kind, *sorted(times[2 * at : 2 * at + 2]), at + 1))
            held, history[-1].result = history[-1].apply(held)
        verdict = has_order(sorted(history, key=lambda each: each.began))
        assert verdict == any(map(explains, itertools.permutations(history)))
        verdicts.add(verdict)
    assert verdicts == {True, False}


def at(ms, kind, result=None, *, level="L", outcome="ok", **more):
    """An operation that takes one millisecond."""
    times = {"began_ms": ms, "ended": ms + 1, "ended_ms": ms + 1}
    return KeyOperation("n1", kind, "x", level, ms, outcome=outcome, result=result, **times, **more)


LEASE = at(0, "add", result=1, value=7, ttl_ms=100)


def test_a_lease_blocks_others_exactly_until_its_last_renewal_ends():
    renewed = [LEASE, at(50, "renew", result=1, value=7, expected=7, ttl_ms=500)]
    for ms, is_free in ((540, False), (560, True)):
        assert has_order([*renewed, at(ms, "add", is_free, value=8)])
        assert not has_order([*renewed, at(ms, "add", not is_free, value=8)])


@pytest.mark.parametrize(("first", "may_vanish"), [("set", True), ("add", False), ("INCR", False)])
@pytest.mark.parametrize("then", ["set", "touch", "EXPIRE", "KEEPTTL"])
def test_an_eviction_removes_no_state_whatever_was_written_since(first, then, may_vanish):
    history = [
        at(0, first, None if first == "set" else 1, value=1),
        at(10, then, None if then in ("set", "KEEPTTL") else 1, value=8),
        at(20, "delete", outcome="unknown", is_eviction=True),
        at(30, "get"),
    ]
    assert has_order(history) is may_vanish


@pytest.mark.parametrize(("ms", "result"), [(80, None), (120, 7)])
def test_expiry_is_as_exact_as_the_clocks(ms, result):
    """The lease of 100 ms ends 20 ms early or late, which only the larger clock error explains."""
    history = [LEASE, at(ms, "get", result)]
    assert has_order(history, ClockError(30, 30))
    assert not has_order(history, ClockError(10, 10))


def test_a_counter_keeps_its_first_expiry():
    hits = [at(0, "incr", 1, value=1, ttl_ms=100), at(90, "incr", 2, value=1, ttl_ms=100)]
    assert has_order([*hits, at(110, "incr", 1, value=1)])
    assert not has_order([*hits, at(110, "incr", 3, value=1)])
    assert not has_order([*hits, at(95, "get", 2, expires_ms=190)])


@pytest.mark.parametrize(
    ("level", "finding", "may_return"),
    [
        ("Q", at(200, "get"), True),
        ("L", at(200, "get"), False),
        ("Q", at(200, "DEL", result=0), False),
    ],
)
def test_only_an_ordinary_expire_restores_a_value_and_no_deleted_one(level, finding, may_return):
    late = at(50, "expire", level=level, outcome="unknown", ttl_ms=900)
    history = [LEASE, late, finding, at(300, "get", 7)]
    assert has_order(history) == may_return
    assert not has_order([*history, at(400, "get")])


@pytest.mark.parametrize(
    ("between", "is_stored"),
    [
        (at(10, "get"), True),
        (at(10, "claim"), True),
        (at(10, "DEL", result=0), False),
        (at(10, "set", value=5, ttl_ms=5), False),
    ],
)
def test_a_load_is_stored_unless_its_key_was_written_or_deleted(between, is_stored):
    claim = at(0, "claim")
    assert has_order([claim, between, at(50, "store", is_stored, value=7, claim=claim)])
    assert not has_order([claim, between, at(50, "store", not is_stored, value=7, claim=claim)])
