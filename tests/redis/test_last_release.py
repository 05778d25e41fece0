"""Nodes of this release and the last one share the logs of ordered databases."""

import random
from concurrent.futures import ThreadPoolExecutor

import pytest
import trio

from cluster.launch import launch_cluster
from tests.process.cluster.test_rolling_upgrade import (
    LAST_RELEASE,
    ROOT,
    install,
    lay_out,
    python_with,
    redis_at,
)
from tests.process.kit.raw import UNHURRIED
from tests.redis.applications.application import wait_for

pytestmark = [pytest.mark.process, pytest.mark.nightly]

SIZES = 256, 257, 512, 513, 100_000
"""Around the sizes from which the releases give a string a row of its own, and a large answer."""
PORT = "--resp", "127.0.0.1:0"
TASK = bytes(1000)
TASKS = 50
COLLECTIONS = 2
PROLONG = "redis.call('EXPIRE', KEYS[1], 600) return redis.call('GET', KEYS[1])" + " " * 2000


def use_scripts(first, second):
    """Each node creates a database, in which the other one repeats a script."""
    for database, (leader, other) in {17: (first, second), 18: (second, first)}.items():
        with redis_at(leader, database) as leading, redis_at(other, database) as own:
            leading.set("n", 0)
            script = own.register_script("return redis.call('incr', KEYS[1])")
            assert [script(["n"]) for _ in range(4)] == [1, 2, 3, 4]


def read_and_change(node, strings):
    """Check all strings in each way that reads beside a write, and then change them."""
    with redis_at(node, 16) as client:
        prolong = client.register_script(PROLONG)
        assert {*client.keys("s*")} == strings.keys()
        for key, value in strings.items():
            assert client.getex(key, ex=600) == value
            assert prolong([key]) == value
            assert client.pipeline().get(key).persist(key).execute() == [value, True]
            strings[key] = random.Random(value).randbytes(len(value))
            assert client.set(key, strings[key], get=True) == value
        assert client.dbsize() == len(strings) + COLLECTIONS


def work_under_load(node):
    """Leave a long tail with tasks and with keys that expire, and a patched bitmap."""

    def work(number):
        client.pipeline().rpush("tasks", TASK, TASK).set(number, "", ex=2).execute()
        assert client.lpop("tasks") == TASK

    with redis_at(node, 16) as client, ThreadPoolExecutor(8) as workers:
        client.set("bits", bytes(2000))
        client.pipeline().setbit("bits", 1, 1).append("bits", "end").execute()
        list(workers.map(work, range(TASKS)))


def take_all_work(node):
    with redis_at(node, 16) as client:
        assert client.lpop("tasks", 2 * TASKS) == [TASK] * TASKS
        assert client.getdel("bits") == b"@" + bytes(1999) + b"end"
        wait_for(lambda: client.dbsize() == len(SIZES) + COLLECTIONS)


def change_collections(node, elements, fields):
    """Check a list with gaps and a hash whose leaves are spliced, and then change both."""
    with redis_at(node, 16) as client:
        assert client.lrange("list", 0, -1) == elements
        assert client.lindex("list", 700) == (elements[700] if elements else None)
        assert client.hgetall("hash") == fields
        new = [b"%d" % (len(fields) + number) for number in range(200 if fields else 3000)]
        fields.update(zip(new, new, strict=True))
        client.hset("hash", mapping=dict(zip(new, new, strict=True)))
        elements += new
        client.rpush("list", *new)
        for at in (500, 500, len(elements) - 50):
            elements.insert(at, b"inserted %d" % len(elements))
            assert client.linsert("list", "before", elements[at + 1], elements[at]) == len(elements)
        assert client.lpop("list") == elements.pop(0)


def mixed_cluster(folder):
    """Start n1 with this release, and n2 and n3 with the last one."""
    lay_out(folder, LAST_RELEASE)
    install(ROOT, folder, "n1")
    command = (*python_with(folder / "{node}"), "-m", "cluster.node")
    disk = "--data-dir", str(folder / "{node}-data")
    options = *UNHURRIED, *PORT, *disk
    return launch_cluster(3, options=options, command=command, log_dir=folder / "logs")


async def upgrade(node, folder):
    await node.kill()
    install(ROOT, folder, node.id)
    await node.restart()


async def test_all_nodes_serve_a_database_while_they_are_killed_and_upgraded(tmp_path):
    strings = {b"s%d" % size: bytes(size) for size in SIZES}
    elements, fields = [], {}

    async def use_all_nodes():
        for node in cluster.nodes:
            await trio.to_thread.run_sync(change_collections, node, elements, fields)
            await trio.to_thread.run_sync(read_and_change, node, strings)

    async with mixed_cluster(tmp_path) as cluster:
        first, second, third = cluster.nodes
        with redis_at(first, 16) as client:
            client.mset(strings)
        await use_all_nodes()
        await trio.to_thread.run_sync(use_scripts, first, second)
        await upgrade(second, tmp_path)
        await use_all_nodes()
        await trio.to_thread.run_sync(work_under_load, first)

        await upgrade(third, tmp_path)
        await trio.to_thread.run_sync(take_all_work, second)
        await use_all_nodes()
    for node in cluster.nodes:
        assert "Traceback" not in node.log_path.read_text()
        assert " has sent " not in node.log_path.read_text(), "a message was not understood"
