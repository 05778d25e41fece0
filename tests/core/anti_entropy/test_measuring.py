"""The measurement of comparisons still asks as owners do; its figures are not tested."""

import pytest

from tests.measure.merkle import DIVERGED, measure


@pytest.mark.slow
def test_comparisons_can_be_measured():
    figures = measure(2 * DIVERGED)
    assert figures["diverged"] == DIVERGED
    assert figures["find_questions"] > 0
