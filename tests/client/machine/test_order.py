"""Every choice of a node follows one order, whatever problems the nodes have."""

import random
from itertools import combinations

import pytest

from cluster.client.machine.health import HealthState, NodeHealth, Rank, rank_nodes
from cluster.client.machine.node_time import ASKED_MAX
from cluster.client.machine.operation import WriteOperation
from cluster.core.messages.operations import FailureCode
from cluster.core.types import Level
from cluster.wire.client_messages import DEGRADED
from tests.client.kit.fakes import address_of
from tests.client.kit.world import World, cluster

KEYS = [b"key%d" % number for number in range(8)]


def delayed(delay_s):
    def cause(node, now):
        node.delay_s, node.delay_until = delay_s, now + 5

    return cause


def in_state(health):
    return lambda node, _now: setattr(node, "health", max(node.health, health))


def refusing(code):
    return lambda node, now: node.note_refusal(code, 0.0, now)


def degraded(node, _now):
    node.flags |= DEGRADED


PROBLEMS = [
    (Rank.SLOW, delayed(0.1)),
    (Rank.SLOW, in_state(HealthState.TRANSFERRING)),
    (Rank.UNFIT, delayed(0.5)),
    (Rank.UNFIT, refusing(FailureCode.UNAVAILABLE)),
    (Rank.UNFIT, refusing(FailureCode.OVERLOADED)),
    (Rank.LATE, in_state(HealthState.LATE)),
    (Rank.DEGRADED, degraded),
    (Rank.DRAINING, refusing(FailureCode.DRAINING)),
    (Rank.SILENT, in_state(HealthState.SILENT)),
]
"""Each problem with the rank that it causes if the other nodes are healthy, mildest first."""


def test_the_order_of_the_ranks():
    names = [rank.name for rank in sorted(Rank)]
    assert names == ["FIRST", "SLOW", "UNFIT", "LATE", "DEGRADED", "DRAINING", "SILENT"]


def test_the_most_serious_problem_of_a_node_decides_its_rank():
    for count in range(len(PROBLEMS) + 1):
        for problems in combinations(PROBLEMS, count):
            nodes = [NodeHealth() for _ in range(3)]
            for _, cause in problems:
                cause(nodes[0], 0.0)
            rank_nodes(nodes, len(nodes), busy_until=0.0, now=0.0)
            worst = max((rank for rank, _ in problems), default=Rank.FIRST)
            assert [node.rank for node in nodes] == [worst, Rank.FIRST, Rank.FIRST]
            assert nodes[0].is_fit == all(rank in (Rank.SLOW, Rank.LATE) for rank, _ in problems)


@pytest.mark.parametrize("seed", range(40))
def test_no_choice_passes_over_a_better_ranked_node(seed):
    rng = random.Random(seed)
    names = [f"n{number}" for number in range(1, rng.randint(3, 6) + 1)]
    world = World(cluster(*names), [address_of("n1")])
    core, router = world.core, world.core._router
    links = list(core._links.up.values())
    for link in links:
        for _, cause in rng.sample(PROBLEMS, rng.randint(0, 2)):
            cause(link, world.now)
    core._reroute(world.now)

    asked_for_time = [core._links.up[node].rank for node, _ in core.time.whom_to_ask()]
    assert asked_for_time == sorted(link.rank for link in links)[:ASKED_MAX]
    assert {router.one(key).rank for key in KEYS} == {min(link.rank for link in links)}

    rng.shuffle(links)
    for count, link in enumerate(links):
        tried, untried = [each.boot for each in links[:count]], links[count:]
        best = min(each.rank for each in untried)
        equals = {each for each in untried if each.rank is best}
        punctual = {each for each in equals if not each.is_late}
        assert {router.any_node(tried) for _ in links} == (punctual or equals)
        for level in (Level.ONE, Level.QUORUM):
            assert planned(router, tried, level) <= equals
        # A register stays with its coordinator while that is fit, even if it is late.
        coordinators = {each for each in untried if each.is_fit} or equals
        assert planned(router, tried, Level.LINEARIZABLE) <= coordinators
        keeps_held_write = core._operations.placement.outranks_untried(link, [*tried, link.boot])
        assert keeps_held_write == (equals == {link})


def test_a_held_register_write_leaves_an_unfit_node_for_a_late_coordinator():
    world = World(cluster("n1", "n2", "n3"), [address_of("n1")])
    unfit, *others = world.core._links.up.values()
    refusing(FailureCode.UNAVAILABLE)(unfit, world.now)
    for link in others:
        link.health = HealthState.LATE
    world.core._reroute(world.now)
    write = WriteOperation(Level.LINEARIZABLE, world.now + 9, [b"k"], [b"v"])
    stays = world.core._operations._is_bound_to
    assert not stays(write, unfit, [unfit.boot])
    assert all(stays(write, link, [link.boot]) for link in others)


def planned(router, tried, level):
    batches = router.plan(KEYS, range(len(KEYS)), [], 1 << 20, tried, level)
    assert batches
    return {batch.link for batch in batches}
