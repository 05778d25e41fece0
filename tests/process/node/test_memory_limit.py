"""Real nodes whose system gives them little memory."""

import resource
import sys

import pytest
import redis
import trio

from cluster.launch import launch_cluster
from cluster.net.addresses import parse_address
from tests.kit.waiting import until

pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(sys.platform != "linux", reason="only Linux limits all memory by ulimit"),
]

LIMITED = (
    "import resource, runpy; resource.setrlimit(resource.RLIMIT_DATA, (300 << 20, 900 << 20)); "
    "runpy.run_module('cluster.node', run_name='__main__')"
)
VALUE = bytes(200_000)


def fill(client, prefix):
    """Write until ten writes in a row are refused; returns the written keys and the error."""
    keys, refusals = [], []
    while len(refusals) < 10:
        assert len(keys) < 1500, "more than the limit"
        try:
            client.set(f"{prefix}{len(keys)}", VALUE)
        except redis.OutOfMemoryError as error:
            refusals.append(str(error))
        else:
            keys.append(f"{prefix}{len(keys)}")
            refusals.clear()
    return keys, refusals[-1]


def fill_and_free(address):
    with redis.Redis(*parse_address(address), socket_timeout=60) as client:
        keys, refusal = fill(client, "old")
        assert len(keys) > 250
        assert "is about to run out of memory" in refusal
        assert all(each in refusal for each in ("ulimit -d", "300 MiB"))
        assert client.exists(*keys) == len(keys), "nothing is evicted"
        assert client.get(keys[0]) == VALUE
        assert client.delete(*keys[:200]) == 200
        assert len(fill(client, "new")[0]) > 10


async def test_a_node_warns_and_refuses_writes_before_its_memory_runs_out():
    command, options = (sys.executable, "-c", LIMITED), ("--resp", "127.0.0.1:0")
    async with launch_cluster(1, command=command, options=options) as cluster:
        (node,) = cluster.nodes
        await trio.to_thread.run_sync(fill_and_free, node.resp)
        log = node.log_path.read_text()
        assert "there is no --memory-max" in log
        assert "memory is running out" in log
        assert await node.terminate() == 0


async def limit_to(node, size_mib):
    """Change the limit of a running node, and wait until it has seen that."""
    resource.prlimit(node.pid, resource.RLIMIT_DATA, (size_mib << 20, 900 << 20))
    line = f"ulimit -d is {size_mib} MiB now"
    await until(lambda: line in node.log_path.read_text())


async def test_a_full_node_takes_writes_again_when_its_limit_is_raised():
    command, options = (sys.executable, "-c", LIMITED), ("--resp", "127.0.0.1:0")
    async with launch_cluster(1, command=command, options=options) as cluster:
        (node,) = cluster.nodes
        with redis.Redis(*parse_address(node.resp), socket_timeout=60) as client:
            await trio.to_thread.run_sync(fill, client, "old")
            await limit_to(node, 400)
            keys, refusal = await trio.to_thread.run_sync(fill, client, "new")
        assert len(keys) > 150
        assert all(each in refusal for each in ("ulimit -d", "400 MiB"))


async def test_a_derived_limit_for_records_follows_the_container():
    """`maxmemory` is two thirds of what the limit has above 200 MiB.

    The limit begins at 300 MiB.
    """

    def write(prefix, count):
        for number in range(count):
            client.set(f"{prefix}{number}", VALUE)

    def memory_mib(name):
        return client.info("memory")[name] >> 20

    command = sys.executable, "-c", LIMITED
    options = "--resp", "127.0.0.1:0", "--eviction", "lfu"
    async with launch_cluster(1, command=command, options=options) as cluster:
        (node,) = cluster.nodes
        with redis.Redis(*parse_address(node.resp), socket_timeout=60) as client:
            assert memory_mib("maxmemory") == 66
            await limit_to(node, 500)
            await trio.to_thread.run_sync(write, "old", 600)
            assert (memory_mib("maxmemory"), client.dbsize()) == (200, 600)
            await limit_to(node, 350)
            await until(lambda: memory_mib("used_memory") < 100)
            await trio.to_thread.run_sync(write, "new", 100)
            assert memory_mib("maxmemory") == 100
            assert 400 < client.dbsize() < 525
