"""Many writers of one key on real nodes, of which one is down."""

import pytest
import redis
import trio
from redis.backoff import NoBackoff
from redis.retry import Retry

from cluster.launch import launch_cluster
from tests.process.kit.breaking import states_at, wait_until
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = pytest.mark.process

WRITERS = 16
WRITES = 100


def connect(node):
    once = Retry(NoBackoff(), 0)
    return redis.Redis.from_url(f"redis://{node.resp}", retry=once, socket_timeout=PATIENCE_S)


def write(node, writer):
    with connect(node) as client:
        for number in range(1, WRITES + 1):
            assert client.set("hot", f"{writer}:{number}")


def read(node):
    with connect(node) as client:
        return client.get("hot").decode()


async def misses(node, other):
    """Whether `node` has noticed that `other` is down."""
    return (await states_at(node))[other.id] != "alive"


async def test_no_write_fails_while_one_of_three_nodes_is_down(tmp_path):
    options = ("--resp", "127.0.0.1:0", *UNHURRIED)
    async with launch_cluster(3, options=options, log_dir=tmp_path) as cluster:
        *left, killed = cluster.nodes
        await killed.kill()
        for node in left:
            await wait_until(misses, node, killed)
        async with trio.open_nursery() as nursery:
            for writer in range(WRITERS):
                nursery.start_soon(trio.to_thread.run_sync, write, left[writer % 2], writer)
        (last,) = {await trio.to_thread.run_sync(read, node) for node in left}
        assert last.endswith(f":{WRITES}")
