"""The replicator's exchange with the ring keeper, with the other components mocked."""

from types import SimpleNamespace
from unittest.mock import Mock, call

import pytest

from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import RingChanged, RingHeard
from cluster.services.replicator.messaging.ring_follower import RingFollower
from tests.client.kit.fakes import ring_of

RING = ring_of("n1", "n2", "n3")
CTX = SimpleNamespace(message_id=4)


def follower_of(parts, *, has_disk=True):
    journal = parts.journal if has_disk else None
    return RingFollower(
        parts.coordinator, parts.links, parts.digests, parts.recovering, parts.readiness, journal
    )


@pytest.mark.parametrize("has_disk", [False, True])
@pytest.mark.parametrize("confirmed", [False, True])
def test_all_parts_have_a_new_ring_before_readiness_is_checked(has_disk, confirmed):
    parts = Mock()
    changed = RingChanged(RING, (("n1", 5),), confirmed)
    follower_of(parts, has_disk=has_disk).enter(CTX, changed)
    assert parts.mock_calls == [
        *([call.journal.note_ring(changed)] if has_disk else []),
        call.links.ring.use(RING),
        call.coordinator.set_view(RING),
        call.digests.set_view(RING),
        call.recovering.enter_ring(CTX, RING, {"n1": 5}, confirmed=confirmed),
        call.readiness.check(),
    ]


def test_a_restarted_ring_keeper_gets_the_current_ring_back():
    parts, keeper = Mock(), Mock()
    parts.coordinator.view = RING
    parts.coordinator.settings.node_id = "n1"
    follower = follower_of(parts)
    follower.enter(CTX, RingChanged(RING, (("n1", 7),)))
    follower.republish(Republish(keeper))
    heard = RingHeard("n1", list(RING.as_wire()), [("n1", 7)])
    assert keeper.mock_calls == [call.tell_control(heard)]


def test_a_node_without_a_ring_tells_the_ring_keeper_nothing():
    parts, keeper = Mock(), Mock()
    parts.coordinator.view = None
    follower_of(parts).republish(Republish(keeper))
    assert keeper.mock_calls == []
