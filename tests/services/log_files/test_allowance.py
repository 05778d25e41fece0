"""The files of a log stay within their allowance on a finite disk, and keep what was reported."""

import errno
import random

import msgpack
import pytest
import trio

from actors.testing import virtual
from cluster.core.log.allowance import LogRoom, allowed_bytes
from cluster.core.log.changes import CLEAR
from cluster.services.journal.memory_files import MemoryFiles
from cluster.services.log_files.writer import CHECK_S, WriterLimits
from tests.services.log_files.owner import SERIES, Owner, before_each_access, load, owner_on

LIMITS = WriterLimits(portion_bytes=2000)
KEYS, VALUE_BYTES = 40, 2000
DATA_BYTES = KEYS * VALUE_BYTES


def rewriting(rng, count):
    """Return the chunks of a commit that sets so many rows."""
    keys = rng.sample(range(KEYS), count)
    return [msgpack.packb({b"%d" % key: rng.randbytes(VALUE_BYTES)}) for key in keys]


def all_rows():
    return {b"%d" % key: bytes(VALUE_BYTES) for key in range(KEYS)}


class Run:
    """Random commits, copies, faults and power cuts on one disk.

    Attributes:
        peaks: by segment, the most data since its image was taken.
        faulty: the segments that have met a fault, which may have made their compaction fail.
    """

    def __init__(self, seed):
        self.rng = rng = random.Random(seed)
        self.size_bytes = rng.choice((7, 20, 100)) * DATA_BYTES
        self.disk = MemoryFiles(latency_s=0.001, size_bytes=self.size_bytes)
        self.counts = rng.choice(((1, 2), (1, 1, 1, 8), (1, 4, 16, KEYS)))
        self.fault_share = rng.choice((0, 0.04))
        self.peaks, self.faulty = {}, set()

    def note_data(self):
        owner, log = self.owner, self.owner.log
        done = min(log.applied, owner.reported or log.applied)
        entries_bytes = sum(each.size_bytes for each in log._entries if each.position > done)
        self.peaks.setdefault(owner.series.last + 1, 0)
        for number, peak in self.peaks.items():
            self.peaks[number] = max(peak, log.table.memory_bytes + entries_bytes)
        if self.disk.failure or self.disk.size_bytes != self.size_bytes:
            self.faulty.update(owner.series.sizes)

    def check(self):
        self.note_data()
        numbers = sorted(self.disk.series(SERIES)._files)
        assert len(numbers) <= 2, "segments pile up"
        if numbers and numbers[0] not in self.faulty:
            allowed = allowed_bytes(self.peaks[numbers[0]], self.size_bytes)
            assert self.disk.used_bytes <= allowed, "the allowance is exceeded"
        if self.rng.random() < 0.1:
            self.tasks.start_soon(self.owner.check_power_cut, self.disk)

    async def fault(self, disk):
        if self.rng.getrandbits(1):
            disk.size_bytes = disk.used_bytes + self.rng.randrange(DATA_BYTES)
            await trio.sleep(self.rng.choice((0.02, 0.2)))
            disk.size_bytes = self.size_bytes
        else:
            end = disk.break_down(0, self.rng.choice((errno.EIO, errno.ENOSPC)))
            await trio.sleep(self.rng.choice((0.002, 0.02)))
            end()

    async def act(self):
        owner, rng, draw = self.owner, self.rng, self.rng.random()
        if not owner.log.origin or draw < 0.02:
            owner.copy(rows=all_rows())
        elif draw < 0.03:
            owner.commit([CLEAR])
        else:
            owner.commit(rewriting(rng, rng.choice(self.counts)), replaces=draw < 0.1)
        self.note_data()
        if rng.random() < self.fault_share:
            self.tasks.start_soon(self.fault, self.disk)
        if rng.random() < 0.9:
            await owner.saved()

    async def live(self, steps):
        """Start, act and lose power. Most lives are too short for a compaction."""
        series, warnings = await load(self.disk)
        assert not warnings
        self.owner = owner = Owner(series, self.rng, LIMITS)
        owner.term += 100
        before_each_access(series.files, self.check)
        async with trio.open_nursery() as self.tasks, owner.running():
            for _ in range(steps):
                await self.act()
            if self.rng.random() < 0.1:
                await trio.sleep(3 * CHECK_S)
                self.peaks = dict.fromkeys(self.peaks, 0)  # deleted rows count no longer
                self.faulty.clear()
                self.check()
        await owner.check_power_cut(self.disk)
        self.disk = self.disk.after_crash(self.rng)


@pytest.mark.parametrize(
    "seeds", [range(3), pytest.param(range(3, 100), marks=pytest.mark.nightly)]
)
@virtual(horizon_s=1e6)
async def test_any_commits_faults_and_power_cuts_keep_the_log_and_its_allowance(seeds):
    for run in map(Run, seeds):
        for _ in range(12):
            await run.live(run.rng.choice((2, 2, 5, 30)))


@pytest.mark.slow
@virtual(horizon_s=1e6)
async def test_entries_that_outrun_the_image_are_caught(monkeypatch):
    async def run_seeds():
        for run in map(Run, range(10)):
            await run.live(100)

    monkeypatch.setattr(LogRoom, "head_start", lambda *_: 10 * DATA_BYTES)
    with pytest.raises(ExceptionGroup) as caught:
        await run_seeds()
    assert caught.group_contains(AssertionError, match="the allowance is exceeded")


@pytest.mark.parametrize("count", [1, 5, 12, 20, KEYS])
@virtual()
async def test_commits_up_to_the_size_of_the_rows_need_three_times_the_rows(count):
    disk, used = MemoryFiles(latency_s=0.001, size_bytes=10 * DATA_BYTES), []
    async with owner_on(disk, LIMITS) as owner:
        owner.copy(rows=all_rows())
        await owner.saved()
        before_each_access(disk.series(SERIES), lambda: used.append(disk.used_bytes))
        for _ in range(4 * KEYS // count):
            owner.commit(rewriting(owner.rng, count))
            await owner.saved()
        assert (owner.series.last > 4, owner.lines) == (True, [])
        assert max(used) <= 3 * owner.log.table.memory_bytes


@virtual()
async def test_a_log_does_not_grow_if_the_power_fails_in_every_compaction():
    disk, rng = MemoryFiles(latency_s=0.001, size_bytes=20 * DATA_BYTES), random.Random(1)
    async with owner_on(disk, LIMITS) as owner:
        owner.copy(rows=all_rows())
        await owner.saved()
    for _ in range(20):
        async with owner_on(disk, LIMITS) as owner:
            sizes = owner.series.sizes
            while len(sizes) < 2 or sizes[max(sizes)] < 0.5 * DATA_BYTES:
                if owner.reported == owner.log.last:
                    owner.commit(rewriting(rng, 1))
                await trio.sleep(0.0005)
        assert owner.series.chain[0] == 2, "no compaction has ended"
        assert sizes[2] < 2 * owner.log.table.memory_bytes + disk.size_bytes // 100
        assert len(sizes) == 2
        disk = disk.after_crash(rng)


@virtual()
async def test_rows_that_take_two_fifths_of_the_disk_are_compacted_while_the_image_still_fits():
    disk = MemoryFiles(latency_s=0.001, size_bytes=int(2.6 * DATA_BYTES))
    async with owner_on(disk, LIMITS) as owner:
        owner.copy(rows=all_rows())
        for _ in range(3 * KEYS):
            await owner.saved()
            owner.commit(rewriting(owner.rng, 1))
        assert owner.lines == []
