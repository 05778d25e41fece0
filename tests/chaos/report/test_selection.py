"""Which operations, frames and violations a report shows if not all fit.

The last argument of each `choose_` function is the limit.
"""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from chaos.history.operations import OperationOutcome
from chaos.history.result import Flow
from chaos.history.violation import Violation
from chaos.report.selection import (
    choose_flows,
    choose_operations,
    choose_violations,
    moments,
    thinned,
)
from tests.chaos.report.sample import operation


def numbers(operations):
    return [each.number for each in operations]


def many(count, **fields):
    """Return operations with the numbers 1 to `count`, one each second."""
    return [operation(place, float(place), place + 0.5, **fields) for place in range(1, count + 1)]


def flow(at_s, chain=0):
    return Flow(at_s=at_s, source="n1", target="n2", types=("Put",), size_bytes=1, chains=(chain,))


def test_all_are_chosen_where_they_fit():
    assert choose_operations(many(10), [], 10) == many(10)


def test_operations_are_sampled_evenly():
    assert numbers(choose_operations(many(100), [], 10)) == list(range(1, 101, 10))


def test_accused_operations_are_chosen_whatever_the_limit():
    operations = many(100)
    violation = Violation("durability", "", operations=tuple(operations[50:60]))
    assert numbers(choose_operations(operations, [violation], 4)) == list(range(51, 61))


def test_operations_on_the_key_of_a_violation_come_before_others():
    """The five on that key leave room for two others, which are sampled evenly."""
    operations = [*many(50), *[operation(place, 60.0, 61.0, key="bad") for place in range(51, 56)]]
    chosen = choose_operations(operations, [Violation("convergence", "", "bad")], 7)
    assert numbers(chosen) == [1, 26, 51, 52, 53, 54, 55]


def test_operations_that_did_not_succeed_come_before_those_that_did():
    operations = [*many(50), operation(51, 60.0, 61.0, outcome=OperationOutcome.UNKNOWN)]
    assert numbers(choose_operations(operations, [], 2)) == [1, 51]


@pytest.mark.slow
@given(st.lists(st.integers()), st.integers(min_value=-1, max_value=50))
def test_thinning_keeps_the_order_and_the_limit(items, limit):
    places = thinned(list(enumerate(items)), limit)
    assert len(places) == min(len(items), max(0, limit))
    assert places == sorted(set(places))
    assert not places or places[0][0] == 0


def test_moments_are_those_of_violations_and_of_their_operations():
    violation = Violation("durability", "", at_s=9.0, operations=(operation(1, 2.0, 3.0),))
    assert moments([violation]) == [2.0, 9.0]


def test_without_violations_the_last_frames_are_kept():
    flows = [flow(float(place)) for place in range(100)]
    assert choose_flows(flows[::-1], [], 3) == flows[-3:]


def test_the_frames_nearest_to_a_violation_are_kept():
    flows = [flow(float(place)) for place in range(100)]
    chosen = choose_flows(flows, [Violation("durability", "", at_s=50.0)], 3)
    assert [each.at_s for each in chosen] == [49.0, 50.0, 51.0]


def test_the_frames_of_a_chain_in_question_are_kept_wherever_they_are():
    flows = [*[flow(float(place)) for place in range(100)], flow(99.5, chain=7)]
    accused = operation(1, 10.0, 11.0, chain=7)
    chosen = choose_flows(flows, [Violation("durability", "", "", 10.0, (accused,))], 2)
    assert [each.at_s for each in chosen] == [10.0, 99.5]


def test_every_property_is_shown_before_many_of_one_and_convergence_comes_last():
    many_of_one = [Violation("convergence", str(number)) for number in range(9)]
    others = [Violation("durability", "a"), Violation("regular reads", "b")]
    chosen = choose_violations([*many_of_one, *others, Violation("durability", "c")], 5)
    assert [(each.property, each.text) for each in chosen] == [
        ("durability", "a"),
        ("durability", "c"),
        ("regular reads", "b"),
        ("convergence", "0"),
        ("convergence", "1"),
    ]
    assert choose_violations(many_of_one, 100) == many_of_one
    assert choose_violations([], 5) == []
