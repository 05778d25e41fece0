"""Plans with a large cluster: which seeds have one, what their clients send, and what they find."""

from collections import Counter
from unittest.mock import patch

import attrs
import pytest

from chaos._selftest.swarm.draw import draw
from chaos._selftest.swarm.judge import judge, play_plan
from chaos._selftest.swarm.kinds import DEFAULT_KINDS, chosen_kinds
from chaos._selftest.swarm.plan import SMALL_NODES_MAX, Outcast, PlanStep
from chaos.history.violation import LIVENESS, REGULAR_READS
from chaos.simulated.cluster import SimulatedCluster
from cluster.core.replicator.replication.shares import MixedRead, Shares
from cluster.wire.dissect import message_names


def only_large_loads(plan):
    loads = tuple(load for load in plan.loads if load.options.get("key_prefix") == "wide")
    return attrs.evolve(plan, loads=loads, outcast=None)


def test_two_of_the_seeds_of_ci_have_twelve_nodes_and_one_of_these_has_redis_clients():
    large = [plan for plan in map(draw, range(20)) if plan.nodes > SMALL_NODES_MAX]
    assert [plan.nodes for plan in large] == [12, 12]
    assert any(load.options.get("key_prefix") == "rwide" for plan in large for load in plan.loads)


@pytest.mark.slow
def test_large_clusters_have_several_sizes_and_all_kinds_of_faults():
    plans = [draw(seed) for seed in range(7, 600, 10)]
    assert {plan.nodes for plan in plans} == {8, 10, 12}
    only_in_small = {"full_memory", "deletes", "full_cache", "long_absence"}
    assert {kind for plan in plans for kind in plan.kinds} == {*DEFAULT_KINDS} - only_in_small
    assert {plan.options["replication_factor"] for plan in plans} == {3, 5}


@pytest.mark.slow
def test_choosing_the_size_that_the_seed_draws_changes_nothing():
    for plan in map(draw, range(20)):
        assert draw(plan.seed, nodes=plan.nodes) == plan


@pytest.mark.nightly
@pytest.mark.swarm
def test_clients_send_batches_and_bursts_on_the_direct_path_and_to_coordinators(monkeypatch):
    sent = set()
    original = SimulatedCluster._on_frame

    def on_frame(cluster, at, source, target, frame):
        if source.startswith("c") and at < 10:
            sent.update(message_names(frame))
        original(cluster, at, source, target, frame)

    monkeypatch.setattr(SimulatedCluster, "_on_frame", on_frame)
    at_full_rate = draw(7, chosen_kinds("-burst"), nodes=8)
    played = play_plan(attrs.evolve(only_large_loads(at_full_rate), steps=()))
    assert not judge(played).failed
    assert sent >= {"DirectWrite", "DirectRead", "Write", "Read"}
    operations = [each for each in played.run.history.operations if each.invoke_s < 10]
    for level in ("QUORUM", "LINEARIZABLE"):
        own = [each for each in operations if each.level == level]
        assert max(Counter(each.batch for each in own if each.batch).values()) >= 10
        bursts = Counter((each.client, round(each.invoke_s, 6)) for each in own if not each.batch)
        assert max(bursts.values()) >= 8


@pytest.mark.swarm
def test_a_batch_has_to_work_in_the_healed_core():
    steps = (PlanStep(number=1, at_s=1.0, method="crash", subjects=("n1",)),)
    outcast = Outcast(node="n2", how="isolate")
    plan = attrs.evolve(draw(7, nodes=8), loads=(), steps=steps, outcast=outcast)
    failures = judge(play_plan(plan)).failures
    assert any(each.property == LIVENESS and "the batch of" in each.text for each in failures)


def any_nodes_are_a_quorum():
    """A write is complete when enough nodes have answered, whichever keys they own."""
    original = Shares.lacking

    def lacking(shares, answered, need):
        return iter(()) if len(answered) >= need else original(shares, answered, need)

    return patch.object(Shares, "lacking", lacking)


def the_first_answer_counts():
    """If the owners of a key differ, a read returns the replica that came first."""
    return patch.object(MixedRead, "unsettled", MixedRead.unanswered)


@pytest.mark.nightly
@pytest.mark.swarm
@pytest.mark.parametrize("bug", [any_nodes_are_a_quorum, the_first_answer_counts])
def test_bugs_in_rounds_whose_keys_have_different_owners_are_found(bug):
    plans = (only_large_loads(draw(seed, ("lost_writes",), nodes=8)) for seed in range(10))
    with bug():
        assert any(REGULAR_READS in judge(play_plan(plan)).signature for plan in plans)
