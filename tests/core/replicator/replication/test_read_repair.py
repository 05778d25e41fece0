"""Read repair in the background: batches, merging of repairs, limits, and skipped records."""

from types import MappingProxyType

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.messages.operations import Origin, ReadReply, ReplicaWrite
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.replication import read_repair
from cluster.core.replicator.replication.read_repair import BATCHES_MAX, FLUSH_S, ReadRepair
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.storage import record as rec
from cluster.core.storage.clock import HybridClock, stamp
from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.storage.table import RecordTable
from cluster.core.types import COUNTER_BITS, Level
from tests.core.replicator.replication.coordination import START_MS, Cluster


def record_at(clock, value=b"v"):
    return rec.make(stamp(START_MS << COUNTER_BITS | clock, 1), b"\x01" + value)


class Unrepaired(Cluster):
    settings = MappingProxyType({"read_repair": False})


def behind(kind=Cluster, keys=1, stale="n3"):
    """Return a cluster in which one node lacks the records of the two others."""
    cluster = kind(3)
    for node in cluster.nodes.values():
        if node.id != stale:
            for number in range(keys):
                node.table.apply(b"k%d" % number, record_at(1))
    return cluster


def repairs(cluster):
    return [m for _, _, m in cluster.sent if isinstance(m, ReplicaWrite)]


@pytest.mark.slow
def test_repairs_from_many_reads_are_sent_in_one_batch():
    cluster = behind(keys=50)
    for number in range(50):
        for _ in range(3):
            cluster.read("n1", [b"k%d" % number], Level.ALL)
    cluster.run(FLUSH_S / 2)
    assert not repairs(cluster)
    cluster.run()
    (batch,) = repairs(cluster)
    assert (len(batch.keys), batch.origin) == (50, Origin.REPAIR)
    assert all(cluster.held(key)["n3"] == record_at(1) for key in batch.keys)
    counters = cluster.nodes["n1"].coordinator.counters
    assert (counters.read_repairs, counters.read_repairs_coalesced) == (50, 100)
    assert cluster.nodes["n1"].coordinator.gauges()["read_repairs_waiting"] == 0


def test_the_own_replica_is_not_repaired_beyond_the_memory_there_is():
    table, clock = RecordTable(256), HybridClock()
    memory_limit = MemoryLimit(table, 10_000, evicts=True)
    coordinator = Coordinator(Settings(node_id="n1", boot=1), clock, table, lambda: 1, memory_limit)
    repair = ReadRepair(
        coordinator.settings,
        coordinator.time,
        coordinator.routes,
        coordinator.replicas,
        coordinator.counters,
        lambda *_: 1,
        lambda _: False,
    )
    for number in range(200):
        repair.note(["n1"], b"k%d" % number, record_at(1, bytes(100)))
    assert table.held_bytes <= memory_limit.hard_max
    assert coordinator.counters.read_repairs == len(table)
    assert coordinator.counters.read_repairs_dropped == 200 - len(table) > 100


def test_waiting_repairs_are_dropped_when_the_ring_changes():
    cluster = behind(keys=3)
    coordinator = cluster.nodes["n1"].coordinator
    cluster.read("n1", [b"k0", b"k1", b"k2"], Level.ALL)
    cluster.run(FLUSH_S / 2)
    assert coordinator.gauges()["read_repairs_waiting"] == 3
    coordinator._parts.repairs.ring_changed()
    cluster.run()
    assert (repairs(cluster), coordinator.counters.read_repairs_dropped) == ([], 3)
    assert coordinator.gauges()["read_repairs_waiting"] == 0


def test_a_full_batch_does_not_wait():
    cluster = behind(keys=250)
    cluster.read("n1", [b"k%d" % number for number in range(250)], Level.ALL)
    cluster.run(FLUSH_S / 2)
    assert [len(batch.keys) for batch in repairs(cluster)] == [200]
    cluster.run()
    assert [len(batch.keys) for batch in repairs(cluster)] == [200, 50]


def test_the_own_replica_is_repaired_at_once():
    cluster = behind(stale="n1")
    cluster.read("n1", [b"k0"], Level.ALL)
    cluster.run(0.01)
    assert cluster.held(b"k0")["n1"] == record_at(1)
    assert not repairs(cluster)


def test_a_lost_batch_is_sent_again_and_another_waits_for_it():
    cluster = behind(keys=2)
    cluster.read("n1", [b"k0"], Level.ALL)
    cluster.run(0.015)
    cluster.cut.add(("n1", "n3"))
    cluster.run(0.1)
    cluster.cut.clear()
    cluster.read("n1", [b"k1"], Level.ALL)
    cluster.run(0.05)
    assert [batch.keys for batch in repairs(cluster)] == [[b"k0"]]
    cluster.run()
    assert cluster.held(b"k0")["n3"] == cluster.held(b"k1")["n3"] == record_at(1)


def test_repairs_for_a_peer_that_is_down_are_dropped_and_counted():
    cluster = behind(keys=2)
    cluster.read("n1", [b"k0", b"k1"], Level.ALL)
    cluster.run(0.01)
    node = cluster.nodes["n1"]
    node.coordinator.peer_down("n3")
    cluster.run()
    assert not repairs(cluster)
    counters = node.coordinator.counters
    assert (counters.read_repairs, counters.read_repairs_dropped) == (0, 2)


@pytest.mark.parametrize("stale", ["n1", "n3"])
def test_switched_off_it_leaves_who_is_behind_alone(stale):
    cluster = behind(Unrepaired, stale=stale)
    read = cluster.read("n1", [b"k0"], Level.ALL)
    cluster.run()
    assert isinstance(cluster.reply(read), ReadReply)
    assert cluster.held(b"k0")[stale] is None
    assert not repairs(cluster)


def test_switched_off_it_writes_back_all_the_same_what_is_at_no_majority():
    cluster = Unrepaired(3)
    cluster.nodes["n1"].table.apply(b"k", record_at(1))
    read = cluster.read("n1", [b"k"])
    cluster.run()
    assert cluster.reply(read).records == [record_at(1)]
    assert list(cluster.held(b"k").values()).count(record_at(1)) >= 2


# ------------------------------------------------------------------ any order of events

PEERS = ("n2", "n3")
KEYS = [b"a", b"b", b"c", b"d", b"e"]
EVENTS = st.lists(
    st.one_of(
        st.tuples(
            st.just("note"),
            st.sets(st.sampled_from(("n1", *PEERS)), min_size=1),
            st.sampled_from(KEYS),
            st.integers(1, 9),
            st.integers(0, 60),
        ),
        st.tuples(st.just("time"), st.floats(0.001, 0.05)),
        st.tuples(st.just("acked"), st.sampled_from(PEERS)),
        st.tuples(st.just("down"), st.sampled_from(PEERS)),
    ),
    max_size=80,
)


class Bench:
    """Repairs whose batches end when the test decides."""

    def __init__(self, batch_keys, round_bytes):
        settings = Settings("n1", 1, repair_keys=batch_keys, round_bytes_max=round_bytes)
        self.coordinator = Coordinator(settings, HybridClock(), RecordTable(256), lambda: 1)
        for boot, peer in enumerate(PEERS):
            self.coordinator.routes.peer_up(peer, boot + 2)
        self.under_way = {}
        self.brought = []
        coordinator = self.coordinator
        self.repairs = ReadRepair(
            coordinator.settings,
            coordinator.time,
            coordinator.routes,
            coordinator.replicas,
            coordinator.counters,
            self.bring,
            lambda n: n in self.under_way.values(),
        )

    def bring(self, push):
        (node,) = push.owners
        assert node not in self.under_way, "one batch at a time"
        self.brought.append((node, push.keys, push.records))
        self.under_way[node] = len(self.brought)
        return len(self.brought)


@pytest.mark.slow
@given(EVENTS, st.integers(1, 4), st.sampled_from([100, 1 << 20]))
def test_repairs_are_bounded_and_every_note_is_brought_or_counted(events, batch_keys, round_bytes):
    bench = Bench(batch_keys, round_bytes)
    noted = 0
    for name, *arguments in events:
        if name == "note":
            nodes, key, clock, size = arguments
            bench.repairs.note(sorted(nodes), key, record_at(clock, b"x" * size))
            noted += len(nodes)
        elif name == "time":
            bench.coordinator.time.now += arguments[0]
            bench.repairs.tick()
        elif name == "acked":
            bench.under_way.pop(arguments[0], None)
        else:
            bench.repairs.forget(arguments[0])
            bench.under_way.pop(arguments[0], None)
        waiting = [(q.records, q.size_bytes) for q in bench.repairs._queues.values()]
        assert all(len(records) <= BATCHES_MAX * batch_keys for records, _ in waiting)
        assert bench.repairs.size_bytes == sum(size for _, size in waiting)
        assert bench.repairs.wake_at is not None or len(bench.repairs) == 0
    while len(bench.repairs):
        bench.under_way.clear()
        bench.coordinator.time.now += FLUSH_S
        bench.repairs.tick()
    assert bench.repairs.size_bytes == 0
    counters = bench.coordinator.counters
    counted = counters.read_repairs + counters.read_repairs_coalesced
    own = sum("n1" in nodes for name, nodes, *_ in events if name == "note")
    assert noted - own <= counted + counters.read_repairs_dropped <= noted
    for _, keys, _ in bench.brought:
        assert len(set(keys)) == len(keys) <= batch_keys


@pytest.mark.slow
@given(st.lists(st.integers(1, 9), min_size=1))
def test_of_what_is_noted_for_a_key_the_newest_is_brought(clocks):
    bench = Bench(10, 1 << 20)
    for clock in clocks:
        bench.repairs.note(["n2"], b"k", record_at(clock))
    bench.coordinator.time.now += FLUSH_S
    bench.repairs.tick()
    assert bench.brought == [("n2", [b"k"], [record_at(max(clocks))])]
    bench.under_way.clear()
    bench.coordinator.time.now += FLUSH_S
    bench.repairs.tick()
    assert bench.repairs.wake_at is None, "nobody wakes for nothing"


def test_bytes_that_wait_are_bounded(monkeypatch):
    monkeypatch.setattr(read_repair, "BYTES_MAX", 1_000)
    bench = Bench(100, 1 << 20)
    for number in range(20):
        bench.repairs.note(PEERS, b"k%d" % number, record_at(1, b"x" * 50))
    assert 900 < bench.repairs.size_bytes <= 1_000
    assert bench.coordinator.counters.read_repairs_dropped == 40 - len(bench.repairs)
