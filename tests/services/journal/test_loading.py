"""Loading a journal, also damaged ones and those of other nodes."""

import random
from pathlib import Path

import pytest

from cluster.core.journal import loaded_limit
from cluster.core.journal.frames import ALLOCATED_BYTES, START, framed, unreadable_after
from cluster.core.journal.ledger import JournalLedger
from cluster.core.journal.replay import FLUSH_FRAMES_MAX, Moment, Replay, SegmentHead
from cluster.core.reserved_keys import PREFIX
from cluster.core.storage import record as r
from cluster.core.storage.clock import HybridClock, ballot, stamp
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.memory.limit import make_table
from cluster.core.storage.memory.popularity import Popularity
from cluster.core.storage.unsaved import Portion
from cluster.core.types import partition_of, partition_shift
from cluster.errors import ConfigError
from cluster.services.journal.contents import packed, packed_head
from cluster.services.journal.files import Directory
from cluster.services.journal.loading import load_journal, replay_segment, segment_of
from cluster.services.journal.memory_files import MemoryFiles

FORMAT_1 = Path(__file__).parent / "format-1"
PARTITIONS = 256
BOOT = 0x018BCFE568000001
RING = [1, "stable", PARTITIONS, 3, [["n1", "n1.example:7946", 1.0, ""]]]
VALUE = r.make(stamp(5, BOOT), b"\x02value")
LATER = r.make(stamp(6, BOOT), b"\x02later")
EXPIRING = r.make(stamp(5, BOOT), b"\x01short", 1_000)
DELETED = r.tombstone(stamp(7, BOOT))
REGISTER = r.make(ballot(8, BOOT), b"\x03\x07")
READINGS_PER_MS = 1 << 16
"""A clock reading has the milliseconds above a counter of 16 bits."""


def head(number, before_bytes=0, **other):
    said = {"cluster": "default", "node_id": "n1", "boot": BOOT, "partitions": PARTITIONS}
    return packed_head(SegmentHead(number=number, before_bytes=before_bytes, **(said | other)))


def segment(first, *portions, is_last=False):
    """Return a segment whose frames were synced one by one."""
    data = START + framed(first, 0)
    moment = Moment(
        wall_ms=1_700_000_000_000, clock=9 * READINGS_PER_MS, ring=RING, is_last=is_last
    )
    for portion in portions:
        data += framed(packed(moment, portion), len(data))
    return data


async def load(files, node_id="n1", cluster="default", partitions=PARTITIONS, replication_factor=3):
    warnings = []
    loaded = await load_journal(
        files,
        cluster=cluster,
        node_id=node_id,
        partitions=partitions,
        replication_factor=replication_factor,
        warn=warnings.append,
    )
    return loaded, warnings


async def written(*segments):
    """Return files in memory that hold these segments, numbered from 1."""
    files = MemoryFiles()
    for number, data in enumerate(segments, 1):
        await files.create(number, data)
    return files


def records(journal):
    held = map(journal.found.records.partition, range(journal.found.records.partitions))
    return {key: record for records in held for key, record in records.items()}


def example():
    """Return the two segments that are saved in `format-1`."""
    first = segment(
        head(1),
        Portion(
            dropped=[0],
            keys=[b"a", b"b"],
            records=[VALUE, EXPIRING],
            watermarks=[(0, bytes(7) + b"\x04")],
        ),
        Portion(keys=[b"a", b"c", b"d"], records=[LATER, DELETED, REGISTER]),
        Portion(keys=[b"d"], records=[b""], retired=[(b"d", r.stamp_of(REGISTER))]),
    )
    return first, segment(head(2, len(first)), Portion(keys=[b"e"], records=[VALUE]), is_last=True)


async def test_files_of_format_1_open_for_ever():
    """The first release with a journal has written these files. Never replace them."""
    files = await written(*(path.read_bytes() for path in sorted(FORMAT_1.iterdir())))
    journal, warnings = await load(files)
    found = journal.found.replay
    assert warnings == []
    assert (found.boots, found.clock, found.wall_ms) == (
        [BOOT, BOOT + (1 << 20)],
        9 * READINGS_PER_MS,
        1_700_000_000_000,
    )
    assert journal.found.known_boots.latest("n2") == BOOT + 2
    assert journal.found.known_boots.journals.as_rows()[-1] == (
        ("n2", BOOT + 2, 1_699_999_999_000),
    )
    assert (found.is_closed, found.is_whole) == (True, True)
    assert [each.id for each in journal.found.ring.members] == ["n1"]
    table, clock = EvictingTable(Popularity(64), PARTITIONS), HybridClock()
    journal.found.restore(table, clock)
    held = {key: table.get(key) for key in (b"a", b"b", b"c", b"d", b"e")}
    assert held == {
        b"a": LATER,
        b"b": EXPIRING,
        b"c": DELETED,
        b"d": None,
        b"e": VALUE,
    }
    assert table.retired_registers.of(b"d") == r.stamp_of(REGISTER)
    assert table.watermarks.saved(0) == bytes(7) + b"\x04"
    assert table.expire(2_000, 100) == 1
    assert table.get(b"b") == r.expiry_marker(EXPIRING)
    assert clock.tick(0) > 9 * READINGS_PER_MS


async def test_an_empty_directory_is_a_new_node(tmp_path):
    directory = Directory(str(tmp_path / "new" / "one"))
    journal, warnings = await load(directory)
    assert (journal.found.replay, journal.found.ring, journal.upkeep.last, warnings) == (
        None,
        None,
        0,
        [],
    )
    directory.close()


async def test_records_saved_before_damage_to_the_journal_are_not_loaded():
    first, second = example()
    files = await written(first, second)
    files.damage(1, len(first) - 200)
    journal, warnings = await load(files)
    assert records(journal) == {b"e": VALUE}
    assert not journal.found.replay.is_whole
    assert journal.upkeep.aside == {1: "damaged"}
    assert "segment 1 of the journal is damaged or missing" in warnings[0]


async def test_a_missing_segment_is_damage():
    first, second = example()
    files = MemoryFiles()
    await files.create(1, first)
    await files.create(3, segment(head(3, len(second)), Portion(keys=[b"f"], records=[VALUE])))
    journal, warnings = await load(files)
    assert records(journal).keys() == {b"f"}
    assert len(warnings) == 1


@pytest.mark.parametrize("rewritten", [PARTITIONS, PARTITIONS - 1])
async def test_a_gap_before_a_complete_compaction_loses_nothing(rewritten):
    """Segment 1 is back after a power cut, because the sync of its deletion had failed."""
    first, second = example()
    files = await written(first)
    again = Portion(dropped=[*range(rewritten)], keys=[b"f"], records=[VALUE])
    await files.create(3, segment(head(3, len(second)), again))
    journal, warnings = await load(files)
    assert records(journal).keys() == {b"f"}
    assert (journal.found.is_whole, not warnings) == (rewritten == PARTITIONS,) * 2


async def test_a_torn_end_is_no_damage_and_stays_so():
    first, _ = example()
    torn = first[:-5]
    files = await written(torn)
    journal, warnings = await load(files)
    assert warnings == []
    assert records(journal).keys() == {b"a", b"b", b"c", b"d"}
    known = journal.upkeep.last_bytes
    assert known < len(torn)
    files = await written(torn, segment(head(2, known), Portion(keys=[b"e"], records=[VALUE])))
    journal, warnings = await load(files)
    assert warnings == []
    assert records(journal).keys() == {b"a", b"b", b"c", b"d", b"e"}


@pytest.mark.parametrize("is_damaged", [False, True])
async def test_a_hole_among_the_zeros_is_damage_only_if_it_had_been_synced(is_damaged):
    first, _ = example()
    lost = framed(packed(Moment(goes_on=True), Portion(keys=[b"x"], records=[VALUE])), len(first))
    later = framed(packed(Moment(), Portion()), len(first) + is_damaged * len(lost))
    data = (first + bytes(len(lost)) + later).ljust(ALLOCATED_BYTES, b"\0")
    journal, warnings = await load(await written(data))
    assert records(journal).keys() == (set() if is_damaged else {b"a", b"b", b"c"})
    assert bool(warnings) == is_damaged
    assert unreadable_after(data, len(first) + len(lost) + len(later)) == 0
    assert unreadable_after(data, len(first)) > len(lost)


async def test_a_boot_that_has_saved_nothing_yet_may_have_lost_something():
    first, second = example()
    closed, _ = await load(await written(first, second))
    journal, _ = await load(await written(first, second, segment(head(3, len(second)))))
    assert (closed.found.replay.is_closed, journal.found.replay.is_closed) == (True, False)
    assert records(journal) == records(closed)


async def test_a_loaded_segment_survives_a_power_cut():
    """Before that, only the process had crashed, so the end of the segment was not synced yet."""
    first, _ = example()
    files = await written(first)
    journal, _ = await load(files)
    for seed in range(20):
        [(_, size)] = await files.after_crash(random.Random(seed)).sizes()
        assert size == journal.upkeep.last_bytes == len(first)


async def test_a_partition_that_was_being_saved_again_is_there_as_it_was():
    """The first frame of the new copy voids the older records, but the rest of the copy is
    missing.
    """
    first, _ = example()
    torn = packed(Moment(goes_on=True), Portion(dropped=[0], keys=[b"a"], records=[LATER]))
    whole = packed(
        Moment(goes_on=True), Portion(dropped=[partition_of(b"a", partition_shift(PARTITIONS))])
    )
    expected = {b"a": LATER, b"b": EXPIRING, b"c": DELETED}
    for data in (torn, whole):
        journal, warnings = await load(await written(first + framed(data, len(first))))
        assert (records(journal), warnings) == (expected, [])
    data = first + framed(whole, len(first)) + framed(packed(Moment(), Portion()), len(first))
    journal, _ = await load(await written(data))
    assert b"a" not in records(journal)


@pytest.mark.parametrize("at", [3, len(START) + 2, len(START) + 30])
async def test_the_last_segment_may_be_damaged_where_it_begins(at):
    first, _ = example()
    second = segment(head(2, len(first)), Portion(keys=[b"a"], records=[DELETED]), Portion())
    files = await written(first, second)
    files.damage(2, at)
    journal, warnings = await load(files)
    assert (records(journal), set(journal.upkeep.aside), len(warnings)) == ({}, {1, 2}, 1)


@pytest.mark.parametrize("size", [0, 5, len(START), len(START) + 9])
async def test_a_segment_that_had_just_begun_is_nothing(size):
    first, second = example()
    files = await written(first, second[:size])
    journal, warnings = await load(files)
    assert warnings == []
    assert (journal.upkeep.last, journal.upkeep.last_bytes) == (1, len(first)), (
        "its number is used again"
    )
    assert records(journal).keys() == {b"a", b"b", b"c"}
    files = await written(
        first, second[:size], segment(head(3), Portion(keys=[b"f"], records=[VALUE]))
    )
    journal, warnings = await load(files)
    assert warnings == []
    assert records(journal).keys() == {b"a", b"b", b"c", b"f"}


@pytest.mark.parametrize(
    ("other", "message"),
    [
        ({"node_id": "n2"}, "it belongs to node n1 of cluster default, and this is n2 of default"),
        ({"cluster": "test"}, "it belongs to node n1 of cluster default, and this is n1 of test"),
        ({"partitions": 512}, "it was written with --virtual-nodes 256, not 512"),
    ],
)
async def test_the_journal_of_another_node_is_refused(other, message):
    with pytest.raises(ConfigError, match=message):
        await load(await written(*example()), **other)


async def test_a_later_format_is_refused():
    first, _ = example()
    files = await written(first.replace(b"\x00\x01\n", b"\x00\x02\n", 1))
    with pytest.raises(ConfigError, match="segment 1 of the journal: it has format 2"):
        await load(files)


async def test_a_directory_has_one_user(tmp_path):
    first = Directory(str(tmp_path))
    with pytest.raises(ConfigError, match="is used by another process"):
        Directory(str(tmp_path))
    first.close()
    Directory(str(tmp_path)).close()


@pytest.mark.parametrize("name", ["${VOLUME}", "$HOME", "data-$(POD)", "%APPDATA%", "{{ dir }}"])
def test_a_directory_named_like_a_variable_is_opened_but_not_created(tmp_path, name):
    with pytest.raises(ConfigError, match="looks like a variable"):
        Directory(str(tmp_path / name / "cache"))
    assert not [*tmp_path.iterdir()]
    (tmp_path / name).mkdir()
    Directory(str(tmp_path / name / "cache")).close()


def test_a_file_is_no_directory(tmp_path):
    (tmp_path / "file").write_text("")
    with pytest.raises(ConfigError, match="file is a file, not a directory"):
        Directory(str(tmp_path / "file"))


async def test_segments_in_a_directory(tmp_path):
    directory = Directory(str(tmp_path))
    await directory.create(1, b"abc")
    await directory.create(12, b"d")
    assert await directory.sizes() == [(1, 3), (12, 1)]
    assert (await directory.read(1))[:] == b"abc"
    await directory.quarantine(1, "damaged")
    await directory.delete(12)
    assert await directory.sizes() == []
    assert sorted(each.name for each in tmp_path.iterdir()) == [
        "journal-0000000001.damaged",
        "lock",
    ]
    directory.close()


LIMIT = 100_000


async def restarted(*portions):
    """Return the table and the ledger of a node that evicts, after it has loaded these states."""
    journal = await load_journal(
        await written(segment(head(1), *portions)),
        cluster="default",
        node_id="n1",
        partitions=PARTITIONS,
        replication_factor=3,
        warn=pytest.fail,
        evicts_above=LIMIT,
    )
    table = make_table(PARTITIONS, LIMIT, evicts=True)
    ledger = JournalLedger(journal.found, table, HybridClock(500))
    ledger.evict_trimmed(0.0)
    return table, ledger


def states(pairs):
    return [Portion(keys=[key], records=[record]) for key, record in pairs]


@pytest.mark.parametrize("end", [b"", DELETED])
async def test_earlier_states_evict_nothing_and_take_limited_memory(end, monkeypatch):
    """Large values exceed the limit only until `end` removes them: no record, or a tombstone."""
    monkeypatch.setattr(loaded_limit, "PASS_BYTES", 0)
    sizes, note_added = [], loaded_limit.LoadedLimit.note_added

    def measure(limit, keys, records, held):
        sizes.append(sum(len(record) for each in held for record in each.values()))
        note_added(limit, keys, records, held)

    monkeypatch.setattr(loaded_limit.LoadedLimit, "note_added", measure)
    kept = [b"kept:%d" % number for number in range(50)]
    gone = [b"gone:%d" % number for number in range(60)]
    large = r.make(stamp(READINGS_PER_MS, BOOT), b"\x01" + bytes(5000))
    table, ledger = await restarted(
        Portion(keys=kept, records=[VALUE] * len(kept)),
        *states((key, large) for key in gone),
        Portion(keys=gone, records=[end] * len(gone)),
    )
    assert table.get_many(kept) == [VALUE] * len(kept)
    assert table.get_many(gone) == [end or None] * len(gone)
    assert (table.evictions.count, len(ledger.unsaved)) == (0, 0)
    assert LIMIT < max(sizes) < 1.4 * LIMIT


@pytest.mark.slow
@pytest.mark.parametrize("pass_bytes", [0, loaded_limit.PASS_BYTES])
@pytest.mark.parametrize("seed", range(3))
async def test_a_journal_beyond_the_limit_loses_its_oldest_values_and_no_older_one_is_back(
    seed, pass_bytes, monkeypatch
):
    monkeypatch.setattr(loaded_limit, "PASS_BYTES", pass_bytes)
    rng = random.Random(seed)
    writes = [
        (
            b"%d" % rng.randrange(300),
            r.make(stamp(at * READINGS_PER_MS, BOOT), b"\x01" + bytes(1000)),
        )
        for at in range(10, 610)
    ]
    page = PREFIX + b"page"
    table, ledger = await restarted(*states([(b"register", REGISTER), (page, VALUE), *writes]))
    assert 0.8 * LIMIT < table.held_bytes < 1.4 * LIMIT
    assert table.get_many([b"register", page]) == [REGISTER, VALUE]
    assert all(table.get(key) for key, _ in writes[-60:])
    evicted = {key for key, _ in writes if table.get(key) is None}
    assert evicted == {key for key, _, _ in table.evictions.recent.values()}
    assert all(ledger.unsaved.is_noted([key]) for key in evicted)
    for key, record in writes:  # as another owner sends them
        table.apply_many([key], [record])
    assert all(
        table.get(key) == (None if key in evicted else last) for key, last in dict(writes).items()
    )


@pytest.mark.slow
async def test_markers_of_earlier_evictions_push_out_no_value():
    values = [
        (b"%d" % at, r.make(stamp(at * READINGS_PER_MS, BOOT), b"\x01" + bytes(1000)))
        for at in range(80)
    ]
    gone = [
        (b"%d" % at, r.make(stamp(at * READINGS_PER_MS, BOOT), b"\x01", 1))
        for at in range(100, 900)
    ]
    table, ledger = await restarted(
        *states(values), *states((key, r.expiry_marker(record)) for key, record in gone)
    )
    assert table.held_bytes < 1.4 * LIMIT
    assert all(table.get(key) == record for key, record in values)
    assert all(table.read_many([key for key, _ in gone]))
    assert (table.evictions.count, len(ledger.unsaved)) == (0, 0)


@pytest.mark.parametrize("has_end", [True, False])
async def test_a_long_flush_does_not_wait_in_memory_and_counts_as_a_whole(has_end):
    class Watched(Replay):
        def apply(self, moment, portion):
            assert len(self._flush) < FLUSH_FRAMES_MAX
            super().apply(moment, portion)

    data, count = (
        segment(head(1), Portion(keys=[b"early"], records=[VALUE])),
        3 * FLUSH_FRAMES_MAX + 5,
    )
    for at in range(1, count + 1):
        moment = Moment(goes_on=at < count or not has_end)
        data += framed(packed(moment, Portion(keys=[b"%d" % at], records=[VALUE])), len(data))
    replay = Watched(PARTITIONS)
    is_damaged, last = await replay_segment(segment_of(1, data), None, replay)
    assert (is_damaged, last.end == len(data)) == (False, has_end)
    assert sum(map(len, replay._records)) == (1 + count if has_end else 1)


async def test_a_start_frees_the_space_of_an_interrupted_flush_but_keeps_a_ceiling():
    kept = segment(head(1), Portion(keys=[b"early"], records=[VALUE]))
    kept += framed(packed(Moment(goes_on=True, ceiling=77), Portion()), len(kept))
    large = Portion(keys=[b"large"], records=[VALUE + bytes(2 * ALLOCATED_BYTES)])
    files = await written(kept + framed(packed(Moment(goes_on=True), large), len(kept)))
    for _ in range(2):
        journal, warnings = await load(files)
        assert (records(journal).keys(), journal.found.ceiling, warnings) == ({b"early"}, 77, [])
        assert await files.sizes() == [*journal.upkeep.sizes.items()] == [(1, len(kept))]


async def test_a_start_makes_no_copy_of_a_segment_that_has_one_flush(tmp_path):
    path = tmp_path / "journal-0000000001"
    flush = packed(Moment(ring=RING), Portion(keys=[b"key"], records=[VALUE]))
    path.write_bytes(segment(head(1)) + framed(flush, 0))
    before, directory = path.stat(), Directory(str(tmp_path))
    journal, _ = await load(directory)
    directory.close()
    assert records(journal).keys() == {b"key"}
    assert path.stat().st_ino == before.st_ino
