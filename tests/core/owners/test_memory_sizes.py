"""A node is undersized only if far larger ones are a majority wherever it is an owner."""

import pytest

from cluster.core.owners.memory_sizes import GONE_S, UNLIMITED_BYTES, MemorySizes
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember


def ring(count, own_weight=1.0, *, is_void=False):
    members = [RingMember("n1", "n1:1", weight=own_weight, is_void=is_void)]
    members += [RingMember(f"n{each}", f"n{each}:1") for each in range(2, count + 1)]
    return RingView(epoch=1, members=tuple(members), virtual_nodes=256, replication_factor=3)


def beside(*peers):
    """Return the sizes at n1, which has 100 bytes. None stands for a peer that was not heard."""
    sizes = MemorySizes("n1", 100)
    for number, size_bytes in enumerate(peers, 2):
        if size_bytes is not None:
            sizes.hear(f"n{number}", size_bytes, is_recovering=False)
    return sizes


@pytest.mark.parametrize(
    ("peers", "is_undersized"),
    [
        ((), False),
        ((900,), False),
        ((200, 200), False),
        ((201, UNLIMITED_BYTES), True),
        ((900, 100), False),
        ((900, None), True),
        ((100, None), False),
        ((900, 900, 900, 900), True),
        ((900, 900, 900, 100), False),
    ],
)
def test_the_sizes_of_the_other_owners_decide(peers, is_undersized):
    assert beside(*peers).is_undersized(ring(len(peers) + 1)) is is_undersized


def test_a_void_node_stays_undersized():
    assert beside(900, 900).is_undersized(ring(3, is_void=True))


def test_a_low_limit_with_as_low_a_weight_is_enough():
    assert not beside(400, 400, 400, 400).is_undersized(ring(5, own_weight=0.25))


def test_a_high_weight_does_not_make_a_node_with_the_same_limit_undersized():
    assert not beside(*[100] * 11).is_undersized(ring(12, own_weight=4.0))


def test_a_peer_with_a_raised_limit_is_larger_once_it_has_its_replicas():
    sizes = beside(900, 100)
    sizes.hear("n3", 900, is_recovering=True)
    assert not sizes.is_undersized(ring(3))
    sizes.hear("n3", 900, is_recovering=False)
    assert sizes.is_undersized(ring(3))


def test_replicas_are_left_only_to_peers_that_were_heard():
    assert not beside(900, 900, 900, None).is_surely_undersized(ring(5))
    assert beside(900, 900).is_surely_undersized(ring(3))


@pytest.mark.parametrize("size_bytes", [900, None])
def test_a_peer_does_not_count_while_it_is_gone(size_bytes):
    sizes, view = beside(900, size_bytes), ring(3)
    for now, reachable, is_undersized in [
        (0, [], True),
        (1000, [], True),  # the time in which this node is cut off does not count
        (1000, ["n2"], True),
        (999 + GONE_S, ["n2"], True),
        (1000 + GONE_S, ["n2"], False),
        (2000, [], False),
        (2000, ["n2", "n3"], True),
    ]:
        sizes.follow_peers(view, reachable, now)
        assert sizes.is_undersized(view) is is_undersized
