"""While the ring changes, the operations on a register keep one order."""

import pytest

from cluster.core.paxos.proposer import Proposer
from cluster.core.values import Level
from tests.core.paxos.checked_registers import Checker, check_sums, step
from tests.core.replication.changing_ring import ChangingCluster, change_a_little

STEPS = 200


def trouble(cluster):
    rng = cluster.rng
    if rng.random() < 0.1:
        cluster.drop = rng.choice([0.0, 0.05, 0.3])
        cluster.duplicate = rng.choice([0.0, 0.3])
        cluster.delay_s = (0.001, rng.choice([0.002, 0.02, 0.1]))
    if rng.random() < 0.08:
        pairs = [(a, b) for a in cluster.nodes for b in cluster.nodes if a != b]
        cluster.cut = set(rng.sample(pairs, rng.randrange(len(pairs) // 2)))


def run(seed):
    cluster = ChangingCluster(5, seed)
    checker = Checker(cluster)
    for _ in range(STEPS):
        trouble(cluster)
        change_a_little(cluster)
        step(cluster, checker)
    cluster.drop, cluster.duplicate, cluster.cut, cluster.delay_s = 0.0, 0.0, set(), (0.001, 0.002)
    cluster.catch_up()
    cluster.run(8.0)
    assert not checker.open, "every request is answered"
    check_sums(cluster, checker)
    for node in cluster.nodes.values():
        gauges = node.coordinator.gauges()
        assert gauges["requests_pending"] == gauges["registers_busy"] == 0
    return checker.counts | {"epochs": cluster.view.epoch}


@pytest.mark.swarm
@pytest.mark.parametrize("block", range(2))
def test_registers_are_linearizable_while_the_ring_changes(block):
    totals = {}
    for seed in range(block * 10, block * 10 + 10):
        try:
            counts = run(seed)
        except AssertionError as error:
            error.add_note(f"seed {seed}")
            raise
        totals = {kind: totals.get(kind, 0) + count for kind, count in counts.items()}
    assert min(totals["done"], totals["read"], totals["unmet"]) > 50, f"too little: {totals}"
    assert totals["epochs"] > 40, f"too little changed: {totals}"


def go_on(self):
    """Let promises and accepts by owners of the previous ring count in the next ring, too."""
    for key, line in self.queues.items():
        if line.proposal is not None:
            route = self._context.routes.of_key(key)
            line.proposal.set_owners(route.owners, route.quorum, route.joints[Level.LINEARIZABLE])
            if line.proposal.listens:
                self._rounds.ask(line.proposal)


def run_some():
    """Play 20 seeds. A third of all seeds shows the fault, however their pauses are drawn."""
    for seed in range(20):
        run(seed)


def test_if_proposals_do_not_begin_anew_there_are_two_orders(monkeypatch):
    monkeypatch.setattr(Proposer, "restart", go_on)
    with pytest.raises(AssertionError, match=r"went back|increments of|replaced twice"):
        run_some()


def test_a_chosen_write_waiting_for_all_is_not_repeated_in_the_next_ring():
    cluster, key = ChangingCluster(5), b"key"
    cluster.write("n1", {key: b"first"}, Level.LINEARIZABLE)
    cluster.run(0.1)
    cluster.cut = {("n1", "n3"), ("n2", "n3")}
    write = cluster.write("n1", {key: b"second"}, Level.ALL)
    cluster.run(0.1)
    cluster.write("n2", {key: b"third"}, Level.LINEARIZABLE)
    cluster.run(0.1)
    assert cluster.reply(write) is None, "n3 does not have it"
    cluster.cut = set()
    cluster.begin(1, 2, 3, 4)
    cluster.catch_up()
    cluster.run(1.0)
    assert cluster.reply(write).failures == []
    read = cluster.read("n2", [key], Level.LINEARIZABLE)
    cluster.run(0.1)
    assert cluster.reply(read).records[0].endswith(b"third")
