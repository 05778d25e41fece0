"""Host names of seeds are looked up again and again, and their addresses reported."""

import itertools
import random

import pytest
import trio

from actors import ActorSystem, ChildSpec, SupervisorSpec
from actors.testing import Probe, running, virtual
from cluster.assembly.node import Node
from cluster.config import Config
from cluster.environment import RealEnvironment, SimulatedEnvironment
from cluster.net.websocket.transport import WebSocketTransport
from cluster.services.messages.front_door import Bound
from cluster.services.messages.link import LinkIsSelf
from cluster.services.messages.peers import SeedStandsFor
from cluster.services.messages.ring_keeper import RingChanged
from cluster.services.peers.seed_resolver import LOOK_UP, SeedResolver
from tests.kit.story import story_of
from tests.services.context import context_of
from tests.services.peers.test_peers import World, ring


@virtual()
async def test_machines_behind_a_name_are_told_as_they_come():
    known, asked = {"all:1": []}, []

    async def look_up(name):
        asked.append((name, trio.current_time()))
        await trio.sleep(0.5)
        return known.get(name, [])

    peers = Probe()
    names = ChildSpec("seed_names", lambda: SeedResolver(context, ["one:1", "all:1"], look_up))
    environment = SimulatedEnvironment(1, None, trio.lowlevel.current_clock(), 0)
    system = ActorSystem(
        "n1", SupervisorSpec("", (peers.spec("peers"), names)), rng=random.Random(1)
    )
    context = context_of(system.ref, environment)
    async with running(system):
        await trio.sleep(10)
        assert peers.messages == []
        known["all:1"] = ["a:1", "b:1"]
        told = await peers.wait_count(1, timeout_s=20)
        assert told == [SeedStandsFor("all:1", ["a:1", "b:1"])]
        known["all:1"] = ["b:1", "c:1"]
        await trio.sleep(60)
        assert peers.messages[-1].addresses == ["b:1", "c:1"]
    times = [at for name, at in asked if name == "one:1"]
    pauses = [round(later - at) for at, later in itertools.pairwise(times)]
    assert pauses[:5] == [1, 2, 4, 8, 15]
    assert set(pauses[5:]) == {LOOK_UP.max_s}


@virtual()
async def test_a_lookup_that_fails_in_any_way_leaves_the_other_names():
    log, events = [], []

    async def look_up(name):
        if name == "one:1" and trio.current_time() < 60:
            raise RuntimeError("can't start new thread")
        return [name]

    peers = Probe()
    names = ChildSpec("seed_names", lambda: SeedResolver(context, ["one:1", "two:1"], look_up))
    environment = SimulatedEnvironment(1, None, trio.lowlevel.current_clock(), 0)
    system = ActorSystem(
        "n1", SupervisorSpec("", (peers.spec("peers"), names)), rng=random.Random(1)
    )
    context = context_of(system.ref, environment, log=log, events=events)
    async with running(system):
        await trio.sleep(50)
        assert {each.seed for each in peers.messages} == {"two:1"}
        text = "--seed one:1 cannot be looked up: RuntimeError: can't start new thread"
        assert log[0] == ("warning", text)
        assert events == [("seed", "n1", text)]
        [decision] = story_of(context.trace)
        assert (decision.code, *decision.peers) == ("cannot_look_up", "one:1")
        await trio.sleep(30)
        assert SeedStandsFor("one:1", ["one:1"]) in peers.messages


@pytest.mark.parametrize(
    ("seeds", "threads", "looked_up"),
    [(("10.0.0.2:1", "all:1"), True, 1), (("10.0.0.2:1",), True, 0), (("all:1",), False, 0)],
)
async def test_only_a_real_node_looks_up_and_only_names(seeds, threads, looked_up):
    environment = RealEnvironment(1, WebSocketTransport())
    node = Node(Config(node_id="n1", seeds=seeds), environment, threads=threads)
    assert str(node.system.introspect()).count("/n1/seed_names'") == looked_up


def test_a_name_that_leads_to_this_node_is_tried_until_there_is_a_ring():
    world = World("service:1")
    world.deliver(Bound("h1:1"))
    members = world.harness.behaviour._members
    for founded in (False, True):
        if founded:
            world.deliver(RingChanged(ring("n1", "n2")))
        world.deliver(LinkIsSelf("service:1"))
        world.deliver(SeedStandsFor("service:1", ["service:1"]))
        assert ("service:1" in members.dialled) is not founded
