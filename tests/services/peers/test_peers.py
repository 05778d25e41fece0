"""The peers actor, step by step: links that it starts and stops, and its messages about members."""

import attrs
import pytest

from actors.testing import Harness
from cluster.core.membership.peer_directory import MemberEntry
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember
from cluster.environment import SimulatedEnvironment
from cluster.services.messages.front_door import Bound, PeerConnection
from cluster.services.messages.link import LinkDown, LinkIsSelf, LinkUp, Outgoing
from cluster.services.messages.peers import (
    GetMembers,
    MembersHeard,
    PeerDown,
    PeersReset,
    PeerUp,
    SeedStandsFor,
)
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import MemberMet, RingChanged
from cluster.services.peers.peers import INTRODUCE_INTERVAL_S, Peers
from cluster.wire.client_messages import FrameHeader
from cluster.wire.messages import MembersUpdate
from tests.services.context import context_of

OWN = MemberEntry("n1", "h1:1", 100, "", 1.0)
SECOND = MemberEntry("n2", "h2:1", 200, "", 1.0)
THIRD = MemberEntry("n3", "h3:1", 300, "z", 2.0)
WALL_MS = 1_700_000_000_000
PEER_EVENTS = (PeerUp, PeerDown)


class World:
    def __init__(self, *seeds):
        self.log = []
        context = context_of(
            self.ref,
            SimulatedEnvironment(1, None, self, WALL_MS),
            log=self.log,
        )
        self.registry = context.registry
        self.harness = Harness(
            Peers(
                context,
                lambda _: OWN,
                seeds,
                lambda _: object(),
                clock_offset_max_ms=500,
            ),
            path="/n1/peers",
        )
        context.peer_changes.add(self.ref("subscriber"))
        self.harness.start()

    def current_time(self):
        return 0.0

    def ref(self, name):
        return self.harness.world.ref(f"/n1/{name}")

    def deliver(self, message):
        """Deliver a message; return the messages that follow: (name, message)."""
        self.harness.world.told.clear()
        self.harness.deliver(message)
        return self.told()

    def told(self):
        return [(each.path.removeprefix("/n1/"), each.message) for each in self.harness.world.told]

    def links(self):
        return list(self.harness.world.children)

    def link(self, number):
        return self.ref(f"peers/link-{number}")

    def up(self):
        """Connect n1 and n2 in both directions; n2 is the seed h2:1."""
        self.deliver(Bound("h1:1"))
        self.deliver(LinkUp("h2:1", self.link(1), "n2", 200))
        return self.deliver(PeerConnection("n2", 200, "h2:1", up=True))


def ring(*names):
    return RingView(3, tuple(RingMember(name, f"h{name[1:]}:1") for name in names), 256, 3)


def test_it_starts_with_nobody_and_asks_for_what_was_published():
    world = World("h2:1")
    me = world.ref("peers")
    assert world.told() == [
        ("subscriber", PeersReset()),
        ("ring_keeper", Republish(me)),
        ("front_door", Republish(me)),
    ]
    assert world.links() == [], "nobody is dialled before the node listens"


def test_once_bound_it_dials_its_seeds():
    world = World("h2:1", "h3:1")
    world.deliver(Bound("h1:1"))
    assert world.links() == ["link-1", "link-2"]
    world.deliver(Bound("h1:1"))
    assert world.links() == ["link-1", "link-2"], "once"


def test_a_link_that_comes_up_is_told_all_members():
    world = World("h2:1")
    world.deliver(Bound("h1:1"))
    told = world.deliver(LinkUp("h2:1", world.link(1), "n2", 200))
    header = FrameHeader(clock=0, epoch=0, digest=0)
    entry = MemberEntry("n2", "h2:1", 200, "", 1.0)
    update = Outgoing(header, [MembersUpdate([OWN, entry])], urgent=True)
    assert told[-1] == ("peers/link-1", update)


def test_a_peer_that_can_be_reached_is_told_to_all_who_send():
    world = World("h2:1")
    told = world.up()
    up = PeerUp("n2", 200, world.link(1))
    assert [each for each in told if isinstance(each[1], PeerUp)] == [
        ("subscriber", up),
    ]


@pytest.mark.parametrize(
    "loss", [LinkDown("h2:1", "lost"), PeerConnection("n2", 200, "h2:1", up=False)]
)
def test_a_peer_that_cannot_be_reached_any_more_is_told_too(loss):
    world = World("h2:1")
    world.up()
    told = world.deliver(loss)
    down = PeerDown("n2", 200, "its link is down, or it does not answer")
    assert [each for each in told if isinstance(each[1], PeerDown)] == [
        ("subscriber", down),
    ]
    assert ("warning", "n2 cannot be reached") in world.log
    assert world.links() == ["link-1"], "the link goes on dialling"


def test_a_link_that_was_given_up_meanwhile_means_nothing():
    world = World("h2:1")
    world.deliver(Bound("h1:1"))
    assert world.deliver(LinkUp("h2:1", world.link(9), "n2", 200)) == []
    assert world.deliver(LinkUp("h9:1", world.link(1), "n2", 200)) == []


def test_members_that_are_heard_of_are_dialled_and_passed_on():
    world = World("h2:1")
    world.up()
    told = world.deliver(
        MembersHeard("n2", FrameHeader(clock=0, epoch=4, digest=9), [SECOND, THIRD, OWN])
    )
    known = frozenset({"n1", "n2", "n3"})
    assert (
        "ring_keeper",
        MemberMet(SECOND, epoch=4, digest=9, known_there=known, known_here=known),
    ) in told
    met = [each for _, each in told if isinstance(each, MemberMet)]
    assert len(met) == 1, "a member introduces itself, and nobody else"
    assert world.links() == ["link-1", "link-2"]
    assert [each[0] for each in told if isinstance(each[1], Outgoing)] == [
        "peers/link-1",
        "peers/link-2",
    ]


def test_invalid_member_entries_are_counted_and_start_no_link():
    world = World("h2:1")
    world.up()
    bad = [MemberEntry("n4", "no address", 400, "", 1.0), attrs.evolve(THIRD, boot=1 << 63)]
    assert world.deliver(MembersHeard("n2", FrameHeader(clock=0, epoch=0, digest=0), bad)) == []
    assert world.links() == ["link-1"]
    name = "hypercache_dist_introductions_refused_total"
    [family] = [each for each in world.registry.families() if each.name == name]
    assert family.series[()].value == 2


def test_peer_events_are_sent_on_the_unbounded_control_lane():
    world = World("h2:1")
    controls = [each.control for each in world.harness.world.told]
    assert controls == [True] * 3, "`PeersReset`, and twice `Republish`"
    for event in (world.up, lambda: world.deliver(LinkDown("h2:1", "lost"))):
        event()
        lanes = [e.control for e in world.harness.world.told if isinstance(e.message, PEER_EVENTS)]
        assert lanes == [True]
    world.up()
    world.deliver(Republish(world.ref("replicator")))
    assert [each.control for each in world.harness.world.told] == [True]


def test_an_address_that_is_this_node_is_hung_up():
    world = World("h2:1", "alias:1")
    world.deliver(Bound("h1:1"))
    world.deliver(LinkIsSelf("alias:1"))
    assert world.links() == ["link-1"]


def test_everyone_that_the_ring_names_is_dialled():
    world = World("h2:1")
    world.deliver(RingChanged(ring("n1", "n2", "n3")))
    assert world.links() == []
    world.deliver(Bound("h1:1"))
    assert world.links() == ["link-1", "link-2"]
    members = world.harness.request(GetMembers()).value
    assert [(each.id, each.state) for each in members] == [
        ("n1", "alive"),
        ("n2", "unreachable"),
        ("n3", "unreachable"),
    ]


def test_without_a_ring_it_introduces_itself_again_and_again_to_who_is_linked():
    world = World("h2:1", "h3:1")
    world.up()
    for _ in range(3):
        world.harness.world.told.clear()
        world.harness.advance(INTRODUCE_INTERVAL_S)
        [(name, outgoing)] = world.told()
        assert name == "peers/link-1", "link-2 is not connected"
        assert isinstance(outgoing.messages[0], MembersUpdate)
    world.deliver(LinkDown("h2:1", "lost"))
    world.harness.world.told.clear()
    world.harness.advance(INTRODUCE_INTERVAL_S)
    assert world.told() == []
    world.deliver(RingChanged(ring("n1", "n2")))
    world.harness.advance(10 * INTRODUCE_INTERVAL_S)
    assert "_IntroduceAgain" not in world.harness.timers


def test_republish_repeats_which_peers_are_up():
    world = World("h2:1")
    world.up()
    again = world.deliver(Republish(world.ref("replicator")))
    assert again == [("replicator", PeerUp("n2", 200, world.link(1)))]


def test_members_are_listed_with_their_state():
    world = World("h2:1")
    assert world.harness.request(GetMembers()).value == ()
    world.up()
    world.deliver(MembersHeard("n2", FrameHeader(clock=0, epoch=0, digest=0), [SECOND, THIRD]))
    rows = world.harness.request(GetMembers()).value
    assert [(each.id, each.state, each.zone) for each in rows] == [
        ("n1", "alive", ""),
        ("n2", "alive", ""),
        ("n3", "unreachable", "z"),
    ]


@pytest.mark.parametrize("early", [True, False])
def test_a_name_that_stands_for_all_nodes_is_dialled_at_each_address(early):
    world = World("all:1")
    news = SeedStandsFor("all:1", ["h1:1", "h2:1", "h3:1"])
    for message in (news, Bound("h1:1")) if early else (Bound("h1:1"), news):
        world.deliver(message)
    members = world.harness.behaviour._members
    assert list(members.dialled) == ["h2:1", "h3:1"], "and not this node itself"


def test_a_member_that_gives_an_address_which_leads_here_is_told_of():
    world = World("h2:1")
    world.up()
    at_home = attrs.evolve(THIRD, address="localhost:1")
    world.deliver(MembersHeard("n2", FrameHeader(clock=0, epoch=0, digest=0), [SECOND, at_home]))
    world.deliver(LinkIsSelf("localhost:1"))
    level, text = world.log[-1]
    assert level == "warning"
    assert text.startswith(
        "n3 cannot be reached: the address that it advertises, localhost:1, leads to"
    )
