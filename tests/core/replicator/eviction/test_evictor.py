"""Eviction: its markers, which node evicts which keys, and what full nodes refuse.

The first owner of a key decides about its eviction. To end a record is to evict it.
"""

import random
import statistics

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.messages.operations import (
    Delete,
    FailureCode,
    Purpose,
    Refused,
    Write,
    WriteReply,
)
from cluster.core.replicator.eviction.evictor import PATIENCE_MS, deciding_owner
from cluster.core.replicator.eviction.victims import VictimSampler, eviction_marker
from cluster.core.ring.decisions import begin
from cluster.core.ring.ring import RingView
from cluster.core.storage import record as rec
from cluster.core.storage.clock import EVICTED_ABOVE, above, ballot, hlc_of, stamp
from cluster.core.storage.memory.limit import MemoryLimit, make_memory_limit, make_table
from cluster.core.storage.memory.popularity import SAMPLED
from cluster.core.storage.protection import marked
from cluster.core.storage.record import check, make
from cluster.core.storage.table import RECORD_OVERHEAD_BYTES
from cluster.core.types import COUNTER_BITS, Level
from tests.core.replicator.replication.coordination import CLIENT, Cluster, view_of

NOW_MS = 1_700_000_000_000
LIMIT = 40_000


def record(hlc, boot=1, expiry_ms=0, value=b"v"):
    return make(stamp(hlc, boot), b"\x01" + value, expiry_ms)


def sampler_of(table):
    return VictimSampler(table, table.popularity, random.Random(1), lambda *_: True, ())


# --------------------------------------------------------------------------- one record

records = st.builds(
    record,
    st.integers(1, 1 << 60),
    st.integers(1, 1 << 60),
    st.sampled_from([0, 1, NOW_MS, NOW_MS + 5]),
)


@pytest.mark.slow
@given(records, records)
def test_an_eviction_marker_wins_over_its_record_but_not_over_newer_ones(held, other):
    marker = eviction_marker(held, NOW_MS)
    assert check(marker, 0) == marker
    assert rec.merge(held, marker) == marker
    assert not rec.is_visible(marker, 0)
    assert rec.is_expired(marker, NOW_MS)
    if hlc_of(other) > hlc_of(held):
        assert rec.merge(other, marker) == other
    if other < held:
        assert rec.merge(other, marker) == marker


@pytest.mark.parametrize("boot", [1, 5, (1 << 64) - 2])
def test_the_next_write_of_a_burst_wins_over_what_ends_the_one_before_it(boot):
    """Both writes come from one coordinator, whose boot id may be low or high."""
    first, second = record(NOW_MS << COUNTER_BITS, boot), record((NOW_MS << COUNTER_BITS) + 1, boot)
    marker = eviction_marker(first, NOW_MS)
    assert rec.merge(first, marker) == marker
    assert rec.merge(second, marker) == second


def test_an_eviction_marker_for_the_highest_boot_carries_into_the_clock():
    marker = eviction_marker(record(NOW_MS << COUNTER_BITS, (1 << 64) - 1), NOW_MS)
    assert rec.stamp_of(marker) == stamp((NOW_MS << COUNTER_BITS) + 1, EVICTED_ABOVE - 1)


@pytest.mark.slow
@given(records, st.integers(1, (1 << 47) - 1))
def test_no_touch_brings_a_record_back_that_was_ended(held, expiry_ms):
    touched = rec.prolonged(held, expiry_ms)
    marker = eviction_marker(held, NOW_MS)
    assert rec.merge(touched, marker) == marker


@pytest.mark.slow
@given(records, st.integers(1, EVICTED_ABOVE - 1), st.integers(1, (1 << 47) - 1))
def test_an_eviction_marker_wins_over_the_same_write_with_another_expiry(held, times, expiry_ms):
    changed = above(held, times) + record(1, expiry_ms=expiry_ms)[16:]
    marker = eviction_marker(held, NOW_MS)
    assert rec.merge(changed, marker) == marker
    assert rec.merge(changed, eviction_marker(changed, NOW_MS)) == eviction_marker(changed, NOW_MS)


def test_the_first_owner_that_takes_part_decides():
    owners = ("n3", "n1", "n2")
    assert deciding_owner(owners, "n1", {"n2", "n3"}.__contains__) == "n3"
    assert deciding_owner(owners, "n1", {"n2"}.__contains__) == "n1"
    assert deciding_owner(owners, "n2", set().__contains__) == "n2"
    assert deciding_owner(owners, "n9", set().__contains__) is None


def test_only_what_has_a_value_is_drawn():
    table = make_table(256, 1 << 20, evicts=True)
    live = [b"live %d" % number for number in range(50)]
    table.apply_many(live, [record(1)] * 50)
    table.apply_many([b"dead"], [rec.tombstone(stamp(1, 1))])
    table.apply_many([b"gone"], [rec.expiry_marker(record(1, expiry_ms=5))])
    draw = sampler_of(table)
    found = draw.some(range(256), 1000)
    assert set(found) <= set(live)
    assert found
    assert all(found[key] == table.get(key) for key in found)
    assert draw.some([], 10) == {}


def test_unread_locks_do_not_make_every_value_popular():
    table = make_table(8, 1 << 20, evicts=True)
    locks = [b"lock %d" % number for number in range(400)]
    lock = marked(make(ballot(2, 1), b"\x01holder"), Purpose.STATE)
    table.apply_many(locks, [rec.rewritten_as(lock, ballot(2, 1))] * 400)
    cold, hot = ([b"%b %d" % (name, number) for number in range(50)] for name in (b"cold", b"hot"))
    table.apply_many(cold + hot, [record(1)] * 100)
    for key in cold + hot * 5:
        table.popularity.note([key] * SAMPLED)
    sampler = sampler_of(table)
    victims = dict(sampler.victims(range(8), 4, NOW_MS, popular_bytes_max=0))
    assert len(victims) == 4
    assert victims.keys() <= set(cold)


def table_of_pages_and_flags(partitions, pages, flags):
    """Return a table with cached pages, and flags that are state."""
    table = make_table(partitions, 1 << 30, evicts=True)
    page = record(1, expiry_ms=NOW_MS, value=bytes(200 + 200 * flags // pages))
    table.apply_many([b"page %d" % number for number in range(pages)], [page] * pages)
    flag = rec.rewritten_as(marked(make(ballot(2, 1), b"\x01v"), Purpose.STATE), ballot(2, 1))
    table.apply_many([b"flag %d" % number for number in range(flags)], [flag] * flags)
    return table


@pytest.mark.parametrize(("pages", "flags"), [(10, 40), (10, 1_000), (1_000, 500)])
def test_state_does_not_count_towards_the_share_of_a_node(pages, flags):
    table = table_of_pages_and_flags(16, pages, flags)
    page_bytes = RECORD_OVERHEAD_BYTES + len(b"page 100") + len(table.get(b"page 0"))
    sampler = sampler_of(table)
    estimates = [sampler.value_bytes(range(16)) for _ in range(20)]
    assert statistics.mean(estimates) == pytest.approx(pages * page_bytes, rel=0.1)


def test_partitions_of_only_state_do_not_leave_a_popular_value_without_rivals():
    table = table_of_pages_and_flags(1024, 30, 900)
    table.popularity.note([b"page 0"] * 10 * SAMPLED)
    sampler = sampler_of(table)
    victims = {key for _ in range(100) for key, _ in sampler.victims(range(1024), 1, NOW_MS)}
    assert victims
    assert b"page 0" not in victims


# --------------------------------------------------------------------------- whole nodes


def limited(cluster, limit, *, evicts=True, only=()):
    """Limit the memory of nodes and return their evictors by node."""
    evictors = {}
    for name in only or list(cluster.nodes):
        node = cluster.nodes[name]
        table = make_table(cluster.view.virtual_nodes, limit, evicts=evicts)
        memory_limit = make_memory_limit(table, limit, evicts=evicts)
        node.table = node.coordinator.replicas.table = table
        node.coordinator.replicas.promises._table = node.coordinator.acceptor._table = table
        node.coordinator.replicas.memory_limit = memory_limit
        if evicts:
            popularity = table.popularity
            evictors[name] = node.coordinator.evictor(memory_limit, popularity, random.Random(5))
    return evictors


def is_due(evictor):
    """Ask an evictor as its node does after each batch of messages."""
    evictor.follow_memory()
    return evictor.is_due()


def make_room(cluster, evictors, seconds=1.0):
    """Let every node evict until none needs to."""
    for _ in range(int(seconds / 0.002)):
        busy = False
        for name, evictor in evictors.items():
            node = cluster.nodes[name]
            if is_due(evictor):
                busy = evictor.step() > 0 or busy
                cluster.pump(node)
        cluster.run(0.002)
        if not busy:
            return


def fill(cluster, node, numbers, size=100):
    """Write the keys with these numbers. At the default size, about 160 of them fill `LIMIT`."""
    for start in range(0, len(numbers), 20):
        keys = numbers[start : start + 20]
        cluster.write(node, {b"key %d" % n: bytes(size) for n in keys})
        cluster.run(0.01)


def overfill(cluster, node, numbers, size=100):
    """Like `fill`, through a coordinator whose writes do not wait for free memory."""
    replicas = cluster.nodes[node].coordinator.replicas
    memory_limit, replicas.memory_limit = replicas.memory_limit, None
    fill(cluster, node, numbers, size)
    replicas.memory_limit = memory_limit


def forget(cluster):
    """Remove the markers of expired records, as the purge does once all owners agree."""
    for node in cluster.nodes.values():
        table = node.table
        for partition in range(table.partitions):
            for key, held in list(table.partition(partition).items()):
                if not rec.is_visible(held, 0):
                    table.remove(key)


def first_owner(view, key):
    return view.rows[view.partition_of(key)][0]


def live(node):
    """Return the keys for which a node holds a value."""
    return {
        key
        for number in range(256)
        for key, held in node.table.partition(number).items()
        if rec.is_visible(held, 0)
    }


def test_nothing_is_evicted_below_the_limit():
    cluster = Cluster(3)
    evictors = limited(cluster, LIMIT)
    fill(cluster, "n1", range(150))
    assert LIMIT * 0.9 < cluster.nodes["n1"].table.held_bytes <= LIMIT
    assert not any(is_due(each) for each in evictors.values())
    make_room(cluster, evictors)
    assert all(len(live(node)) == 150 for node in cluster.nodes.values())


def test_room_is_made_everywhere_alike_and_no_more_than_is_needed():
    cluster = Cluster(3)
    evictors = limited(cluster, LIMIT)
    overfill(cluster, "n1", range(172))
    assert all(node.table.held_bytes > LIMIT for node in cluster.nodes.values())
    make_room(cluster, evictors)
    cluster.run(3)
    replicas = [live(node) for node in cluster.nodes.values()]
    assert replicas[0] == replicas[1] == replicas[2]
    assert 130 <= len(replicas[0]) < 172
    assert sum(each.evicted for each in evictors.values()) == 172 - len(replicas[0])
    recent = [key for each in evictors.values() for key, _, _ in each.recent.values()]
    assert {b"key %d" % number for number in range(172)} - replicas[0] == set(recent)


@pytest.mark.slow
def test_frequently_read_keys_survive_eviction():
    cluster = Cluster(3)
    evictors = limited(cluster, LIMIT)
    hot = [b"key %d" % number for number in range(15)]
    for start in range(0, 600, 10):
        fill(cluster, "n1", range(start, start + 10))
        for node in cluster.nodes:
            cluster.read(node, hot)
        cluster.run(0.05)
        make_room(cluster, evictors)
        cluster.run(0.05)
        forget(cluster)
    assert sum(each.evicted for each in evictors.values()) > 400
    assert all(each.evicted for each in evictors.values()), "each node evicts some"
    kept = [key for key in hot if key in live(cluster.nodes["n1"])]
    assert len(kept) >= 14


def test_a_newer_write_wins_over_an_eviction_that_has_not_heard_of_it():
    cluster = Cluster(3)
    evictors = limited(cluster, LIMIT)
    overfill(cluster, "n1", range(160))
    cluster.cut = {("n1", "n2"), ("n1", "n3"), ("n2", "n1"), ("n3", "n1")}
    newer = cluster.write("n2", {b"key %d" % number: b"new" for number in range(160)})
    cluster.run(0.1)
    assert isinstance(cluster.reply(newer), WriteReply)
    n1 = cluster.nodes["n1"]
    while is_due(evictors["n1"]) and evictors["n1"].evicted < 50:
        evictors["n1"].step()
        cluster.pump(n1)
    assert evictors["n1"].evicted
    cluster.cut = set()
    cluster.run(5)
    for number in range(160):
        held = cluster.held(b"key %d" % number)
        assert rec.value_of(held["n2"]) == rec.value_of(held["n3"]) == b"new"


@pytest.mark.slow
def test_a_node_with_less_room_than_others_ends_what_they_leave_to_it():
    """Only n2 has a limit, and it is made to decide for no partition. It still evicts for all."""
    cluster = Cluster(3)
    evictors = limited(cluster, LIMIT, only=["n2"])
    evictors["n2"]._sort_partitions()
    evictors["n2"]._own, evictors["n2"]._others = [], list(range(256))
    for start in range(0, 129, 3):
        fill(cluster, "n1", range(start, start + 3), size=200)
        for _ in range(30):
            make_room(cluster, evictors, 0.1)
            cluster.run(0.1)
    assert len(live(cluster.nodes["n1"])) < 129
    assert cluster.nodes["n2"].table.held_bytes <= LIMIT * 1.1
    assert live(cluster.nodes["n1"]) == live(cluster.nodes["n2"])


@pytest.mark.slow
def test_while_the_ring_changes_owners_in_force_decide_and_tell_those_to_come():
    """n4 is too small for its replicas, and would evict keys that the others have room for."""
    cluster = Cluster(4)
    cluster.view = ring = RingView.of(begin(view_of(3), view_of(4).members))
    for node in cluster.nodes.values():
        node.coordinator.set_view(ring)
    evictors = limited(cluster, LIMIT, only=["n1", "n2", "n3"])
    evictors |= limited(cluster, LIMIT // 8, only=["n4"])
    for start in range(0, 170, 10):
        overfill(cluster, "n1", range(start, start + 10))
        cluster.run(1)
    n4 = cluster.nodes["n4"].table
    assert n4.held_bytes > LIMIT // 8
    for _ in range(5):
        make_room(cluster, evictors)
        cluster.run(1)
    kept = live(cluster.nodes["n1"])
    evicted = [evictors[name].evicted for name in ("n1", "n2", "n3", "n4")]
    assert (evicted[3], sum(evicted)) == (0, 170 - len(kept))
    assert len(kept) > 130, "as if n4 were not there"
    assert live(cluster.nodes["n4"]) < kept, "it is told what has ended"


def expired_pages(node, count, stamp_ms):
    """Give a node the expiry markers of pages, as hints do."""
    marker = rec.absent(stamp(stamp_ms << COUNTER_BITS, 1), stamp_ms)
    node.table.apply_many([b"page %d" % number for number in range(count)], [marker] * count)


@pytest.mark.parametrize("uncounted", [0, LIMIT])
def test_a_node_that_needs_no_room_keeps_its_markers_and_takes_older_records(uncounted):
    cluster = Cluster(1)
    (evictor,) = limited(cluster, LIMIT).values()
    node = cluster.nodes["n1"]
    node.table.uncounted_bytes_max = uncounted
    written_ms = cluster.wall_ms(node)
    expired_pages(node, 150, written_ms + 1)
    cluster.run(10)
    evictor.step()
    assert (len(node.table), node.table.watermarks.highest) == (150, b"")
    blocking_stamp = node.table.apply(b"page", record(written_ms << COUNTER_BITS))
    assert blocking_stamp is None


@pytest.mark.parametrize(("age_ms", "are_kept"), [(400, True), (600, False)])
def test_a_node_that_needs_room_drops_markers_instead_of_values_unless_they_are_young(
    age_ms, are_kept
):
    cluster = Cluster(1)
    (evictor,) = limited(cluster, LIMIT).values()
    node = cluster.nodes["n1"]
    fill(cluster, "n1", range(88))
    expired_pages(node, 102, cluster.wall_ms(node) - age_ms)
    assert is_due(evictor)
    evictor.step()
    assert evictor.evicted == 0
    assert (node.table.gone == 102) == are_kept


def test_only_following_the_memory_ends_a_lack_of_victims():
    cluster = Cluster(1)
    (evictor,) = limited(cluster, LIMIT).values()
    memory_limit = cluster.nodes["n1"].coordinator.replicas.memory_limit
    memory_limit.can_make_room = False
    assert not evictor.is_due()
    assert not memory_limit.can_make_room
    evictor.follow_memory()
    assert memory_limit.can_make_room


def test_markers_do_not_make_it_the_turn_of_a_node_that_has_few_values_left():
    cluster = Cluster(3)
    evictor = limited(cluster, LIMIT)["n1"]
    table, view = cluster.nodes["n1"].table, cluster.view
    table.uncounted_bytes_max = LIMIT
    keys = [b"key %d" % number for number in range(300)]
    own = [key for key in keys if first_owner(view, key) == "n1"]
    values = own[:5] + [key for key in keys if key not in own][:148]
    table.apply_many(values, [record(1, value=bytes(100))] * len(values))
    table.apply_many(own[5:], [rec.tombstone(stamp(1, 1))] * len(own[5:]))
    assert is_due(evictor)
    assert evictor.step() == 0, "it leaves the eviction to the other nodes"


def test_many_small_values_do_not_make_it_the_turn_of_a_node_that_has_no_large_ones_left():
    cluster = Cluster(3)
    evictor = limited(cluster, LIMIT)["n1"]
    table, view = cluster.nodes["n1"].table, cluster.view
    keys = [b"key %d" % number for number in range(90)]
    own = [key for key in keys if first_owner(view, key) == "n1"][:20]
    others = [key for key in keys if first_owner(view, key) != "n1"][:31]
    table.apply_many(own, [record(1)] * len(own))
    table.apply_many(others, [record(1, value=bytes(1_000))] * len(others))
    assert is_due(evictor)
    assert evictor.step() == 0, "it leaves the eviction to the other nodes"


def test_the_write_of_a_register_does_not_wait_for_the_turn_of_its_node():
    cluster = Cluster(3)
    evictor = limited(cluster, LIMIT)["n1"]
    table, view = cluster.nodes["n1"].table, cluster.view
    keys = [b"key %d" % number for number in range(300)]
    own = [key for key in keys if first_owner(view, key) == "n1"]
    values = own[:35] + [key for key in keys if key not in own][:118]
    table.apply_many(values, [record(1, value=bytes(100))] * len(values))
    assert 0.95 * LIMIT < table.held_bytes < 0.97 * LIMIT
    assert evictor.step() == 0, "it leaves the eviction to the other nodes"
    cluster.nodes["n1"].coordinator.replicas.memory_limit.wanted = 26
    assert evictor.step() > 0


def only_full_node(limit, own_count, others_count):
    """Fill n1, the only node with a limit. Return the cluster, its evictors and two lists of keys.

    n1 decides for the keys of the first list, and other nodes for those of the second.
    """
    cluster = Cluster(3)
    evictors = limited(cluster, limit, only=["n1"])
    view = cluster.view
    keys = [b"key %d" % number for number in range(2 * (own_count + others_count))]
    own = [key for key in keys if first_owner(view, key) == "n1"][:own_count]
    others = [key for key in keys if first_owner(view, key) != "n1"][:others_count]
    table = cluster.nodes["n1"].table
    for key in own + others:
        table.apply(key, record(1, value=bytes(100)))
    assert is_due(evictors["n1"])
    return cluster, evictors, own, others


def read_often(node, keys):
    for _ in range(12):
        node.table.get_many(keys)
        node.table.popularity.count_noted()


def make_room_after_waiting(cluster, evictors):
    """Evict before and after the time that a node gives the others to begin."""
    make_room(cluster, evictors)
    cluster.run(PATIENCE_MS / 1000 + 0.1)
    make_room(cluster, evictors)


@pytest.mark.parametrize("popular_count", [5, 35])
def test_the_only_full_node_evicts_unread_values_of_others_before_its_popular_ones(popular_count):
    cluster, evictors, popular, _ = only_full_node(LIMIT, popular_count, 155 - popular_count)
    node = cluster.nodes["n1"]
    read_often(node, popular)
    make_room_after_waiting(cluster, evictors)
    assert evictors["n1"].evicted
    assert set(popular) <= live(node)


def test_the_only_full_node_makes_room_although_all_values_are_popular():
    cluster, evictors, own, others = only_full_node(LIMIT, 5, 150)
    read_often(cluster.nodes["n1"], own + others)
    make_room_after_waiting(cluster, evictors)
    assert not is_due(evictors["n1"])


@pytest.mark.slow
def test_no_draw_for_writes_that_wait_has_only_the_popular_values_of_the_node():
    """The node decides for more values than one draw takes."""
    cluster, evictors, popular, _ = only_full_node(25 * LIMIT, 500, 3_400)
    node = cluster.nodes["n1"]
    read_often(node, popular)
    node.coordinator.replicas.memory_limit.wanted = 5 * LIMIT
    for _ in range(15):
        assert evictors["n1"].step()
        cluster.pump(node)
    assert set(popular) <= live(node)


@pytest.mark.slow
def test_a_draw_finds_all_values_of_a_table_whose_partitions_are_mostly_empty():
    table = make_table(1024, 1 << 20, evicts=True)
    keys = [b"key %d" % number for number in range(30)]
    table.apply_many(keys, [record(1)] * len(keys))
    draw = sampler_of(table)
    assert draw.some(range(1024), 128).keys() == set(keys)


@pytest.mark.slow
def test_tiny_values_are_not_all_ended_for_want_of_little():
    cluster = Cluster(3)
    evictors = limited(cluster, LIMIT)
    overfill(cluster, "n1", range(280), size=1)
    assert cluster.nodes["n1"].table.held_bytes > LIMIT
    for _ in range(50):
        make_room(cluster, evictors, 0.1)
        cluster.run(0.1)
    left = len(live(cluster.nodes["n1"]))
    assert 170 <= left < 280


# --------------------------------------------------------------------------- full


def full_cluster(full=("n1", "n2", "n3")):
    cluster = Cluster(3)
    fill(cluster, "n1", range(50))
    for name in full:
        node = cluster.nodes[name]
        memory_limit = MemoryLimit(node.table, node.table.held_bytes, evicts=False)
        node.coordinator.replicas.memory_limit = memory_limit
    return cluster


def values(cluster, key):
    return {
        name: None if held is None else rec.value_of(held)
        for name, held in cluster.held(key).items()
    }


def test_full_nodes_that_may_not_evict_refuse_before_any_record_is_sent():
    cluster = full_cluster()
    before = len(cluster.sent)
    request = cluster.write("n1", {b"new": b"value"})
    cluster.run(0.1)
    reply = cluster.reply(request)
    assert isinstance(reply, Refused)
    assert reply.code is FailureCode.FULL
    assert "--memory-max" in reply.message
    assert "n1" in reply.message
    assert "ReplicaWrite" not in repr(cluster.sent[before:])
    assert set(values(cluster, b"new").values()) == {None}


def test_deletes_touches_and_shorter_values_are_taken_by_full_nodes():
    cluster = full_cluster()
    requests = [
        cluster.write("n1", {b"key 1": b"short"}),
        cluster.delete("n2", [b"key 2", b"key 5", b"key 6"]),
        cluster.delete("n2", [b"never written"]),
        cluster.touch("n3", [b"key 3"], 60_000),
        cluster.read("n1", [b"key 4"]),
    ]
    cluster.run(1)
    assert all(not isinstance(cluster.reply(each), Refused) for each in requests)
    assert set(values(cluster, b"key 1").values()) == {b"short"}
    room_now = cluster.write("n1", {b"new": b"value"})
    cluster.run(1)
    assert isinstance(cluster.reply(room_now), WriteReply), "they made room"


def test_one_full_owner_does_not_stop_a_write_of_the_others():
    cluster = full_cluster(["n2"])
    request = cluster.write("n1", {b"new": b"value"})
    cluster.run(3)
    assert isinstance(cluster.reply(request), WriteReply)
    assert cluster.nodes["n2"].replica.counters.replica_refused_full > 0
    assert values(cluster, b"new") == {"n1": b"value", "n2": None, "n3": b"value"}


def test_a_write_that_two_owners_refuse_fails_with_an_unknown_outcome_before_its_deadline():
    cluster = full_cluster(["n2", "n3"])
    request = cluster.write("n1", {b"new": b"value"}, timeout_s=30.0)
    cluster.run(1.5)
    reply = cluster.reply(request)
    assert isinstance(reply, Refused)
    assert reply.code is FailureCode.TIMEOUT
    assert "n2 refused: FULL" in reply.message
    assert values(cluster, b"new")["n1"] == b"value", "so it may take effect, and is not denied"


@pytest.mark.parametrize("first", ["set", "delete"])
def test_a_delete_never_shares_the_fate_of_a_set(first):
    cluster = full_cluster(["n2", "n3"])
    deadline = cluster.now + 2.0
    write = Write(901, Level.QUORUM, deadline, [b"new"], [b"\x01value"], 0)
    delete = Delete(902, Level.QUORUM, deadline, [b"key 1"])
    requests = (write, delete) if first == "set" else (delete, write)
    node = cluster.nodes["n1"]
    node.coordinator.replicas.memory_limit = MemoryLimit(node.table, 1 << 30, evicts=False)
    node.coordinator.submit(CLIENT, requests)
    node.coordinator.flush()
    cluster.pump(node)
    cluster.run(3)
    assert isinstance(cluster.reply(902), WriteReply)
    assert isinstance(cluster.reply(901), Refused)


def test_nothing_passes_the_upper_limit_whoever_sends_it():
    cluster = Cluster(3)
    limited(cluster, LIMIT)
    for number in range(40):
        fill(cluster, "n1", range(number * 20, number * 20 + 20))
    cluster.run(5)
    assert all(node.table.held_bytes <= LIMIT * 1.1 for node in cluster.nodes.values())
    refused = [reply for _, reply in cluster.replies if isinstance(reply, Refused)]
    assert refused
    assert {each.code for each in refused} <= {FailureCode.FULL, FailureCode.TIMEOUT}
