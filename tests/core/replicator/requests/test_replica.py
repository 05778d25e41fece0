"""The replica: merges, answers and refusals."""

import pytest

from cluster.core.messages.operations import FailureCode, Origin, ReplicaRead, ReplicaWrite
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.replicator.requests.replica import TOMBSTONE_TTL_MS_DEFAULT
from cluster.core.storage import record as rec
from cluster.core.storage.clock import HybridClock, stamp
from cluster.core.storage.memory.limit import MemoryLimit, NoRoomError
from cluster.core.storage.table import RecordTable
from cluster.core.types import COUNTER_BITS, VALUE_BYTES_MAX
from tests.core.replicator.replication.coordination import START_MS, replica_of, view_of

NOT_REFUSED = 0
BOOT, OTHER_BOOT = 50, 60
NOW = 10.0


class World:
    def __init__(self, boot=BOOT, *, tombstone_ttl_ms=TOMBSTONE_TTL_MS_DEFAULT, **settings):
        self.clock, self.table = HybridClock(500), RecordTable(256)
        settings = Settings("n1", boot, **settings)
        self.coordinator = Coordinator(settings, self.clock, self.table, lambda: 1)
        self.coordinator.time.now, self.coordinator.time.wall_ms = NOW, START_MS
        self.coordinator.routes.set_view(view_of(3))
        self.replica = replica_of(self.coordinator, tombstone_ttl_ms=tombstone_ttl_ms)

    def write(self, items, *, deadline=NOW + 1, same_ring=True, round_id=1):
        message = ReplicaWrite(round_id, deadline, list(items), list(items.values()), [])
        return self.replica.write(message, same_ring=same_ring)

    def read(self, keys, versions=(), *, deadline=NOW + 1, same_ring=True):
        message = ReplicaRead(2, deadline, list(keys), list(versions), [])
        return self.replica.read(message, same_ring=same_ring)


def stamp_at(ms, boot=OTHER_BOOT):
    """Return a stamp that is `ms` ahead of the replica's clock, which tolerates 500 ms."""
    return stamp((START_MS + ms) << COUNTER_BITS, boot)


def record_at(ms, body=b"\x01v", boot=OTHER_BOOT):
    return rec.make(stamp_at(ms, boot), body)


def test_a_write_is_merged_and_acked_in_this_boot():
    world = World()
    answer = world.write({b"k": record_at(1)})
    assert (answer.round_id, answer.boot, answer.higher, answer.refused) == (
        1,
        BOOT,
        [],
        NOT_REFUSED,
    )
    assert world.table.get(b"k") == record_at(1)
    assert world.replica.counters.replica_records_merged == 1


def test_requested_records_are_refused_beyond_the_hard_memory_limit():
    world = World()
    replica, memory_limit = world.replica, MemoryLimit(world.table, 10_000, evicts=False)
    world.coordinator.replicas.memory_limit = memory_limit
    refused = 0
    for number in range(100):
        try:
            replica.merge_requested([b"%d" % number], [record_at(1, b"\x01" + bytes(500))])
        except NoRoomError:
            refused += 1
    assert memory_limit.bytes_max < world.table.held_bytes <= memory_limit.hard_max
    assert (len(world.table), refused) == (100 - refused, replica.counters.replica_refused_full)
    assert memory_limit.refusals.value == refused > 80


def test_a_full_node_merges_only_the_records_that_need_no_more_memory():
    world = World()
    large = record_at(1, b"\x01" + bytes(500))
    world.write({b"k": large})
    world.coordinator.replicas.memory_limit = MemoryLimit(world.table, 1, evicts=True)
    with pytest.raises(NoRoomError, match="n1 is full"):
        world.replica.merge_requested([b"new", b"k"], [large, rec.tombstone(stamp_at(2))])
    assert world.table.get(b"k") == rec.tombstone(stamp_at(2))
    assert world.table.get(b"new") is None


def test_a_repeat_is_acked_again_and_changes_nothing():
    world = World()
    assert world.write({b"k": record_at(1)}) == world.write({b"k": record_at(1)})
    assert world.table.get(b"k") == record_at(1)


def test_a_higher_stamp_that_is_held_is_told_and_kept():
    world = World()
    world.write({b"k": record_at(9), b"l": record_at(1)})
    answer = world.write({b"k": record_at(5), b"l": record_at(5)})
    assert answer.higher == [(0, stamp_at(9))]
    assert world.table.get(b"k") == record_at(9)
    assert world.table.get(b"l") == record_at(5)
    assert world.replica.counters.replica_records_behind == 1


def test_stamps_decide_whatever_the_order_of_arrival():
    first, second = World(), World()
    for world, order in ((first, (1, 2, 3)), (second, (3, 1, 2))):
        for ms in order:
            world.write({b"k": rec.tombstone(stamp_at(ms)) if ms == 2 else record_at(ms)})
    assert first.table.get(b"k") == second.table.get(b"k") == record_at(3)


def test_the_clock_follows_what_is_merged():
    world = World()
    world.write({b"k": record_at(400)})
    assert world.clock.tick(START_MS) > (START_MS + 400) << COUNTER_BITS


def test_a_write_stamped_too_far_ahead_is_refused_and_not_merged():
    world = World()
    answer = world.write({b"k": record_at(1), b"l": record_at(501)})
    assert answer.refused == FailureCode.CLOCK_SKEW
    assert len(world.table) == 0
    assert world.replica.counters.replica_refused_skewed == 1


@pytest.mark.slow
def test_records_of_other_nodes_may_be_larger_than_new_values():
    world = World(value_max=100)
    assert not world.write({b"k": rec.make(stamp_at(1), b"\x01" + bytes(101))}).refused
    answer = world.write({b"l": rec.make(stamp_at(1), b"\x01" + bytes(VALUE_BYTES_MAX + 1))})
    assert answer.refused == FailureCode.INVALID
    assert len(world.table) == 1


@pytest.mark.parametrize("record", [b"", stamp_at(1), stamp_at(1) + b"\x08"])
def test_malformed_records_are_refused_and_not_merged(record):
    world = World()
    answer = world.write({b"k": record_at(1), b"l": record})
    assert answer.refused == FailureCode.INVALID
    assert len(world.table) == 0
    assert world.replica.counters.replica_refused_invalid == 1


def test_as_many_records_as_keys():
    world = World()
    message = ReplicaWrite(1, NOW + 1, [b"k", b"l"], [record_at(1)], [])
    answer = world.replica.write(message, same_ring=True)
    assert answer.refused == FailureCode.INVALID
    assert len(world.table) == 0


@pytest.mark.parametrize("deadline", [NOW, NOW - 1])
def test_an_expired_request_is_neither_executed_nor_answered(deadline):
    world = World()
    assert world.write({b"k": record_at(1)}, deadline=deadline) is None
    assert world.read([b"k"], deadline=deadline) is None
    assert len(world.table) == 0
    assert world.replica.counters.replica_expired == 2


def test_without_a_ring_everything_is_refused():
    world = World()
    world.coordinator.routes.view = None
    for same_ring in (True, False):
        answer = world.write({b"k": record_at(1)}, same_ring=same_ring)
        assert answer.refused == FailureCode.NOT_OWNER
        assert world.read([b"k"], same_ring=same_ring).refused == FailureCode.NOT_OWNER
    assert len(world.table) == 0


def test_reads_and_writes_for_another_ring_are_refused():
    world = World()
    assert world.write({b"k": record_at(1)}, same_ring=False).refused == FailureCode.NOT_OWNER
    assert world.read([b"k"], same_ring=False).refused == FailureCode.NOT_OWNER
    assert world.table.get(b"k") is None
    assert world.replica.counters.replica_refused_not_owner == 2


def test_a_read_without_versions_answers_every_copy():
    world = World()
    world.write({b"k": record_at(1)})
    answer = world.read([b"absent", b"k"])
    assert (answer.covered, answer.indices, answer.records) == (2, [0, 1], [None, record_at(1)])
    assert answer.boot == BOOT


def test_a_read_with_versions_answers_what_differs_only():
    world = World()
    world.write(
        {b"same": record_at(1), b"newer": record_at(2), b"gone": rec.tombstone(stamp_at(3))}
    )
    keys = [b"same", b"newer", b"gone", b"absent", b"missing"]
    versions = [
        rec.version(record_at(1)),
        rec.version(record_at(1)),
        rec.version(rec.tombstone(stamp_at(3))),
    ]
    answer = world.read(keys, [*versions, b"", rec.version(record_at(1))])
    assert answer.covered == 5
    assert answer.indices == [1, 4]
    assert answer.records == [record_at(2), None]


def test_versions_for_all_keys_or_none():
    world = World()
    assert world.read([b"k", b"l"], [b""]).refused == FailureCode.INVALID


def test_a_reply_is_cut_where_it_would_outgrow_a_frame_and_goes_on_from_there():
    world = World(reply_bytes_max=1000)
    items = {b"key-%02d" % number: record_at(1, b"\x01" + b"x" * 300) for number in range(10)}
    world.write(items)
    keys, got = list(items), {}
    while keys:
        answer = world.read(keys)
        assert 1 <= answer.covered < 4
        for index, record in zip(answer.indices, answer.records, strict=True):
            got[keys[index]] = record
        keys = keys[answer.covered :]
    assert got == items


def test_one_record_larger_than_a_reply_is_answered_alone():
    world = World(reply_bytes_max=10)
    world.write({b"k": record_at(1, b"\x01" + b"x" * 500), b"l": record_at(1)})
    answer = world.read([b"k", b"l"])
    assert (answer.covered, answer.indices) == (1, [0])


def test_even_absent_keys_fill_a_reply_in_the_end():
    world = World(reply_bytes_max=1000)
    assert world.read([b"%d" % number for number in range(100)]).covered < 100


def test_equal_replicas_take_no_room_in_a_reply():
    world = World(reply_bytes_max=100)
    items = {b"key-%02d" % number: record_at(1) for number in range(50)}
    world.write(items)
    answer = world.read(list(items), [rec.version(record_at(1))] * 50)
    assert (answer.covered, answer.indices) == (50, [])


# --------------------------------------------------------------------------- too old

TTL_MS = 3_600_000


def old_world():
    return World(tombstone_ttl_ms=TTL_MS)


def send(world, items, origin, sender="n2"):
    message = ReplicaWrite(1, NOW + 1, list(items), list(items.values()), [], origin)
    return world.replica.write(message, same_ring=True, sender=sender).refused


def test_a_new_write_with_an_old_stamp_is_refused_as_a_whole():
    world = old_world()
    limit = -TTL_MS // 2
    assert send(world, {b"k": record_at(limit)}, Origin.CLIENT) == NOT_REFUSED
    items = {b"l": record_at(1), b"m": record_at(limit - 1)}
    assert send(world, items, Origin.CLIENT) == FailureCode.TOO_OLD
    assert world.table.get_many([b"l", b"m"]) == [None, None]
    assert world.replica.counters.replica_refused_too_old == 1


def test_a_write_of_a_client_is_too_old_once_later_tombstones_are_purged():
    world = old_world()
    world.table.purge_cutoffs.note(0, stamp_at(-90_000)[:8], bytes(8), frozenset())
    assert send(world, {b"k": record_at(-90_000)}, Origin.CLIENT) == FailureCode.TOO_OLD
    assert send(world, {b"k": record_at(-89_999)}, Origin.CLIENT) == NOT_REFUSED


def test_hints_that_are_too_old_are_left_out_of_their_batch_and_the_others_taken():
    world = old_world()
    limit = -TTL_MS // 2
    world.write({b"n": record_at(5)})
    items = {b"l": record_at(1), b"m": record_at(limit - 1), b"n": record_at(4)}
    message = ReplicaWrite(1, NOW + 1, list(items), list(items.values()), [], Origin.HINT)
    answer = world.replica.write(message, same_ring=True, sender="n2")
    assert answer.refused == NOT_REFUSED
    assert answer.higher == [(2, stamp_at(5))], "by its place in what was sent"
    assert world.table.get_many(list(items)) == [record_at(1), None, record_at(5)]
    counters = world.replica.counters
    assert (counters.replica_hints_too_old, counters.replica_refused_too_old) == (1, 0)
    assert (counters.replica_records_merged, counters.replica_records_behind) == (2, 1)


@pytest.mark.parametrize("origin", [Origin.REPAIR, Origin.TRANSFER])
def test_replicas_of_owners_are_taken_whatever_their_age(origin):
    world = old_world()
    assert send(world, {b"k": record_at(-9 * TTL_MS)}, origin) == NOT_REFUSED
    assert world.table.get(b"k") is not None


def test_hints_of_a_node_that_owns_no_replica_are_acked_and_not_stored():
    """Older releases send them, and they may be older than a purged delete."""
    world = old_world()
    assert send(world, {b"k": record_at(1)}, Origin.HINT, "n9") == NOT_REFUSED
    assert world.table.get(b"k") is None
    assert world.replica.counters.replica_hints_too_old == 1
    assert send(world, {b"k": record_at(1)}, Origin.HINT, "n2") == NOT_REFUSED
    assert world.table.get(b"k") == record_at(1), "an owner holds it now"
