"""Compaction, limits, failures and quarantine of a log's files."""

import errno
import random
import shutil
from contextlib import closing

import msgpack
import pytest
import trio

from actors.testing import virtual
from cluster.core.log.changes import CLEAR
from cluster.services.journal.files import Directory
from cluster.services.journal.memory_files import MemoryFiles
from cluster.services.log_files import writer
from cluster.services.log_files.writer import CHECK_S, WriterLimits
from tests.kit.threads import refuse_a_thread
from tests.services.log_files.owner import EMPTY, SERIES, Owner, load, owner_on, state_of
from tests.services.log_files.segments import two_segments


async def restarted(disk):
    series, warnings = await load(disk.after_crash(random.Random(1)))
    assert not warnings
    return state_of(series.log)


def row(key, size):
    return msgpack.packb({key: bytes(size)})


ROWS = {b"%d" % number: bytes(1000) for number in range(60)}
LIMITS = WriterLimits(portion_bytes=2000)


@pytest.mark.parametrize("used_share", [0.01, 0.6, 0.95])
@pytest.mark.parametrize("torn", [b"", bytes(300), b"torn" * 200], ids=["clean", "zeros", "torn"])
@virtual()
async def test_a_start_continues_the_log(used_share, torn):
    disk = MemoryFiles(latency_s=0.0001)
    async with owner_on(disk, LIMITS) as owner:
        owner.copy(rows=ROWS)
        await owner.saved()
        await trio.sleep(1)
    await disk.series(SERIES).append(2, torn)
    disk.size_bytes = int(disk.used_bytes / used_share)
    async with owner_on(disk, LIMITS) as owner:
        owner.commit()
        await owner.saved()
        await trio.sleep(2 * CHECK_S)
        assert (owner.series.last, owner.lines) == (2, [])
        assert await restarted(disk) == state_of(owner.log)


@virtual()
async def test_a_start_continues_a_compaction_of_the_last_release_on_a_nearly_full_disk():
    (segments, state), disk = await two_segments(), MemoryFiles()
    for number, data in segments.items():
        await disk.series(SERIES).create(number, data)
    disk.size_bytes = disk.used_bytes + 200
    async with owner_on(disk) as owner:
        assert state_of(owner.log) == state
        owner.commit([row(b"key", 10)])
        await owner.saved()
        assert owner.series.chain == [1, 2]
        assert await restarted(disk) == state_of(owner.log)


@virtual()
async def test_commits_continue_while_compactions_fail(monkeypatch):
    async def append_only_to_the_log(number, content):
        if number > 2:
            raise OSError(errno.EDQUOT, "Disk quota exceeded")
        await MemoryFiles.append(files, number, content)

    disk = MemoryFiles(latency_s=0.0001, size_bytes=1_000_000)
    async with owner_on(disk, LIMITS) as owner:
        owner.copy(rows=ROWS)
        await owner.saved()
        monkeypatch.setattr(files := disk.series(SERIES), "append", append_only_to_the_log)
        for _ in range(100):
            owner.commit([row(b"key", 1000)])
            await trio.sleep(0.02)
            assert (owner.reported, owner.writer.failure) == (owner.log.last, "")
        assert [level for level, _ in owner.lines] == ["warning"] * 2
        assert await restarted(disk) == state_of(owner.log)
        monkeypatch.undo()
        await trio.sleep(CHECK_S)
        assert disk.used_bytes < 70_000


@virtual()
async def test_an_entry_that_did_not_fit_is_appended_although_no_image_fits():
    disk = MemoryFiles()
    async with owner_on(disk, LIMITS) as owner:
        owner.copy(rows=ROWS)
        await trio.sleep(1)
        used_bytes = disk.used_bytes
        disk.size_bytes = used_bytes + 40_000
        owner.commit([row(b"%d" % number, 1000) for number in range(45)])
        await trio.sleep(0.1)
        assert (owner.writer.failure, disk.used_bytes) == ("No space left on device", used_bytes)
        disk.size_bytes += 10_000
        await owner.saved()
        assert owner.series.last == 2
        assert await restarted(disk) == state_of(owner.log)


@pytest.mark.parametrize("disk_bytes", [66_000, 1 << 20])
@virtual()
async def test_deleted_rows_give_their_space_back_within_a_second(disk_bytes):
    disk = MemoryFiles()
    async with owner_on(disk, LIMITS) as owner:
        owner.copy(rows=ROWS)
        await trio.sleep(1)
        disk.size_bytes = disk_bytes
        owner.commit([CLEAR])
        owner.log.committed = owner.log.last.index
        owner.log.apply_some()
        await trio.sleep(1)
        assert disk.used_bytes < 1000
        assert owner.lines == []


@virtual()
async def test_a_copy_that_does_not_fit_is_not_begun_and_keeps_the_old_log():
    disk = MemoryFiles(size_bytes=50_000)
    async with owner_on(disk, LIMITS) as owner:
        before = state_of(owner.log)
        owner.copy(rows=ROWS)
        await trio.sleep(5)
        assert (owner.writer.failure, owner.series.last) == ("No space left on device", 1)
        assert await restarted(disk) == before
        disk.size_bytes = 80_000
        await owner.saved()


@virtual(horizon_s=1000)
async def test_small_commits_write_little_and_the_files_stay_bounded():
    disk, sizes = MemoryFiles(), []
    async with owner_on(disk, WriterLimits(segment_bytes=50_000)) as owner:
        for number in range(600):
            owner.commit([row(b"session %d" % (number % 50), 400)])
            await owner.saved()
            sizes.append(owner.series.size_bytes)
        written = owner.registry.find("hypercache_dist_journal_written_bytes_total").labels().value
        assert owner.series.last > 3
        assert max(sizes) < 3 * owner.log.table.memory_bytes + 50_000
        assert written / 600 < 1.6 * (400 + 50)


@virtual()
async def test_a_large_uncommitted_entry_is_not_compacted_again_and_again():
    async with owner_on(MemoryFiles()) as owner:
        owner.commit([row(b"%d" % number, 1000) for number in range(30)])
        await trio.sleep(3 * CHECK_S)
        assert owner.series.chain == [1]


@virtual()
async def test_a_hung_disk_has_a_bounded_queue_and_then_saves_an_image():
    disk = MemoryFiles()
    async with owner_on(disk) as owner:
        reported, end = owner.reported, disk.break_down(1000, 0)
        for _ in range(100):
            owner.commit([row(b"key", 100)])
            await trio.sleep(0.01)
        assert (owner.writer._tail, owner.writer._draft) == (None, None)
        assert owner.reported == reported
        end()
        await owner.saved()
        assert await restarted(disk) == state_of(owner.log)


@pytest.mark.parametrize(("elsewhere_bytes", "is_kept"), [(0, True), (90_000, False)])
@virtual()
async def test_the_logs_of_a_node_share_the_memory_for_a_slow_disk(elsewhere_bytes, is_kept):
    async with owner_on(MemoryFiles(latency_s=0.1), WriterLimits(queued_bytes=100_000)) as owner:
        owner.queued_elsewhere = elsewhere_bytes
        for _ in range(20):
            owner.commit([row(b"key", 2500)])
        assert (owner.writer.queued_bytes > 50_000) is is_kept
        await trio.sleep(5)
        assert owner.reported == owner.log.last


@virtual()
async def test_a_large_copy_is_saved_although_commits_arrive_in_bursts():
    limits = WriterLimits(portion_bytes=200, queued_bytes=6000)
    async with owner_on(MemoryFiles(latency_s=0.001), limits) as owner:
        owner.copy(rows={b"%d" % number: bytes(1000) for number in range(120)})
        for _ in range(20):
            for _ in range(4):
                owner.commit([row(b"key", 2500)])
            await trio.sleep(0.02)
        assert owner.reported == owner.log.last
        assert owner.series.chain == [2], "the image was begun again"


@virtual()
async def test_a_full_disk_gets_its_space_back_and_is_tried_with_pauses():
    disk = MemoryFiles()
    async with owner_on(disk) as owner:
        files = disk.series(SERIES)
        before, end = await files.sizes(), disk.break_down(0, errno.ENOSPC)
        owner.commit()
        await trio.sleep(10)
        assert (owner.writer.failure, await files.sizes()) == ("No space left on device", before)
        assert 4 < len(owner.lines) < 10
        assert "free space on the disk of n1" in owner.lines[0][1]
        end()
        await owner.saved()
        assert owner.lines[-1][0] == "info"
        assert await restarted(disk) == state_of(owner.log)


@virtual()
async def test_an_idle_log_is_saved_again_after_its_files_are_lost():
    disk = MemoryFiles()
    async with owner_on(disk) as owner:
        await trio.sleep(2 * CHECK_S)
        disk.lose()
        await trio.sleep(CHECK_S + 1)
        assert await restarted(disk) == state_of(owner.log)


@virtual()
async def test_only_a_log_of_another_origin_is_kept_and_a_deleted_one_is_gone():
    disk = MemoryFiles()
    async with owner_on(disk) as owner:
        for origin in None, 77:
            owner.copy(origin)
            await owner.saved()
        owner.delete()
        await trio.sleep(1)
        assert [*disk.series(SERIES).aside] == [(2, "old")]
        assert owner.series.state("n1").quarantined_bytes == await disk.quarantined_bytes()
        assert await restarted(disk) == EMPTY
    async with owner_on(disk) as owner:
        assert owner.series.chain == [3], "no name of a quarantined file is used again"


@pytest.mark.parametrize("granted", [0, 1], ids=["creating", "appending"])
async def test_the_log_is_saved_after_a_thread_could_not_start(tmp_path, monkeypatch, granted):
    monkeypatch.setattr(writer, "AGAIN", type(writer.AGAIN)(0.001, 0.001))
    with closing(Directory(str(tmp_path))) as directory:
        series, _ = await load(directory)
        refuse_a_thread(monkeypatch, granted)
        async with Owner(series, random.Random(1)).running() as owner:
            owner.copy(count=5)
            await owner.saved()
            await owner.writer.finish()
        series, warnings = await load(directory)
    assert "can't start new thread: raise the thread limit of n1" in owner.lines[0][1]
    assert (state_of(series.log), warnings) == (state_of(owner.log), [])


async def test_real_files_are_private_and_saved_again_in_a_new_directory(tmp_path, monkeypatch):
    monkeypatch.setattr(writer, "AGAIN", type(writer.AGAIN)(0.01, 0.01))
    path = tmp_path / "n1"
    with closing(Directory(str(path))) as directory:
        async with owner_on(directory) as owner:
            shutil.rmtree(path)
            owner.commit()
            await owner.writer.finish()
            assert owner.writer.failure == "the directory was deleted or moved"
            path.mkdir()
            await owner.saved()
            await owner.writer.finish()
        (file,) = path.glob("ordered-16-??????????")
        assert file.stat().st_mode & 0o777 == 0o600
        series, warnings = await load(directory)
    assert (state_of(series.log), warnings) == (state_of(owner.log), [])
