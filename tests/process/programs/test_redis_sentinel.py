"""Clients that use the nodes as sentinels move on when their node freezes or dies."""

import asyncio
import subprocess
import sys
from functools import partial
from pathlib import Path
from subprocess import PIPE

import pytest
import redis
import trio
from redis.asyncio.sentinel import Sentinel as AsyncSentinel
from redis.sentinel import Sentinel

from cluster.launch import launch_cluster
from cluster.net.addresses import parse_address
from tests.process.kit.raw import UNHURRIED

pytestmark = pytest.mark.process

PROGRAMS = Path(__file__).parents[1] / "kit" / "sentinel_programs.py"
ATTEMPTS = 10
LOST = (redis.ConnectionError, redis.TimeoutError)
OPTIONS = {"socket_timeout": 1, "socket_connect_timeout": 1, "retry": None}


def node_of(client):
    """The node that answers a command; the one that is under way when a node fails is lost."""
    for _ in range(ATTEMPTS):
        try:
            return client.info("server")["hypercache_node"]
        except LOST:
            continue
    raise AssertionError("the client finds no node")


@pytest.mark.nightly
async def test_clients_move_to_the_next_node(tmp_path):
    options = (*UNHURRIED, "--resp", "127.0.0.1:0", "--resp-master", "web")
    async with launch_cluster(3, options=options, log_dir=tmp_path) as cluster:
        addresses = [parse_address(node.resp) for node in cluster.nodes]
        names = [node.id for node in cluster.nodes]
        run = trio.to_thread.run_sync

        async def ask_by_asyncio():
            sentinel = AsyncSentinel(addresses, **OPTIONS)
            async with sentinel.master_for("web") as other:
                node = (await other.info("server"))["hypercache_node"]
            for each in sentinel.sentinels:
                await each.aclose()
            return node

        sentinel = Sentinel(addresses, **OPTIONS)
        with sentinel.master_for("web") as client:
            assert await run(node_of, client) == names[0]
            name = await run(client.script_load, "return 7")
            cluster.nodes[0].pause()
            assert await run(node_of, client) == names[1]
            assert await run(asyncio.run, ask_by_asyncio()) == names[1]
            cluster.nodes[0].resume()
            await cluster.nodes[1].kill()
            assert await run(node_of, client) != names[1]
        with redis.Redis(*addresses[2]) as third:
            assert await run(third.evalsha, name, 0) == 7
        for each in sentinel.sentinels:
            each.close()


@pytest.mark.nightly
async def test_django_redis_and_celery_move_to_the_next_node(tmp_path):
    options = (*UNHURRIED, "--resp", "127.0.0.1:0")
    async with launch_cluster(3, options=options, log_dir=tmp_path) as cluster:
        first, second, _ = cluster.nodes
        command = [sys.executable, PROGRAMS, *(node.resp for node in cluster.nodes)]
        start = partial(subprocess.Popen, stdin=PIPE, stdout=PIPE, text=True, bufsize=1)
        with await trio.to_thread.run_sync(start, command) as programs:

            async def nodes_in_use(key):
                programs.stdin.write(f"{key}\n")
                return (await trio.to_thread.run_sync(programs.stdout.readline)).split()

            assert await nodes_in_use("well") == [first.id] * 2
            first.pause()
            assert await nodes_in_use("frozen") == [second.id] * 2
            first.resume()
            await second.kill()
            moved = await nodes_in_use("dead")
            assert len(moved) == 2
            assert second.id not in moved
