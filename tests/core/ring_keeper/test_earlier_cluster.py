"""An earlier cluster is proven exactly if the founders' own cluster cannot have gone on."""

from itertools import combinations

import pytest

from cluster.core.ring.decisions import begin
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember
from cluster.core.ring_keeper.earlier_cluster import EarlierClusterProof

BOOT = 7


def members(count):
    return tuple(RingMember(f"n{each}", f"h{each}:1") for each in range(1, count + 1))


def first_ring(count):
    return RingView(1, members(count), 256, 3)


def subsets(nodes):
    return [set(each) for size in range(len(nodes) + 1) for each in combinations(nodes, size)]


@pytest.mark.parametrize(
    ("current", "target"), [(1, 0), (2, 0), (3, 0), (4, 0), (5, 0), (3, 5), (5, 2)]
)
def test_skippers_are_a_proof_exactly_if_every_majority_has_one(current, target):
    """A skipper is a member that has skipped the next ring.

    `current` and `target` are numbers of members; a target of 0 means that the ring is stable.
    """
    left = first_ring(current)
    if target:
        left = RingView.of(begin(left.spec, members(target)))
    tables = [[each.id for each in members(count)] for count in (current, target) if count]
    majorities = [each for ids in tables for each in subsets(ids) if 2 * len(each) > len(ids)]
    for skippers in subsets(max(tables, key=len)):
        proof = EarlierClusterProof(left, "n1", BOOT)
        for node in skippers:
            proof.add(node, {}, left.epoch + 1)
        assert proof.is_complete == all(each & skippers for each in majorities), skippers


@pytest.mark.parametrize(("node", "epoch"), [("n1", 2), ("n2", 0), ("n2", 3), ("n4", 2)])
def test_only_another_member_that_has_skipped_the_same_ring_counts(node, epoch):
    proof = EarlierClusterProof(first_ring(3), "n1", BOOT)
    proof.add("n1", {}, 2)
    proof.add(node, {}, epoch)
    assert not proof.is_complete


@pytest.mark.parametrize(("boot", "is_proof"), [(BOOT, False), (BOOT - 1, True)])
def test_only_another_boot_of_this_founder_is_a_proof(boot, is_proof):
    proof = EarlierClusterProof(first_ring(3), "n1", BOOT)
    proof.add("m1", {"n1": boot, "n2": 1, "n3": 2}, 0)
    assert proof.is_complete == is_proof
