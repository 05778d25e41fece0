"""A sync that has failed is not believed later, by the same process or by the next one."""

import errno
import os
import random
import select
import stat
from contextlib import closing, suppress

import pytest
import trio

from actors.testing import virtual
from cluster.errors import ClusterError, ConfigError
from cluster.services.journal.appender import FileAppender
from cluster.services.journal.files import Directory
from tests.cluster.kit.memory_cluster import empty_cluster
from tests.services.journal.test_loading import example, load, records
from tests.services.log_files import owner as logs


class Medium:
    """What reaches the disk below a real directory.

    As on Linux, a failed sync marks the changed bytes or names as clean. They stay readable until
    the power is cut, and later syncs succeed without writing them.
    """

    def __init__(self, path, monkeypatch):
        self.path = path
        self.syncs = 0
        self.failing = ()
        """The numbers of the syncs that fail."""
        self.kills = False
        """Whether the process dies at a failure, before it can clean up."""
        self.is_dead = False
        self._bytes, self._dirty, self._names, self._clean_names = {}, {}, {}, {}
        self._opened = {}
        self._write, self._pwrite = os.write, os.pwrite
        monkeypatch.setattr(os, "pwrite", self.write_synced)
        monkeypatch.setattr(os, "write", self.write)
        monkeypatch.setattr(os, "fsync", self.fsync)
        monkeypatch.delattr("fcntl.F_FULLFSYNC", raising=False)
        monkeypatch.setattr(Directory, "_in_thread", lambda _, work: self.access(work))

    async def access(self, work):
        await trio.lowlevel.checkpoint()
        if self.is_dead:
            raise OSError(errno.EIO, "the process is dead")
        return work()

    def _list(self):
        # Open files keep their inode numbers from being used again.
        for each in self.path.glob("[jo]*"):
            if (inode := each.stat().st_ino) not in self._opened:
                self._opened[inode] = os.open(each, os.O_RDONLY)
        return {each.name: each.stat().st_ino for each in self.path.glob("*-" + "[0-9]" * 10)}

    def write(self, descriptor, data):
        found, size = os.fstat(descriptor), self._write(descriptor, data)
        if stat.S_ISREG(found.st_mode):
            start = os.lseek(descriptor, 0, os.SEEK_CUR) - size
            self._dirty.setdefault(found.st_ino, []).append((start, bytes(data[:size])))
        return size

    def write_synced(self, descriptor, data, at):
        if self.is_dead:
            raise OSError(errno.EIO, "the process is dead")
        size = self._pwrite(descriptor, data, at)
        self.fsync(descriptor, only=[(at, data[:size])])
        return size

    def fsync(self, descriptor, only=()):
        self.syncs += 1
        found, names = os.fstat(descriptor), self._list()
        dirty, changed = only or self._dirty.pop(found.st_ino, ()), {}
        if stat.S_ISDIR(found.st_mode):
            before, self._clean_names = self._clean_names, names
            changed = {x: names.get(x) for x in before | names if before.get(x) != names.get(x)}
        if self.syncs in self.failing:
            self.is_dead = self.kills
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        self._names |= changed
        saved = self._bytes.setdefault(found.st_ino, bytearray())
        for start, data in dirty:
            saved[:] = saved.ljust(start, b"\0")
            saved[start : start + len(data)] = data
        del saved[found.st_size :]

    def cut_power(self):
        for each in self.path.glob("[jo]*"):
            each.unlink()
        for name, inode in self._names.items():
            if inode is not None:
                (self.path / name).write_bytes(self._bytes.get(inode, b""))

    def close(self):
        for each in self._opened.values():
            os.close(each)


class BlockingAppender(FileAppender):
    """Waits for its thread, so that no virtual time passes meanwhile."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._start_thread()

    def begin(self, append):
        super().begin(append)
        ends = select.poll()
        ends.register(self._ends, select.POLLIN)
        ends.poll()


class LastingDirectory(Directory):
    """A directory for a simulated node. A crash of the node leaves the page cache as it is."""

    crashes = size_bytes = 0

    def appender(self):
        return BlockingAppender(self._open_segment, self._note_took)

    def after_crash(self, _rng):
        return self


async def run_lives(medium, directory):
    """Write in several lives of a single node, cut the power, and read what was acknowledged."""
    acknowledged = {}
    async with empty_cluster() as cluster:
        cluster.disks["n1"] = directory

        async def start():
            medium.is_dead = False
            await cluster.start("n1", data_dir="disk", bootstrap_expect=1)
            with trio.move_on_after(20):
                await cluster["n1"].node.serving.wait()

        for life in range(4):
            try:
                await start()
            except OSError:  # the node exits, and is started again
                cluster.network.kill("n1")
                continue
            with suppress(ClusterError):
                async with cluster.client(timeout=5) as cache:
                    for key in (f"first:{life}", f"second:{life}"):
                        await cache.set(key, life)
                        acknowledged[key] = life
            medium.is_dead = True
            cluster.kill("n1")
            await trio.sleep(1)
        medium.cut_power()
        medium.failing = ()
        await start()
        assert cluster["n1"].node.journal.found.is_whole
        async with cluster.client(timeout=30) as cache:
            assert await cache.get_many(list(acknowledged)) == acknowledged
        assert len(acknowledged) >= 4
        medium.is_dead = True


@pytest.mark.slow
@pytest.mark.parametrize("kills", [False, True])
@pytest.mark.parametrize("failing", range(1, 12))
@virtual(horizon_s=300)
async def test_acknowledged_writes_survive_any_failed_sync(tmp_path, monkeypatch, failing, kills):
    directory, medium = LastingDirectory(str(tmp_path)), Medium(tmp_path, monkeypatch)
    medium.failing, medium.kills = {failing}, kills
    with closing(directory), closing(medium):
        await run_lives(medium, directory)
    assert medium.syncs > failing


@pytest.mark.slow
@pytest.mark.parametrize("kills", [False, True])
@virtual(horizon_s=3000)
async def test_reported_log_entries_survive_any_failed_sync(tmp_path, kills):
    for failing in range(1, 19):
        path, rng = tmp_path / str(failing), random.Random(failing)
        with (
            closing(LastingDirectory(str(path))) as directory,
            pytest.MonkeyPatch.context() as patch,
            closing(Medium(path, patch)) as medium,
        ):
            medium.failing, medium.kills = {failing}, kills
            states = [logs.EMPTY]
            for _ in range(4):
                medium.is_dead = False
                try:
                    series, _ = await logs.load(directory)
                except OSError:  # the node exits, and is started again
                    continue
                assert logs.state_of(series.log) in states
                async with logs.Owner(series, rng).running() as owner:
                    for _ in range(2):
                        owner.commit() if owner.log.origin else owner.copy(count=5)
                        await trio.sleep(1)
                states = owner.states
            medium.cut_power()
            medium.is_dead, medium.failing = False, ()
            series, warnings = await logs.load(directory)
            assert (logs.state_of(series.log) in states, warnings) == (True, [])
            assert medium.syncs > failing
            assert series.log.last.index > 5


def test_a_new_directory_is_created_again_if_its_sync_has_failed(tmp_path, monkeypatch):
    medium = Medium(tmp_path, monkeypatch)
    medium.failing = {1}
    with pytest.raises(ConfigError, match="Input/output error"):
        Directory(str(tmp_path / "new" / "n1"))
    Directory(str(tmp_path / "new" / "n1")).close()
    assert medium.syncs == 3


async def test_a_segment_that_may_not_be_written_is_loaded_and_replaced(tmp_path, monkeypatch):
    first, _ = example()
    segment = tmp_path / "journal-0000000001"
    segment.write_bytes(first)
    before = segment.stat()
    monkeypatch.setattr(os, "access", lambda *_: False)  # the tests may run as root
    directory = Directory(str(tmp_path))
    journal, _ = await load(directory)
    directory.close()
    assert records(journal).keys() == {b"a", b"b", b"c"}
    assert segment.read_bytes() == first
    assert not os.path.samestat(before, segment.stat())


@pytest.mark.slow
@virtual(horizon_s=100)
async def test_a_node_starts_if_rewriting_needs_space_that_the_disk_lacks():
    """A copy-on-write file system needs space even to overwrite bytes."""
    async with empty_cluster() as cluster:
        await cluster.found(1, data_dir="disk")
        async with cluster.client() as cache:
            await cache.set("key", "value")
        await cluster.stop("n1")
        disk, is_full = cluster.disks["n1"], True
        segments, rewrite = await disk.sizes(), disk.rewrite

        async def rewrite_unless_full(number, start):
            if is_full:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            await rewrite(number, start)

        disk.rewrite = rewrite_unless_full
        await cluster.start("n1", data_dir="disk")
        await trio.sleep(5)
        assert await disk.sizes() == segments, "no segment declares the tail durable"
        is_full = False
        await trio.sleep(3)
        async with cluster.client(timeout=10) as cache:
            await cache.set("later", "value")
            assert await cache.get("key") == "value"
