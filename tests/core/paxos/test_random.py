"""Random runs of level LINEARIZABLE: messages are lost, late or repeated, and nodes lose their
memory.
"""

import pytest

from tests.core.paxos.checked_registers import Checker, check_sums, step
from tests.core.paxos.world import RegisterCluster

STEPS = 150


def trouble(cluster, checker):
    rng = cluster.rng
    if rng.random() < 0.1:
        cluster.drop = rng.choice([0.0, 0.05, 0.3])
        cluster.duplicate = rng.choice([0.0, 0.3])
        cluster.delay_s = (0.001, rng.choice([0.002, 0.02, 0.1]))
    if rng.random() < 0.08:
        pairs = [(a, b) for a in cluster.nodes for b in cluster.nodes if a != b]
        cluster.cut = set(rng.sample(pairs, rng.randrange(len(pairs) // 2)))
    if rng.random() < 0.1 and cluster.is_warm:
        node = rng.choice(list(cluster.nodes))
        checker.forget(node)
        cluster.restart(node)


def mend(cluster):
    cluster.drop, cluster.duplicate, cluster.cut, cluster.delay_s = 0.0, 0.0, set(), (0.001, 0.002)
    cluster.run(8.0)
    assert cluster.is_warm, "all copies are recovered"


def run(seed, nodes):
    cluster = RegisterCluster(nodes, seed)
    for node in cluster.nodes.values():
        node.skew_ms = cluster.rng.randrange(-200, 200)
    checker = Checker(cluster)
    for _ in range(STEPS):
        trouble(cluster, checker)
        step(cluster, checker)
    mend(cluster)
    assert not checker.open, "every request is answered"
    check_sums(cluster, checker)
    for node in cluster.nodes.values():
        gauges = node.coordinator.gauges()
        assert gauges["requests_pending"] == gauges["registers_busy"] == 0
    return checker.counts


@pytest.mark.swarm
@pytest.mark.parametrize(("nodes", "together"), [(3, 9), (5, 9), (5, 2)])
@pytest.mark.parametrize("block", range(3))
def test_registers_are_linearizable_under_random_trouble(nodes, together, block, monkeypatch):
    settings = {**RegisterCluster.settings, "registers_together": together}
    monkeypatch.setattr(RegisterCluster, "settings", settings)
    totals = {}
    for seed in range(block * 10, block * 10 + 10):
        try:
            counts = run(seed, nodes)
        except AssertionError as error:
            error.add_note(f"seed {seed}, {nodes} nodes")
            raise
        totals = {kind: totals.get(kind, 0) + count for kind, count in counts.items()}
    assert min(totals["done"], totals["read"], totals["unmet"]) > 100, f"too little: {totals}"
    assert min(totals["unknown"], totals["not done"]) > 10, f"too little trouble: {totals}"
