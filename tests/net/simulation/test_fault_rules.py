"""The table of faults, and its rules for one direction."""

import math

import attrs
import pytest

from cluster.net.simulation.fault_rules import (
    CLEAR,
    KINDS,
    RULES_MAX,
    FaultRule,
    FaultTable,
)

BASE = {"kind": "drop", "sources": frozenset("a"), "targets": frozenset("b")}


def test_every_kind_has_a_method_that_makes_its_rule():
    table = FaultTable()
    made = (
        table.drop("a", {"b", "c"}, 0.5, message="ReplicaWrite"),
        table.delay(["a"], "b", 1, 2, distribution="pareto", message="Hello"),
        table.duplicate("a", "b", 0.1),
        table.reorder("a", "b", 0.2, 3),
        table.corrupt("a", "b", 0.3),
        table.cut("a", "b"),
        table.clog("a", "b"),
        table.slow_link("a", "b", 1000),
        table.blackhole("a", "b"),
    )
    assert tuple(fault.rule.kind for fault in made) == KINDS
    assert table.rules() == [fault.rule for fault in made]
    assert made[0].rule == FaultRule(
        kind="drop",
        sources=frozenset("a"),
        targets=frozenset("bc"),
        rate=0.5,
        message="ReplicaWrite",
    )
    assert (made[1].rule.low_s, made[1].rule.high_s, made[1].rule.distribution) == (1, 2, "pareto")
    assert (made[3].rule.rate, made[3].rule.window_s) == (0.2, 3)
    assert made[7].rule.bytes_per_second == 1000


def test_a_blackhole_cuts_only_older_connections():
    table = FaultTable()
    older = table.generation
    fault = table.blackhole("a", "b")
    assert table.path("a", "b", older).is_cut
    assert table.path("b", "a", older) is CLEAR
    assert table.path("a", "b", table.generation) is table.path("a", "b") is CLEAR
    fault.stop()
    assert table.path("a", "b", older) is CLEAR


def test_faults_add_up_and_end_one_by_one():
    table = FaultTable()
    assert table.path("a", "b") is CLEAR
    slow, slower = table.slow_link("a", "b", 100), table.slow_link("a", "b", 10)
    drop = table.drop(["a", "c"], "b", 0.5)
    late = table.delay("a", "b", 1, 2, message="Hello")
    path = table.path("a", "b")
    assert path.bytes_per_second == 10
    assert path.holds
    assert (path.rules, path.by_message) == ((drop.rule,), (late.rule,))
    assert table.path("c", "b").rules == (drop.rule,)
    assert table.path("b", "a") is table.path("a", "a") is CLEAR
    slower.stop()
    slower.stop()
    assert table.path("a", "b").bytes_per_second == 100
    slow.stop()
    assert table.path("a", "b").bytes_per_second == math.inf
    table.clear()
    assert (table.path("a", "b"), table.rules()) == (CLEAR, [])
    drop.stop()


def test_equal_faults_end_one_by_one():
    table = FaultTable()
    first, second = table.cut("a", "b"), table.cut("a", "b")
    first.stop()
    first.stop()
    assert table.path("a", "b").is_cut
    second.stop()
    assert table.path("a", "b") is CLEAR


def test_a_partition_cuts_both_ways():
    table = FaultTable()
    one, other = table.partition(["a", "b"], "c")
    assert table.path("a", "c").is_cut
    assert table.path("c", "b").is_cut
    assert not table.path("a", "b").is_cut
    one.stop()
    assert table.path("a", "c") is CLEAR
    assert table.path("c", "a").is_cut
    other.stop()


def test_a_host_may_have_several_names():
    table = FaultTable()
    table.cut("a:1", "me")
    table.drop("a", "me", 1.0)
    path = table.path(("a", "a:1"), "me")
    assert path.is_cut
    assert len(path.rules) == 1
    assert table.path(("b", "b:1"), "me") is CLEAR


def test_watchers_are_told_of_changes_until_they_leave():
    told = []
    table = FaultTable()
    leave = table.watch(lambda: told.append(len(table.rules())))
    fault = table.cut("a", "b")
    fault.stop()
    fault.stop()
    table.clear()
    assert told == [1, 0, 0]
    leave()
    table.cut("a", "b")
    assert len(told) == 3


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"kind": "gnaw"}, "a fault must be one of drop, delay"),
        ({"sources": frozenset()}, "name at least one"),
        ({"rate": 1.01}, "a drop rate must be 0 to 1, not 1.01"),
        ({"rate": math.nan}, "rate must be 0 to 1"),
        ({"low_s": 2, "high_s": 1}, "low to high"),
        ({"low_s": -1}, "low to high"),
        ({"high_s": 4000}, "0 to 3,600,000 ms"),
        ({"distribution": "normal"}, "uniform, exponential, pareto"),
        ({"window_s": -1}, "a window must be"),
        ({"kind": "slow_link"}, "at least 1 byte"),
        ({"message": "Nonsense"}, "no message type 'Nonsense'; known: .*ReplicaWrite"),
        ({"kind": "cut", "message": "Hello"}, "whole frames"),
    ],
)
def test_rules_that_make_no_sense_are_refused(changes, reason):
    with pytest.raises(ValueError, match=reason):
        FaultRule(**(BASE | changes))


def test_rules_are_limited():
    table = FaultTable()
    for _ in range(RULES_MAX):
        table.add(FaultRule(**BASE))
    with pytest.raises(ValueError, match="1000 faults"):
        table.cut("a", "b")
    assert len(table.rules()) == RULES_MAX
    assert attrs.evolve(table.rules()[0], rate=0.5).rate == 0.5
