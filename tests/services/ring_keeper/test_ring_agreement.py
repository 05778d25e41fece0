"""How the ring keeper asks other nodes for the next ring: messages, receivers and intervals."""

import pytest

from cluster.core.ring.messages import RingAccept, RingAccepted, RingPrepare, RingPromise
from cluster.core.ring.ring_spec import RingMember
from cluster.core.ring_keeper.ring_agreement import ASK_AGAIN_S, DECIDE_S
from cluster.services.messages.link import Outgoing
from cluster.services.messages.peers import PeerUp
from cluster.services.messages.ring_keeper import (
    ChangeAnswer,
    ChangeRing,
    RingChanged,
    TargetProgress,
    VoteHeard,
)
from cluster.wire.client_messages import RingState
from tests.services.ring_keeper.test_ring_keeper import World, met

TARGET = tuple(RingMember(f"n{number}", f"h{number}:1") for number in (1, 2))


@pytest.fixture
def world():
    """Return n1, which has bootstrapped a ring with n2 and n3 and reaches both."""
    world = World()
    for number in (2, 3):
        world.deliver(met(number))
        world.deliver(PeerUp(f"n{number}", 9, world.ref(f"link-{number}")))
    return world


def sent(told):
    """Return the messages to links, by the number of the peer."""
    return [
        (name.removeprefix("link-"), message.messages[0])
        for name, message in told
        if isinstance(message, Outgoing)
    ]


def ask(world):
    """Request a ring of n1 and n2; return the pending reply, and the messages that n1 sends."""
    world.harness.world.told.clear()
    reply = world.harness.request(ChangeRing(1, TARGET))
    told = [(each.path.removeprefix("/n1/"), each.message) for each in world.harness.world.told]
    return reply, told


def vote(world, question, number=2):
    """Deliver the answer of a peer that has voted for no other ring."""
    about = (question.epoch, question.digest)
    if isinstance(question, RingPrepare):
        answer = RingPromise(
            *about, asker=1, boot=9, votes=True, promised=question.ballot, ballot=b"", ring=[]
        )
    else:
        answer = RingAccepted(*about, boot=9, ballot=question.ballot, against=b"")
    return world.deliver(VoteHeard(f"n{number}", 9, answer))


def test_a_ring_is_told_to_peers_before_anybody_here_goes_by_it(world):
    reply, told = ask(world)
    ((to, prepare), (other, _)) = sent(told)
    assert (to, other, type(prepare)) == ("2", "3", RingPrepare)
    ((_, accept), _) = sent(vote(world, prepare))
    assert isinstance(accept, RingAccept)
    assert vote(world, accept) == [], "everybody who can be reached is waited for"
    told = vote(world, accept, 3)
    assert [(name, type(message)) for name, message in told][:3] == [
        ("link-2", Outgoing),
        ("link-3", Outgoing),
        ("replicator", RingChanged),
    ]
    assert [type(message) for _, message in sent(told)] == [RingState, RingState]
    assert reply.value == ChangeAnswer(refused="", epoch=2)


def test_a_silent_node_is_asked_again_even_while_other_messages_arrive(world):
    reply, told = ask(world)
    ((_, prepare), _) = sent(told)
    world.harness.world.told.clear()
    for _ in range(11):
        world.harness.advance(ASK_AGAIN_S / 5)
        world.harness.deliver(TargetProgress(1, "n2", 9, 0))
    told = [(each.path.removeprefix("/n1/"), each.message) for each in world.harness.world.told]
    assert sent(told) == [("2", prepare), ("3", prepare)] * 2
    world.harness.advance(DECIDE_S)
    assert "it may still be decided" in reply.value.refused
    assert world.status().view.epoch == 1
