"""Counters: correct and wrong histories, compared with trying all orders.

`make.incr` takes the client, the returned total (None: unknown outcome), and the seconds of call
and answer. `numbers` lists the operations that a violation blames, counted from 1.
"""

import random

import attrs
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chaos.checkers.linearizable import linearizability
from chaos.history.violation import LINEARIZABLE
from tests.chaos.checkers.kit.atomic_store import COUNTS, AtomicStore
from tests.chaos.checkers.kit.histories import Maker, numbers
from tests.chaos.checkers.linearizable.test_linearizability import linearizable

MOMENT = st.integers(0, 12)
OPERATION = st.tuples(
    st.sampled_from(("incr", "incr", "incr", "get", "lost")),
    MOMENT,
    st.integers(1, 6),
    st.integers(0, 5),
    st.sampled_from((1, 1, 2, 3)),
)


def made(rows):
    """Return the operations for rows of `OPERATION`; "lost" is an increment without an answer."""
    make = Maker(level="LINEARIZABLE")
    for kind, invoke_s, took_s, total, amount in rows:
        at = (invoke_s, invoke_s + took_s)
        if kind == "get":
            make.get("c1", str(total) if total else None, at)
        else:
            make.incr("c1", total + amount if kind == "incr" else None, at, amount)
    return make.ordered()


@pytest.mark.slow
@settings(max_examples=600, deadline=None)
@given(st.lists(OPERATION, min_size=1, max_size=6))
def test_agrees_with_trying_all_orders(rows):
    operations = made(rows)
    assert (not linearizability.check(operations)) == linearizable(operations)


@pytest.mark.slow
@settings(max_examples=200, deadline=None)
@given(st.integers(0, 2**32), st.sampled_from((0, 0.3, 0.7)), st.sampled_from(((1,), (1, 2, 5))))
def test_valid_histories_pass_and_altered_ones_are_judged_as_by_brute_force(seed, unknown, amounts):
    rng = random.Random(seed)
    store = AtomicStore(rng, clients=3, mix=COUNTS, unknown=unknown, amounts=amounts)
    operations = store.history(6)
    assert linearizability.check(operations) == []
    answered = [at for at, one in enumerate(operations) if one.value is not None]
    if answered:
        at = rng.choice(answered)
        wrong = str(int(operations[at].value) + rng.choice((1, 2)))
        operations[at] = attrs.evolve(operations[at], value=wrong)
        assert (not linearizability.check(operations)) == linearizable(operations)


def test_an_increment_that_is_lost():
    make = Maker(level="LINEARIZABLE")
    make.incr("c1", 1, (0, 2))
    make.incr("c2", 1, (1, 3))
    (violation,) = linearizability.check(make.operations)
    assert violation.property == LINEARIZABLE
    assert numbers(violation) == [1, 2]
    assert "c1's incr by 1 made it 1 at 2.000 s" in violation.text


def test_a_read_that_shows_less_than_before():
    make = Maker(level="LINEARIZABLE")
    make.incr("c1", 1, (0, 1))
    make.incr("c1", 2, (2, 3))
    make.get("c2", "1", (4, 5))
    (violation,) = linearizability.check(make.operations)
    assert numbers(violation) == [2, 3]
    assert "shows a lower value" in violation.text


def test_unknown_increments_are_counted_once_or_not_at_all():
    make = Maker(level="LINEARIZABLE")
    make.incr("c1", None, (0, 1))
    make.incr("c2", None, (0, 1))
    make.get("c3", None, (2, 3))
    make.incr("c3", 2, (4, 5))
    make.get("c3", "3", (6, 7))
    assert linearizability.check(make.operations) == []
    make.get("c3", "4", (8, 9))
    (violation,) = linearizability.check(make.operations)
    assert "no known operation could have added 1" in violation.text


def test_an_unknown_increment_counts_only_once_it_has_begun():
    make = Maker(level="LINEARIZABLE")
    make.get("c1", "1", (0, 1))
    make.incr("c2", None, (2, 3))
    (violation,) = linearizability.check(make.operations)
    assert numbers(violation) == [1]


def test_too_many_ways_are_undecided():
    make = Maker(level="LINEARIZABLE")
    for number in range(40):
        make.incr("c1", None, (number, number + 0.5), amount=number + 1)
    make.get("c2", "400", (50, 51))
    (violation,) = linearizability.check(make.operations, budget=1000)
    assert violation.undecided


@pytest.mark.slow
@pytest.mark.parametrize(("amounts", "count"), [((1,), 20_000), ((1, 2, 5), 5_000)])
def test_many_operations_stay_within_the_budget(amounts, count):
    operations = AtomicStore(random.Random(5), mix=COUNTS, amounts=amounts).history(count)
    assert linearizability.check(operations) == []
