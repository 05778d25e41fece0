"""The size of a disk, which all its files share."""

import errno
import random

import pytest

from cluster.core.journal.disk_space import DiskSpace
from cluster.services.journal.files import Directory
from cluster.services.journal.memory_files import MemoryFiles


async def test_all_series_and_quarantined_files_share_a_simulated_disk():
    disk = MemoryFiles(size_bytes=100)
    log = disk.series("log")
    await disk.create(1, bytes(30))
    await disk.quarantine(1, "old")
    await log.create(1, bytes(50))
    assert await log.space() == DiskSpace(size_bytes=100, free_bytes=20)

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


async def test_a_directory_measures_its_file_system(tmp_path):
    directory = Directory(str(tmp_path / "data"))
    space = await directory.space()
    directory.close()
    assert 0 < space.free_bytes < space.size_bytes
