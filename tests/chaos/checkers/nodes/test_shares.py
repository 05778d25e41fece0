"""Shares of nodes after ring changes, and the replicas that moved for them."""

import attrs
import pytest

from chaos.checkers.nodes.shares import AtRest, Planned, check
from chaos.history.violation import PLANNED_MOVES, PLANNED_SHARES

FOUR = {"n1": 192, "n2": 192, "n3": 192, "n4": 192}
THREE = {"n1": 256, "n2": 256, "n3": 256}


def planned(before, after, weights=None):
    """Return a plan in which no node exchanges one replica for another."""
    nodes = before.keys() | after.keys()
    gets = {node: max(0, after.get(node, 0) - before.get(node, 0)) for node in nodes}
    return Planned(before, after, gets, weights or {})


JOIN, LEAVE = planned(THREE, FOUR), planned(FOUR, THREE)


def at_rest(rings, replicas, *dropped):
    """Return the final state of a cluster with 256 partitions.

    `rings` counts the rings after the first: two for each change. `dropped` are the replicas that
    n1, n2 and so on have dropped; a node without a number counts as restarted.
    """
    names = ("n1", "n2", "n3", "n4")
    return AtRest(9.0, rings, replicas, 256, dict(zip(names, dropped, strict=False)))


@pytest.mark.parametrize(
    ("changes", "end"),
    [
        ([JOIN], at_rest(2, FOUR, 64, 64, 64, 0)),
        ([JOIN, LEAVE], at_rest(4, THREE, 64, 64, 64, 192)),
        ([JOIN], at_rest(2, THREE, 0, 0, 0, 192)),
        ([JOIN], at_rest(2, THREE, 0, 0, 0, 0)),
        ([JOIN, JOIN, LEAVE], at_rest(6, THREE, 64, 64, 64, 384)),
        ([JOIN], at_rest(2, FOUR, 64)),
    ],
    ids=["join", "and leave", "cancelled", "never heard of", "cancelled, then joined", "restarts"],
)
def test_shares_and_moved_replicas_that_match_the_plan_pass(changes, end):
    assert check(changes, end) == []


def test_a_change_that_was_begun_and_forgotten():
    (violation,) = check([JOIN, LEAVE], at_rest(2, THREE))
    assert violation.property == PLANNED_SHARES
    assert violation.text == "2 changes were begun, and only 2 rings followed the first."


def test_other_replicas_than_planned():
    (violation,) = check([JOIN], at_rest(2, THREE | {"n1": 255, "n4": 1}))
    assert violation.property == PLANNED_SHARES
    assert violation.text == (
        "the planned replicas were n1 192, n2 192, n3 192, n4 192, but the actual ones are n1 "
        "255, n2 256, n3 256, n4 1."
    )


@pytest.mark.parametrize(
    ("changes", "end", "node", "text"),
    [
        ([JOIN], at_rest(2, FOUR, 64, 65, 64, 0), "n2", "65 replicas, but the plan expected 64"),
        ([JOIN], at_rest(2, FOUR, 64, 64, 0, 0), "n3", "0 replicas, but the plan expected 64"),
        (
            [JOIN],
            at_rest(2, THREE, 0, 0, 0, 193),
            "n4",
            "193 replicas, but the plan expected 0 to 192",
        ),
    ],
    ids=["one too many", "none", "cancelled"],
)
def test_other_moves_than_planned(changes, end, node, text):
    (violation,) = check(changes, end)
    assert (violation.property, violation.nodes) == (PLANNED_MOVES, (node,))
    assert violation.text == f"{node} released {text}."


def test_a_share_that_is_not_fair():
    uneven = FOUR | {"n1": 202, "n2": 182}
    unfair = FOUR | {"n1": 203, "n2": 181}
    assert check([planned(THREE, uneven)], at_rest(2, uneven)) == []
    found = check([planned(THREE, unfair)], at_rest(2, unfair))
    assert [each.nodes for each in found] == [("n1",), ("n2",)]
    assert found[0].text == "n1 has 203 replicas, not 182 to 202."


def test_weights_count_until_their_node_leaves():
    heavy = {"n1": 256, "n2": 171, "n3": 171, "n4": 170}
    weigh = planned(FOUR, heavy, {"n1": 2.0})
    assert check([weigh], at_rest(2, heavy)) == []
    assert len(check([attrs.evolve(weigh, weights={})], at_rest(2, heavy))) == 4
    without = {"n2": 256, "n3": 256, "n4": 256}
    changes = [weigh, planned(heavy, without), planned(without, FOUR)]
    assert check(changes, at_rest(6, FOUR)) == []


def test_nothing_is_said_after_changes_that_nobody_knows():
    """Four rings mean two changes, of which only one is known, so nothing can be judged."""
    assert check([JOIN], at_rest(4, THREE, 7)) == []
