"""Scripts for the planted bugs of registers, and of ordinary writes that meet them.

`@shows({bug: property})` is the expectation: with that bug planted, the checkers have to report
that property as violated. Without a bug, they have to report nothing.
"""

import pytest

from chaos.history.violation import DURABILITY, LINEARIZABLE
from tests.chaos.kit.playing import NO_IDLING
from tests.chaos.planted import bugs
from tests.chaos.scripted.kit import NO_REPAIR, attempt, client_at, during, lose, shows, under_way

pytestmark = [pytest.mark.swarm, pytest.mark.nightly]


@shows({bugs.reads_without_agreement: LINEARIZABLE}, **NO_REPAIR)
async def test_a_read_through_an_owner_that_has_missed_a_proposal(world):
    async with client_at(world, "n1") as writer, client_at(world, "n3") as reader:
        lose(world, "RegisterPrepare", "n1", "n3")
        lose(world, "RegisterAccept", "n1", "n3")
        await writer.incr("key")
        await reader.get("key", level="LINEARIZABLE")


def hold_up_proposals(world):
    """n1 gets the promise of n2, but its records travel slowly. n3 hears of neither in time."""
    world.delay("n1", "n2", 500, 500, message="RegisterAccept")
    world.delay("n1", "n3", 800, 800, both=True)


@shows({bugs.accepts_without_a_look_at_promises: LINEARIZABLE})
async def test_a_proposal_overtakes_another(world):
    async with client_at(world, "n1") as slow, client_at(world, "n3") as quick:
        hold_up_proposals(world)
        async with under_way(slow.incr, "key", for_s=0.03):
            await quick.incr("key")


@shows({bugs.ordinary_writes_pass_promises: LINEARIZABLE})
async def test_an_ordinary_write_overtakes_a_proposal(world):
    async with client_at(world, "n1") as slow, client_at(world, "n3") as quick:
        hold_up_proposals(world)
        async with under_way(slow.incr, "key", for_s=0.03):
            await quick.set("key", quick.new_number())
        await slow.get("key")


@shows({bugs.what_was_tried_is_forgotten: LINEARIZABLE})
async def test_a_proposal_builds_on_an_ordinary_write_that_is_under_way(world):
    async with client_at(world, "n1") as writer, client_at(world, "n1") as counter:
        lost = lose(world, "ReplicaWrite")
        async with under_way(writer.set, "key", writer.new_number(), for_s=0.02):
            await counter.incr("key")
            lost.stop()
        await counter.get("key")


@shows({bugs.a_restarted_node_votes: LINEARIZABLE})
async def test_an_owner_restarts_while_the_only_other_holder_is_away(world):
    async with client_at(world, "n1") as first, client_at(world, "n3") as second:
        world.partition("n2", "n3")
        with during(world.partition("n1", "n3")):
            await first.incr("key")
            await world.crash("n1")
        world.isolate("n2")
        await world.restart("n1")
        await world.sleep(5)
        await attempt(second.incr, "key")


@shows({bugs.late_writes_are_left_behind: DURABILITY})
async def test_a_write_at_one_meets_a_register_after_its_answer(world):
    async with client_at(world, "n1") as atomic, client_at(world, "n3", level="ONE") as alone:
        with during(world.partition(("n1", "n2"), "n3")):
            await atomic.add("key", "earlier")
            await world.sleep(20)
            await alone.set("key", "later")
    await world.settle(**NO_IDLING)
