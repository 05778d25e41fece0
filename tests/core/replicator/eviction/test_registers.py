"""Registers are evicted by an atomic step, counters and locks never."""

import random
from collections import Counter
from itertools import count

import pytest

from cluster.core.messages.operations import CACHED, PROTECTED, Atomic, AtomicKind
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.eviction.registers import MARKER_BYTES, UNDER_WAY_MAX
from cluster.core.replicator.paxos.atomic import Act, AtomicStep, execute_steps
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.storage import record as rec
from cluster.core.storage.clock import HybridClock, Mark, ballot, is_ballot, marked_stamp, stamp
from cluster.core.storage.integers import body_of_integer, integer_of_body
from cluster.core.storage.memory.limit import make_memory_limit, make_table
from cluster.core.types import COUNTER_BITS, Level
from tests.core.replicator.eviction.test_evictor import is_due
from tests.core.replicator.replication.coordination import (
    Cluster,
    Node,
    paxos_replica_of,
    replica_of,
)

LIMIT = 40_000
STRICT = Level.LINEARIZABLE


class FullCluster(Cluster):
    """A cluster whose nodes have a memory limit and evict."""

    def start(self, node_id, boot, skew_ms=0):
        table = make_table(self.view.virtual_nodes, LIMIT, evicts=True)
        memory_limit = make_memory_limit(table, LIMIT, evicts=True)
        settings = Settings(node_id=node_id, boot=boot, value_max=1000, memory_max=LIMIT)
        clock = HybridClock()
        coordinator = Coordinator(settings, clock, table, lambda: next(self._ids), memory_limit)
        replica = replica_of(coordinator)
        registers = paxos_replica_of(coordinator, replica)
        node = Node(node_id, boot, skew_ms, clock, table, coordinator, replica, registers)
        coordinator.set_view(self.view)
        self.tell_time(node)
        self.nodes[node_id] = node
        return node

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self.evictors = {
            name: node.coordinator.evictor(
                node.coordinator.replicas.memory_limit, node.table.popularity, random.Random(5)
            )
            for name, node in self.nodes.items()
        }

    def atomic(self, name, kind, keys, body, *, ttl_ms=0, timeout_s=2.0, condition=b""):
        request_id = next(self._requests)
        some = ([body] * len(keys), [condition] * len(keys), ttl_ms)
        request = Atomic(request_id, STRICT, self.now + timeout_s, list(keys), kind, *some)
        return self.submit(name, request)

    def fill(self, numbers, name="n1", **options):
        """Create evictable registers that hold the text "1", so that they can become counters."""
        for start in range(0, len(numbers), 20):
            keys = [b"numeral %d" % number for number in numbers[start : start + 20]]
            self.atomic(name, AtomicKind.ADD, keys, b"\x021", condition=CACHED, **options)
            self.run(0.01)

    def step(self):
        for name, evictor in self.evictors.items():
            if is_due(evictor):
                evictor.step()
                self.pump(self.nodes[name])

    def make_room(self, seconds=1.0):
        for _ in range(int(seconds / 0.005)):
            self.step()
            self.run(0.005)

    def live(self, name="n1"):
        table = self.nodes[name].table
        return {
            key: held
            for partition in range(table.partitions)
            for key, held in table.partition(partition).items()
            if rec.is_visible(held, 0)
        }

    @property
    def evicted(self):
        return sum(each.evicted for each in self.evictors.values())


FITS = LIMIT * 9 // 10 // (128 + len(b"numeral 100") + 35)
"""As many small registers as fill nine tenths of the limit."""


@pytest.fixture
def full():
    """Return a cluster whose memory is full of small registers."""
    cluster = FullCluster()
    cluster.fill(range(FITS))
    assert all(node.table.held_bytes > LIMIT * 0.88 for node in cluster.nodes.values())
    return cluster


@pytest.mark.slow
def test_registers_end_at_all_owners(full):
    cluster = full
    cluster.make_room()
    replicas = [cluster.live(name).keys() for name in cluster.nodes]
    assert replicas[0] == replicas[1] == replicas[2]
    evicted_keys = {b"numeral %d" % number for number in range(FITS)} - replicas[0]
    assert evicted_keys
    told = [key for each in cluster.evictors.values() for key, _, _ in each.recent.values()]
    assert sorted(told) == sorted(evicted_keys), "each by one node"
    key = min(evicted_keys)
    request = cluster.atomic("n2", AtomicKind.INCREMENT, [key], body_of_integer(1))
    cluster.run(0.1)
    (seen,) = cluster.reply(request).records
    assert integer_of_body(rec.body_of(seen)) == 1


@pytest.mark.slow
def test_no_more_end_than_there_is_room_for_what_is_left_of_them(full):
    """The remains of evicted registers take as much memory as the values did, so nothing is
    gained.
    """
    cluster = full
    cluster.make_room(5.0)
    table = cluster.nodes["n1"].table
    assert table.held_bytes > LIMIT * 0.88
    assert 0.1 < table.gone_registers * MARKER_BYTES / LIMIT < 0.25
    assert cluster.evicted == table.gone_registers
    assert not any(is_due(each) for each in cluster.evictors.values())


def test_counters_that_are_there_go_on_in_a_node_without_room():
    cluster = FullCluster()
    cluster.fill(range(5))
    node = cluster.nodes["n1"]
    memory_limit = node.coordinator.replicas.memory_limit
    while memory_limit.held_bytes <= memory_limit.begins_max:
        node.table.apply(
            b"%d" % memory_limit.held_bytes, rec.make(stamp(1 << 40, 1), b"\x01" + bytes(300))
        )
    new, old = (
        cluster.atomic("n1", AtomicKind.INCREMENT, [key], body_of_integer(1))
        for key in (b"new", b"numeral 1")
    )
    cluster.run(0.1)
    assert cluster.reply(new) is None, "it waits"
    (seen,) = cluster.reply(old).records
    assert integer_of_body(rec.body_of(seen)) == 2


@pytest.mark.slow
def test_without_a_majority_only_ordinary_records_end():
    cluster = FullCluster()
    cluster.fill(range(FITS // 2))
    keys = [b"key %d" % number for number in range(FITS // 2 + 30)]
    for start in range(0, len(keys), 10):
        cluster.write("n1", dict.fromkeys(keys[start : start + 10], b"v"))
        cluster.run(0.01)
    for other in ("n2", "n3"):
        cluster.nodes["n1"].coordinator.peer_down(other)
    assert is_due(cluster.evictors["n1"])
    before = len(cluster.live())
    del cluster.evictors["n2"], cluster.evictors["n3"]
    cluster.make_room()
    left = cluster.live()
    assert len(left) < before
    assert sum(map(is_ballot, left.values())) == FITS // 2


def add(cluster, keys, body, ttl_ms):
    for start in range(0, len(keys), 20):
        some = keys[start : start + 20]
        cluster.atomic("n1", AtomicKind.ADD, some, body, ttl_ms=ttl_ms, condition=PROTECTED)
        cluster.run(0.01)


@pytest.mark.slow
@pytest.mark.parametrize("token", [b"\x02mine", b"\x01mine", rec.lease_body(7)])
def test_counters_and_locks_never_end(token):
    cluster = FullCluster()
    locks = [b"job %d" % number for number in range(70)]
    counters = [b"visits %d" % number for number in range(20)]
    add(cluster, locks, token, 600_000)
    cluster.atomic("n1", AtomicKind.INCREMENT, counters, body_of_integer(1))
    cluster.fill(range(FITS - 90), ttl_ms=30_000)
    cluster.make_room()
    assert cluster.evicted > 0
    assert {*locks, *counters} <= cluster.live().keys()


@pytest.mark.slow
def test_no_spared_lock_goes_while_a_value_is_left_for_which_another_node_decides():
    cluster = FullCluster()
    view = cluster.view
    locks = [b"job %d" % number for number in range(20)]
    add(cluster, locks, b"\x01mine", 600_000)
    del cluster.evictors["n2"], cluster.evictors["n3"]
    pages = (b"page %d" % number for number in range(500))
    for key in [key for key in pages if view.rows[view.partition_of(key)][0] != "n1"][:60]:
        cluster.write("n1", {key: bytes(900)})
        cluster.make_room(0.1)
    assert cluster.evicted > 20
    assert {*locks} <= cluster.live().keys()


@pytest.mark.slow
def test_a_write_that_waits_beside_nothing_but_the_registers_of_other_deciders_gets_room():
    cluster = FullCluster()
    view = cluster.view
    del cluster.evictors["n2"], cluster.evictors["n3"]
    keys = (b"job %d" % number for number in range(400))
    locks = [key for key in keys if view.rows[view.partition_of(key)][0] != "n1"][:130]
    for node in cluster.nodes.values():
        node.table.uncounted_bytes_max = LIMIT
    add(cluster, locks[:120], b"\x01" + bytes(129), 600_000)
    cluster.write("n1", dict.fromkeys(locks[120:], bytes(300)))
    cluster.make_room()
    assert {*locks[120:]} & cluster.live().keys()


def test_a_step_ends_only_what_was_looked_at():
    """The step turns the chosen record into an expiry marker, and writes nothing over any other."""
    looked_at = rec.make(ballot(5 << COUNTER_BITS, 1), body_of_integer(41))
    step = AtomicStep(None, 0, Act.EVICT, condition=rec.stamp_of(looked_at))
    at = ballot(9 << COUNTER_BITS, 2)
    record, _ = execute_steps([step], looked_at, at, wall_ms=7)
    assert record == rec.check(at + bytes([rec.EXPIRES]) + (7).to_bytes(8, "big"), 0)
    for other in (
        rec.make(ballot(6 << COUNTER_BITS, 1), body_of_integer(42)),
        rec.tombstone(rec.stamp_of(looked_at)),
        record,
        None,
    ):
        assert execute_steps([step], other, at, wall_ms=7)[0] is None


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_an_increment_that_is_quicker_is_kept(full, seed):
    """Registers are incremented while the least popular ones are evicted."""
    cluster = full
    cluster.rng.seed(seed)
    cluster.delay_s = (0.001, 0.01)
    requests = {}
    for turn in range(60):
        cluster.step()
        keys = [b"numeral %d" % cluster.rng.randrange(FITS) for _ in range(3)]
        keys = sorted(set(keys))
        node = f"n{turn % 3 + 1}"
        requests[cluster.atomic(node, AtomicKind.INCREMENT, keys, body_of_integer(1))] = keys
        cluster.run(0.004)
    cluster.run(5)
    assert cluster.evicted
    sums_by_key = {}
    for request_id, keys in requests.items():
        reply = cluster.reply(request_id)
        for key, seen in zip(keys, reply.records, strict=True):
            sums_by_key.setdefault(key, []).append(integer_of_body(rec.body_of(seen)))
    evictions = Counter(
        key for each in cluster.evictors.values() for key, _, _ in each.recent.values()
    )
    assert any(evictions[key] for key in sums_by_key), "some incremented counter must be evicted"
    for key, some in sums_by_key.items():
        times_returned = Counter(some)
        assert times_returned[1] <= evictions[key], "a counter returns 1 only after an eviction"
        # Each sum follows the one below it. One 2 follows the 1 that the fixture has stored.
        assert all(
            times_returned[each] <= times_returned[each - 1] + (each == 2)
            for each in times_returned
            if each > 1
        )
        (replica,) = set(cluster.held(key).values())
        assert (
            not rec.is_visible(replica, 0)
            or integer_of_body(rec.body_of(replica)) in times_returned
        )


@pytest.mark.slow
def test_few_are_under_way_at_a_time(full):
    cluster = full
    cluster.cut = {(one, other) for one in cluster.nodes for other in cluster.nodes}
    for _ in range(100):
        cluster.step()
    under_way = [each._registers.under_way for each in cluster.evictors.values()]
    assert 0 < max(map(len, under_way)) <= UNDER_WAY_MAX
    cluster.run(6)
    assert not any(under_way)


@pytest.mark.slow
def test_large_registers_are_evicted_when_the_room_for_markers_is_used_up():
    cluster = FullCluster()
    for number in range(120):
        request = cluster.atomic(
            "n1", AtomicKind.ADD, [b"page %d" % number], b"\1" * 1000, condition=CACHED
        )
        while cluster.reply(request) is None:
            cluster.make_room(0.01)
        assert cluster.reply(request).stamps != [b""]
    assert cluster.nodes["n1"].table.gone_registers * MARKER_BYTES > LIMIT / 4


SESSIONS = {b"session %d" % number for number in range(10)}


def flooded(permille):
    """Return a cluster where n1 holds popular sessions and a flood that other nodes admitted."""
    cluster = FullCluster()
    del cluster.evictors["n2"], cluster.evictors["n3"]
    cluster.write("n1", dict.fromkeys(sorted(SESSIONS), bytes(200)))
    cluster.run(0.1)
    table = cluster.nodes["n1"].table
    table.popularity.note(sorted(SESSIONS) * 200)
    for number in count():
        if table.held_bytes * 1000 > LIMIT * permille:
            break
        register = rec.make(marked_stamp(ballot(5 << COUNTER_BITS, 1), Mark.CACHE), b"\x021")
        marker = rec.tombstone(rec.stamp_of(register))
        table.apply(b"numeral %d" % number, register if number % 3 else marker)
    cluster.make_room(3.0)
    assert cluster.evictors["n1"]._registers.are_blocked
    return cluster


@pytest.mark.slow
@pytest.mark.parametrize("permille", [985, 1025])
def test_a_flood_through_other_coordinators_displaces_no_popular_value(permille):
    cluster = flooded(permille)
    for number, name in enumerate(cluster.nodes):
        cluster.atomic(name, AtomicKind.ADD, [b"new %d" % number], b"\x01" + bytes(100))
        cluster.make_room(0.1)
    cluster.make_room(3.0)
    assert cluster.live().keys() >= SESSIONS


@pytest.mark.slow
@pytest.mark.parametrize("coordinator", ["n1", "n2"])
def test_ordinary_writes_into_a_flooded_replica_displace_only_each_other(coordinator):
    cluster = flooded(985)
    for number in range(7):  # together they would exceed `high_max`
        request = cluster.write(coordinator, {b"page %d" % number: bytes(500)}, Level.ALL)
        cluster.make_room(0.1)
        assert cluster.reply(request).failures == []
        cluster.make_room(1.4)  # a new value is protected for a second
    assert cluster.live().keys() >= SESSIONS


@pytest.mark.slow
def test_a_flooded_replica_makes_room_before_an_ordinary_write_needs_it():
    memory_limit = flooded(1080).nodes["n1"].coordinator.replicas.memory_limit
    assert 1.03 * LIMIT < memory_limit.held_bytes <= 1.05 * LIMIT


@pytest.mark.slow
def test_an_ordinary_write_displaces_popular_values_rather_than_fail():
    cluster = flooded(1040)
    request = cluster.write("n1", {b"page": bytes(900)}, Level.ALL)
    cluster.make_room(2.0)
    assert cluster.reply(request).failures == []
    assert SESSIONS - cluster.live().keys()
