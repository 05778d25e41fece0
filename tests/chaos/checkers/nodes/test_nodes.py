"""Checks of the replicas, gauges and counters of nodes.

`convergence.check` takes the stamp of each key at each owner (None: no record). `bounds.check`
takes samples, the limits of gauges, and their highest values at rest. `silence.check` takes
counters before and after an idle time.
"""

import pytest

from chaos.checkers.nodes import bounds, convergence, silence, strays
from chaos.checkers.nodes.bounds import GaugeSample
from chaos.history.violation import (
    BOUNDED_QUEUES,
    CONVERGENCE,
    CONVERGENCE_AFTER_READS,
    IDLE_SILENCE,
    OWNERS_ONLY,
)

# ---------------------------------------------------------------- convergence


def test_owners_that_hold_the_same():
    replicas = {"a": {"n1": "10", "n2": "10"}, "b": {"n2": None, "n3": None}, "c": {}}
    assert convergence.check(replicas, CONVERGENCE, at_s=9.0) == []


@pytest.mark.parametrize(
    ("held", "behind"),
    [
        ({"n1": "10", "n2": "20", "n3": "20"}, ("n1",)),
        ({"n1": "20", "n2": None, "n3": "10"}, ("n2", "n3")),
        ({"n1": "", "n2": "20"}, ("n1",)),
    ],
)
def test_owners_that_differ(held, behind):
    (violation,) = convergence.check({"same": {"n1": "1"}, "k": held}, CONVERGENCE, at_s=9.0)
    assert violation.property == CONVERGENCE
    assert violation.key == "k"
    assert violation.at_s == 9.0
    assert violation.nodes == behind


def test_an_owner_without_a_record_is_reported_as_behind():
    held = {"n1": "20", "n2": None}
    (violation,) = convergence.check({"k": held}, CONVERGENCE_AFTER_READS, at_s=9.0)
    assert violation.text == "the owners of 'k' differ: n1 20, n2 nothing; behind: n2."


# ---------------------------------------------------------------- bounds


def sample(at_s, quiet=False, node="n1", **gauges):
    return GaugeSample(at_s=at_s, node=node, gauges=gauges, quiet=quiet)


def test_within_the_caps_and_back_at_the_baseline():
    samples = [sample(1, depth=0), sample(2, depth=100), sample(3, quiet=True, depth=1)]
    assert bounds.check(samples, {"depth": 100}, {"depth": 1}) == []


def test_above_the_cap_is_told_once_for_each_gauge_and_node():
    samples = [
        sample(1, depth=101, pending=5),
        sample(2, depth=102, pending=9),
        sample(2, node="n2", depth=101, pending=0),
    ]
    found = bounds.check(samples, {"depth": 100, "pending": 8}, {})
    assert [(one.nodes, one.at_s) for one in found] == [(("n1",), 1), (("n1",), 2), (("n2",), 2)]
    assert {one.property for one in found} == {BOUNDED_QUEUES}
    assert found[0].text == "depth of n1 was 101, above its limit of 100."


def test_a_gauge_that_stays_high_at_rest_is_a_violation():
    samples = [
        sample(1, depth=50),
        sample(2, quiet=True, depth=50),
        sample(3, quiet=True, depth=3),
        sample(3, quiet=True, node="n2", depth=0),
    ]
    (violation,) = bounds.check(samples, {"depth": 100}, {"depth": 1})
    assert violation.text == "depth of n1 is 3 at rest, above 1."
    assert bounds.check(samples[:1], {"depth": 100}, {"depth": 1}) == []


def test_a_cap_of_nothing_that_is_measured_is_refused():
    with pytest.raises(ValueError, match="no sample shows dephts"):
        bounds.check([sample(1, depth=1)], {"dephts": 100}, {})
    assert bounds.check([], {"depth": 100}, {}) == []


# ---------------------------------------------------------------- silence


def test_counters_that_stand_still():
    assert silence.check({"sent": 5.0, "gone": 0.0}, {"sent": 5.0, "new": 0.0}) == []


def test_counters_that_move():
    (violation,) = silence.check({"sent": 5, "a": 1}, {"sent": 7, "new": 1, "a": 1}, at_s=30.0)
    assert violation.property == IDLE_SILENCE
    assert violation.at_s == 30.0
    assert violation.text.endswith(
        "these counters changed while the cluster was idle: sent by 2, new by 1."
    )


def test_a_counter_may_grow_only_by_its_allowance():
    assert silence.check({"beat": 5}, {"beat": 8}, allowed={"beat": 3}) == []
    assert len(silence.check({"beat": 5}, {"beat": 9}, allowed={"beat": 3})) == 1


# ---------------------------------------------------------------- strays


def test_a_node_that_holds_what_it_does_not_own_is_named_with_some_keys():
    held = {f"k{number}": "10" for number in range(10)}
    (violation,) = strays.check({"n1": {}, "n4": held}, at_s=9.0)
    assert (violation.property, violation.nodes, violation.at_s) == (OWNERS_ONLY, ("n4",), 9.0)
    assert violation.text.startswith("n4 holds replicas that it does not own: 'k0' 10, 'k1' 10,")
    assert violation.text.endswith("'k7' 10 and 2 more.")
