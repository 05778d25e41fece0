"""The figures of a report: latencies, activity over time, and the states of members."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from chaos.history.operations import Action, OperationOutcome
from chaos.report.summary import BUCKETS, activity, latency_rows, member_spans, percentile
from tests.chaos.report.sample import operation


@pytest.mark.parametrize(
    ("share", "expected"), [(0.0, 1), (0.1, 1), (0.11, 2), (0.5, 5), (0.99, 10), (1.0, 10)]
)
def test_percentiles_are_values_that_occurred(share, expected):
    assert percentile(range(1, 11), share) == expected


def test_there_is_no_percentile_of_nothing():
    assert percentile([], 0.5) is None


@pytest.mark.slow
@given(st.lists(st.floats(0, 1), min_size=1), st.floats(0, 1))
def test_a_percentile_is_not_exceeded_by_its_share(values, share):
    ordered = sorted(values)
    found = percentile(ordered, share)
    assert found in values
    assert sum(value <= found for value in values) >= share * len(values) - 1e-9


def test_latencies_count_what_was_answered():
    """`latency_ms` has the median, p90, p99 and maximum of the operations that succeeded."""
    operations = [
        operation(1, 1.0, 1.002),
        operation(2, 2.0, 2.004),
        operation(3, 3.0, 9.0, outcome=OperationOutcome.UNKNOWN),
        operation(4, 4.0, 4.001, action=Action.GET, outcome=OperationOutcome.FAILED),
    ]
    gets, sets, total = latency_rows(operations)
    assert (gets["name"], gets["failed"], gets["latency_ms"]) == ("get", 1, [None] * 4)
    assert (sets["count"], sets["ok"], sets["unknown"]) == (3, 2, 1)
    assert sets["latency_ms"] == pytest.approx([2.0, 4.0, 4.0, 4.0])
    assert (total["name"], total["count"]) == ("all", 4)


def test_activity_counts_every_operation_once():
    operations = [operation(place, 0.0, place / 10) for place in range(100)]
    operations.append(operation(100, 0.0, math.inf, outcome=OperationOutcome.UNKNOWN))
    found = activity(operations, 5.0)
    assert sum(found["ok"]) == 100
    assert found["unknown"] == [0] * (BUCKETS - 1) + [1]


def test_activity_of_a_run_without_length_is_no_error():
    assert sum(activity([operation(1, 0.0, 0.0)], 0.0)["ok"]) == 1


def test_the_spans_of_a_member_follow_each_other_to_the_end():
    changes = [(5.0, "n2", "up"), (0.0, "n10", "up"), (0.0, "n2", "starting"), (7.0, "n2", "up")]
    assert member_spans(changes, 9.0) == {
        "n2": [(0.0, 5.0, "starting"), (5.0, 9.0, "up")],
        "n10": [(0.0, 9.0, "up")],
    }
    assert list(member_spans(changes, 9.0)) == ["n2", "n10"]


def test_a_change_at_the_very_end_has_no_length():
    assert member_spans([(9.5, "n1", "crashed")], 9.0) == {"n1": [(9.5, 9.5, "crashed")]}
