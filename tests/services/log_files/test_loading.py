"""Damaged files never load as a wrong log, and never crash the reader."""

import random

import pytest
import trio

from actors.testing import virtual
from cluster.core.journal.frames import START, framed, frames_in
from cluster.core.log.entries import LogEntry, Position
from cluster.errors import ConfigError
from cluster.services.journal.memory_files import MemoryFiles
from cluster.services.log_files import contents
from tests.services.log_files.owner import EMPTY, SERIES, load, owner_on, state_of
from tests.services.log_files.segments import two_segments, with_nonsense


async def loaded(segments, node="n1"):
    disk = MemoryFiles()
    for number, data in segments.items():
        await disk.series(SERIES).create(number, data)
    series, warnings = await load(disk, node)
    if warnings:
        assert [*series.files.aside] == [(number, "damaged") for number in sorted(segments)]
        assert (state_of(series.log), await series.files.sizes()) == (EMPTY, [])
    return None if warnings else state_of(series.log)


@virtual()
async def test_a_changed_byte_quarantines_the_log_unless_it_is_in_the_last_write():
    segments, state = await two_segments()
    last_write = [*frames_in(segments[2])][-1].synced
    for number, data in segments.items():
        for at in (0, *range(len(START), len(data), 37)):
            found = await loaded(
                segments | {number: data[:at] + bytes([~data[at] & 255]) + data[at + 1 :]}
            )
            assert found == (state if (number, at) >= (2, last_write) else None)


@virtual()
async def test_a_missing_or_truncated_segment_quarantines_the_log():
    segments, _ = await two_segments()
    assert await loaded({2: segments[2]}) is None
    for frame in [*frames_in(segments[1])][:-1]:
        assert await loaded(segments | {1: segments[1][: frame.end]}) is None


@virtual()
async def test_an_entry_whose_term_falls_quarantines_the_log():
    segments, (_, last, _) = await two_segments()
    for term, is_damaged in (last.term, False), (last.term - 1, True):
        entry = LogEntry(last, Position(term, last.index + 1), last.index, [])
        frame = framed(contents.packed_chunk(contents.FrameKind.CHUNK, entry, 0), len(segments[2]))
        assert (await loaded(segments | {2: segments[2] + frame}) is None) == is_damaged


@pytest.mark.parametrize("cases", [60, pytest.param(5000, marks=pytest.mark.nightly)])
@virtual()
async def test_nonsense_with_valid_checksums_crashes_nothing(cases):
    segments, _ = await two_segments()
    refused = 0
    for rng in map(random.Random, range(cases)):
        number = rng.choice((1, 2))
        data, disk = with_nonsense(rng, segments[number]), MemoryFiles()
        for each in range(1, number + 1):
            await disk.series(SERIES).create(each, data if each == number else segments[each])
        refused += bool((await load(disk))[1])
    assert 0 < refused < cases


@virtual()
async def test_files_of_another_node_or_a_later_release_refuse_the_start(monkeypatch):
    segments, _ = await two_segments()
    with pytest.raises(
        ConfigError, match="ordered-16-0000000001 belongs to database ordered 0 of node n1"
    ):
        await loaded(segments, "n2")
    monkeypatch.setattr(contents, "FORMAT", 0)
    with pytest.raises(
        ConfigError, match="it has format 1, and this release reads formats up to 0"
    ):
        await loaded(segments)


@virtual()
async def test_the_loaded_end_is_made_durable():
    disk = MemoryFiles(latency_s=0.001)
    async with owner_on(disk) as owner:
        owner.commit()
        await trio.sleep(0.0015)  # the process ends between the write and its sync
    series, _ = await load(disk)
    assert series.log.last == owner.log.last != owner.reported
    for rng in map(random.Random, range(5)):
        assert (await load(disk.after_crash(rng)))[0].log.last == owner.log.last
