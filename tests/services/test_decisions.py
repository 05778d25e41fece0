"""Frequent decisions make few records, whose amounts add up."""

import random

import pytest
import trio

from actors import ActorSystem, Behaviour, ChildSpec, SupervisorSpec
from actors.testing import virtual
from cluster.services.decisions import SUM_INTERVAL_S, DecisionSums, SumsDue
from cluster.services.vocabulary import Decision
from tests.kit.story import story_of


class Deciding(Behaviour):
    def __init__(self, trace):
        self.sums = DecisionSums(trace)

    def receive(self, ctx, message):
        if isinstance(message, SumsDue):
            self.sums.on_due(ctx)
        else:
            self.sums.add(ctx, Decision.HINTS_KEPT, *message)


@pytest.mark.parametrize("seed", range(3))
@virtual()
async def test_amounts_add_up_in_few_records_and_the_timer_ends(seed):
    rng = random.Random(seed)
    root = SupervisorSpec("", (ChildSpec("queue", lambda: Deciding(system.trace)),))
    system = ActorSystem("n1", root, rng=rng)
    amounts = {"n2": 0, "n3": 0}
    async with trio.open_nursery() as nursery:
        await nursery.start(system.run)
        for _ in range(200):
            peer = rng.choice([*amounts])
            amount = rng.randrange(4)
            amounts[peer] += amount
            system.ref("queue").tell((peer, amount))
            await trio.sleep(3 if rng.random() < 0.02 else 0.02)
        end_s = trio.current_time()
        await trio.sleep(10 * SUM_INTERVAL_S)
        system.stop()
    for peer, amount in amounts.items():
        records = [each for each in story_of(system.trace) if each.peers == [peer]]
        assert sum(each.amount for each in records) == amount
        assert len(records) <= end_s / SUM_INTERVAL_S + 3
        assert records[-1].until_s <= end_s
    assert system.trace.where(kind="timer")[-1].at <= end_s + 2 * SUM_INTERVAL_S
