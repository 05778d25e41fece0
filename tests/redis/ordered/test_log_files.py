"""Nodes with disks keep their ordered databases, and report on their files."""

import errno
from contextlib import closing

import pytest
import trio

from actors.testing import virtual
from cluster.services.journal import journal
from cluster.services.journal.files import Directory
from cluster.services.journal.memory_files import MemoryFiles
from cluster.services.log_files.writer import CHECK_S
from tests.cli.backups.test_ordered import call
from tests.cluster.kit.memory_cluster import ALL, empty_cluster, memory_cluster
from tests.cluster.storage.test_disk import NAMES, running, start
from tests.cluster.storage.test_disk_dangers import PURGED_S
from tests.services.log_files.owner import SERIES, before_each_access

pytestmark = pytest.mark.slow


@virtual()
async def test_acknowledged_commits_survive_power_cuts_of_all_nodes():
    async with empty_cluster() as cluster:
        cluster.disk_latency_s = 0.005
        for life in range(3):
            await start(cluster)
            for count in range(1, 6):
                assert await call(cluster, ["incr", "count"]) == [5 * life + count]
            for name in NAMES:
                cluster.kill(name)


@virtual()
async def test_a_damaged_log_is_quarantined_and_refilled():
    async with running() as cluster:
        await call(cluster, ["set", "key", "value"])
        await trio.sleep(1)
        await cluster.stop("n2")
        files = cluster.disks["n2"].series(SERIES)
        ((number, _),) = await files.sizes()
        files.damage(number, (await files.read(number)).index(b"value"))
        await start(cluster, "n2")
        await trio.sleep(2)
        assert cluster.logged("the log of database ordered 0", "is damaged")
        assert [*files.aside] == [(number, "damaged")]
        assert cluster["n2"].node.logs[16].log.last == cluster["n1"].node.logs[16].log.last


@virtual(horizon_s=1000)
async def test_an_outdated_journal_takes_the_logs_into_quarantine():
    async with memory_cluster(3, data_dir="disk", boots_max=3) as cluster:
        await call(cluster, ["set", "key", "old"])
        await trio.sleep(1)
        copy = cluster.copy_of_disk("n3")
        await call(cluster, ["set", "key", "new"])
        async with cluster.client() as cache:
            await cache.set_many(dict.fromkeys(map(str, range(100)), 1), ttl=1, consistency=ALL)
        await trio.sleep(PURGED_S)
        cluster.kill("n3")
        cluster.set_disk("n3", copy)
        await cluster.start("n3", seeds=cluster.names, data_dir="disk")
        await trio.sleep(3)
        await cluster.serving("n3")
        assert {suffix for _, suffix in copy.series(SERIES).aside} == {"old"}
        assert await call(cluster, ["get", "key"], node="n3") == [b"new"]


@virtual()
async def test_the_status_and_the_exit_include_the_logs():
    async def refuse(*_):
        raise OSError(errno.ENOENT, "No such file or directory")

    async with memory_cluster(1, data_dir="disk") as cluster:
        await call(cluster, ["set", "key", bytes(100_000)])
        await trio.sleep(CHECK_S)
        async with cluster.client() as cache:
            assert (await cache.control("status"))["disk"]["bytes"] > 100_000
            files = cluster.disks["n1"].series(SERIES)
            files.create = refuse
            await files.delete(1)
            await trio.sleep(5)
            assert (await cache.control("status"))["disk"]["failure"]
        life = await cluster.stop("n1")
        assert "the log of database ordered 0 is missing" in life.node.unsaved


@virtual()
async def test_the_history_of_an_earlier_release_is_deleted_after_a_while(monkeypatch):
    async def note(_):
        deleted_at.append(trio.current_time() - began)

    began, deleted_at = trio.current_time(), []
    monkeypatch.setattr(journal, "HISTORY_S", 5.0)
    monkeypatch.setattr(MemoryFiles, "delete_history", note)
    async with memory_cluster(1, data_dir="disk"):
        await trio.sleep(10)
    (age_s,) = deleted_at
    assert 5 <= age_s < 9


async def test_a_directory_deletes_only_its_history(tmp_path):
    kept = {"journal-0000000002", "journal-0000000001.damaged", "notes.history", "lock"}
    for name in (*kept, "journal-0000000001.history"):
        (tmp_path / name).touch()
    with closing(Directory(str(tmp_path))) as directory:
        await directory.delete_history()
    assert {each.name for each in tmp_path.iterdir()} == kept


@virtual()
async def test_idle_owners_give_back_the_disk_space_of_deleted_rows():
    async with running() as cluster:
        for number in range(8):
            await call(cluster, ["set", f"key{number}", "x" * 800_000])
        await trio.sleep(5)
        await call(cluster, ["flushdb"])
        await trio.sleep(10)
        for name in NAMES:
            assert (
                sum(size for _, size in await cluster.disks[name].series(SERIES).sizes()) < 10_000
            )


@virtual()
async def test_large_commits_take_three_times_the_rows_at_every_owner():
    used = []
    async with running() as cluster:
        for name in NAMES:
            cluster.limit_disk(name, 40_000_000)
            files = cluster.disks[name].series(SERIES)
            before_each_access(files, lambda files=files: used.append(files.used_bytes))
        for number in range(12):
            keys = "cd" if number % 2 else "ab"
            await call(cluster, *(["set", key, f"{number:02}" * 400_000] for key in keys))
        await trio.sleep(1)
        assert 2 < max(used) / (4 * 800_000) < 3.1
