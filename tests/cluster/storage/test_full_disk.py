"""A full disk is like full memory: new data is refused early, and everything else keeps working."""

import errno
import os
from contextlib import asynccontextmanager

import pytest
import trio

from actors.testing import virtual
from chaos.clients.redis.link import ErrorReply
from cluster.errors import StoreFull
from tests.redis.port.ordered.kit import ask, ordered
from tests.redis.port.ports import say

pytestmark = pytest.mark.slow

MIB = 1 << 20
JOB = "j" * 20_000
OPTIONS = {"data_dir": "disk", "virtual_nodes": 256}


@asynccontextmanager
async def with_disks(*sizes, **options):
    """Yield a cluster whose disks have these sizes, a connection to database 16, and a client."""
    async with ordered(len(sizes), **OPTIONS, **options) as (cluster, connect):
        for name, size_bytes in zip(cluster.names, sizes, strict=True):
            cluster.limit_disk(name, size_bytes)
        await trio.sleep(3)
        async with cluster.client() as cache:
            yield cluster, connect, cache


async def push_until_refused(link, most=200):
    for count in range(most):
        if isinstance(answer := await ask(link, "RPUSH", "jobs", JOB), ErrorReply):
            return count, answer.text
    return most, ""


async def set_until_refused(write, most=200):
    for count in range(most):
        try:
            await write(f"key-{count}", JOB)
        except StoreFull as error:
            return count, str(error)
    return most, ""


async def disk_of(cluster, name):
    return (await cluster.ask(name, "status"))["disk"]


def failures(cluster):
    return sum(cluster[x].counter("hypercache_dist_journal_failures_total") for x in cluster.names)


def fill_to_the_last_byte(cluster, name):
    disk = cluster.disks[name]
    disk.aside[0, "foreign"] = bytes(disk.size_bytes - disk.used_bytes - disk.reserve_bytes)
    return disk.aside.clear


async def restart(cluster, name, **options):
    await cluster.stop(name)
    await cluster.start(name, seeds=cluster.names, resp="0.0.0.0:6379", **OPTIONS, **options)
    await cluster.serving()


@pytest.mark.parametrize(("nodes", "options"), [(1, {}), (3, {"memory_max_bytes": 64 * MIB})])
@virtual(horizon_s=100)
async def test_a_backlog_is_refused_early_and_drains_after_a_restart(nodes, options):
    async with with_disks(*[2 * MIB] * nodes, **options) as (cluster, connect, cache):
        count, error = await push_until_refused(await connect("n1"))
        assert 0.28 < count * len(JOB) / (2 * MIB) < 1 / 3
        assert error.startswith("OOM node n")
        assert "disk" in error
        await trio.sleep(1)
        disk = await disk_of(cluster, "n1")
        assert disk["is_full"]
        assert disk["free_bytes"] < disk["usable_bytes"] < disk["needed_bytes"]
        assert await cache.incr("counter") == 1
        assert await cache.add("lock", "holder", ttl=60)
        await cache.set("cached", JOB)

        await restart(cluster, "n1", **options)
        link = await connect("n1", 16)
        assert await ask(link, "HSET", "unacked", "tag", "task") == 1
        assert [await say(link, "LPOP jobs") for _ in range(count)] == [JOB] * count
        assert (await push_until_refused(link))[0] >= count - 2
        assert not failures(cluster)


@virtual(horizon_s=100)
async def test_one_command_cannot_overfill_the_disk():
    async with with_disks(2 * MIB) as (cluster, connect, _):
        link = await connect("n1")
        assert "disk" in (await say(link, "SETRANGE large 900000 x")).text
        assert await say(link, "SETRANGE large 400000 x") == 400_001
        assert not failures(cluster)


@pytest.mark.parametrize("small", ["n1", "n3"])
@virtual(horizon_s=100)
async def test_the_smallest_disk_of_three_limits_nothing_and_recovers(small):
    sizes = {"n1": 4 * MIB, "n2": 16 * MIB, "n3": 4 * MIB} | {small: MIB // 2}
    async with with_disks(*sizes.values(), memory_max_bytes=64 * MIB) as (cluster, connect, cache):
        await cache.set("cached", 1)
        link = await connect("n1")
        count, error = await push_until_refused(link)
        assert count * len(JOB) > 1.2 * MIB
        assert error.startswith(f"OOM node {'n1' if small == 'n3' else 'n3'} ")
        await trio.sleep(3)
        assert (await disk_of(cluster, small))["failure"]
        async with cluster.only(small) as at_small:
            assert await at_small.incr("counter") == 1
            assert await at_small.get("cached") == 1
        assert await say(link, "FLUSHDB") == "OK"
        await trio.sleep(10)
        disk = await disk_of(cluster, small)
        assert (disk["failure"], disk["is_full"]) == ("", False)


@virtual(horizon_s=100)
async def test_a_small_disk_limits_the_queue_while_it_is_needed_for_a_majority():
    async with with_disks(16 * MIB, 16 * MIB, MIB) as (cluster, connect, _):
        link = await connect("n1")
        assert await say(link, "INCR n") == 1
        cluster.kill("n2")
        await trio.sleep(5)
        count, error = await push_until_refused(link)
        assert error.startswith("OOM node n3 ")
        assert await say(link, "LLEN jobs") == count


@pytest.mark.parametrize("nodes", [1, 3])
@virtual(horizon_s=100)
async def test_records_are_refused_early_and_deletes_make_room(nodes):
    async with with_disks(*[2 * MIB] * nodes) as (cluster, _, cache):
        count, error = await set_until_refused(cache.set)
        assert 0.34 < count * len(JOB) / (2 * MIB) < 0.4
        assert "disk" in error
        for number in range(3 * count):
            await cache.set(f"key-{number % count}", JOB)
        await cache.delete_many([f"key-{number}" for number in range(count)])
        assert (await set_until_refused(cache.set))[0] >= count - 1
        assert not failures(cluster)


@virtual(horizon_s=100)
async def test_cached_values_give_way_to_new_ones_and_to_a_queue_but_state_is_refused():
    async with with_disks(2 * MIB, memory_max_bytes=1024 * MIB) as (cluster, connect, cache):
        assert await set_until_refused(cache.set) == (200, "")
        link = await connect("n1")
        assert (await push_until_refused(link))[0] * len(JOB) > 0.25 * 2 * MIB
        assert await say(link, "FLUSHDB") == "OK"
        count, error = await set_until_refused(lambda key, value: cache.add(f"state-{key}", value))
        assert count > 20
        assert "disk" in error
        assert (await cluster.ask("n1", "status"))["memory_max"] == 1024 * MIB
        assert not failures(cluster)


@pytest.mark.parametrize("options", [{}, {"memory_max_bytes": 64 * MIB}])
@virtual(horizon_s=100)
async def test_the_reserve_serves_deletes_when_something_else_has_filled_the_disk(options):
    async with with_disks(4 * MIB, **options) as (cluster, connect, cache):
        link = await connect("n1")
        await push_until_refused(link, most=20)
        await set_until_refused(cache.set, most=20)
        remove = fill_to_the_last_byte(cluster, "n1")
        await trio.sleep(2)
        assert "disk" in (await push_until_refused(link, most=1))[1]
        assert "disk" in (await set_until_refused(cache.set, most=1))[1], "not even an overwrite"

        await restart(cluster, "n1", **options)
        link = await connect("n1")
        assert await say(link, "LPOP jobs") == JOB
        await cache.delete("key-0")
        assert await cache.get("key-1") == JOB
        assert await say(link, "FLUSHDB") == "OK"
        assert not failures(cluster)
        remove()
        await trio.sleep(2)
        assert cluster.disks["n1"].reserve_bytes
        assert await push_until_refused(link, most=20) == (20, "")
        assert await set_until_refused(cache.set, most=20) == (20, "")


@pytest.mark.parametrize("was_used", [False, True])
@pytest.mark.parametrize("failure", [errno.EIO, errno.EROFS])
@virtual(horizon_s=100)
async def test_all_commands_fail_promptly_while_the_only_disk_is_failing(failure, was_used):
    async with ordered(1, **OPTIONS) as (cluster, connect):
        link = await connect("n1")
        if was_used:
            assert await say(link, "SET key old") == "OK"
        repair = cluster.break_disk("n1", delay_s=0, failure=failure)
        for command, limit_s in ("SET key new", 3), ("SET other 1", 0.1), ("GET key", 0.1):
            with trio.fail_after(limit_s):
                answer = await say(await connect("n1"), command)
            assert f"its disk is failing ({os.strerror(failure)})" in answer.text
        repair()
        await trio.sleep(3)
        assert await say(link, "INCR count") == 1


@virtual(horizon_s=100)
async def test_with_an_interval_one_disk_with_room_is_enough_for_records():
    async with with_disks(*[4 * MIB] * 3, fsync_interval_s=1.0) as (cluster, _, cache):
        for name in "n1", "n2":
            fill_to_the_last_byte(cluster, name)
        await trio.sleep(3)
        assert await set_until_refused(cache.set, most=3) == (3, "")
        fill_to_the_last_byte(cluster, "n3")
        await trio.sleep(3)
        assert "disk" in (await set_until_refused(cache.set, most=1))[1]
