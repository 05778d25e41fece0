"""A node refuses a write that a client hands over, unless it can finish it."""

import attrs
import pytest

from cluster.core.messages.operations import Delete, FailureCode, Refused
from cluster.core.ring.ring import RingView
from cluster.core.storage.clock import stamp
from cluster.core.types import Level
from tests.core.replicator.replication.coordination import Cluster, view_of


class WithVoidN1(Cluster):
    def ring_of(self, nodes, replication_factor):
        view = view_of(nodes, replication_factor)
        members = tuple(attrs.evolve(each, is_void=each.id == "n1") for each in view.members)
        return RingView(view.epoch, members, view.virtual_nodes, replication_factor)


def hand_over_to_n1(cluster):
    """Return the answer of n1 to a delete that a client has tried at the owners."""
    cluster.submit("n1", Delete(1, Level.QUORUM, cluster.now + 2, [b"key"], tried=stamp(2, 2)))
    cluster.run()
    return cluster.reply(1)


@pytest.mark.parametrize(("kind", "unreachable"), [(WithVoidN1, ["n2"]), (Cluster, ["n2", "n3"])])
def test_a_node_with_too_few_owners_sends_the_client_to_another_node(kind, unreachable):
    cluster = kind()
    for peer in unreachable:
        cluster.nodes["n1"].coordinator.peer_down(peer)
    reply = hand_over_to_n1(cluster)
    assert isinstance(reply, Refused)
    assert reply.code is FailureCode.UNAVAILABLE
    assert cluster.nodes["n1"].coordinator.counters.direct_taken_over == 0


def test_a_void_node_that_reaches_the_owners_takes_the_write_over():
    cluster = WithVoidN1()
    hand_over_to_n1(cluster)
    assert cluster.nodes["n1"].coordinator.counters.direct_taken_over == 1


def test_a_batch_is_taken_over_if_some_of_its_keys_have_enough_owners():
    cluster = Cluster(5)
    coordinator = cluster.nodes["n1"].coordinator
    for peer in ("n2", "n3"):
        coordinator.peer_down(peer)
    keys = [b"key-%d" % number for number in range(50)]
    cluster.submit("n1", Delete(1, Level.QUORUM, cluster.now + 2, keys, tried=stamp(2, 2)))
    cluster.run()
    assert coordinator.counters.direct_taken_over == 1
