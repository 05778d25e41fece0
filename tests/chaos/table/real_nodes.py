"""The load of the table on real nodes.

A busy machine may delay any call. So calls are repeated until they succeed, and only results are
judged.
"""

from contextlib import suppress
from itertools import count

import redis
import trio

from chaos._selftest.failure_matrix.cells import OPTIONS
from chaos._selftest.failure_matrix.play import PURGED_S
from cluster.client import connect
from cluster.client.control.link import ask_node
from cluster.errors import ClusterError
from tests.process.kit.raw import PATIENCE_S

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

    async def see_purges(self, sick=None):
        with trio.fail_after(PURGED_S):
            for node in [each for each in self.cluster.nodes if each.running and each is not sick]:
                while (await ask(node, "status"))["tombstone_bytes"] > MARKER_BYTES / 4:  # noqa: ASYNC110
                    await trio.sleep(2)


async def ask(node, topic, **arguments):
    return await repeated(ask_node, node.ws, topic, arguments, PATIENCE_S)


async def start(node):
    await node.start(node.ws, node.http or "off", node.seeds)
    await node.wait_listening()
