"""The table of records: merging, expiry, and exact counts.

`apply` returns None if it accepts a record, and otherwise the stamp of the newer one that it keeps.
`expire` takes the time in milliseconds and the most records to look at, and returns how many values
it has dropped.
"""

import gc
import json
import os
import random
import subprocess
import sys
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from cluster.core.storage import record as r
from cluster.core.storage.clock import ballot, stamp
from cluster.core.storage.overwritten import KEPT_S
from cluster.core.storage.scanning import scan
from cluster.core.storage.table import DELETED_TOGETHER_MIN, RecordTable
from cluster.core.types import partition_of, partition_shift
from tests.kit.memory import reachable
from tests.process.kit.raw import PATIENCE_S

KEYS = [b"key %d" % number for number in range(12)]
PARTITIONS = 4
LAST_MS = 14


def record(hlc, value=b"v", expiry_ms=0):
    return r.make(stamp(hlc, 1), b"\x01" + value, expiry_ms)


def test_a_new_key_is_held_and_others_are_not():
    table = RecordTable()
    assert table.apply(b"a", record(1)) is None
    assert table.get(b"a") == record(1)
    assert table.get(b"b") is None
    assert table.get_many([b"b", b"a"]) == [None, record(1)]


def test_a_lower_record_is_told_the_stamp_that_won():
    table = RecordTable()
    table.apply(b"a", record(2))
    assert table.apply(b"a", record(1)) == stamp(2, 1)
    assert table.apply(b"a", record(2)) is None
    assert table.get(b"a") == record(2)


def test_a_late_copy_of_a_touched_write_is_no_loser():
    table = RecordTable()
    written = record(1, expiry_ms=10)
    table.apply(b"a", r.prolonged(written, 20))
    assert table.apply(b"a", written) is None
    assert table.apply_many([b"a"], [written]) == []
    assert r.expiry_of(table.get(b"a")) == 20


def test_many_records_report_only_the_losers_with_their_index():
    table = RecordTable()
    table.apply(b"b", record(5))
    refused = table.apply_many(
        [b"a", b"b", b"c", b"c"], [record(1), record(4), record(3), record(2)]
    )
    assert refused == [(1, stamp(5, 1)), (3, stamp(3, 1))]
    assert table.get_many([b"a", b"b", b"c"]) == [record(1), record(5), record(3)]


def test_a_partition_shows_its_keys_and_cannot_be_written():
    table = RecordTable(PARTITIONS)
    table.apply_many(KEYS, [record(1)] * len(KEYS))
    shift = partition_shift(PARTITIONS)
    for number in range(PARTITIONS):
        view = table.partition(number)
        assert list(view) == [key for key in KEYS if partition_of(key, shift) == number]
        with pytest.raises(TypeError):
            view[b"new"] = record(1)


def test_only_what_expired_lets_its_value_go():
    table = RecordTable()
    for number, key in enumerate(KEYS):
        table.apply(key, record(1, expiry_ms=1000 + number))
    table.apply(b"for ever", record(1))
    assert table.expire(999, 1000) == 0
    assert table.next_sweep_ms() == 1000
    assert table.expire(1004, 1000) == 5
    assert [r.value_of(table.get(key)) for key in KEYS] == [b""] * 5 + [b"v"] * 7
    assert table.get(b"for ever") == record(1)
    assert table.next_sweep_ms() == 1005
    assert table.expire(5000, 1000) == 7
    assert table.next_sweep_ms() is None
    statistics = table.statistics()
    assert (statistics.records, statistics.expiring, statistics.gone) == (13, 0, 12)


def test_a_touch_in_time_keeps_the_value():
    table = RecordTable()
    table.apply(b"a", record(1, expiry_ms=1000))
    table.apply(b"a", r.prolonged(table.get(b"a"), 2000))
    assert table.expire(1500, 1000) == 0
    assert r.is_visible(table.get(b"a"), 1500)
    assert table.expire(2000, 1000) == 1


def test_rewriting_an_expiring_key_leaves_nothing_behind():
    table = RecordTable()
    rng = random.Random(1)
    for number in range(2000):
        table.apply(b"a", record(number + 1, expiry_ms=rng.randrange(1, 10**9)))
    statistics = table.statistics()
    assert (statistics.records, statistics.expiring) == (1, 1)
    assert sum(map(len, table._partitions)) == 1
    assert statistics.bytes == len(b"a") + len(table.get(b"a"))


def test_expiry_works_in_slices():
    table = RecordTable()
    keys = [b"%d" % number for number in range(2000)]
    table.apply_many(keys, [record(1, expiry_ms=10)] * len(keys))
    slices = []
    while table.statistics().expiring:
        slices.append(table.expire(10, 100))
    assert sum(slices) == 2000
    assert 15 <= len(slices) <= 20
    assert max(slices) < 110


def test_sweeps_in_vain_are_followed_by_a_rest():
    """The rest is 1 ms for every four records that were looked at in vain: here 1000 ms."""
    table = RecordTable(1)
    keys = [b"%d" % number for number in range(4000)]
    table.apply_many(keys, [record(1, expiry_ms=10_000)] * len(keys))
    table.apply(b"early", record(1, expiry_ms=10))
    table.apply(b"later", record(1, expiry_ms=11))
    assert table.expire(10, 1000) == 1
    assert table.next_sweep_ms() == 1010
    assert table.expire(1009, 1000) == 0
    assert table.expire(1010, 1000) == 1


def test_a_rest_ends_when_the_wall_clock_is_set_back():
    table = RecordTable(1)
    keys = [b"%d" % number for number in range(4000)]
    table.apply_many(keys, [record(1)] * len(keys))
    table.apply(b"early", record(1, expiry_ms=10))
    assert table.expire(10**9, 1000) == 1
    table.apply(b"other", record(1, expiry_ms=20))
    assert table.expire(30, 1000) == 1


@pytest.mark.slow
def test_values_that_are_over_stay_a_small_part_of_a_busy_table():
    table = RecordTable(256)
    stays = [b"stays %d" % number for number in range(20_000)]
    table.apply_many(stays, [record(1)] * len(stays))
    worst_share = 0.0
    for now_ms in range(0, 60_000, 50):
        keys = [b"%d %d" % (now_ms, number) for number in range(50)]
        table.apply_many(keys, [record(1, expiry_ms=now_ms + 2000)] * len(keys))
        table.expire(now_ms, 1000)
        unexpired_batches = min(now_ms // 50 + 1, 2000 // 50)
        expired_but_held = table.statistics().expiring - unexpired_batches * len(keys)
        worst_share = max(worst_share, expired_but_held / len(table))
    assert table.statistics().gone > 40_000
    assert worst_share < 0.14


keys = st.sampled_from(KEYS)
stamps = st.builds(stamp, st.integers(1, 6), st.integers(1, 2))
values = st.builds(
    r.make, stamps, st.sampled_from([b"\x01", b"\x01value", b"\x02value"]), st.integers(0, 12)
)
tombstones = st.builds(r.tombstone, stamps)
records = values | values.filter(r.expiry_of).map(r.expiry_marker) | tombstones


def merged(held, record):
    """Return the greater record.

    A marker whose expiry is later wins over an earlier state of its value.
    """
    is_state = r.stamp_of(held) == r.stamp_of(record) and not r.is_tombstone(record)
    if is_state and r.expiry_of(held) > r.expiry_of(record) and r.expiry_marker(held) == held:
        return held
    return r.merge(held, record)


class TableMatchesModel(RuleBasedStateMachine):
    """Compares the table with a dict whose values are merged with max."""

    def __init__(self):
        super().__init__()
        self.table = RecordTable(PARTITIONS)
        self.model = {}

    def apply_to_model(self, key, record):
        """Merge a record into the model, and return what the table has to answer."""
        held = self.model.get(key, record)
        self.model[key] = merged(held, record)
        if self.model[key] == record or r.stamp_of(held) == r.stamp_of(record):
            return None
        return r.stamp_of(held)

    @rule(key=keys, record=records)
    def apply(self, key, record):
        assert self.table.apply(key, record) == self.apply_to_model(key, record)

    @rule(batch=st.lists(st.tuples(keys, records), max_size=8))
    def apply_many(self, batch):
        answers = [self.apply_to_model(key, record) for key, record in batch]
        refused = self.table.apply_many([key for key, _ in batch], [each for _, each in batch])
        assert refused == [(index, won) for index, won in enumerate(answers) if won is not None]

    @rule(batch=st.lists(keys, min_size=DELETED_TOGETHER_MIN, max_size=20), record=tombstones)
    def delete_many(self, batch, record):
        answers = [self.apply_to_model(key, record) for key in batch]
        refused = self.table.apply_many(batch, [record] * len(batch))
        assert refused == [(index, won) for index, won in enumerate(answers) if won is not None]

    @rule(key=keys, expiry_ms=st.integers(1, 12))
    def touch(self, key, expiry_ms):
        held = self.table.get(key)
        if held is not None and r.is_visible(held, 0):
            touched = r.prolonged(held, expiry_ms)
            assert self.table.apply(key, touched) is None
            self.model[key] = touched

    @rule(wall_ms=st.integers(0, LAST_MS))
    def expire(self, wall_ms):
        over = [
            key
            for key, record in self.model.items()
            if r.is_expired(record, wall_ms) and r.expiry_marker(record) != record
        ]
        dropped = self.table.expire(wall_ms, 100)
        left = [key for key in over if self.table.get(key) == self.model[key]]
        for key in over:
            if key not in left:
                self.model[key] = r.expiry_marker(self.model[key])
        assert dropped == len(over) - len(left)
        if left:  # only during the rest after at most all the keys were looked at in vain
            assert wall_ms < self.table.next_sweep_ms() <= LAST_MS + len(KEYS) // 4

    @rule(wanted=st.lists(keys))
    def get_many(self, wanted):
        assert self.table.get_many(wanted) == [self.model.get(key) for key in wanted]

    @rule(limit=st.integers(1, 5), prefix=st.sampled_from([b"", b"key 1"]))
    def scan(self, limit, prefix):
        found = {}
        cursor = ""
        while True:
            page = scan(self.table, cursor, limit, prefix)
            assert not found.keys() & page.keys
            found.update({key: self.table.get(key) for key in page.keys})
            cursor = page.cursor
            if not cursor:
                break
        assert found == {key: held for key, held in self.model.items() if key.startswith(prefix)}

    @invariant()
    def holds_what_the_model_holds(self):
        views = [self.table.partition(number) for number in range(PARTITIONS)]
        assert {key: held for view in views for key, held in view.items()} == self.model

    @invariant()
    def counts_are_exact(self):
        held = list(self.model.values())
        statistics = self.table.statistics()
        with_expiry = [each for each in held if r.expiry_of(each)]
        assert statistics.records == len(self.table) == len(held)
        assert statistics.bytes == sum(len(key) + len(each) for key, each in self.model.items())
        assert statistics.tombstones == sum(map(r.is_tombstone, held))
        assert statistics.gone == sum(r.expiry_marker(each) == each for each in with_expiry)
        assert statistics.expiring == len(with_expiry) - statistics.gone


TestTableMatchesModel = TableMatchesModel.TestCase
TestTableMatchesModel = pytest.mark.slow(TestTableMatchesModel)
TestTableMatchesModel.settings = settings(
    max_examples=60,
    stateful_step_count=30,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
)


@pytest.fixture(scope="module")
def figures():
    script = Path(__file__).parents[2] / "measure" / "record_table.py"
    done = subprocess.run(
        [sys.executable, script, "100000"],
        check=True,
        capture_output=True,
        # Allocator settings such as huge pages would change the resident size.
        env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path), "GLIBC_TUNABLES": ""},
        timeout=PATIENCE_S,
    )
    return json.loads(done.stdout)


def filled(count):
    """Return a table of records that expire at 10 ms and have been overwritten once."""
    table, keys = RecordTable(), [b"key:%012d" % number for number in range(count)]
    for hlc in (1, 2):
        table.apply_many(keys, [record(hlc, expiry_ms=10)] * count)
    for now_s in (KEPT_S, 2 * KEPT_S):
        table.overwritten.forget(now_s, 0)
    return table


class TestFigures:
    """Bounds on memory and on the work behind a pause. `record_table.py` measures the times."""

    @pytest.mark.slow
    def test_memory_per_record(self, figures):
        assert figures["bytes_per_record_loaded"] < 290
        assert figures["bytes_per_record_overwritten"] < 470

    def test_the_garbage_collector_has_little_to_do(self):
        def tracked_objects(table):
            return sum(map(gc.is_tracked, reachable(table)))

        table = filled(10_000)
        assert tracked_objects(table) < tracked_objects(filled(5_000)) + 100

    def test_no_call_takes_as_long_as_moving_one_large_dict(self):
        """A write resizes at most a small dict, and a sweep overshoots by at most one of them."""
        table = filled(10_000)
        largest = max(len(each) for each in reachable(table) if isinstance(each, (dict, set)))
        assert largest <= len(table._partitions)
        largest_partition = max(map(len, table._partitions))
        assert largest_partition < 40
        while table.statistics().expiring:
            assert 0 < table.expire(10, 1000) < 1000 + largest_partition


def test_a_touch_that_is_late_does_not_undo_a_later_one_whose_value_is_gone():
    table, value = RecordTable(256), record(1, expiry_ms=10)
    table.apply(b"k", r.prolonged(value, 30))
    table.expire(40, 1000)
    gone = table.get(b"k")
    assert gone == r.expiry_marker(r.prolonged(value, 30))
    assert table.apply(b"k", r.prolonged(value, 20)) is None
    assert table.get(b"k") == gone
    assert table.statistics().bytes == len(b"k") + len(gone)
    assert table.apply(b"k", r.prolonged(value, 50)) is None
    assert table.get(b"k") == r.prolonged(value, 50)


def test_restored_records_are_like_merged_ones():
    kinds = (
        record(1, b"plain"),
        record(2, b"later", expiry_ms=20),
        record(3, b"short", expiry_ms=10),
        r.tombstone(stamp(4, 1)),
        r.expiry_marker(record(5, expiry_ms=5)),
        r.make(ballot(6, 1), b"\x01register", 10),
    )
    records = {b"key %d" % number: kinds[number % len(kinds)] for number in range(100)}
    merged, restored, taken = RecordTable(256), RecordTable(256), RecordTable(256)
    merged.apply_many([*records], [*records.values()])
    for partition in range(256):
        keys = merged.partition(partition)
        restored.restore(partition, {key: records[key] for key in keys})
    taken.take_over(restored)
    assert merged.tombstones
    for table in (restored, taken):
        assert table.statistics() == merged.statistics()
        assert table.held_bytes == merged.held_bytes
        assert table.gone_registers == merged.gone_registers
        assert table.next_sweep_ms() == 10
        assert table.get_many([*records]) == merged.get_many([*records])
        assert table.digests.roots(range(256)) == merged.digests.roots(range(256))
        assert table.digests.tombstones == merged.digests.tombstones
