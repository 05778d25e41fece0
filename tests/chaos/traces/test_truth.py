"""The trace views agree with the history and the fault of a run; see `truth`."""

from collections import Counter

import pytest

from actors._calls import explanation
from actors._calls.conditions import Blame, Cause
from cluster.services import key_events
from tests.chaos.traces import truth

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("fault", "load"), [("lag", "busy"), ("isolate", "idle"), ("delay", "idle")]
)
def test_the_views_match_the_run(fault, load, tmp_path):
    counts = Counter()
    assert truth.errors_of(fault, load, 0, tmp_path, counts) == []
    assert counts["misses"]
    assert counts["blind: slow calls"]


@pytest.mark.nightly
@pytest.mark.parametrize("fault", truth.FAULTS)
@pytest.mark.parametrize("load", truth.LOADS)
@pytest.mark.parametrize("run_seed", range(5))
def test_the_views_match_runs_with_every_fault(fault, load, run_seed, tmp_path):
    assert truth.errors_of(fault, load, run_seed, tmp_path, Counter()) == []


@pytest.mark.nightly
def test_planted_bugs_are_found(tmp_path, monkeypatch):
    """Key records ignore expiry, and a wait is blamed on the sender instead of its peer."""
    found = key_events._found
    monkeypatch.setattr(key_events, "_found", lambda record, _: found(record, 0))
    monkeypatch.setattr(
        explanation._CriticalPath,
        "_on_the_way",
        lambda _, exchange, *__: Blame.on(exchange.sends[0].place, Cause.BUSY, "it was busy"),
    )
    errors = truth.errors_of("drop", "busy", 0, tmp_path, Counter())
    assert {"result", "blames another"} <= {kind for kind, *_ in errors}
