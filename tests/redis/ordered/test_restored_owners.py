"""An owner whose commits a leader lacks keeps them for `restore`, and reports the loss."""

import random

import pytest
import trio

from actors.testing import virtual
from cluster.core.telemetry.history import total_of
from tests.cli.backups.test_backup import run
from tests.cli.backups.test_ordered import call
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.management.test_ordered_logs import decisions, finding
from tests.services.log_files.owner import SERIES

pytestmark = pytest.mark.slow

NAMES = "n1", "n2", "n3"
OPTIONS = {"data_dir": "disk"}
TASKS = range(100)


async def start(cluster, *names):
    for name in names:
        await cluster.start(name, seeds=NAMES, bootstrap_expect=3, **OPTIONS)


async def push_after_backup(cluster):
    """Commit the tasks on n1 and n2 only. Returns the disk that n1 had before."""
    await call(cluster, ["set", "setting", 1])
    await cluster.stop("n3")
    await call(cluster, ["set", "setting", 2])
    backup = cluster.copy_of_disk("n1")
    await call(cluster, ["rpush", "tasks", *TASKS])
    return backup


async def continue_without_n2(cluster, backup, commits=1):
    cluster.set_disk("n1", backup)
    await start(cluster, "n1", "n3")
    await trio.sleep(15)
    for number in range(commits):
        await call(cluster, ["set", "setting", number])


def reporters(cluster):
    return [name for name in NAMES if decisions(cluster, name, "may_have_lost_commits")]


async def assert_reported_and_restored(cluster, directory):
    await trio.sleep(15)
    await cluster.serving()
    assert await call(cluster, ["llen", "tasks"]) == [0]
    assert reporters(cluster) == ["n2"]
    assert total_of(cluster["n2"].node.registry, "possible_data_loss_until_timestamp_seconds")
    found = await finding(cluster)
    assert "may have lost commits" in found["headline"]
    assert "--data-dir of n2 with hypercache restore" in found["advice"]
    for (number, suffix), data in cluster.disks["n2"].series(SERIES).aside.items():
        (directory / f"{SERIES}-{number:010}.{suffix}").write_bytes(data)
    assert (await run(cluster, "restore", directory, "--skip-existing")).code == 0
    assert await call(cluster, ["llen", "tasks"], ["lindex", "tasks", -1]) == [100, b"99"]


@pytest.mark.parametrize("commits", [1, 40], ids=["short log", "longer log"])
@virtual()
async def test_an_owner_that_stopped_right_after_the_commit(commits, tmp_path):
    async with memory_cluster(3, **OPTIONS) as cluster:
        backup = await push_after_backup(cluster)
        await cluster.stop("n2")
        cluster.kill("n1")
        await continue_without_n2(cluster, backup, commits)
        await start(cluster, "n2")
        await assert_reported_and_restored(cluster, tmp_path)


@virtual()
async def test_an_owner_that_lost_power_and_has_missed_many_takeovers(tmp_path):
    async with memory_cluster(3, **OPTIONS) as cluster:
        backup = await push_after_backup(cluster)
        await trio.sleep(1)
        for name in ("n1", "n2"):
            cluster.kill(name)
        await continue_without_n2(cluster, backup)
        for name in ("n1", "n3") * 5:
            cluster[name].crash("ordered")
            await trio.sleep(8)
            await call(cluster, ["incr", "count"])
        await start(cluster, "n2")
        await assert_reported_and_restored(cluster, tmp_path)


@pytest.mark.parametrize("is_recreated", [False, True], ids=["older log", "new database"])
@virtual()
async def test_an_owner_that_keeps_running(is_recreated, tmp_path):
    async with memory_cluster(3, **OPTIONS) as cluster:
        await trio.sleep(2)
        unused = {name: cluster.copy_of_disk(name) for name in NAMES}
        backup = await push_after_backup(cluster)
        await trio.sleep(1)
        partition = cluster.network.faults.partition(["n2"], ["n1", "n3"])
        cluster.kill("n1")
        if is_recreated:
            cluster.set_disk("n3", unused["n3"])
        await continue_without_n2(cluster, unused["n1"] if is_recreated else backup)
        for each in partition:
            each.stop()
        await assert_reported_and_restored(cluster, tmp_path)


@pytest.mark.parametrize("seed", range(2))
@virtual()
async def test_power_cuts_during_commits_are_no_loss_even_if_an_owner_returns_late(seed):
    rng = random.Random(seed)

    async def write():
        while True:
            await call(cluster, ["incr", "count"])

    async with memory_cluster(3, seed=seed, **OPTIONS) as cluster:
        cluster.disk_latency_s = 0.005
        for late in NAMES:
            with trio.move_on_after(rng.uniform(0.2, 0.3)):
                await write()
            for name in NAMES:
                cluster.kill(name)
            await start(cluster, *(name for name in NAMES if name != late))
            await trio.sleep(10)
            await start(cluster, late)
            await cluster.serving()
            assert not reporters(cluster)
            assert not any(cluster.disks[name].series(SERIES).aside for name in NAMES)
