"""Random runs of the coordinators under loss, delay, repetition and partitions.

The guarantees of a quorum are checked during the run. A read never returns an older version than
was acknowledged, or read, before it began; a new expiry of a key counts as a version, too. Requests
refused as unavailable never take effect.
"""

import pytest

from cluster.core.storage import record as rec
from tests.core.replication.coordination import Cluster
from tests.core.requests.kit.checked_requests import Checker, step, trouble

STEPS = 120


def run(seed, nodes):
    cluster = Cluster(nodes, seed)
    for node in cluster.nodes.values():
        node.skew_ms = cluster.rng.randrange(-200, 200)
    checker = Checker(cluster)
    for number in range(STEPS):
        trouble(cluster)
        step(cluster, checker, number)
    cluster.drop, cluster.duplicate, cluster.cut = 0.0, 0.0, set()
    for node in cluster.nodes.values():
        cluster.meet(node)
        cluster.pump(node)
    cluster.run(5.0)
    for number in range(STEPS, STEPS + 10):
        step(cluster, checker, number)
    cluster.run(5.0)
    assert not checker.open, "every request is answered"
    for node in cluster.nodes.values():
        gauges = node.coordinator.gauges()
        assert (gauges["requests_pending"], gauges["rounds_read"]) == (0, 0)
        for partition in range(cluster.view.virtual_nodes):
            for record in node.table.partition(partition).values():
                assert rec.value_of(record) not in checker.refused_values
    return checker.counts


@pytest.mark.swarm
@pytest.mark.parametrize("nodes", [3, 5])
@pytest.mark.parametrize("block", range(4))
def test_quorum_holds_under_random_trouble(nodes, block):
    totals = {"write": 0, "read": 0, "failed": 0}
    for seed in range(block * 20, block * 20 + 20):
        try:
            counts = run(seed, nodes)
        except AssertionError as error:
            error.add_note(f"seed {seed}, {nodes} nodes")
            raise
        totals = {kind: totals[kind] + counts[kind] for kind in totals}
    assert min(totals["write"], totals["read"]) > 300, f"too little succeeded: {totals}"
    assert totals["failed"] > 20, f"too little trouble: {totals}"
