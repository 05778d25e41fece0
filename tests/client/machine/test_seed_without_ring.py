"""A seed without a ring, such as a node with a wrong secret, keeps no client from the others."""

import pytest

from cluster.client.machine.links import DIAL_BACKOFF_MAX_S, EXPECTED_S
from cluster.core.messages.operations import FailureCode, Refused
from cluster.core.types import Level
from cluster.errors import Unavailable
from tests.client.kit.fakes import FakeNode, address_of
from tests.client.kit.world import World, cluster

HEALTHY, SICK = address_of("n1"), address_of("n3")


def answered_by_the_sick_seed(after_s=0.0):
    """Return a new client whose dial of the healthy seed is still under way."""
    sick = FakeNode("n3", 33)
    sick.script = lambda asked: Refused(asked.request_id, FailureCode.UNAVAILABLE, "no ring", 50)
    healthy = cluster("n1", "n2", "n3")[:2]
    world = World([*healthy, sick], [HEALTHY, SICK], unanswered=[HEALTHY, SICK])
    world.advance(after_s)
    world.unanswered.clear()
    world.dial(SICK)
    return world


@pytest.mark.parametrize("level", [Level.QUORUM, Level.LINEARIZABLE])
@pytest.mark.parametrize(
    ("handshake_s", "lead_s", "calls"), [(0, 0.001, 500), (1, 0.1, 500), (0, 1, 1)]
)
def test_first_calls_wait_for_a_seed_that_answers_later(level, handshake_s, lead_s, calls):
    world = answered_by_the_sick_seed(handshake_s)
    writes = [world.set(b"k%d" % number, level=level) for number in range(calls)]
    world.advance(lead_s)
    world.dial(HEALTHY)
    world.advance(0.5)
    assert {type(write.outcomes[0]) for write in writes} == {bytes}


def test_a_call_fails_with_the_cause_once_the_other_seeds_have_failed():
    world = answered_by_the_sick_seed()
    write = world.set(b"k")
    world.cut(HEALTHY)
    assert isinstance(write.outcomes[0], Unavailable)
    assert "no ring" in str(write.outcomes[0])


def test_a_silent_seed_delays_a_node_that_has_become_ready_only_for_a_moment():
    world = answered_by_the_sick_seed()
    world.nodes[SICK].script = None
    write = world.set(b"k")
    world.advance(EXPECTED_S)
    assert type(write.outcomes[0]) is bytes


def test_a_seed_that_has_failed_is_dialled_again():
    world = answered_by_the_sick_seed()
    world.cut(HEALTHY, refuse=False)
    world.advance(DIAL_BACKOFF_MAX_S)
    assert type(world.set(b"k").outcomes[0]) is bytes
