"""The usual requests take no more bytecodes and calls than the committed figures."""

import json

import pytest

from tests.measure.steps.figures import COMMITTED, figures_of, grown, measure, why_incomparable

ADVICE = "if that is worth it, run python -m tests.measure.steps.figures --renew"


@pytest.mark.process
def test_no_request_has_become_dearer():
    if reason := why_incomparable():
        pytest.skip(reason)
    figures = figures_of(measure())
    committed = json.loads(COMMITTED.read_text())
    assert figures.keys() == committed.keys()
    assert not grown(figures, committed), ADVICE


def test_a_few_more_calls_are_noticed():
    committed = figures_of({"get": [("decode", 50)] * 100})
    figures = figures_of({"get": [("decode", 50)] * 100 + [("check", 1)] * 3})
    assert grown(figures, committed) == ["get: 103 calls, committed are 100"]
