"""The rebalancer, step by step: its reports of recoveries and of possible data loss."""

import random
import re

import attrs

from actors.testing import Harness
from cluster.core.messages.transfer import TransferReply
from cluster.environment import SimulatedEnvironment
from cluster.services.messages.link import Outgoing
from cluster.services.messages.peers import PeerUp
from cluster.services.messages.rebalancer import (
    MergePage,
    PageMerged,
    PartitionsJudged,
    PullPartitions,
    TransferHeard,
)
from cluster.services.rebalancer.rebalancer import TELL_LOSS, Rebalancer, RebalancerOptions
from cluster.services.spans import Spans
from tests.core.replicator.replication.coordination import view_of
from tests.services.context import context_of

REPLICAS = tuple(range(200))


class World:
    """A rebalancer that pulls all replicas."""

    def __init__(self):
        self.log, self.events, self.spans = [], [], []
        environment = SimulatedEnvironment(1, None, self, 0)
        context = context_of(self.ref, environment, log=self.log, events=self.events)
        context = attrs.evolve(context, spans=Spans(self.spans.append, random.Random(1), 0.0))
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

    def pull(self, count):
        """Answer the next request with a page of `count` records, and merge that page."""
        self.harness.take_told()
        self.harness.deliver(PeerUp("n2", 1, self.ref("link")))
        self.harness.settle()
        (request,) = self.sent(Outgoing).messages
        keys = [b"k%d" % each for each in range(count)]
        page = TransferReply(request.request_id, 1, 1, b"", keys, keys, b"", [])
        self.harness.deliver(TransferHeard("n2", page))
        self.harness.deliver(PageMerged(self.sent(MergePage).token, ""))

    def sent(self, kind):
        (message,) = (each.message for each in self.harness.told if isinstance(each.message, kind))
        return message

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


def test_each_recovery_reports_only_its_own_records():
    world = World()
    world.pull(7)
    world.harness.deliver(PartitionsJudged(REPLICAS, (), ()))
    world.harness.deliver(PullPartitions(view_of(3), REPLICAS[:10], attempt=1))
    world.pull(3)
    world.harness.deliver(PartitionsJudged(REPLICAS[:10], (), ()))
    assert [each.attributes for each in world.spans] == [
        {"hypercache.partitions": 200, "hypercache.records": 7},
        {"hypercache.partitions": 10, "hypercache.records": 3},
    ]
    assert [int(re.search(r"(\d+) records", text)[1]) for _, text in world.log] == [7, 3]


def test_the_total_counts_a_partition_that_is_pulled_twice_once():
    world = World()
    world.harness.deliver(PartitionsJudged(REPLICAS[:150], (), ()))
    world.harness.deliver(PullPartitions(view_of(3), REPLICAS[140:], attempt=1))
    world.harness.deliver(PartitionsJudged(REPLICAS[140:], (), ()))
    assert [each.attributes["hypercache.partitions"] for each in world.spans] == [200]
