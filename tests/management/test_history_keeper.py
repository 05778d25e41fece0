"""The actor that takes samples: at which moments, and what it answers."""

import random

import trio

from actors import ActorSystem, ChildSpec, SupervisorSpec
from actors.testing import virtual
from cluster.management.history_keeper import HistoryKeeper
from cluster.services.messages.history import GetHistory
from tests.gateway.kit.fake_node import FakeEnvironment
from tests.services.context import context_of


class Clock:
    """A wall clock that runs with the virtual time."""

    def __init__(self, ahead_ms):
        self.ahead_ms = ahead_ms

    @property
    def wall_ms(self):
        return self.ahead_ms + round(trio.current_time() * 1000)


async def no_review(_samples):
    pass


@virtual()
async def test_samples_are_taken_at_the_steps_of_the_wall_clock():
    """A step is 5 s, and the actor starts 2 s before one.

    A sample's number is its time in steps.
    """
    clock = Clock(ahead_ms=1_700_000_003_000 - round(trio.current_time() * 1000))
    spec = ChildSpec("history", lambda: HistoryKeeper(context, no_review))
    system = ActorSystem("n1", SupervisorSpec("", (spec,)), rng=random.Random(1))
    context = context_of(system.ref, FakeEnvironment(clock))
    evicted = context.registry.counter("hypercache_dist_evicted_total", "x").labels()
    async with trio.open_nursery() as nursery:
        await nursery.start(system.run)
        evicted.add(3)
        await trio.sleep(1.9)
        assert await system.ref("history").ask(GetHistory()) == ()
        await trio.sleep(0.2)
        [first] = await system.ref("history").ask(GetHistory())
        assert (first.number, first.seconds, first.evicted) == (340_000_001, 2.0, 3)
        await trio.sleep(15)
        later = await system.ref("history").ask(GetHistory(after=first.number))
        assert [each.number - first.number for each in later] == [1, 2, 3]
        assert {each.seconds for each in later} == {5.0}
        system.stop()


@virtual()
async def test_reviews_do_not_overlap_and_a_failed_one_crashes_nothing():
    began_s, reviewed_s = trio.current_time(), []

    async def review(_samples):
        reviewed_s.append(round(trio.current_time() - began_s))
        await trio.sleep(7)
        raise KeyError("a bug in a check")

    clock = Clock(ahead_ms=-round(began_s * 1000))
    spec = ChildSpec("history", lambda: HistoryKeeper(context, review))
    system = ActorSystem("n1", SupervisorSpec("", (spec,)), rng=random.Random(1))
    context = context_of(system.ref, FakeEnvironment(clock))
    async with trio.open_nursery() as nursery:
        await nursery.start(system.run)
        await trio.sleep(23)
        assert system.cell("history").crashes == 0
        system.stop()
    assert reviewed_s == [5, 15]
