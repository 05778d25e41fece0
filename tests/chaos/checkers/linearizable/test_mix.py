"""Keys with operations of all levels, and numbers that are set, deleted and incremented.

`make.set` and `make.get` take the client, the value (None: absent), the seconds of call and answer,
and optionally a stamp. `make.incr` takes the client, the returned total (None: unknown outcome),
and the seconds of call and answer. `make.add` records the action that it names first. The default
level is QUORUM. `numbers` lists the operations that a violation blames, counted from 1.
"""

import random

import attrs
import pytest

from chaos.checkers.linearizable import linearizability
from chaos.history.counter_values import COUNT_SPAN
from chaos.history.violation import LINEARIZABLE
from tests.chaos.checkers.kit.histories import Maker, numbers
from tests.chaos.checkers.kit.mixed_store import MIX, TEXTS, MixedStore
from tests.chaos.checkers.linearizable.test_linearizability import linearizable

HISTORIES = 4000
FIRST_BASE, SECOND_BASE = str(COUNT_SPAN), str(2 * COUNT_SPAN)
"""Numbers to set, so far apart that a total shows from which one it was counted."""


def violations(make):
    return linearizability.check(make.ordered())


def counting_operations(rng):
    """Return a few operations of level LINEARIZABLE on a number, with random answers."""
    count = rng.randrange(2, 7)
    ok_weight = rng.choice((1, 3))
    make = Maker(level="LINEARIZABLE")
    sums = [None, "1", "2"]
    for number in range(count):
        invoke_s = rng.randrange(3 * count)
        at = (invoke_s, invoke_s + 1 + rng.randrange(count))
        kind = rng.choice(("set", "delete", "add", "get", "get", "incr", "incr", "incr"))
        is_ok = rng.random() < ok_weight / (ok_weight + 1)
        if kind in ("set", "add"):
            value = str((number + 1) * COUNT_SPAN)
            sums += [value, str(int(value) + 1)]
            how = {"applied": rng.random() < 0.7} if is_ok and kind == "add" else {}
            make.add(kind, "c1", at, value=value, outcome="ok" if is_ok else "unknown", **how)
        elif kind == "delete":
            make.delete("c1", at, outcome="ok" if is_ok else "unknown")
        elif kind == "get":
            make.get("c1", rng.choice(sums), at)
        else:
            make.incr("c1", int(rng.choice(sums) or 0) + 1 if is_ok else None, at)
    return make.ordered()


@pytest.mark.swarm
def test_agrees_with_trying_all_orders_of_what_is_set_and_counted():
    rng = random.Random(1)
    bad = 0
    for _ in range(HISTORIES):
        operations = counting_operations(rng)
        expected = linearizable(operations)
        found = linearizability.check(operations)
        assert (not found) == expected, "\n".join(map(str, [*operations, *found]))
        bad += not expected
    assert HISTORIES / 20 < bad < HISTORIES * 19 / 20, "both verdicts are common"


@pytest.mark.slow
@pytest.mark.parametrize("mix", [MIX, TEXTS], ids=["numbers", "texts"])
@pytest.mark.parametrize(("count", "histories"), [(8, 500), (60, 100), (1500, 3)])
def test_histories_of_a_correct_store_pass(mix, count, histories):
    for seed in range(histories):
        operations = MixedStore(random.Random(seed), mix=mix).history(count)
        assert linearizability.check(operations) == [], seed


@pytest.mark.slow
def test_an_answer_that_is_wrong_is_mostly_found():
    found = wrong = 0
    for seed in range(80):
        rng = random.Random(seed)
        operations = MixedStore(rng, mix=MIX).history(60)
        sums = [at for at, one in enumerate(operations) if one.action == "incr" and one.value]
        if sums:
            at = rng.choice(sums)
            value = str(int(operations[at].value) + rng.choice((-1, 1, COUNT_SPAN)))
            operations[at] = attrs.evolve(operations[at], value=value)
            wrong += 1
            found += bool(linearizability.check(operations))
    assert found > 0.9 * wrong > 50


# ---------------------------------------------------------------- one after the other


def test_an_add_that_succeeds_though_a_set_was_answered_before():
    make = Maker()
    make.set("c1", "a", (0, 1), "1")
    make.add("add", "c2", (2, 3), level="LINEARIZABLE", value="b", applied=True)
    (violation,) = violations(make)
    assert violation.property == LINEARIZABLE
    assert numbers(violation) == [1, 2]


def test_an_acknowledged_set_that_an_increment_does_not_see():
    make = Maker()
    make.set("c1", FIRST_BASE, (0, 1), "1")
    make.incr("c2", 1, (2, 3), level="LINEARIZABLE")
    (violation,) = violations(make)
    assert numbers(violation) == [1, 2]
    assert "made it 1" in violation.text


def test_a_counter_begins_anew_after_a_delete_or_its_end():
    make = Maker(level="LINEARIZABLE")
    make.incr("c1", 1, (0, 1))
    make.incr("c1", 2, (2, 3))
    make.delete("c1", (4, 5), level="QUORUM")
    make.incr("c1", 1, (6, 7))
    make.set("c1", FIRST_BASE, (8, 9), level="QUORUM", ttl_s=10)
    make.incr("c1", COUNT_SPAN + 1, (10, 11))
    make.incr("c1", 1, (20, 21))
    assert violations(make) == []
    make.incr("c1", 1, (22, 23))
    assert numbers(*violations(make))[-1] == 8


def test_a_set_that_is_done_twice_and_counted_from_twice():
    make = Maker()
    make.set("c1", FIRST_BASE, (0, 9), "5")
    make.incr("c2", COUNT_SPAN + 1, (1, 2), level="LINEARIZABLE")
    make.incr("c3", COUNT_SPAN + 1, (10, 11), level="LINEARIZABLE")
    assert violations(make)


def test_an_unknown_increment_counts_once_whatever_was_set_before():
    make = Maker(level="LINEARIZABLE")
    make.incr("c1", None, (0, 1))
    make.set("c1", FIRST_BASE, (2, 3), level="QUORUM")
    make.get("c2", str(COUNT_SPAN + 1), (4, 5))
    assert violations(make) == []
    make.set("c1", SECOND_BASE, (6, 7), level="QUORUM")
    make.get("c2", str(2 * COUNT_SPAN + 1), (8, 9))
    assert violations(make)


def test_several_unknown_increments_count_after_many_that_were_answered():
    make = Maker(level="LINEARIZABLE")
    make.set("c1", FIRST_BASE, (0, 1), level="QUORUM")
    make.incr("c2", None, (2, 3))
    make.incr("c3", None, (2, 3))
    for count in range(1, 6):
        make.incr("c1", COUNT_SPAN + count, (2 * count + 2, 2 * count + 3))
    make.get("c1", str(COUNT_SPAN + 7), (20, 21))
    assert violations(make) == []
    make.get("c1", str(COUNT_SPAN + 8), (22, 23))
    assert violations(make)


# ---------------------------------------------------------------- level ONE and expiry


def test_a_write_at_one_may_be_lost_to_an_atomic_operation():
    make = Maker(level="LINEARIZABLE")
    make.set("c1", FIRST_BASE, (0, 1), "1", level="ONE")
    make.incr("c2", 1, (2, 3))
    assert violations(make) == []
    make.get("c2", FIRST_BASE, (4, 5), "9")
    assert violations(make) == [], "it was brought to the others later"
    make.incr("c2", 2, (6, 7))
    assert violations(make)


def test_a_replace_by_stamp_may_fail_after_an_expire():
    make = Maker(level="LINEARIZABLE")
    make.set("c1", "a", (0, 1), "1")
    how = {"level": "LINEARIZABLE", "value": "b", "expected": "a", "applied": False}
    make.add("replace", "c2", (4, 5), expected_stamp="1", **how)
    assert violations(make)
    make.add("expire", "c2", (2, 3), ttl_s=99.0, found=True, level="QUORUM")
    assert violations(make) == []


def test_a_value_near_its_end_is_gone_for_one_and_there_for_the_next():
    make = Maker(level="LINEARIZABLE")
    make.set("c1", "a", (0, 0.1), ttl_s=1.0)
    make.get("c2", None, (0.95, 0.96))
    make.get("c3", "a", (0.97, 0.98))
    assert violations(make) == []
    make.get("c3", None, (0.5, 0.6))
    assert violations(make)


def test_an_unknown_set_that_has_ended_explains_that_nothing_is_there():
    make = Maker(level="LINEARIZABLE")
    make.set("c1", "a", (0, 1))
    make.set("c1", "b", (2, 3), outcome="unknown")
    make.get("c2", None, (9, 10))
    assert violations(make)
    make.set("c1", "c", (4, 5), outcome="unknown", ttl_s=1.0)
    assert violations(make) == []
