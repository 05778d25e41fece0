"""Costs that are not precomputed are higher than the others, and computed on demand."""

from math import inf

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.core.ring.placement.assign import Member
from cluster.core.ring.placement.pair_costs import CheapPairCosts
from cluster.core.ring.placement.rendezvous import cheap_pairs, pair_costs
from cluster.core.slices import run_all

PARTITIONS = 256


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(st.integers(0, 10**6), st.floats(0.01, 100.0), st.floats(0.0, 5.0))
def test_all_that_costs_less_than_a_limit_is_found(number, weight, limit):
    all_costs = pair_costs(f"n{number}", weight, PARTITIONS)
    found = dict(cheap_pairs(f"n{number}", weight, PARTITIONS, limit))
    assert found.items() >= {(p, cost) for p, cost in enumerate(all_costs) if cost < limit}
    assert found.items() <= set(enumerate(all_costs))


@pytest.mark.slow
@pytest.mark.parametrize("weights", [[1.0] * 100, [0.01, 100.0] * 30, [1.0] * 4])
def test_in_the_end_all_is_known(weights):
    members = [Member(f"n{number}", weight) for number, weight in enumerate(weights)]
    all_costs = [pair_costs(each.id, each.weight, PARTITIONS) for each in members]
    costs = CheapPairCosts(members, PARTITIONS)
    assert costs.of(7, 3) == all_costs[3][7]
    limits = [costs.limit]
    while costs.limit < inf:
        run_all(costs.extend())
        limits.append(costs.limit)
        for partition, row in enumerate(costs.rows):
            cheap = {m for m, column in enumerate(all_costs) if column[partition] < costs.limit}
            assert cheap <= row.keys()
            assert all(cost == all_costs[member][partition] for member, cost in row.items())
    assert limits == sorted(set(limits))
    assert all(len(row) == len(members) for row in costs.rows)
