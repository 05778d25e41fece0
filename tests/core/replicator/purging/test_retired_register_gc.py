"""All owners retire an expired register before one of them removes it.

Lists have an item for each of n1, n2 and n3. `compare(ms)` lets that time pass and the owners
compare. `work` lets the named owners purge, or all of them.
"""

from cluster.core.messages.operations import Origin
from cluster.core.owners.peer_journals import UNNUMBERED, JournalPosition
from cluster.core.replicator.purging.retired_register_gc import RetiredRegisterGc
from cluster.core.storage import record as r
from cluster.core.storage.clock import ballot, stamp
from cluster.core.storage.table import RecordTable
from cluster.core.types import COUNTER_BITS
from tests.core.replicator.purging.three_owners import KEY, NAMES, ThreeOwners
from tests.kit.memory import retained_bytes


class Stage(ThreeOwners):
    """An expired register that `n3` has missed and the two other owners hold."""

    def __init__(self):
        super().__init__()
        value = r.make(ballot(self.wall_ms << COUNTER_BITS, 1), b"\x01v", self.wall_ms + 1_000)
        self.marker = r.expiry_marker(value)
        for name in NAMES[:2]:
            assert self.bring(name, self.marker, Origin.REPAIR)
        self.wall_ms += 2_000

    def retired(self):
        tables = [self.owners[name].table for name in NAMES]
        return [table.retired_registers.of(KEY) == r.stamp_of(self.marker) for table in tables]

    def prove(self):
        """Compare until all owners could remove it."""
        for after_ms in (0, 70_000):
            self.compare(after_ms)

    def write(self):
        """Send an ordinary write to all owners; return which of them accept it."""
        record = r.make(stamp(self.wall_ms << COUNTER_BITS, 1), b"\x01w")
        return [self.bring(name, record, Origin.CLIENT) for name in NAMES]


def test_it_is_given_up_by_one_after_the_other_and_then_forgotten():
    stage = Stage()
    stage.prove()
    stage.work("n1")
    assert stage.held() == [None, stage.marker, None]
    assert stage.retired() == [True, False, False]
    stage.compare(10_000)
    assert stage.held() == [None, stage.marker, None], "nobody brings it back"
    stage.work()
    for _ in range(7):
        stage.compare(10_000)
        stage.work()
        assert (stage.held(), stage.retired()) == ([None] * 3, [True, True, False])
    stage.compare(6_000)
    stage.work()
    assert stage.retired() == [False] * 3
    assert all(owner.purge.idle for owner in stage.owners.values())
    assert stage.write() == [True] * 3


def test_until_then_a_majority_refuses_ordinary_writes():
    stage = Stage()
    assert stage.write() == [False, False, True]
    stage = Stage()
    stage.prove()
    stage.work("n1")
    assert stage.write() == [False, False, True]
    stage = Stage()
    stage.prove()
    stage.work()
    assert stage.write() == [False, False, True]


def test_it_waits_for_an_owner_that_is_away():
    stage = Stage()
    stage.prove()
    stage.work("n1")
    for _ in range(9):
        stage.compare(70_000)
        stage.work("n1")
    assert stage.retired() == [True, False, False], "n2 still holds it"


def test_a_reader_cannot_bring_it_back():
    stage = Stage()
    stage.prove()
    stage.work("n1")
    for origin in (Origin.WRITE_BACK, Origin.REPAIR):
        assert stage.bring("n1", stage.marker, origin), "the copy is acknowledged"
    assert stage.held()[0] is None


def test_a_copy_that_came_late_to_who_never_had_it_is_found_by_the_second_comparison():
    stage = Stage()
    stage.prove()
    stage.work()
    stage.compare(1_000)
    stage.wall_ms += 59_000
    stage.bring("n3", stage.marker, Origin.REPAIR)
    for _ in range(6):
        stage.compare(10_000)
        stage.work()
    assert stage.retired() == [True, True, False], "n3 holds it"
    assert stage.held() == [None, None, stage.marker]
    for _ in range(20):
        stage.compare(10_000)
        stage.work()
    assert (stage.held(), stage.retired()) == ([None] * 3, [False] * 3)


def test_a_restarted_owner_is_compared_again_before_registers_are_removed():
    stage = Stage()
    stage.prove()
    stage.work()
    stage.compare(1_000)
    stage.wall_ms += 1
    stage.start("n2")
    stage.owners["n2"].table.recover_retired(KEY, r.stamp_of(stage.marker))
    assert stage.retired() == [True, True, False]
    for after_ms in (67_000, 1_000):
        stage.compare(after_ms)
        stage.work()
        assert stage.retired()[:2] == [True, True]
    for after_ms in (67_000, 1_000):
        stage.compare(after_ms)
        stage.work()
    assert stage.retired() == [False] * 3


def test_a_copy_that_comes_late_meets_no_acknowledged_write():
    """A reader has sent the replica to `n3` just before the others retired the register."""
    stage = Stage()
    stage.prove()
    stage.work()
    for after_ms in (1_000, 1_000, 50_000):
        stage.compare(after_ms)
        stage.work()
    stage.bring("n3", stage.marker, Origin.REPAIR)
    assert stage.write() == [False] * 3


def test_a_partition_that_always_has_retired_registers_keeps_nothing_of_the_removed_ones():
    table = RecordTable(1)
    purge = RetiredRegisterGc(table, lambda _node, _boot: True, lambda _node, _floor: None)

    def retire_one_a_minute(minutes):
        for minute in minutes:
            key, wall_ms = b"lock:%d" % minute, minute * 60_000
            table.retired_registers.note(key, ballot(wall_ms << COUNTER_BITS, 1))
            purge.note_retired(0, [key], ["n2"], wall_ms)
            purge.compared("n2", JournalPosition(1, UNNUMBERED), wall_ms + 1, wall_ms + 2, [0], [])
            purge.work(0, ["n2"], wall_ms + 3)
            assert 1 <= table.retired_registers.count <= 4

    retire_one_a_minute(range(1, 10))
    before = retained_bytes(purge)
    retire_one_a_minute(range(10, 500))
    assert retained_bytes(purge) - before < 6_000


def test_a_removal_waits_for_the_disk_of_the_other_owner_and_records_its_floor():
    table, floors = RecordTable(1), {}
    purge = RetiredRegisterGc(table, lambda _node, _boot: True, floors.__setitem__)
    table.retired_registers.note(b"lock", ballot(1 << COUNTER_BITS, 1))
    purge.note_retired(0, [b"lock"], ["n2"], 1)
    for wall_ms, flushes in ((1_000, 40), (100_000, 41), (200_000, 60)):
        assert (table.retired_registers.count, floors) == (1, {})
        purge.compared("n2", JournalPosition(7, flushes), wall_ms, wall_ms, [0], [])
        purge.work(0, ["n2"], wall_ms)
    assert (table.retired_registers.count, floors) == (0, {"n2": (7, 42)})
