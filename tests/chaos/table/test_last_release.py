"""The row of the table that one process cannot simulate: n3 runs the last release.

Purges take minutes of real time, so one cluster goes through the second events in turn. A busy
machine may delay any call. So calls are repeated until they succeed, and only results are judged.
"""

import sys
from contextlib import asynccontextmanager, suppress
from itertools import count

import pytest
import redis
import trio

from chaos.table.cells import OPTIONS
from chaos.table.play import PURGED_S
from cluster.client import connect
from cluster.client.control.link import ask_node
from cluster.errors import ClusterError
from cluster.launch import launch_cluster
from tests.process.cluster.test_rolling_restart import drain
from tests.process.cluster.test_rolling_upgrade import LAST_RELEASE, install
from tests.process.kit.mixed_releases import ROOT, lay_out
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = [pytest.mark.process, pytest.mark.nightly]

MARKER_BYTES = OPTIONS["tombstone_max_bytes"]
SIZES = ("--memory-max", "32MiB", "--tombstone-bytes-max", f"{MARKER_BYTES}B")
DELETED_KEYS = 600


async def repeated(call, *arguments):
    with trio.fail_after(PATIENCE_S):
        while True:
            with suppress(ClusterError, redis.ConnectionError, redis.exceptions.ClusterError):
                return await call(*arguments)
            await trio.sleep(0.5)


class Users:
    """A client that lives long, new ones, and all that they have stored."""

    def __init__(self, cluster, cache):
        self.cluster = cluster
        self.cache = cache
        self.kept = {}
        self.deleted = []
        self.tokens = []
        self.tasks = []
        self._numbers = count()

    async def are_served(self, level="QUORUM"):
        await repeated(self._use, self.cache, level)
        await repeated(self._use_as_new_client, level)
        await repeated(trio.to_thread.run_sync, self._use_queue)

    async def _use_as_new_client(self, level):
        async with connect(*self.cluster.addresses, timeout=5) as cache:
            await self._use(cache, level)

    async def _use(self, cache, level):
        number = next(self._numbers)
        assert await cache.get_many([*self.kept, *self.deleted], consistency=level) == self.kept
        await cache.set_many({f"session-{number}": number, f"cart-{number}": number})
        self.kept[f"session-{number}"] = number
        await cache.delete(f"cart-{number}")
        self.deleted.append(f"cart-{number}")
        assert await cache.get_or_load(f"result-{number}", self._load, 600) == "result"
        assert await cache.exists(f"result-{number}")
        async with cache.lock("report", 10) as lock:
            assert all(lock.token > each for each in self.tokens)
            self.tokens.append(lock.token)

    async def _load(self):
        return "result"

    def _use_queue(self):
        """Replace the tasks in the queue by one more, so that a repeated call does no harm."""
        node = next(each for each in self.cluster.nodes if each.running)
        tasks = [*self.tasks, b"%d" % len(self.tasks)]
        with redis.Redis.from_url(f"redis://{node.resp}/16", socket_timeout=PATIENCE_S) as client:
            assert client.lrange("queue", 0, -1) in (self.tasks, tasks)
            client.pipeline().delete("queue").rpush("queue", *tasks).execute()
        self.tasks = tasks

    async def delete_much(self):
        """Delete so much that markers press, and keys that a node which is away still has."""
        number = next(self._numbers)
        gone = list(self.kept)[::2]
        keys = [*gone, *(f"old-{number}-{each}" for each in range(DELETED_KEYS))]
        await repeated(self.cache.delete_many, keys)
        self.deleted += gone
        self.kept = {key: value for key, value in self.kept.items() if key not in gone}

    async def see_purges(self):
        with trio.fail_after(PURGED_S):
            for node in [each for each in self.cluster.nodes if each.running]:
                while (await ask(node, "status"))["tombstone_bytes"] > MARKER_BYTES / 4:  # noqa: ASYNC110
                    await trio.sleep(2)


async def ask(node, topic, **arguments):
    return await repeated(ask_node, node.ws, topic, arguments, PATIENCE_S)


async def change(node, members, **arguments):
    """Request a ring change, and wait until the ring has these members."""
    await ask(node, "change", **arguments)
    with trio.fail_after(PATIENCE_S):
        while True:
            ring = await ask(node, "ring")
            if not ring["change"] and [each["id"] for each in ring["nodes"]] == members:
                return
            await trio.sleep(0.5)


async def start(node):
    await node.start(node.ws, node.http or "off", node.seeds)
    await node.wait_listening()


@asynccontextmanager
async def mixed_cluster(folder):
    lay_out(folder, LAST_RELEASE, ["n3"])
    for node in ("n4", "n5"):
        (folder / node).symlink_to(ROOT)
    command = ("env", f"PYTHONPATH={folder}/{{node}}", sys.executable, "-P", "-m", "cluster.node")
    options = (*UNHURRIED, *SIZES, "--resp", "127.0.0.1:0", "--data-dir", f"{folder}/{{node}}-data")
    async with (
        launch_cluster(3, options=options, command=command, log_dir=folder / "logs") as cluster,
        connect(*cluster.addresses, timeout=5) as cache,
    ):
        users = Users(cluster, cache)
        await users.are_served("ALL")
        yield cluster, users


async def test_the_last_release_beside_each_second_event(tmp_path):
    async with mixed_cluster(tmp_path) as (cluster, users):
        n1, n2, n3 = cluster.nodes
        await users.delete_much()
        await users.see_purges()

        assert (await drain(cluster, n2)).returncode == 0
        await n2.wait()
        await users.are_served()
        await n2.restart()

        for end in ("terminate", "kill"):
            await users.are_served("ALL")
            await trio.sleep(3)  # a power cut may lose the last second
            for node in cluster.nodes:
                await getattr(node, end)()
            for node in cluster.nodes:
                await start(node)

        for source in (ROOT, tmp_path / "earlier"):
            await users.are_served("ALL")
            install(source, tmp_path, n3.id)
            await n3.restart()

        n4 = await cluster.add("n4")
        await change(n1, ["n1", "n2", "n3", "n4"], join="n4")
        await users.are_served("ALL")
        await change(n1, ["n1", "n2", "n3"], leave="n4")
        await n4.terminate()
        await users.are_served("ALL")

        await n3.kill()
        await cluster.add("n5")
        await change(n1, ["n1", "n2", "n5"], replace="n3=n5")
        await users.are_served("ALL")


@pytest.mark.parametrize("absent", ["n3", "n2"])
async def test_purging_goes_on_without_a_node_which_then_returns(tmp_path, absent):
    async with mixed_cluster(tmp_path) as (cluster, users):
        await cluster.node(absent).kill()
        await users.delete_much()
        await users.see_purges()
        await users.are_served()
        await start(cluster.node(absent))
        await users.are_served("ALL")
