"""Cluster ids stay few, and tell clusters apart."""

import pytest

from cluster.core.ring.cluster_ids import CLUSTER_IDS_MAX, NodePlace, are_strangers, merged


def test_later_boots_change_no_full_cluster_ids_and_an_earlier_one_leaves_them_recognised():
    cluster_ids = merged(range(10, 100), ())
    assert len(cluster_ids) == CLUSTER_IDS_MAX
    assert merged(cluster_ids, range(100, 200)) == cluster_ids
    assert not are_strangers(cluster_ids, merged(cluster_ids, [1]))


@pytest.mark.parametrize(("others", "expected"), [([3], True), ([3, 2], False), ([], False)])
def test_strangers_name_cluster_ids_and_share_none(others, expected):
    assert are_strangers([1, 2], others) is are_strangers(others, [1, 2]) is expected


def test_having_no_seeds_in_both_places_proves_nothing():
    assert not NodePlace("new:1").continues(NodePlace("old:1"))
