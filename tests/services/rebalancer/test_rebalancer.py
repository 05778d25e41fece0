"""The rebalancer, step by step: its reports of replicas that may have lost records."""

import re

from actors.testing import Harness
from cluster.environment import SimulatedEnvironment
from cluster.services.messages.rebalancer import PartitionsJudged, PullPartitions
from cluster.services.rebalancer.rebalancer import TELL_LOSS, Rebalancer, RebalancerOptions
from tests.core.replicator.replication.coordination import view_of
from tests.services.context import context_of

REPLICAS = tuple(range(200))


class World:
    """A rebalancer that pulls all replicas."""

    def __init__(self):
        self.log, self.events = [], []
        environment = SimulatedEnvironment(1, None, self, 0)
        context = context_of(self.ref, environment, log=self.log, events=self.events)
        self.harness = Harness(
            Rebalancer(context, RebalancerOptions(1000, 1000)), path="/n1/rebalancer"
        )
        self.harness.start()
        self.harness.deliver(PullPartitions(view_of(3), REPLICAS))

    def current_time(self):
        return self.harness.now if hasattr(self, "harness") else 0.0

    def ref(self, name):
        return self.harness.world.ref(f"/n1/{name}")

    def lose(self, replicas):
        for each in replicas:
            self.harness.deliver(PartitionsJudged((each,), (each,), ()))

    def losses(self):
        """Return the number of partitions in each reported loss."""
        texts = [text for level, text in self.log if level == "error"]
        assert texts == [text for kind, _, text in self.events if kind == "loss"]
        return [int(re.search(r"in (\d+) partitions", text)[1]) for text in texts]


def test_possible_losses_are_told_once_for_all_replicas():
    world = World()
    world.lose(REPLICAS)
    assert world.losses() == [200]


def test_while_replicas_still_come_losses_are_told_more_and_more_seldom():
    world = World()
    world.lose(REPLICAS[:50])
    assert world.losses() == []
    world.harness.advance(TELL_LOSS.first_s)
    assert world.losses() == [50]
    world.lose(REPLICAS[50:60])
    world.harness.advance(TELL_LOSS.first_s)
    assert world.losses() == [50]
    world.harness.advance(TELL_LOSS.first_s)
    assert world.losses() == [50, 10]
