"""The size of a disk, which all its files share."""

import errno
import os
import random
import shutil
import zlib
from types import SimpleNamespace

import pytest

from cluster.core.journal.disk_space import DiskSpace, UsableSpace
from cluster.services.journal.files import Directory
from cluster.services.journal.memory_files import MemoryFiles


async def test_all_series_and_quarantined_files_share_a_simulated_disk():
    disk = MemoryFiles(size_bytes=100)
    log = disk.series("log")
    await disk.create(1, bytes(30))
    await disk.quarantine(1, "old")
    await log.create(1, bytes(50))
    assert await log.space() == DiskSpace(size_bytes=100, free_bytes=20, own_bytes=50)

    with pytest.raises(OSError, match="No space") as caught:
        await log.append(1, bytes(21))
    assert caught.value.errno == errno.ENOSPC
    assert await log.sizes() == [(1, 70)]
    with pytest.raises(OSError, match="No space"):
        await disk.create(2, b"x")

    await log.truncate(1, 50)
    await disk.create(2, bytes(20))
    assert disk.used_bytes == 100
    assert disk.after_crash(random.Random(1)).size_bytes == 100


async def test_a_simulated_disk_gets_back_the_room_of_replaced_deleted_and_lost_files():
    disk = MemoryFiles()
    log = disk.series("log")
    for number, size_bytes in ((1, 5), (1, 10), (2, 20), (3, 40)):
        await log.create(number, bytes(size_bytes))
    await log.truncate(1, 15)
    await log.delete(2)
    await log.quarantine(3, "old")
    assert (disk.used_bytes, disk.after_crash(random.Random(1)).used_bytes) == (50, 50)
    disk.lose()
    assert disk.used_bytes == 40


async def test_a_directory_measures_its_file_system(tmp_path):
    directory = Directory(str(tmp_path / "data"))
    space = await directory.space()
    directory.close()
    assert 0 < space.free_bytes < space.size_bytes


async def test_the_reserve_takes_real_blocks_and_is_no_segment(tmp_path):
    directory = Directory(str(tmp_path))
    await directory.create(1, bytes(10))
    await directory.set_reserve(1 << 20)
    space, file = await directory.space(), (tmp_path / "journal.reserve").stat()
    assert (space.own_bytes, space.reserve_bytes) == (10, 1 << 20)
    assert file.st_blocks * 512 >= 1 << 20
    assert await directory.last_numbers() == {"journal": 1}
    await directory.set_reserve(0)
    assert (await directory.space()).reserve_bytes == 0
    directory.close()


def test_the_reserve_is_taken_back_only_if_a_compaction_would_fit():
    def wanted(free_bytes, reserve_bytes, has_run_out=False):
        space = DiskSpace(3200, free_bytes, own_bytes=1000, reserve_bytes=reserve_bytes)
        return space.wanted_reserve(has_run_out=has_run_out)

    assert [wanted(25, 100), wanted(24, 100), wanted(2000, 100, has_run_out=True)] == [100, 0, 0]
    assert [wanted(699, 0), wanted(700, 0)] == [0, 100]


def test_usable_space_follows_other_files_at_once_but_not_a_late_release_of_its_own():
    usable = UsableSpace()
    assert usable.after(DiskSpace(10_000, 1000, 3000, 100)) == 4000
    assert usable.after(DiskSpace(10_000, 1000, 1000, 100)) == 4000
    assert usable.after(DiskSpace(10_000, 3000, 1000, 100)) == 4000
    assert usable.after(DiskSpace(10_000, 500, 1000, 100)) == 3500
    assert usable.after(DiskSpace(10_000, 100, 1000, 0)) == 0


async def test_a_file_system_that_reports_no_size_limits_nothing(tmp_path, monkeypatch):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(total=0, free=0))
    directory = Directory(str(tmp_path))
    await directory.set_reserve((await directory.space()).wanted_reserve(has_run_out=False))
    assert UsableSpace().after(await directory.space()) > 1 << 50
    directory.close()


async def test_the_reserve_needs_no_preallocation_and_cannot_be_compressed(tmp_path, monkeypatch):
    def refuse(*_):
        raise OSError(errno.EOPNOTSUPP, "Operation not supported")

    monkeypatch.setattr(os, "posix_fallocate", refuse, raising=False)
    directory = Directory(str(tmp_path))
    await directory.set_reserve(1 << 16)
    directory.close()
    assert len(zlib.compress((tmp_path / "journal.reserve").read_bytes())) >= 1 << 16


async def test_a_measurement_does_not_adopt_a_new_directory(tmp_path):
    """A node that stops would otherwise save the deleted data there."""
    path = tmp_path / "data"
    directory = Directory(str(path))
    path.rename(tmp_path / "removed")
    path.mkdir()
    await directory.space()
    with pytest.raises(OSError, match="directory"):
        await directory.set_reserve(100)
    directory.close()
    assert [*path.iterdir()] == []
