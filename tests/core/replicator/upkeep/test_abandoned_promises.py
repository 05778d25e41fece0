"""Owners clear promises that proposers have abandoned; the values of the keys do not change."""

import itertools

import pytest

from cluster.core.messages.operations import AtomicKind
from cluster.core.messages.paxos import RegisterAccept, RegisterPrepare
from cluster.core.replicator.upkeep.abandoned_promises import (
    AT_ONCE,
    LOOK_S,
    MESSAGE_LIFETIME_MS,
    TURN_MS,
)
from cluster.core.storage import record as rec
from cluster.core.storage.clock import ballot, is_ballot
from cluster.core.storage.integers import body_of_integer
from cluster.core.types import Level
from tests.core.replicator.paxos.world import RegisterCluster
from tests.core.replicator.replication.coordination import START_MS

KEY = b"key"
ONE = body_of_integer(1)
SETTLE_S, TURN_S = MESSAGE_LIFETIME_MS / 1000, TURN_MS / 1000


class Deserting(RegisterCluster):
    """A cluster in which all accepts of n4, which owns nothing, are lost: it abandons its
    promises.
    """

    def __init__(self, **options):
        super().__init__(4, **options)
        self.is_deserted = True
        self.prepares = 0

    def deliver(self, source, target, frame):
        self.prepares += isinstance(frame[1], RegisterPrepare)
        if source.id != "n4" or not self.is_deserted or not isinstance(frame[1], RegisterAccept):
            super().deliver(source, target, frame)

    def ring_of(self, nodes, replication_factor):
        return super().ring_of(nodes - 1, replication_factor)

    def desert(self, keys):
        """Let n4 get promises for these keys, and abandon them."""
        self.atomic("n4", AtomicKind.INCREMENT, keys, [ONE] * len(keys), timeout_s=0.1)
        self.run(1.0)

    def open_promises(self):
        return {n: node.coordinator.acceptor.promises for n, node in self.nodes.items()}

    def settled(self):
        """Return how often the nodes have set out to clear a promise."""
        counters = [node.coordinator.counters for node in self.nodes.values()]
        return sum(each.register_promises_settled for each in counters)


def value(cluster, node, key):
    request = cluster.read(node, [key])
    cluster.run(1.0)
    (record,) = cluster.reply(request).records
    return rec.body_of(record) if record and rec.is_visible(record, START_MS) else None


@pytest.mark.parametrize("is_held", [False, True])
def test_one_owner_ends_what_nobody_has_kept(is_held):
    cluster = Deserting()
    if is_held:
        cluster.write("n1", {KEY: b"old"})
        cluster.run(1.0)
    cluster.desert([KEY])
    assert cluster.open_promises() == {"n1": 1, "n2": 1, "n3": 1, "n4": 0}
    cluster.run(SETTLE_S - 2)
    assert cluster.settled() == 0, "what was proposed may still come"
    cluster.run(2 * LOOK_S)
    assert set(cluster.open_promises().values()) == {0}
    assert cluster.settled() == 1, "the others leave it to the first"
    assert value(cluster, "n2", KEY) == (b"\x01old" if is_held else None)
    assert all(node.coordinator.wake_at is None for node in cluster.nodes.values())


@pytest.mark.slow
def test_a_promise_held_by_only_one_owner_is_cleared_too():
    cluster = Deserting()
    cluster.write("n1", {KEY: b"old"})
    cluster.cut = {("n4", "n1"), ("n4", "n2")}
    cluster.desert([KEY])
    assert cluster.open_promises() == {"n1": 0, "n2": 0, "n3": 1, "n4": 0}
    cluster.run(SETTLE_S + 2 * TURN_S + LOOK_S)
    assert set(cluster.open_promises().values()) == {0}
    assert value(cluster, "n1", KEY) == b"\x01old"


@pytest.mark.slow
def test_only_so_many_are_ended_at_once():
    cluster = Deserting()
    keys = [b"k%d" % number for number in range(3 * AT_ONCE)]
    cluster.desert(keys)
    seen = []
    for _ in range(800):
        cluster.run(0.1)
        seen.append(cluster.settled())
    steps = {after - before for before, after in itertools.pairwise(seen)}
    assert steps == {0, AT_ONCE}
    assert seen[-1] == len(keys)
    assert set(cluster.open_promises().values()) == {0}


@pytest.mark.slow
def test_without_a_majority_it_is_tried_again_when_the_promise_is_as_old_as_before():
    cluster = Deserting()
    cluster.desert([KEY])
    names = ["n1", "n2", "n3"]
    cluster.cut = {(one, two) for one in names for two in names if one != two}
    before = cluster.prepares
    cluster.run(10 * 60.0)
    assert 0 < cluster.settled() <= 3 * 10, "each once a minute at most"
    assert cluster.open_promises()["n1"] == 1
    cluster.cut = set()
    cluster.run(2 * SETTLE_S)
    assert set(cluster.open_promises().values()) == {0}
    assert cluster.prepares - before < 1_000


@pytest.mark.slow
def test_a_promise_that_cannot_be_settled_does_not_block_others():
    """An example is a partition whose replica cannot recover while another owner is down."""
    cluster = Deserting()
    keys = [b"k%d" % number for number in range(3 * AT_ONCE)]
    partitions = {key: cluster.view.partition_of(key) for key in keys}
    stuck = set(keys[: 2 * AT_ONCE])
    free = {key for key in keys if partitions[key] not in {partitions[each] for each in stuck}}
    cluster.desert(keys)
    bits = sum(1 << each for each in {partitions[key] for key in stuck})
    for node in cluster.nodes.values():
        node.coordinator.set_recovering(node.id, bits)
    cluster.run(SETTLE_S + 2 * TURN_S + LOOK_S)
    assert free
    for node in cluster.nodes.values():
        assert not free & node.coordinator.replicas.promises.open.keys()


@pytest.mark.slow
def test_owners_that_are_full_of_promises_for_different_keys_come_free(monkeypatch):
    """To clear a promise, an owner needs a promise of another owner, which has no room for it
    either.
    """
    monkeypatch.setattr("cluster.core.storage.promises.OPEN_MAX", 5)
    cluster = Deserting()
    for name in ("n1", "n2", "n3"):
        node = cluster.nodes[name]
        at = ballot(node.clock.tick(cluster.wall_ms(node)), 9)
        for number in range(5):
            node.coordinator.acceptor.prepare(b"%s-%d" % (name.encode(), number), at)
        cluster.pump(node)
    request = cluster.atomic("n1", AtomicKind.INCREMENT, [KEY], [ONE])
    cluster.run(SETTLE_S + 2 * TURN_S + LOOK_S)
    assert "OVERLOADED" in cluster.reply(request).message
    assert set(cluster.open_promises().values()) == {0}
    request = cluster.atomic("n1", AtomicKind.INCREMENT, [KEY], [ONE])
    cluster.run(1.0)
    assert cluster.reply(request).failures == []


@pytest.mark.slow
def test_a_copy_that_comes_takes_the_place_of_a_promise():
    cluster = Deserting()
    cluster.desert([KEY])
    cluster.cut = {(node, "n3") for node in ("n1", "n2", "n4")}
    cluster.is_deserted = False
    cluster.atomic("n4", AtomicKind.INCREMENT, [KEY], [ONE])
    cluster.run(1.0)
    assert cluster.open_promises() == {"n1": 0, "n2": 0, "n3": 1, "n4": 0}
    nodes = cluster.nodes
    nodes["n3"].table.apply(KEY, nodes["n1"].table.get(KEY))
    cluster.run(SETTLE_S + LOOK_S)
    assert cluster.open_promises()["n3"] == 0
    assert cluster.settled() == 0


@pytest.mark.slow
@pytest.mark.parametrize("before", ["nothing", "deleted"])
def test_a_write_at_level_one_wins_over_a_concurrent_settlement(before):
    cluster = Deserting()
    if before == "deleted":
        cluster.delete("n1", [KEY])
        cluster.run(1.0)
    cluster.cut = {
        (a, b) for other in ("n1", "n2", "n4") for a, b in (("n3", other), (other, "n3"))
    }
    cluster.desert([KEY])
    cluster.run(SETTLE_S - 10.0)
    write = cluster.write("n3", {KEY: b"new"}, Level.ONE)
    cluster.run(12.0 + LOOK_S)
    assert cluster.reply(write).failures == []
    assert is_ballot(cluster.nodes["n1"].table.get(KEY)), "settled"
    cluster.cut = set()
    cluster.read("n1", [KEY], Level.ALL)  # it finds that an owner is behind
    cluster.run(1.0)
    assert value(cluster, "n2", KEY) == b"\x01new"


@pytest.mark.slow
def test_ordinary_writes_go_on_meanwhile():
    cluster = Deserting()
    cluster.desert([KEY])
    request = cluster.write("n2", {KEY: b"new"}, Level.QUORUM)
    cluster.run(1.0)
    assert cluster.reply(request).failures == []
    assert value(cluster, "n3", KEY) == b"\x01new"
    assert set(cluster.open_promises().values()) == {0}
