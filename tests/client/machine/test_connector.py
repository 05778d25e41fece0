"""The connector alone: which nodes and rings it admits, and what it tells the driver."""

import random

import attrs
import pytest

from cluster.client.machine.connector import Connector
from cluster.client.machine.links import Links
from cluster.client.machine.output import Actions
from cluster.core.ring.ring_spec import RingSpec
from tests.client.kit.fakes import ring_of
from tests.client.kit.world import cluster

SEEDS = ["n1:7946", "n2:7946"]
WELCOME = cluster("n1", "n2")[0].accept_handshake()


class Dialled:
    """A connector that has dialled two seeds."""

    def __init__(self):
        self.links = Links(SEEDS, random.Random(1))
        self.actions = Actions()
        self.connector = Connector(self.links, self.actions, pytest.fail)
        self.connector.dial(0.0)
        self.first, self.second = self.links.by_address.values()


@pytest.fixture
def dialled():
    return Dialled()


def test_a_node_at_two_addresses_keeps_its_first_connection(dialled):
    assert dialled.actions.dials == SEEDS
    assert dialled.connector.admit(dialled.first, WELCOME).is_first
    assert not dialled.connector.admit(dialled.second, WELCOME).is_first
    assert dialled.links.up == {"n1": dialled.first}
    assert dialled.actions.closes == [(SEEDS[1], "node n1 has another connection")]


def test_a_node_of_another_cluster_is_refused_and_counted(dialled):
    ring = dialled.connector.admit(dialled.first, WELCOME).ring
    dialled.links.note_home(WELCOME.cluster, WELCOME.roots, ring)
    stranger = attrs.evolve(WELCOME, cluster="other", node_id="n2")
    assert dialled.connector.admit(dialled.second, stranger) is None
    assert [address for address, _ in dialled.actions.closes] == [SEEDS[1]]
    assert dialled.connector.ring_conflicts == 1


@pytest.mark.parametrize(
    ("epoch", "is_taken", "stays_up"), [(1, False, True), (2, False, False), (3, True, True)]
)
def test_another_ring_is_outdated_conflicting_or_newer(dialled, epoch, is_taken, stays_up):
    dialled.connector.admit(dialled.first, WELCOME)
    known = RingSpec.from_wire(ring_of("n1", "n2", epoch=2, founded=7).as_wire())
    other = RingSpec.from_wire(ring_of("n1", "n3", epoch=epoch, founded=7).as_wire())
    assert dialled.connector.check_ring(dialled.first, other, known) == is_taken
    assert dialled.first.is_up == stays_up


def test_closing_all_also_ends_attempts_to_connect(dialled):
    dialled.connector.admit(dialled.first, WELCOME)
    dialled.connector.close_all("enough")
    assert dialled.actions.closes == [(address, "enough") for address in SEEDS]
    assert not dialled.links.up
