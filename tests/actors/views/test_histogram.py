"""Percentiles that need little memory."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from actors._views.stats import TimeHistogram

SHARES = (0.0001, 0.5, 0.9, 0.99, 1.0)


def histogram(values):
    times = TimeHistogram()
    for value in values:
        times.add(value)
    return times


@pytest.mark.slow
@given(st.lists(st.floats(1e-9, 1e11), min_size=1), st.sampled_from(SHARES))
def test_a_percentile_is_right_to_one_percent(values, share):
    times = histogram(values)
    true = sorted(values)[math.ceil(share * len(values)) - 1]
    assert times.percentile_s(share) == pytest.approx(true, rel=0.0101)
    assert times.max_s == max(values)
    assert times.total_s == pytest.approx(sum(values))


@pytest.mark.slow
@given(st.lists(st.floats(-1e11, 1e11)))
def test_no_value_is_lost_and_the_buckets_are_few(values):
    times = histogram(values)
    assert times.count == len(values) == sum(times.buckets.values())
    assert all(-1 <= bucket < 2400 for bucket in times.buckets)


def test_zeros_and_clocks_that_went_back_count_as_zero():
    times = histogram([0.0, -5.0, 1e-12, 3.0])
    assert [times.percentile_s(share) for share in (0.25, 0.75)] == [0.0, 0.0]
    assert times.percentile_s(1.0) == pytest.approx(3.0, rel=0.01)
    assert times.total_s == 3.0


def test_without_values_there_is_no_percentile():
    assert TimeHistogram().percentile_s(0.5) is None
