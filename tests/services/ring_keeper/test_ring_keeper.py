"""The ring keeper, step by step: what it publishes and asks."""

from cluster.core.membership.peer_directory import MemberEntry
from cluster.core.ring.messages import RingPrepare
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import UNKNOWN_ADDRESS, RingMember
from cluster.core.ring_keeper.founding import StartPlan
from cluster.core.ring_keeper.ring_consensus import RingConsensus
from cluster.core.ring_keeper.ring_machine import RingMachine
from cluster.environment import SimulatedEnvironment
from cluster.services.messages.front_door import Bound
from cluster.services.messages.link import Outgoing
from cluster.services.messages.peers import PeerUp
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import (
    FrameObserved,
    GetRing,
    MemberMet,
    RingAsked,
    RingChanged,
    RingHeard,
)
from cluster.services.ring_keeper.idle_warning import CommandAccess, IdleWarning
from cluster.services.ring_keeper.ring_keeper import RingKeeper
from cluster.services.subscriptions import header_of
from cluster.wire.client_messages import RingRequest, RingState
from tests.services.context import SettlingHarness, context_of

SUBSCRIBERS = ("replicator", "front_door", "peers", "ordered")


class World:
    def __init__(self, expected=3, *, bound=True):
        self.log, self.events = [], []
        environment = SimulatedEnvironment(1, None, self, 0)
        context = context_of(self.ref, environment, log=self.log, events=self.events)
        self.registry = context.registry
        core = RingMachine(
            RingMember("n1", UNKNOWN_ADDRESS),
            StartPlan(founders=expected),
            RingConsensus("n1", context.boot),
            lambda: self.harness.now,
            environment.random("ballots"),
            partitions=256,
            replication_factor=3,
        )
        keeper = RingKeeper(context, core, IdleWarning(context, CommandAccess(), joins=False))
        self.harness = SettlingHarness(keeper, path="/n1/ring_keeper")
        for name in SUBSCRIBERS:
            context.ring_changes.add(self.ref(name))
        self.harness.start()
        if bound:
            self.deliver(Bound("h1:1"))

    def current_time(self):
        return 0.0

    def ref(self, name):
        return self.harness.world.ref(f"/n1/{name}")

    def deliver(self, message):
        self.harness.world.told.clear()
        self.harness.deliver(message)
        told = self.harness.world.told
        return [(each.path.removeprefix("/n1/"), each.message) for each in told]

    def reach(self, number):
        self.deliver(PeerUp(f"n{number}", 9, self.ref(f"link-{number}")))

    def status(self):
        return self.harness.request(GetRing()).value

    def metric(self, name):
        family = next(each for each in self.registry.families() if each.name.endswith(name))
        return family.series[()].value


def met(number, epoch=0, digest=0):
    """Return the news that the node of this number was met, with its ring; epoch 0: it has none."""
    return MemberMet(MemberEntry(f"n{number}", f"h{number}:1", 9, "", 1.0), epoch, digest)


def ring(epoch=1, nodes=3):
    members = tuple(RingMember(f"n{i}", f"h{i}:1") for i in range(1, nodes + 1))
    return RingView(epoch, members, 256, 3)


def wire(view):
    return [list(each) if isinstance(each, tuple) else each for each in view.as_wire()]


def sent_to(number, message, view):
    return f"link-{number}", Outgoing(header_of(view), [message], urgent=True)


def published(view, *, confirmed=True):
    return [(name, RingChanged(view, confirmed=confirmed)) for name in SUBSCRIBERS]


def test_it_asks_at_every_start_for_what_it_may_have_known():
    world = World()
    harness = world.harness
    harness.world.told.clear()
    harness.start()
    told = [(each.path, each.message) for each in harness.world.told]
    me = Republish(world.ref("ring_keeper"))
    assert told == [("/n1/front_door", me), ("/n1/replicator", me), ("/n1/peers", me)]


def test_a_ring_that_is_told_before_it_knows_where_it_listens_is_asked_for_again():
    world = World(bound=False)
    assert world.deliver(RingHeard("the replicator", wire(ring(epoch=7)))) == []
    assert ("replicator", Republish(world.ref("ring_keeper"))) in world.deliver(Bound("h1:1"))


def test_it_founds_once_all_expected_are_met_and_publishes_the_ring():
    world = World()
    assert world.deliver(met(2)) == []
    assert world.status().view is None
    assert (world.status().known, world.status().expected) == (2, 3)
    world.reach(3)
    told = world.deliver(met(3))
    assert told[:-1] == published(ring())
    boots_of_founders = [("n1", 1), ("n2", 9), ("n3", 9)]
    message = RingState(list(ring().as_wire()), boots_of_founders)
    assert told[-1:] == [sent_to(3, message, ring())]
    assert world.status().view == ring()
    assert world.metric("ring_epoch") == 1
    assert world.metric("ring_members") == 3


def test_alone_it_founds_at_once():
    world = World(expected=1)
    assert world.status().view == ring(nodes=1)


def test_it_never_founds_if_nobody_is_expected():
    world = World(expected=0)
    for number in range(2, 6):
        world.reach(number)
        assert world.deliver(met(number)) == []
    assert world.status().view is None


def test_a_newer_ring_is_asked_for_and_taken_over():
    world = World()
    world.reach(2)
    assert world.deliver(met(2, epoch=4, digest=99)) == [sent_to(2, RingRequest(), None)]
    (_, question), *told = world.deliver(RingHeard("n2", wire(ring(epoch=4))))
    assert [type(each) for each in question.messages] == [RingPrepare], "is there a later ring?"
    assert told == published(ring(epoch=4), confirmed=False)
    assert world.deliver(RingHeard("n2", wire(ring(epoch=4)))) == [], "known by now"


def test_a_peer_that_is_behind_is_sent_the_current_ring():
    world = World(expected=1)
    world.reach(2)
    view = world.status().view
    own = [sent_to(2, RingState(list(view.as_wire()), [("n1", 1)]), view)]
    assert world.deliver(met(2)) == own
    assert world.deliver(FrameObserved("n2", 0, 0)) == own
    assert world.deliver(RingAsked("n2")) == own
    assert world.deliver(RingHeard("n2", wire(world.status().view))) == []


def test_without_a_ring_there_is_nothing_to_tell():
    world = World()
    world.reach(2)
    assert world.deliver(RingAsked("n2")) == []
    assert world.deliver(Republish(world.ref("replicator"))) == []


def test_two_rings_are_a_conflict_told_once_and_never_merged():
    """Each of the two foreign rings is logged once, and all five messages are counted."""
    world = World(expected=1)
    world.reach(2)
    before = world.status().view
    for epoch in (1, 1, 1, 9):
        assert world.deliver(RingHeard("n2", wire(ring(epoch)))) == []
    assert world.deliver(FrameObserved("n2", 9, ring(9).digest)) == []
    assert world.status().view == before
    assert "bootstrapped separately" in world.status().conflict
    assert [level for level, _ in world.log].count("error") == 2
    assert world.metric("ring_conflicts_total") == 5


def test_an_invalid_ring_or_member_is_counted_and_logged():
    world = World()
    world.reach(2)
    assert world.deliver(RingHeard("n2", ["no", "ring"])) == []
    assert (
        world.deliver(RingHeard("n2", [1, "stable", 256, 3, [["n2", "h2:1", 1.0, ""]] * 2])) == []
    )
    bad = MemberMet(MemberEntry("n2", "no address", 9, "", 1.0), 0, 0)
    assert world.deliver(bad) == []
    assert world.metric("rings_refused_total") == 3
    assert [level for level, _ in world.log] == ["warning"] * 3
    assert world.status().known == 1


def test_the_ring_is_told_on_the_lane_that_has_no_bound():
    world = World(expected=1, bound=False)
    world.deliver(Bound("h1:1"))
    assert [(type(e.message), e.control) for e in world.harness.world.told] == [
        *[(RingChanged, True)] * 4,
        *[(Republish, True)] * 3,
    ]
    world.deliver(Republish(world.ref("replicator")))
    assert [each.control for each in world.harness.world.told] == [True]


def test_a_subscriber_that_starts_anew_is_told_the_ring_in_force():
    world = World(expected=1)
    replicator = world.ref("replicator")
    told = world.deliver(Republish(replicator))
    assert told == [("replicator", RingChanged(world.status().view))]


def test_after_a_crash_the_ring_comes_back_from_the_replicator():
    """This node need not be a member of that ring."""
    world = World()
    others = RingView(7, tuple(RingMember(f"n{i}", f"h{i}:1") for i in (2, 3, 4)), 256, 3)
    assert world.deliver(RingHeard("n1", wire(others))) == published(others, confirmed=False)
    assert world.status().view == others


def test_a_member_that_moved_is_republished_at_its_new_address():
    world = World()
    world.deliver(met(2))
    world.deliver(met(3))
    world.reach(3)
    moved = MemberMet(MemberEntry("n3", "elsewhere:1", 10, "", 1.0), 1, ring().digest)
    told = world.deliver(moved)
    assert [name for name, _ in told] == list(SUBSCRIBERS)
    view = told[0][1].view
    assert view.member("n3").address == "elsewhere:1"
    assert view.digest == ring().digest, "a move changes no ownership"
