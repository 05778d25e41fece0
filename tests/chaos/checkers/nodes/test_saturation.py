"""The limits of what counts as bearing an overload."""

import pytest

from chaos.checkers.nodes.saturation import check_deaths, check_goodput, check_normal


def test_an_overloaded_cluster_has_to_serve_most_of_its_capacity():
    assert not check_goodput(80, capacity=100, times=2, at_s=1.0)
    (violation,) = check_goodput(79, capacity=100, times=2, at_s=1.0)
    assert violation.text == "at 2 times the capacity of 100 calls per second, only 79 succeeded."


@pytest.mark.parametrize(
    ("share", "median_s", "is_normal"), [(0.98, 0.25, True), (0.97, 0.01, False), (1, 0.3, False)]
)
def test_normal_calls_succeed_and_are_quick(share, median_s, is_normal):
    assert bool(check_normal(share, median_s, "now", 1.0)) is not is_normal


def test_each_node_may_see_as_many_deaths_as_nodes_have_ended():
    (violation,) = check_deaths({"n1": 1, "n2": 2}, ended=1, at_s=1.0)
    assert violation.nodes == ("n2",)
