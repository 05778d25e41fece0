"""Nodes find their leader, and leaders make way, when messages or requests fail."""

from cluster.core.messages.operations import FailureCode, Refused
from cluster.redis.core.ordered.sending.route import LeaderRoute
from tests.core.log.kit.world import NODES
from tests.redis.core.ordered.kit import hostile
from tests.redis.core.ordered.kit.calm import (
    GET,
    INCR,
    CalmWorld,
    answers_to,
    calm,
    hand_over,
)


def test_an_idle_leader_that_learns_of_its_successor_only_from_entries_applies_them(monkeypatch):
    world = calm()
    world.run_for(5)
    monkeypatch.setattr(LeaderRoute, "on_took_over", lambda *_: None)
    hand_over(world, "n1", "n2")
    for _ in range(5):
        answers_to(world, "n2", [b"set", b"a", bytes(1900)])
    world.run_for(5)
    assert world.nodes["n1"].replicas[16].leader == "n2"
    hostile.check_copies(world)
    assert world.logs["n1"][16].entries_bytes <= hostile.LIMITS.entries_bytes


def test_a_node_returns_to_a_silent_leader_if_no_other_owner_can_lead():
    world = CalmWorld(owners=("n1",))
    world.submit("n2", [b"set", b"a", b"1"])
    world.run_for(1)
    deliver, world.deliver = world.deliver, lambda *_: None
    world.submit("n2", [b"get", b"a"])
    world.run_for(10)
    world.deliver = deliver
    read = world.submit("n2", [b"get", b"a"])
    world.run_for(5)
    assert read.get("answers") == [b"1"]


def test_a_node_that_is_asked_to_lead_pauses_while_the_register_cannot_be_read():
    world, requests = CalmWorld(), []

    def refuse(node, request):
        requests.append(request)
        refusal = Refused(request.request_id, FailureCode.UNAVAILABLE, "no quorum")
        world.at(node, lambda: node.scheduler.on_reply(refusal))

    world.serve = refuse
    world.nodes["n1"].sender(16).route.on_asked(0)
    world.submit("n1", [b"get", b"a"])
    world.run_for(3)
    assert 0 < len(requests) < 30


def test_a_client_is_served_although_all_links_but_those_of_its_node_drop_messages():
    def deliver_via_n4(sender, receiver, part):
        if "n4" in (sender, receiver):
            deliver(sender, receiver, part)

    def increment(name):
        entry = world.submit(name, INCR)
        world.run_for(4)
        return entry["answers"]

    world = calm(names=(*NODES, "n4"))
    deliver, world.deliver = world.deliver, deliver_via_n4
    assert [increment("n1"), increment("n2")] == [[1], [2]]
    world.still_until["n1"] = world.now + 60
    assert increment("n4") == [3]


def test_an_idle_leader_that_is_no_owner_hands_over_and_drops_its_rows():
    world, owners = hostile.World(0, (*NODES, "n4")), ("n2", "n3", "n4")
    world.is_hostile = False
    assert answers_to(world, "n1", INCR) == [1]
    assert world.nodes["n1"].sender(16).leader
    world.use_owners(NODES, owners)
    world.run_for(5)
    world.use_owners(owners, owners)
    world.run_for(30)
    assert not world.logs["n1"][16].origin
    assert answers_to(world, "n1", GET) == [b"1"]
