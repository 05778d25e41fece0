"""The number of partitions without a quorum, compared with a count one by one."""

from functools import lru_cache

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.owners.availability import availability_by_partition
from cluster.core.ring.decisions import begin
from cluster.core.ring.ring import RingView
from cluster.core.values import quorum
from tests.core.replicator.replication.coordination import view_of

ring = lru_cache(view_of)


NODE = st.sampled_from([f"n{each}" for each in range(1, 8)])
NODES = st.sets(NODE)


def lacks_quorum(row, reachable, recovering=()):
    there = [owner for owner in row if owner in reachable and owner not in recovering]
    return len(there) < quorum(len(row))


def partitions_without_quorum(view, reachable, recovering):
    return availability_by_partition(view, reachable, recovering).count("unavailable")


@pytest.mark.slow
@given(
    st.integers(1, 7), st.integers(1, 5), NODES, st.dictionaries(NODE, st.integers(0, 2**256 - 1))
)
def test_each_partition_needs_a_majority_of_its_owners(nodes, replicas, reachable, recovering):
    view = ring(nodes, replicas)
    expected = sum(
        lacks_quorum(row, reachable, {x for x, bits in recovering.items() if bits >> at & 1})
        for at, row in enumerate(view.table.rows)
    )
    assert partitions_without_quorum(view, reachable, recovering) == expected


def test_an_owner_counts_as_missing_only_for_the_partitions_that_it_is_recovering():
    view, everyone = ring(3, 3), {"n1", "n2", "n3"}
    found = availability_by_partition(view, everyone, {"n2": 0b011, "n3": 0b110})
    assert found[:3] == ("degraded", "unavailable", "degraded")
    assert {*found[3:]} == {"full"}
    found = availability_by_partition(view, {"n1", "n2"}, {"n2": 0b1})
    assert (found[0], {*found[1:]}) == ("unavailable", {"degraded"})


def test_while_the_ring_changes_both_sets_of_owners_need_one():
    before = ring(4, 3)
    view = RingView.of(begin(before.spec, before.members[:3]))
    for reachable in ({"n1", "n2"}, {"n1", "n4"}, {"n1", "n2", "n3"}):
        rows = zip(view.table.rows, view.target_table.rows, strict=True)
        expected = sum(
            lacks_quorum(now, reachable) or lacks_quorum(then, reachable) for now, then in rows
        )
        assert partitions_without_quorum(view, reachable, {}) == expected
