"""An eviction excuses a read that misses that version of that key, and nothing else."""

import pytest

from chaos.checkers.guarantees import check_history
from chaos.history import violation
from chaos.history.evictions import Evictions
from chaos.history.operations import Action, History, OperationOutcome
from chaos.runner.scenario import load, run_simulated

LOW, MIDDLE, HIGH = "1-1", "2-1", "3-1"


def history(*rows):
    """Return a history of one key, with one operation a second from rows (action, value, stamp)."""
    made = History()
    for at, (action, value, stamp) in enumerate(rows):
        written = value if action is Action.SET else None
        number = made.begin("c1", action, "k", at_s=at, level="QUORUM", value=written)
        read = value if action is Action.GET else None
        made.end(number, at + 0.5, OperationOutcome.OK, value=read, stamp=stamp)
    return made


def evicted(stamp, key="k", at_s=1.0):
    """Return the operations for one eviction at `at_s`, which n1 reports at second 10.

    Also asserts that the position in n1's reports advances, and is reset when n1 ends.
    """
    evictions = Evictions()
    body = {"evictions": [{"key": key, "stamp": stamp, "age_s": 10.0 - at_s}], "last": 1}
    assert evictions.take("n1", body, 10.0)
    assert evictions.after("n1") == 1
    assert not evictions.take("n1", {"evictions": [], "last": 1}, 11.0)
    evictions.ended("n1")
    assert evictions.after("n1") == 0
    return evictions.operations


MISSED = ((Action.SET, "a", LOW), (Action.GET, None, ""))


def test_a_value_that_is_missed_was_lost_unless_it_was_evicted():
    assert check_history(history(*MISSED))
    assert not check_history(history(*MISSED), evictions=evicted(MIDDLE))


@pytest.mark.parametrize(
    "excuse",
    [evicted(MIDDLE, key="other"), evicted(MIDDLE, at_s=9.0), evicted("0-1")],
    ids=["of another key", "later", "of an older version"],
)
def test_no_other_eviction_is_an_excuse(excuse):
    assert check_history(history(*MISSED), evictions=excuse)


def test_a_newer_write_than_what_was_evicted_may_not_be_missed():
    newer = history((Action.SET, "a", LOW), (Action.SET, "b", HIGH), (Action.GET, None, ""))
    assert check_history(newer, evictions=evicted(MIDDLE))


@pytest.mark.nightly
@pytest.mark.swarm
def test_in_a_full_memory_nothing_is_lost_but_what_was_evicted():
    run = run_simulated(load("memory_full"), seed=2, flows=False)
    broken = [each for each in run.violations if each.property != violation.CONVERGENCE]
    assert not broken, broken
    assert run.counters["hypercache_dist_evicted_total"] > 100
    history = run.history
    found = check_history(history)
    assert found, "without the excuse something is missed, or the run has shown nothing"
    assert {each.property for each in found} <= {
        violation.DURABILITY, violation.REGULAR_READS, violation.READS_NEVER_GO_BACK,
        violation.SESSION_GUARANTEES, violation.LINEARIZABLE,
    }  # fmt: skip
